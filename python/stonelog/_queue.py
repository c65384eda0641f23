"""The queue and its jobs.

Invariant: each way to let go of a job either acknowledges it, or gives it back.
"""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Iterable, Iterator
from dataclasses import dataclass
from datetime import timedelta
from typing import Literal, overload

from . import _arguments as check
from . import _native
from ._arguments import Buffer, Directory, Duration
from ._errors import ClosedError
from ._tasks import finish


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


@dataclass(frozen=True)
class FailedJob:
    """A job that was set aside after its last attempt."""

    id: int
    attempts: int
    data: bytes


class Job:
    """A job that one worker has. Unless it is acknowledged, it comes again, even after a crash.

    `with job:` and `async with job:` acknowledge it at the end of the block. After an exception,
    they give it back.
    """

    id: int
    """The number that `Queue.push` has returned."""
    attempts: int
    """How often the job was handed out, including this time."""
    data: bytes

    def __init__(self, job: _native.Job) -> None:
        self._job = job
        self._has_ended = False
        self.id, self.attempts, self.data = job.content()

    def __repr__(self) -> str:
        return f"<Job {self.id}, attempt {self.attempts}, {len(self.data)} bytes>"

    def _end(self) -> _native.Job:
        self._has_ended = True
        return self._job

    def ack(self) -> None:
        """Durably finishes the job. It never comes again."""
        self._end().ack()

    async def ack_async(self) -> None:
        """Like `ack`. If the task is cancelled, the job may come again."""
        await finish(self._end().start_ack())

    def retry_after(self, delay: Duration) -> None:
        """Gives the job back. It comes again after `delay`, unless this was its last attempt."""
        seconds = check.as_seconds("delay", delay)
        self._end().retry_after(seconds)

    async def retry_after_async(self, delay: Duration) -> None:
        """Like `retry_after`."""
        seconds = check.as_seconds("delay", delay)
        await finish(self._end().start_retry_after(seconds))

    def __enter__(self) -> Job:
        return self

    def __exit__(self, kind: type[BaseException] | None, *rest: object) -> None:
        if kind is None and not self._has_ended:
            self.ack()
        self._end().release()

    async def __aenter__(self) -> Job:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *rest: object) -> None:
        if kind is None and not self._has_ended:
            await self.ack_async()
        self._end().release()


class Queue:
    """A durable queue in a directory. The threads and tasks of one process share its jobs.

    `for job in queue` and `async for job in queue` wait for jobs until the queue is closed. Use
    `with job:` in the loop. A job that the body does not end stays running until the next arrives.

    Args:
        max_bytes: A size that the directory never exceeds, from 1 MiB up.
        when_full: What a push does at that size: "wait", "refuse" or "drop_oldest".
        max_attempts: How often a job is handed out before it is set aside.
        lock_timeout: How long to wait while another process has the queue. `None` waits for ever.
        file_mode: The mode of new files. The default is 0o600.
    """

    def __init__(
        self,
        directory: Directory,
        *,
        max_bytes: int | None = None,
        when_full: Literal["wait", "refuse", "drop_oldest"] = "wait",
        max_attempts: int = 5,
        lock_timeout: Duration | None = 0,
        file_mode: int | None = None,
    ) -> None:
        settings = {
            "max_bytes": check.as_optional_number("max_bytes", max_bytes),
            "when_full": str(when_full),
            "max_attempts": check.as_number("max_attempts", max_attempts, 32),
            "lock_timeout": check.as_timeout("lock_timeout", lock_timeout),
            "file_mode": check.as_optional_number("file_mode", file_mode, 32),
        }
        self._directory = os.fsdecode(directory)
        self._queue = _native.Queue(self._directory, settings)

    def __repr__(self) -> str:
        return f"Queue({self._directory!r})"

    def __enter__(self) -> Queue:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the queue. Jobs that are still running come again. A second call does nothing."""
        self._queue.close()

    def push(self, job: Buffer, *, timeout: Duration | None = None) -> int:
        """Durably adds a copy of a bytes-like object, and returns its id.

        Raises `QueueFullError` if a full queue refuses, or has no room within `timeout`.
        """
        first, _ = self._queue.push([check.as_bytes(job)], check.as_timeout("timeout", timeout))
        return first

    def push_batch(self, jobs: Iterable[Buffer], *, timeout: Duration | None = None) -> range:
        """Like `push`. All or none of the jobs survive a crash."""
        return range(*self._queue.push(check.as_batch(jobs), check.as_timeout("timeout", timeout)))

    async def push_async(self, job: Buffer, *, timeout: Duration | None = None) -> int:
        """Like `push`. Jobs are stored in the order in which their pushes begin.

        If the task is cancelled, the job may still be pushed.
        """
        ids = await self.push_batch_async([job], timeout=timeout)
        return ids.start

    async def push_batch_async(
        self, jobs: Iterable[Buffer], *, timeout: Duration | None = None
    ) -> range:
        """Like `push_batch`. If the task is cancelled, the jobs may still be pushed."""
        seconds = check.as_timeout("timeout", timeout)
        return range(*await finish(self._queue.start_push(check.as_batch(jobs), seconds)))

    @overload
    def take(self, timeout: None = None) -> Job: ...
    @overload
    def take(self, timeout: Duration) -> Job | None: ...
    def take(self, timeout: Duration | None = None) -> Job | None:
        """Waits for the next job. Returns `None` if none comes within `timeout`."""
        job = self._queue.take(check.as_timeout("timeout", timeout))
        return None if job is None else Job(job)

    @overload
    async def take_async(self, timeout: None = None) -> Job: ...
    @overload
    async def take_async(self, timeout: Duration) -> Job | None: ...
    async def take_async(self, timeout: Duration | None = None) -> Job | None:
        """Like `take`. A cancelled task loses no job, and uses none of its attempts."""
        job = await finish(self._queue.start_take(check.as_timeout("timeout", timeout)))
        return None if job is None else Job(job)

    def __iter__(self) -> Iterator[Job]:
        while True:
            try:
                yield self.take()
            except ClosedError:
                return

    async def __aiter__(self) -> AsyncIterator[Job]:
        while True:
            try:
                yield await self.take_async()
            except ClosedError:
                return

    def __len__(self) -> int:
        """The number of waiting jobs."""
        return self.stats().waiting

    def stats(self) -> QueueStats:
        """Counts the jobs."""
        counts, oldest = self._queue.stats()
        return QueueStats(**counts, oldest=None if oldest is None else timedelta(seconds=oldest))

    def failed(self) -> Iterator[FailedJob]:
        """The jobs that were set aside, oldest first."""
        return (FailedJob(*job) for job in iter(self._queue.failed().next, None))

    def retry_failed(self, ids: Iterable[int]) -> int:
        """Gives these failed jobs all their attempts again. Returns how many it has found."""
        return self._queue.retry_failed([check.as_number("an id", each) for each in ids])

    def discard_failed(self, ids: Iterable[int]) -> int:
        """Removes these failed jobs for good. Returns how many it has found."""
        return self._queue.discard_failed([check.as_number("an id", each) for each in ids])
