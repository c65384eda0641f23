"""The loops of a worker, which outlive what an operator or another process can mend.

Invariant: a loop keeps no reference to what it has given out, so a dropped job returns at once.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import math
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import TypeVar

from . import _native
from ._errors import ClosedError, DiskError, Error, LockedError, QueueFullError, UnansweredError

T = TypeVar("T")

# Nothing tells a worker that the cause of an error is gone. So it asks again after this pause.
_PAUSE_SECONDS = 0.25
_SECONDS_BETWEEN_WARNINGS = 60
_SHORTAGES = (errno.ENOSPC, errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EBUSY)


def _can_pass(error: Error, is_shared: bool) -> bool:
    """Whether a later take can succeed, without opening the queue again."""
    if not isinstance(error, DiskError):
        return isinstance(error, (UnansweredError, QueueFullError, LockedError))
    if is_shared:
        # Each takeover recovers the queue, unless its directory is gone.
        return error.errno != errno.ENOENT
    return error.errno in _SHORTAGES and not error._is_poisoned


class Loop:
    """Repeats a take until that raises `ClosedError`."""

    def __init__(self, is_shared: bool) -> None:
        self._is_shared = is_shared
        self._warned_at: dict[type[Error], float] = {}

    def _warn_or_raise(self, error: Error) -> None:
        if not _can_pass(error, self._is_shared):
            raise error
        now = time.monotonic()
        if now - self._warned_at.get(type(error), -math.inf) >= _SECONDS_BETWEEN_WARNINGS:
            self._warned_at[type(error)] = now
            logging.getLogger("stonelog").warning("this worker gets no job, and waits: %s", error)

    def run(self, take: Callable[[], T]) -> Iterator[T]:
        while True:
            try:
                yield take()
            except ClosedError:
                return
            except Error as error:
                self._warn_or_raise(error)
                _native.pause(_PAUSE_SECONDS)

    async def run_async(self, take: Callable[[], Awaitable[T]]) -> AsyncIterator[T]:
        while True:
            try:
                yield await take()
            except ClosedError:
                return
            except Error as error:
                self._warn_or_raise(error)
                await asyncio.sleep(_PAUSE_SECONDS)
