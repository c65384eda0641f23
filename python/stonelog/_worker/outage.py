"""Lets a worker stop while a child waits for a service that is down, such as its database.

The wait can be inside a call that never returns. So another thread gives the job back.
Invariant: a child whose wait was given up never gets past that wait.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Iterator
from typing import NamedTuple

from .._jobs import Job

# A lock that passes must not cost a finished job its result.
_PATIENCE_SECONDS = 5


class Wait(NamedTuple):
    service: str
    job: Job | None
    began_at: float


class Waits:
    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._current: Wait | None = None

    @contextlib.contextmanager
    def waiting_for(self, service: str, job: Job | None = None) -> Iterator[None]:
        self._current = Wait(service, job, time.monotonic())
        try:
            yield
        finally:
            with self._lock:
                self._current = None

    def give_up(self, stopped_at: float) -> Wait | None:
        """Returns a wait that has outlasted the request to stop. The process must then end."""
        self._lock.acquire()
        wait = self._current
        if wait and time.monotonic() - max(wait.began_at, stopped_at) >= _PATIENCE_SECONDS:
            return wait
        self._lock.release()
        return None
