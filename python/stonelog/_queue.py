"""The queue.

Invariant: an omitted option differs from its default, because a shared queue then keeps the value
that it has stored.
"""

from __future__ import annotations

import asyncio
import enum
import math
import os
import sys
from collections.abc import AsyncIterator, Iterable, Iterator
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, Literal, overload

from . import _arguments as check
from . import _exiting, _jobs, _native
from ._arguments import Buffer, Directory, Duration
from ._errors import ClosedError
from ._internals import QueueInternals
from ._jobs import Batch, FailedJob, Job, JobInfo, Pushed
from ._log import _repair_settings
from ._loops import Loop
from ._tasks import finish

# Pickles of earlier releases look for FailedJob here.
__all__ = ["FailedJob", "Queue", "QueueStats"]

_ONE_JOB = (1, sys.maxsize, False)
# CPython has only one such object. So `is` finds the defaults, and leaves all else to the checks.
_ZERO = 0
_IS_STOPPED = "the queue is stopped, so it hands out no more jobs"
_USUAL_MAX_TRACKED_JOBS = 100_000
_NO_SIZE = (1 << 64) - 1


class _Omitted(enum.Enum):
    OMITTED = "omitted"

    def __repr__(self) -> str:
        return "..."


_OMITTED = _Omitted.OMITTED


@dataclass(frozen=True)
class QueueStats:
    """The numbers of a queue's jobs."""

    waiting: int
    """This includes the delayed ones."""
    delayed: int
    running: int
    failed: int
    """They were set aside after their last attempt."""
    dropped: int
    """All that `when_full="drop_oldest"` has ever dropped."""
    lost: int
    """All that damage has ever cost."""
    uncounted_losses: int
    """How often damage has hidden whether more jobs were lost."""
    oldest: timedelta | None
    """The age of the oldest job that is waiting or running."""
    oldest_due: timedelta | None = field(default=None, compare=False)
    """The longest time that a job which could run has waited for a worker. Delays do not count."""
    taking_processes: int | None = field(default=None, compare=False)
    """The processes that have a job, wait for one, or have asked for one in the last minute.

    It is `None` if a process of release 0.1.6 serves the queue.
    """


def _pauses(backoff: bool | tuple[Duration, Duration] | None) -> tuple[float, float]:
    if backoff is None or isinstance(backoff, bool):
        return (1, 600) if backoff else (0, 0)
    if not isinstance(backoff, (tuple, list)) or len(backoff) != 2:
        raise TypeError(
            f"backoff is {backoff!r}. Pass True, or the pauses (first, longest)"
        )
    first, longest = backoff
    return check.as_seconds("backoff", first), check.as_seconds("backoff", longest)


def _wanted(
    max_jobs: int, max_bytes: int | None, is_borrowed: bool
) -> tuple[int, int, bool]:
    jobs = check.as_number("max_jobs", max_jobs)
    size = sys.maxsize if max_bytes is None else check.as_number("max_bytes", max_bytes)
    return min(jobs, sys.maxsize), min(size, sys.maxsize), is_borrowed


def _how(
    delay: Duration, priority: int, key: str | bytes | None = None
) -> _native._HowToPush:
    checked_key = None if key is None else check.as_key(key)
    return check.as_seconds("delay", delay), check.as_priority(priority), checked_key


def _pushed(job_id: int, is_new: bool) -> Pushed:
    pushed = Pushed(job_id)
    pushed.is_new = is_new
    return pushed


def _stats(counts: dict[str, Any]) -> QueueStats:
    for name in ("oldest", "oldest_due"):
        if counts[name] is not None:
            counts[name] = timedelta(seconds=counts[name])
    return QueueStats(**counts)


def _no_job(timeout: Duration | None) -> Job | None:
    if timeout is None:
        raise ClosedError(_IS_STOPPED)
    return None


def _unless_stopped(batch: Batch) -> Batch:
    if not batch:
        raise ClosedError(_IS_STOPPED)
    return batch


def _ids(ids: Iterable[int]) -> list[int]:
    return [check.as_number("an id", each) for each in ids]


class Queue(QueueInternals):
    """A durable queue in a directory. Any number of threads and tasks share its jobs.

    `for job in queue` and `async for job in queue` wait for jobs until `stop` or `close`. Use
    `with job:` in the loop. A job that the body does not end stays running until the next arrives.
    If the serving process is frozen, the disk is full, or too many jobs have failed, a single take
    raises an error. But these loops and `batches` log a warning, and go on waiting.

    Args:
        shared: Lets any number of processes open the queue, if all pass it. It then survives a
            fork, and stores the next six options. An omitted one keeps its stored value, and a
            given one changes it for all processes. `None` brings its default back.
        backoff: Lets a job pause after each failure. With `True`, the pause doubles from a second
            to ten minutes. You can also pass `(first, longest)`. By default there is none.
            A retry waits behind the jobs that were pushed before it became due. After a crash,
            each interrupted job runs alone: its process gets no other job for up to 10 seconds.
        max_attempts: How often a job is handed out before it is set aside. The default is 5. With
            a backoff, a job is tried for a day, or until it has crashed five times in a row.
        time_limit: How long a worker may have a job, before another gets it. The default is `None`.
            It does not interrupt the late worker.
        max_bytes: A size that the directory never exceeds, from 1 MiB up. The default is `None`.
        max_tracked_jobs: How many jobs can be running, delayed or failed, wait for a retry, or have
            a priority or a key. From 100 to 10,000,000, and 100,000 by default. Each takes about
            160 bytes of memory, whatever its key. Other jobs take none, and have no limit.
        when_full: What a push does at those two: "wait" (the default), "refuse" or "drop_oldest".
        durability: With "always", a push or an acknowledgement is on the disk when it returns.
            With a duration, it survives the kill of any process, and is synced that much later. A
            power cut can then take it back, and ids have gaps after a crash. This is not
            stored: it holds only for this object, its copies and its forked children.
        auto_repair: What to do if damage keeps the queue from opening. "accept_loss" repairs it,
            and gives up what its files cannot restore. "lossless" repairs it only if that loses
            nothing. Otherwise, and with "never", the opening raises `DamagedError`. This is not
            stored either, so each process of a shared queue must pass it.
        create: With `False`, a missing queue raises `DiskError`, and nothing is created.
        lock_timeout: How long to wait while another process has the queue. `None` waits for ever.
            If the process that serves a shared queue is frozen, calls raise `UnansweredError`
            after this time, but not before 10 seconds.
        file_mode: The mode of new files. The default is 0o600.
    """

    def __init__(
        self,
        directory: Directory,
        *,
        shared: bool = False,
        backoff: bool | tuple[Duration, Duration] | _Omitted | None = _OMITTED,
        max_attempts: int | _Omitted | None = _OMITTED,
        time_limit: Duration | _Omitted | None = _OMITTED,
        max_bytes: int | _Omitted | None = _OMITTED,
        when_full: Literal["wait", "refuse", "drop_oldest"]
        | _Omitted
        | None = _OMITTED,
        max_tracked_jobs: int | _Omitted | None = _OMITTED,
        durability: Literal["always"] | Duration = "always",
        auto_repair: Literal["never", "lossless", "accept_loss"] = "accept_loss",
        create: bool = True,
        lock_timeout: Duration | None = 0,
        file_mode: int | None = None,
    ) -> None:
        self._interval = check.as_interval(durability)
        settings: dict[str, object] = {
            "interval": self._interval,
            "shared": bool(shared),
            "create": bool(create),
            "lock_timeout": check.as_timeout("lock_timeout", lock_timeout),
            "file_mode": check.as_optional_number("file_mode", file_mode, 32),
            **_repair_settings(auto_repair, read_only=False),
        }
        if not isinstance(backoff, _Omitted):
            settings["backoff"] = _pauses(backoff)
        if max_attempts is None:
            settings["resets_max_attempts"] = True
        elif not isinstance(max_attempts, _Omitted):
            settings["max_attempts"] = check.as_number("max_attempts", max_attempts, 32)
        if not isinstance(time_limit, _Omitted):
            settings["time_limit"] = check.as_timeout("time_limit", time_limit)
        if shared and max_bytes is None:
            settings["max_bytes"] = _NO_SIZE
        elif not isinstance(max_bytes, _Omitted):
            settings["max_bytes"] = check.as_optional_number("max_bytes", max_bytes)
        if not isinstance(when_full, _Omitted):
            settings["when_full"] = "wait" if when_full is None else str(when_full)
        if not isinstance(max_tracked_jobs, _Omitted):
            jobs = (
                _USUAL_MAX_TRACKED_JOBS
                if max_tracked_jobs is None
                else max_tracked_jobs
            )
            settings["max_tracked_jobs"] = check.as_number("max_tracked_jobs", jobs)
        self._directory = os.fsdecode(directory)
        self._queue = _native.Queue(self._directory, settings)
        self._internals = _native.Internals(self._queue)
        self._creates = bool(create)
        self._auto_repair = auto_repair
        self._is_stopped = False
        self._shared_path = os.path.realpath(self._directory) if shared else None
        self._lock_timeout = lock_timeout
        self._finish_at_exit()

    def _finish_at_exit(self) -> None:
        _exiting.queues.add(self)
        if self._interval is not None:
            _exiting.unsynced_queues.add(self)

    def __getstate__(self) -> tuple[Any, ...]:
        if self._shared_path is None:
            raise TypeError(
                "only a Queue with shared=True can be passed to another process"
            )
        state = self._shared_path, self._lock_timeout
        if self._auto_repair != "accept_loss":
            return (*state, self._creates, self._interval or "always", self._auto_repair)
        if self._interval is not None:
            # Release 0.1.7 takes it for a second `create`, which is true, and syncs each call.
            return (*state, self._creates, self._interval)
        # Release 0.1.6 writes and reads only these two.
        return state if self._creates else (*state, False)

    def __setstate__(self, state: tuple[Any, ...]) -> None:
        path, lock_timeout, *rest = state
        given = dict(zip(("create", "durability", "auto_repair"), rest))
        Queue.__init__(self, path, shared=True, lock_timeout=lock_timeout, **given)

    def __copy__(self) -> Queue:
        copy = object.__new__(type(self))
        vars(copy).update(vars(self))
        copy._finish_at_exit()
        return copy

    def __repr__(self) -> str:
        return f"Queue({self._directory!r})"

    def __enter__(self) -> Queue:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the queue. Jobs that are still running come again. A second call does nothing."""
        self._queue.close()

    def sync(self) -> None:
        """Makes all earlier pushes and acknowledgements durable. "always" needs no such call.

        If a failed sync has taken some back, it raises a `DiskError` with `may_have_lost_calls`.
        """
        self._queue.sync()

    async def sync_async(self) -> None:
        """Like `sync`."""
        await finish(self._queue.start_sync())

    def stop(self) -> None:
        """Ends the loops and waiting takes of this process. A handler of SIGTERM can call it.

        From now on, a take gets no job. Running jobs can still end, and all other calls work.
        """
        self._is_stopped = True
        self._queue.stop()

    @property
    def is_stopped(self) -> bool:
        """Whether `stop` was called."""
        return self._is_stopped

    @overload
    def push(
        self,
        job: Buffer,
        *,
        delay: Duration = 0,
        priority: int = 0,
        key: str | bytes,
        timeout: Duration | None = None,
    ) -> Pushed: ...
    @overload
    def push(
        self,
        job: Buffer,
        *,
        delay: Duration = 0,
        priority: int = 0,
        key: None = None,
        timeout: Duration | None = None,
    ) -> int: ...
    def push(
        self,
        job: Buffer,
        *,
        delay: Duration = 0,
        priority: int = 0,
        key: str | bytes | None = None,
        timeout: Duration | None = None,
    ) -> int:
        """Adds a copy of a bytes-like object, and returns its id. By default, it is then durable.

        Raises `QueueFullError` if a full queue refuses, or has no room within `timeout`.

        Args:
            delay: No worker gets the job before this has passed. It can be up to ten years.
            priority: From -128 to 127. The job runs before all that have a lower one.
            key: While a job with this key waits, is delayed or runs, the push stores nothing. It
                returns that job's id, whose `is_new` is then `False`. A key has 1 to 255 bytes.
        """
        if (
            type(job) is bytes
            and delay is _ZERO
            and priority is _ZERO
            and key is None
            and timeout is None
        ):
            return self._queue.push_plain(job)
        seconds = check.as_timeout("timeout", timeout)
        first, is_new = self._queue.push(
            [check.as_bytes(job)], _how(delay, priority, key), seconds
        )
        return first if key is None else _pushed(first, is_new)

    def push_batch(
        self,
        jobs: Iterable[Buffer],
        *,
        delay: Duration = 0,
        priority: int = 0,
        timeout: Duration | None = None,
    ) -> range:
        """Like `push`, without a key. All or none of the jobs survive a crash."""
        batch = check.as_batch(jobs)
        seconds = check.as_timeout("timeout", timeout)
        first, _ = self._queue.push(batch, _how(delay, priority), seconds)
        return range(first, first + len(batch))

    @overload
    async def push_async(
        self,
        job: Buffer,
        *,
        delay: Duration = 0,
        priority: int = 0,
        key: str | bytes,
        timeout: Duration | None = None,
    ) -> Pushed: ...
    @overload
    async def push_async(
        self,
        job: Buffer,
        *,
        delay: Duration = 0,
        priority: int = 0,
        key: None = None,
        timeout: Duration | None = None,
    ) -> int: ...
    async def push_async(
        self,
        job: Buffer,
        *,
        delay: Duration = 0,
        priority: int = 0,
        key: str | bytes | None = None,
        timeout: Duration | None = None,
    ) -> int:
        """Like `push`. Jobs are stored in the order in which their pushes begin.

        If the task is cancelled, the job may still be pushed.
        """
        seconds = check.as_timeout("timeout", timeout)
        pending = self._queue.start_push(
            [check.as_bytes(job)], _how(delay, priority, key), seconds
        )
        first, is_new = await finish(pending)
        return first if key is None else _pushed(first, is_new)

    async def push_batch_async(
        self,
        jobs: Iterable[Buffer],
        *,
        delay: Duration = 0,
        priority: int = 0,
        timeout: Duration | None = None,
    ) -> range:
        """Like `push_batch`. If the task is cancelled, the jobs may still be pushed."""
        batch = check.as_batch(jobs)
        seconds = check.as_timeout("timeout", timeout)
        first, _ = await finish(
            self._queue.start_push(batch, _how(delay, priority), seconds)
        )
        return range(first, first + len(batch))

    @overload
    def take(self, timeout: None = None) -> Job: ...
    @overload
    def take(self, timeout: Duration) -> Job | None: ...
    def take(self, timeout: Duration | None = None) -> Job | None:
        """Waits for the next job. Returns `None` if none comes within `timeout`, or after `stop`.

        Without a timeout, it raises `ClosedError` after `stop`.
        """
        seconds = math.inf if timeout is None else check.as_seconds("timeout", timeout)
        taken = self._queue.take(_ONE_JOB, seconds)
        return _jobs.only_job(taken) or _no_job(timeout)

    @overload
    async def take_async(self, timeout: None = None) -> Job: ...
    @overload
    async def take_async(self, timeout: Duration) -> Job | None: ...
    async def take_async(self, timeout: Duration | None = None) -> Job | None:
        """Like `take`. A cancelled task loses no job, and uses none of its attempts."""
        taken = await finish(
            self._queue.start_take(_ONE_JOB, check.as_timeout("timeout", timeout))
        )
        return _jobs.only_job(taken) or _no_job(timeout)

    def take_batch(
        self,
        max_jobs: int,
        *,
        max_bytes: int | None = None,
        timeout: Duration | None = None,
    ) -> Batch:
        """Takes up to `max_jobs` with up to `max_bytes` together, and at most 64 MiB.

        It waits only for the first job, which comes whatever its size. The batch is empty after
        `timeout` or `stop`.
        """
        wanted = _wanted(max_jobs, max_bytes, is_borrowed=False)
        return Batch(
            self._queue, self._queue.take(wanted, check.as_timeout("timeout", timeout))
        )

    async def take_batch_async(
        self,
        max_jobs: int,
        *,
        max_bytes: int | None = None,
        timeout: Duration | None = None,
    ) -> Batch:
        """Like `take_batch`."""
        wanted = _wanted(max_jobs, max_bytes, is_borrowed=False)
        taken = await finish(
            self._queue.start_take(wanted, check.as_timeout("timeout", timeout))
        )
        return Batch(self._queue, taken)

    def borrow_batch(
        self,
        max_jobs: int,
        *,
        max_bytes: int | None = None,
        timeout: Duration | None = None,
    ) -> Batch:
        """Like `take_batch`, for work whose failure is not the jobs' fault, such as an upload.

        It uses no attempt, and has no time limit. After an exception or a crash, the jobs return to
        their places at once. So one worker gets all jobs in order, however often it fails.
        """
        wanted = _wanted(max_jobs, max_bytes, is_borrowed=True)
        return Batch(
            self._queue, self._queue.take(wanted, check.as_timeout("timeout", timeout))
        )

    async def borrow_batch_async(
        self,
        max_jobs: int,
        *,
        max_bytes: int | None = None,
        timeout: Duration | None = None,
    ) -> Batch:
        """Like `borrow_batch`."""
        wanted = _wanted(max_jobs, max_bytes, is_borrowed=True)
        taken = await finish(
            self._queue.start_take(wanted, check.as_timeout("timeout", timeout))
        )
        return Batch(self._queue, taken)

    def ack_batch(self, jobs: Iterable[Job]) -> None:
        """Acknowledges a batch, or any jobs of this queue, with one sync.

        Raises `JobExpiredError` if a job was late. The others are acknowledged then.
        """
        self._queue.ack(_jobs.places_of(jobs))

    async def ack_batch_async(self, jobs: Iterable[Job]) -> None:
        """Like `ack_batch`. If the task is cancelled, the jobs may come again."""
        await finish(self._queue.start_ack(_jobs.places_of(jobs)))

    def _new_loop(self) -> Loop:
        return Loop(is_shared=self._shared_path is not None)

    def __iter__(self) -> Iterator[Job]:
        return self._new_loop().run(self.take)

    def __aiter__(self) -> AsyncIterator[Job]:
        return self._new_loop().run_async(self.take_async)

    def batches(
        self, max_jobs: int, *, max_bytes: int | None = None, borrow: bool = False
    ) -> Iterator[Batch]:
        """Like `for job in queue`, with `take_batch`, or with `borrow_batch` if `borrow` is set."""
        take = self.borrow_batch if borrow else self.take_batch
        return self._new_loop().run(
            lambda: _unless_stopped(take(max_jobs, max_bytes=max_bytes))
        )

    def batches_async(
        self, max_jobs: int, *, max_bytes: int | None = None, borrow: bool = False
    ) -> AsyncIterator[Batch]:
        """Like `batches`, for `async for`."""
        take = self.borrow_batch_async if borrow else self.take_batch_async

        async def next_batch() -> Batch:
            return _unless_stopped(await take(max_jobs, max_bytes=max_bytes))

        return self._new_loop().run_async(next_batch)

    def __len__(self) -> int:
        """The number of waiting jobs."""
        return self.stats().waiting

    def stats(self) -> QueueStats:
        """Counts the jobs."""
        return _stats(self._queue.stats())

    async def stats_async(self) -> QueueStats:
        """Like `stats`."""
        return _stats(await finish(self._queue.start_stats()))

    def identity(self) -> str:
        """32 hexadecimal digits that tell this queue's ids from those of any other.

        A receiver that skips duplicates compares both. Read it after the take, for each upload. It
        is new after the loss of all files, a restore, or damage that hides how many jobs were lost.
        """
        return self._queue.identity()

    async def identity_async(self) -> str:
        """Like `identity`."""
        return await asyncio.to_thread(self.identity)

    def job(self, job_id: int, /) -> JobInfo | None:
        """Looks up one job, whatever the backlog. It is `None` if it has ended, or never was."""
        row = self._queue.job(check.as_number("an id", job_id))
        return None if row is None else _jobs.job_info(row)

    async def job_async(self, job_id: int, /) -> JobInfo | None:
        """Like `job`."""
        row = await finish(self._queue.start_job(check.as_number("an id", job_id)))
        return None if row is None else _jobs.job_info(row)

    def jobs(
        self, state: Literal["waiting", "delayed", "running", "failed"] | None = None
    ) -> Iterator[JobInfo]:
        """Lists the jobs in a state, or all, oldest first. It takes none of them."""
        return map(_jobs.job_info, iter(self._queue.jobs(state).next, None))

    async def jobs_async(
        self, state: Literal["waiting", "delayed", "running", "failed"] | None = None
    ) -> AsyncIterator[JobInfo]:
        """Like `jobs`, for `async for`."""
        listing = self._queue.jobs(state)
        while row := await finish(listing.start_next()):
            yield _jobs.job_info(row)

    def run_now(self, ids: Iterable[int]) -> int:
        """Ends the delay or the backoff of these jobs. Returns how many of them were delayed."""
        return self._queue.run_now(_ids(ids))

    async def run_now_async(self, ids: Iterable[int]) -> int:
        """Like `run_now`."""
        return await finish(self._queue.start_run_now(_ids(ids)))

    def cancel(self, ids: Iterable[int]) -> int:
        """Removes jobs for good, unless they are running or have ended. Returns how many.

        For an id that no push has got, it raises `UsageError`, and cancels nothing.
        """
        return self._queue.cancel(_ids(ids))

    async def cancel_async(self, ids: Iterable[int]) -> int:
        """Like `cancel`."""
        return await finish(self._queue.start_cancel(_ids(ids)))

    def clear(self) -> int:
        """Cancels all waiting, delayed and failed jobs. Returns how many."""
        return self._queue.clear()

    async def clear_async(self) -> int:
        """Like `clear`."""
        return await finish(self._queue.start_clear())

    def failed(self) -> Iterator[FailedJob]:
        """The jobs that were set aside, oldest first."""
        return (_jobs.failed_job(row) for row in iter(self._queue.failed().next, None))

    def retry_failed(self, ids: Iterable[int]) -> int:
        """Gives these failed jobs all their attempts again. Returns how many it has found."""
        return self._queue.retry_failed(_ids(ids))

    def discard_failed(self, ids: Iterable[int]) -> int:
        """Removes these failed jobs for good. Returns how many it has found."""
        return self._queue.discard_failed(_ids(ids))
