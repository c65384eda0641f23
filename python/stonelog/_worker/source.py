"""Takes jobs from several queues in turn, and outlives their passing errors.

Invariant: it takes only a job that runs next, so no other job is charged an attempt.
"""

from __future__ import annotations

import contextlib
import math
import threading
import time
from collections import deque
from collections.abc import Sequence
from typing import NamedTuple

from .._errors import Error, UnansweredError
from .._jobs import Job
from .._loops import _PAUSE_SECONDS, Loop
from .._queue import Queue

_SECONDS_BETWEEN_SETTINGS = 1


class Taken(NamedTuple):
    queue_index: int
    job: Job


class _Member:
    def __init__(self, index: int, queue: Queue) -> None:
        self.index = index
        self.queue = queue
        self._loop = Loop(is_shared=True)
        self.is_supervised = False
        self.paused_until: float | None = None
        self.time_limit: float | None = None
        self._settings_read_at = -math.inf

    def refresh_settings(self) -> None:
        """Any process can change them."""
        if time.monotonic() - self._settings_read_at >= _SECONDS_BETWEEN_SETTINGS:
            self.time_limit = self.queue._settings()["time_limit"]
            self._settings_read_at = time.monotonic()

    def pause_after(self, error: Error) -> None:
        """Raises an error that will not pass."""
        self._loop._warn_or_raise(error)
        if isinstance(error, UnansweredError):
            # Each call to a frozen owner takes long, and would hold up the other queues.
            self.paused_until = math.inf
            threading.Thread(target=self._await_answer, name="stonelog-probe", daemon=True).start()
        else:
            self.paused_until = time.monotonic() + _PAUSE_SECONDS

    def _await_answer(self) -> None:
        while self._is_frozen():
            time.sleep(_PAUSE_SECONDS)
        self.paused_until = time.monotonic()

    def _is_frozen(self) -> bool:
        try:
            self.queue.stats()
        except UnansweredError as error:
            self._loop._warn_or_raise(error)
            return True
        except Error:
            # The next take reports it.
            pass
        return False


class Source:
    def __init__(self, queues: Sequence[Queue], token: int) -> None:
        self._members = [_Member(index, queue) for index, queue in enumerate(queues)]
        self._turns = deque(self._members)
        self._token = token

    def time_limit(self, queue_index: int) -> float | None:
        member = self._members[queue_index]
        # The job runs with the last known limit, and the next take reports the error.
        with contextlib.suppress(Error):
            member.refresh_settings()
        return member.time_limit

    def is_healthy(self) -> bool:
        """Whether each queue has answered its last take."""
        return all(member.paused_until is None for member in self._members)

    def take(self, timeout: float) -> Taken | None:
        """May return `None` before the timeout."""
        is_alone = len(self._members) == 1
        for _ in self._members:
            member = self._turns[0]
            self._turns.rotate(-1)
            job = self._take_from(member, timeout if is_alone else 0)
            if job is not None:
                return Taken(member.index, job)
        if not self.is_healthy():
            self._wait(_PAUSE_SECONDS)
        elif not is_alone:
            self._wait(timeout)
        return None

    def _take_from(self, member: _Member, timeout: float) -> Job | None:
        if member.paused_until is not None and time.monotonic() < member.paused_until:
            return None
        member.paused_until = None
        try:
            if not member.is_supervised:
                member.queue._supervise(self._token)
                member.refresh_settings()
                member.is_supervised = True
            return member.queue.take(timeout)
        except Error as error:
            member.pause_after(error)
            return None

    def _wait(self, timeout: float) -> None:
        healthy = [member.queue for member in self._members if member.paused_until is None]
        if healthy:
            # The next takes find out which queue has the error, and report it.
            with contextlib.suppress(Error):
                Queue._wait_any(healthy, timeout)
                return
        time.sleep(_PAUSE_SECONDS)
