"""The jobs of a queue: in the hands of a worker, and in a list.

Invariant: each way to let go of a job either acknowledges it, or gives it back.
"""

from __future__ import annotations

import contextlib
import itertools
import traceback
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal, final, overload

from . import _arguments as check
from . import _native
from ._arguments import Duration
from ._errors import Error, UsageError
from ._tasks import finish

Reason = str | BaseException


@dataclass(frozen=True)
class JobInfo:
    """The description of a job that `Queue.jobs`, `Queue.job` and `Queue.failed` return."""

    # `src/listing.rs` fills these fields, and does not call `__init__`.
    id: int
    state: Literal["waiting", "delayed", "running", "failed"]
    attempts: int
    data: bytes
    pushed_at: datetime
    due_at: datetime | None
    """When the job's delay ends."""
    failed_at: datetime | None
    """When the job's last attempt failed."""
    reason: str | None
    """Why that attempt failed, or `None` if the worker gave no reason or the queue had no room."""
    priority: int = field(default=0, compare=False)
    key: bytes | None = field(default=None, compare=False)
    """The job's deduplication key. A key that was pushed as a `str` is returned as UTF-8."""
    process_id: int | None = field(default=None, compare=False)
    """The id of the process that is running the job, as seen inside that process's container."""
    taken_at: datetime | None = field(default=None, compare=False)
    """When that process took the job.

    This field and `process_id` are `None` if that process has been frozen since a new owner took
    over the queue.
    """


@final
class Pushed(int):
    """The job id that `Queue.push` returns when you pass a key."""

    is_new: bool
    """`False` if the push has stored nothing, because the job with this id already had the key."""


def flatten(listing: _native.Listing) -> Iterator[JobInfo]:
    return itertools.chain.from_iterable(iter(listing.next_batch, []))


def _members(error: BaseException) -> Sequence[BaseException]:
    return error.exceptions if isinstance(error, BaseExceptionGroup) else ()


def _leaves(group: BaseException) -> Iterator[BaseException]:
    unvisited = [group]
    while unvisited:
        error = unvisited.pop()
        if members := _members(error):
            unvisited.extend(reversed(members))
        else:
            yield error


def _summary(error: BaseException) -> str:
    return "".join(traceback.format_exception_only(type(error), error)).strip()


def _description(error: BaseException) -> str:
    if not _members(error):
        return _summary(error)
    # The real errors come first, and each only once, because the queue cuts a long reason.
    summaries = dict.fromkeys(map(_summary, _leaves(error)))
    return f"{'; '.join(summaries)}; in {_summary(error)}"


def _text(reason: Reason | None) -> str:
    if isinstance(reason, BaseException):
        reason = _description(reason)
    # A lone surrogate, as in some file names, is no UTF-8.
    return str(reason or "").encode(errors="backslashreplace").decode()


class Job:
    """A job that a worker has taken. It is retried unless it is acknowledged, even after a crash.

    `with job:` and `async with job:` acknowledge the job at the end of the block. If the block
    raises an exception, they call `fail` with that exception as the reason. Once the job has
    exceeded the queue's `time_limit`, its methods raise `JobExpiredError`.
    """

    id: int
    """The id that `Queue.push` returned for this job. It is the same in every attempt."""
    attempts: int
    """How many times the job has been handed out, including this time. Borrowing does not count."""
    data: bytes

    # There is no `__init__`, because a call for each job would slow a batch down.
    _taken: _native.Taken
    _place: int
    _has_ended = False

    def __repr__(self) -> str:
        return f"<Job {self.id}, attempt {self.attempts}, {len(self.data)} bytes>"

    def _end(self) -> int:
        self._has_ended = True
        return self._place

    def _is_running(self) -> bool:
        return not self._has_ended and self._taken.has(self._place)

    def ack(self) -> None:
        """Acknowledges the job. With the default `durability`, it is never handed out again."""
        self._taken.ack(self._end())

    async def ack_async(self) -> None:
        """Like `ack`. If the task is cancelled, the job may be handed out again."""
        await finish(self._taken.start_ack(self._end()))

    def ack_and_take(self) -> Job | None:
        """Acknowledges this job, and returns the next job if one is ready now.

        In a shared queue, this takes one round trip to the owner instead of two. The call never
        waits for a job, so call `Queue.take` if it returns `None`.
        """
        return only_job(self._taken.ack_and_take(self._end()))

    async def ack_and_take_async(self) -> Job | None:
        """Like `ack_and_take`. If the task is cancelled, this job may be handed out again."""
        return only_job(await finish(self._taken.start_ack_and_take(self._end())))

    def fail(self, reason: Reason) -> None:
        """Reports that this attempt has failed, and why.

        The job is retried after its backoff, or is set aside if this was its last attempt. A
        borrowed job simply returns to its place in the queue. The queue stores the first 1,000
        bytes of the reason.
        """
        text = _text(reason)
        self._taken.fail(self._end(), text)

    async def fail_async(self, reason: Reason) -> None:
        """Like `fail`."""
        text = _text(reason)
        await finish(self._taken.start_fail(self._end(), text))

    def set_aside(self, reason: Reason) -> None:
        """Like `fail`, for a job that can never succeed.

        The job is set aside (dead-lettered) at once, without further attempts.
        """
        text = _text(reason)
        self._taken.set_aside(self._end(), text)

    async def set_aside_async(self, reason: Reason) -> None:
        """Like `set_aside`."""
        text = _text(reason)
        await finish(self._taken.start_set_aside(self._end(), text))

    def retry_after(self, delay: Duration) -> None:
        """Returns the job to the queue, to be retried after `delay`.

        If this was the job's last attempt, it is set aside instead. A delay of more than ten years
        raises `UsageError`, and the attempt then fails as usual.
        """
        seconds = check.as_seconds("delay", delay)
        self._taken.retry_after(self._end(), seconds)

    async def retry_after_async(self, delay: Duration) -> None:
        """Like `retry_after`."""
        seconds = check.as_seconds("delay", delay)
        await finish(self._taken.start_retry_after(self._end(), seconds))

    def extend(self) -> None:
        """Restarts the job's `time_limit`, so that the worker has the full time again from now."""
        self._taken.extend(self._place)

    async def extend_async(self) -> None:
        """Like `extend`."""
        await finish(self._taken.start_extend(self._place))

    def __enter__(self) -> Job:
        return self

    def __exit__(self, kind: object, error: BaseException | None = None, *rest: object) -> None:
        if kind is not None:
            # The job comes again anyway, and the program must see its own exception.
            with contextlib.suppress(Error):
                self.fail(_text(error))
        elif not self._has_ended:
            self._has_ended = True
            self._taken.ack_if_running(self._place)

    async def __aenter__(self) -> Job:
        return self

    async def __aexit__(
        self, kind: object, error: BaseException | None = None, *rest: object
    ) -> None:
        if kind is not None:
            self._taken.release(self._end(), _text(error))
        elif self._is_running():
            await self.ack_async()


class Batch(Sequence[Job]):
    """The jobs that one call of `Queue.take_batch` or `Queue.borrow_batch` took, oldest first.

    At the end of the block, `with jobs:` and `async with jobs:` acknowledge all jobs that you have
    not finished yourself, with one sync. If the block raises an exception, those jobs fail instead,
    with that exception as the reason.
    """

    def __init__(self, queue: _native.Queue, taken: _native.Taken) -> None:
        self._queue = queue
        self._taken = taken
        self._jobs = _all_jobs(taken)

    def __repr__(self) -> str:
        return f"<Batch of {len(self)} jobs>"

    def __len__(self) -> int:
        return len(self._jobs)

    def __iter__(self) -> Iterator[Job]:
        return iter(self._jobs)

    @overload
    def __getitem__(self, index: int) -> Job: ...
    @overload
    def __getitem__(self, index: slice) -> list[Job]: ...
    def __getitem__(self, index: int | slice) -> Job | list[Job]:
        return self._jobs[index]

    def fail(self, reason: Reason) -> None:
        """Like `Job.fail`, for all jobs of the batch that you have not finished yet.

        The call never waits, so an asyncio task can use it too.
        """
        self._taken.release(None, _text(reason))

    def __enter__(self) -> Batch:
        return self

    def __exit__(self, kind: object, error: BaseException | None, *rest: object) -> None:
        if error is not None:
            self.fail(error)
        elif self:
            self._queue.ack([(self._taken, None)])

    async def __aenter__(self) -> Batch:
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, *rest: object) -> None:
        if error is not None:
            self.fail(error)
        elif self:
            await finish(self._queue.start_ack([(self._taken, None)]))


def only_job(taken: _native.Taken) -> Job | None:
    content = taken.first()
    if content is None:
        return None
    job = Job()
    job.id, job.attempts, job.data = content
    job._taken = taken
    job._place = 0
    return job


def _all_jobs(taken: _native.Taken) -> list[Job]:
    jobs = []
    for place, job_id, attempts, data in zip(itertools.count(), *taken.columns()):
        job = Job()
        job.id = job_id
        job.attempts = attempts
        job.data = data
        job._taken = taken
        job._place = place
        jobs.append(job)
    return jobs


def places_of(jobs: Iterable[Job]) -> list[tuple[_native.Taken, int | None]]:
    if isinstance(jobs, Batch):
        return [(jobs._taken, None)]
    places: list[tuple[_native.Taken, int | None]] = []
    for job in jobs:
        if not isinstance(job, Job):
            raise TypeError(f"ack_batch takes jobs, not {type(job).__name__}")
        if not job._is_running():
            raise UsageError(f"job {job.id} has already ended, so no job was acknowledged")
        places.append((job._taken, job._place))
    return places
