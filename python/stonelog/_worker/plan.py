"""What a worker is asked to do. Each child gets a copy.

Invariant: a plan that exists is valid, so a wrong argument fails before any child starts.
"""

from __future__ import annotations

from dataclasses import dataclass

from .._errors import ClosedError, UsageError
from .._queue import Queue
from .handler import Handler


@dataclass(frozen=True)
class Plan:
    queues: tuple[Queue, ...]
    handler: Handler
    processes: int
    max_jobs_per_process: int | None
    until_idle: bool

    def __post_init__(self) -> None:
        if not self.queues:
            raise UsageError("the list of queues is empty. Pass at least one")
        for queue in self.queues:
            _check_queue(queue)
        _check_count("processes", self.processes)
        if self.max_jobs_per_process is not None:
            _check_count("max_jobs_per_process", self.max_jobs_per_process)


def _check_queue(queue: Queue) -> None:
    if not isinstance(queue, Queue):
        raise TypeError(f"a worker takes a Queue or a list of them, not {type(queue).__name__}")
    if queue._shared_path is None:
        raise UsageError(f"child processes cannot use {queue!r}. Open it with shared=True")
    if queue.is_stopped:
        raise ClosedError(f"{queue!r} is stopped, so it hands out no more jobs. Open it again")


def _check_count(name: str, count: int) -> None:
    if not isinstance(count, int):
        raise TypeError(f"{name} must be an int, not {type(count).__name__}")
    if count < 1:
        raise UsageError(f"{name} is {count}. Pass 1 or more")
