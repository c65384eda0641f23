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
from ._jobs import Batch, Job, JobInfo, Pushed
from ._log import _repair_settings
from ._loops import Loop
from ._tasks import finish

_ONE_JOB = (1, sys.maxsize, False)
# CPython has only one such object. So `is` finds the defaults, and leaves all else to the checks.
_ZERO = 0
_PLAIN = (0.0, 0, None)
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
    """The counts and the waiting times of a queue's jobs, as `Queue.stats` returns them."""

    waiting: int
    """The number of jobs that are waiting for a worker, including delayed jobs."""
    delayed: int
    running: int
    failed: int
    """The number of jobs that are set aside (dead letters)."""
    dropped: int
    """The number of jobs that `when_full="drop_oldest"` has dropped in the queue's lifetime."""
    lost: int
    """The number of jobs that were lost to damage. A repair that brings jobs back lowers it."""
    uncounted_losses: int
    """How many times damage has made it impossible to tell whether more jobs were lost."""
    oldest: timedelta | None
    """The age of the oldest waiting or running job, measured from its push."""
    oldest_due: timedelta | None = field(default=None, compare=False)
    """The longest time for which a ready job has been waiting for a worker, not counting delays."""
    taking_processes: int | None = field(default=None, compare=False)
    """The number of processes that are taking jobs.

    A process counts if it is running a job, is waiting for one, or has asked for one in the last
    minute. The value is `None` if the owner of a shared queue runs a release that does not report
    it.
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
    """A durable job queue in a directory. Any number of threads and asyncio tasks can share it.

    The queue hands out each job until a worker acknowledges it, across any crash. Delivery is at
    least once, so a job must be safe to run twice. In the repository, docs/library/QUEUE.md is the
    introduction, and docs/library/QUEUE-GUARANTEES.md lists every promise with its exceptions.

    `for job in queue` and `async for job in queue` wait for jobs until you call `stop` or `close`.
    Use `with job:` in the body of the loop, because a job that the body does not finish stays
    running until the next job arrives.

    A single `take` raises an error if the disk is full, if too many jobs have failed, or if the
    owner of a shared queue (the process that serves the others) is frozen. These loops and
    `batches` log a warning instead, and keep waiting.

    Args:
        shared: Lets any number of processes open the queue, provided that all of them pass it. A
            shared queue also keeps working in a forked child. It stores the next six options: if
            you omit one, it keeps its stored value, and if you pass one, it changes for all
            processes. Pass `None` to restore an option's default.
        backoff: Makes a job pause after each failed attempt. With `True`, the pause doubles from
            one second up to ten minutes. You can also pass your own `(first, longest)`. By default
            there is no backoff. With a backoff, a retry waits behind the jobs that were pushed
            before its pause ended, and each job that a crash has interrupted runs alone. Other
            takes can then get nothing for up to 10 seconds before that job starts, and for up to 10
            seconds while it runs.
        max_attempts: How many times a job is handed out before it is set aside as failed
            (dead-lettered). The default is 5. With a backoff, the default is to retry a job for a
            day, or until its process has crashed during five attempts in a row.
        time_limit: How long a worker may keep a job before another worker can take it (the
            visibility timeout). The first worker is not interrupted. By default there is no limit.
        max_bytes: A limit for the size of the directory, at least 1 MiB. By default there is none.
        max_tracked_jobs: How many jobs the queue can track in memory, from 100 to 10,000,000. The
            default is 100,000. The queue tracks each job that is running, delayed or failed, is
            waiting for a retry, or has a priority or a key. A tracked job takes about 160 bytes,
            however long its key is. Other jobs take no memory, and this option does not limit them.
        when_full: What a push does when the queue has reached `max_bytes` or `max_tracked_jobs`:
            "wait" (the default), "refuse" or "drop_oldest".
        durability: With "always", a push or an acknowledgement is on disk when it returns. With a
            duration, the call survives the kill of any process when it returns, and the queue syncs
            it after that interval. A power cut can then undo the call, and ids have gaps after a
            crash. The option is not stored, so it applies only to this object, its copies, and
            forked children that use it.
        auto_repair: What happens if the queue is too damaged to open, or lacks a store. With
            "lossless", it repairs itself only if that loses nothing, and otherwise raises
            `DamagedError` and changes nothing. With "accept_loss", which suits an unattended
            device, it gives up what its own files cannot restore. With "never", it always raises
            that error. The option is not stored, so every process of a shared queue must pass it.
        create: With `False`, a missing queue is not created, and opening it raises `DiskError`.
        lock_timeout: How long to wait if another process has locked the queue. `None` waits for
            ever. If the owner of a shared queue is frozen, calls raise `UnansweredError` after this
            time, or after 10 seconds if that is longer.
        file_mode: The permissions of new files. The default is 0o600.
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
        auto_repair: Literal["never", "lossless", "accept_loss"] = "lossless",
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
            name = "wait" if when_full is None else str(when_full)
            settings["when_full"] = check.as_text("when_full", name)
        if not isinstance(max_tracked_jobs, _Omitted):
            jobs = (
                _USUAL_MAX_TRACKED_JOBS
                if max_tracked_jobs is None
                else max_tracked_jobs
            )
            settings["max_tracked_jobs"] = check.as_number("max_tracked_jobs", jobs)
        self._directory = check.as_path(directory)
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
        durability = self._interval or "always"
        return self._shared_path, self._lock_timeout, self._creates, durability, self._auto_repair

    def __setstate__(self, state: tuple[Any, ...]) -> None:
        # A process of release 0.1.9 leaves out the defaults at the end.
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
        """Closes the queue. A second call does nothing.

        Jobs that are still running are handed out again.
        """
        self._queue.close()

    def sync(self) -> None:
        """Makes all earlier pushes and acknowledgements durable.

        You need this only if `durability` is an interval. If a failed sync may have undone earlier
        calls, this method raises a `DiskError` whose `may_have_lost_calls` is true.
        """
        self._queue.sync()

    async def sync_async(self) -> None:
        """Like `sync`."""
        await finish(self._queue.start_sync())

    def stop(self) -> None:
        """Stops handing out jobs, for a graceful shutdown. A SIGTERM handler can call it.

        It ends the loops and the waiting takes on this queue in this process, and later takes get
        no job. Workers can still finish the jobs that they have, and all other calls still work.
        """
        self._is_stopped = True
        self._queue.stop()

    @property
    def is_stopped(self) -> bool:
        """Whether `stop` has been called."""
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
        """Adds a copy of a bytes-like object to the queue as a job, and returns the job's id.

        With the default `durability`, the job is on disk when the call returns. If the queue is
        full, the call raises `QueueFullError`: at once with `when_full="refuse"`, or when it has
        waited for room for `timeout`.

        Args:
            delay: No worker gets the job until this time has passed. It can be up to ten years.
            priority: From -128 to 127. The job runs before all jobs with a lower priority.
            key: A deduplication key of 1 to 255 bytes. While another job with this key is waiting,
                delayed or running, the push stores nothing. It then returns the id of that job, as
                a `Pushed` whose `is_new` is `False`.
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
        """Like `push`, for several jobs without keys. Returns the range of their ids.

        The batch is atomic: after a crash, the queue has either all of its jobs or none.
        """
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
        """Like `push`. Jobs are stored in the order in which their pushes start.

        If the task is cancelled, the job may still be pushed. With an interval, a small push to an
        unshared queue usually needs no disk, and then returns without letting other tasks run.
        """
        seconds = check.as_timeout("timeout", timeout)
        jobs = [check.as_bytes(job)]
        how = _PLAIN if delay is priority is _ZERO and key is None else _how(delay, priority, key)
        first, is_new = self._queue.push_at_once(jobs, how) or await finish(
            self._queue.start_push(jobs, how, seconds)
        )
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
        how = _how(delay, priority)
        first, _ = self._queue.push_at_once(batch, how) or await finish(
            self._queue.start_push(batch, how, seconds)
        )
        return range(first, first + len(batch))

    @overload
    def take(self, timeout: None = None) -> Job: ...
    @overload
    def take(self, timeout: Duration) -> Job | None: ...
    def take(self, timeout: Duration | None = None) -> Job | None:
        """Takes the next job, and waits for one if none is ready.

        Returns `None` if no job becomes available within `timeout`, or after `stop`. Without a
        timeout, the call never returns `None`, and raises `ClosedError` after `stop`.
        """
        seconds = math.inf if timeout is None else check.as_seconds("timeout", timeout)
        taken = self._queue.take(_ONE_JOB, seconds)
        return _jobs.only_job(taken) or _no_job(timeout)

    @overload
    async def take_async(self, timeout: None = None) -> Job: ...
    @overload
    async def take_async(self, timeout: Duration) -> Job | None: ...
    async def take_async(self, timeout: Duration | None = None) -> Job | None:
        """Like `take`. Cancelling the task loses no job, and uses none of a job's attempts."""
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
        """Takes up to `max_jobs` jobs whose total size is at most `max_bytes`, and at most 64 MiB.

        The call waits only for the first job, and returns that job whatever its size. The batch is
        empty if no job becomes available within `timeout`, or after `stop`.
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
        """Like `take_batch`, for work that can fail through no fault of the jobs, such as uploads.

        Borrowing uses no attempt, and has no time limit. After an exception or a crash, the jobs
        return to their places in the queue at once. So a single worker gets all jobs in order,
        however often it fails.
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
        """Acknowledges a `Batch`, or any other jobs of this queue, with one sync.

        Raises `JobExpiredError` if a job had exceeded its time limit. The other jobs are still
        acknowledged.
        """
        self._queue.ack(_jobs.places_of(jobs))

    async def ack_batch_async(self, jobs: Iterable[Job]) -> None:
        """Like `ack_batch`. If the task is cancelled, the jobs may be handed out again."""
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
        """Like `for job in queue`, but yields batches.

        Each batch comes from `take_batch`, or from `borrow_batch` if `borrow` is true.
        """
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
        """The number of waiting jobs, including delayed jobs."""
        return self.stats().waiting

    def stats(self) -> QueueStats:
        """Returns how many jobs are in each state, and how long they have waited."""
        return _stats(self._queue.stats())

    async def stats_async(self) -> QueueStats:
        """Like `stats`."""
        return _stats(await finish(self._queue.start_stats()))

    def identity(self) -> str:
        """Returns 32 hexadecimal digits that distinguish this queue's job ids from any other's.

        The identity changes when ids could start to repeat: after the loss of all files, after a
        restore, and after damage that hides how many jobs were lost. So a receiver that skips
        duplicates must compare both the identity and the id. Read the identity again for each
        upload, after you have taken the jobs.
        """
        return self._queue.identity()

    async def identity_async(self) -> str:
        """Like `identity`."""
        return await asyncio.to_thread(self.identity)

    def job(self, job_id: int, /) -> JobInfo | None:
        """Looks up a job by its id, without taking it or reading through the backlog.

        Returns `None` if the job has ended, or if no job ever had this id.
        """
        return self._queue.job(check.as_number("an id", job_id))

    async def job_async(self, job_id: int, /) -> JobInfo | None:
        """Like `job`."""
        return await finish(self._queue.start_job(check.as_number("an id", job_id)))

    def jobs(
        self, state: Literal["waiting", "delayed", "running", "failed"] | None = None
    ) -> Iterator[JobInfo]:
        """Lists the jobs that are in `state`, or all jobs, oldest first, without taking them."""
        return _jobs.flatten(self._listing(state))

    async def jobs_async(
        self, state: Literal["waiting", "delayed", "running", "failed"] | None = None
    ) -> AsyncIterator[JobInfo]:
        """Like `jobs`, for `async for`."""
        listing = self._listing(state)
        while batch := await finish(listing.start_next_batch()):
            for job in batch:
                yield job

    def _listing(self, state: str | None) -> _native.Listing:
        return self._queue.jobs(None if state is None else check.as_text("state", state))

    def run_now(self, ids: Iterable[int]) -> int:
        """Ends the delay or the backoff of these jobs. Returns how many of them were delayed."""
        return self._queue.run_now(_ids(ids))

    async def run_now_async(self, ids: Iterable[int]) -> int:
        """Like `run_now`."""
        return await finish(self._queue.start_run_now(_ids(ids)))

    def cancel(self, ids: Iterable[int]) -> int:
        """Permanently removes these jobs, and returns how many it has removed.

        It skips jobs that are running or have already ended. If an id has not been given to any job
        yet, the call raises `UsageError`, and cancels nothing.
        """
        return self._queue.cancel(_ids(ids))

    async def cancel_async(self, ids: Iterable[int]) -> int:
        """Like `cancel`."""
        return await finish(self._queue.start_cancel(_ids(ids)))

    def clear(self) -> int:
        """Cancels all waiting, delayed and failed jobs, and returns how many it has cancelled."""
        return self._queue.clear()

    async def clear_async(self) -> int:
        """Like `clear`."""
        return await finish(self._queue.start_clear())

    def failed(self) -> Iterator[JobInfo]:
        """Lists the failed jobs, which were set aside (dead letters), oldest first."""
        return _jobs.flatten(self._queue.failed())

    def retry_failed(self, ids: Iterable[int]) -> int:
        """Puts these failed jobs back into the queue, each with its full number of attempts.

        Returns how many of `ids` were failed jobs.
        """
        return self._queue.retry_failed(_ids(ids))

    def discard_failed(self, ids: Iterable[int]) -> int:
        """Permanently removes these failed jobs. Returns how many of `ids` were failed jobs."""
        return self._queue.discard_failed(_ids(ids))
