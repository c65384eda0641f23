"""What a child does with a job.

Invariant: a job that the handler leaves running is acknowledged, so each failure must raise.
"""

from __future__ import annotations

import abc
import asyncio
import contextlib
import inspect
import math
import time
import traceback
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

from .._jobs import Job, _text
from .._queue import Queue
from .outage import Waits
from .reports import Event, Report, Timed

# The queue keeps 1,000 bytes of a reason, and the place must fit too.
_MOST_MESSAGE_BYTES = 600
# Far less than the time for which the owner leaves a late job to the parent.
_SHORT_WAIT_SECONDS = 1


def reason_of(error: BaseException) -> str:
    """Says what was raised, and where."""
    message = _text(error).encode()[:_MOST_MESSAGE_BYTES].decode(errors="ignore")
    *_, (frame, line) = traceback.walk_tb(error.__traceback__)
    return f"{message} (at {frame.f_code.co_filename}:{line}, in {frame.f_code.co_name})"


@dataclass
class Attempt:
    """A job in the hands of a child."""

    job: Job
    queue_index: int
    time_limit: float | None
    report: Callable[[Report], None]
    waits: Waits

    def start_timer(self) -> None:
        if self.time_limit is not None:
            self.report(Timed(self.queue_index, self.job.id, self.time_limit))

    def stop_timer(self) -> None:
        if self.time_limit is not None:
            self.report(Event.UNTIMED)

    @contextlib.contextmanager
    def waiting_for(self, service: str) -> Iterator[None]:
        """For a wait that is not the job's fault, and so has no time limit. See `outage`."""
        self.stop_timer()
        began = time.monotonic()
        try:
            with self.waits.waiting_for(service, self.job):
                yield
        finally:
            if self.time_limit is not None and time.monotonic() - began > _SHORT_WAIT_SECONDS:
                self.job.extend()
            self.start_timer()


class Death(NamedTuple):
    """The end of a child."""

    process_id: int
    cause: str | None
    """It is `None` if the child has ended on its own account."""


class Handler(abc.ABC):
    def start_method(self, of_program: str) -> str:
        """Says how `multiprocessing` starts the children."""
        return of_program

    @abc.abstractmethod
    def run(self, attempt: Attempt) -> None:
        """Does the job."""

    def maintain(self, waits: Waits) -> float:
        """Runs before the first job, and between jobs. Returns the seconds until the next call."""
        return math.inf

    def find_more_jobs(self, waits: Waits) -> bool:
        """Runs before `until_idle` ends a child. Returns whether it must take again."""
        return False

    def end_late_job(self, queue: Queue, job: Job) -> None:
        """Runs in the parent, after it has killed the child."""
        queue._time_out(job)

    def find_killed_jobs(self, death: Death | None) -> list[str]:
        """Runs in the parent, after a child's end, or with `None` at the start. It never waits."""
        return []

    def report_killed_jobs(self, found: list[str]) -> None:  # noqa: B027
        """Runs in a thread of the parent."""


class FunctionHandler(Handler):
    def __init__(self, function: Callable[[Job], object]) -> None:
        if not callable(function):
            raise TypeError(f"a worker needs a function, not {type(function).__name__}")
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError(f"{function!r} is a generator, so a call runs nothing. Remove `yield`")
        self._function = function
        # One for all jobs of a child, because clients for HTTP or databases belong to their loop.
        self._loop: asyncio.AbstractEventLoop | None = None

    def run(self, attempt: Attempt) -> None:
        result = self._function(attempt.job)
        if inspect.isawaitable(result):
            if self._loop is None:
                self._loop = asyncio.new_event_loop()
                asyncio.set_event_loop(self._loop)
            self._loop.run_until_complete(result)
