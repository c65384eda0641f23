"""The loops of a worker, which outlive what an operator or another process can mend.

Invariant: a loop keeps no reference to what it has given out, so a dropped job returns at once.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import math
import os
import sys
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator

from . import _native
from ._errors import ClosedError, DiskError, Error, LockedError, QueueFullError, UnansweredError

# Nothing tells a worker that the cause of an error is gone. So it asks again after this pause.
_PAUSE_SECONDS = 0.25
_SECONDS_BETWEEN_WARNINGS = 60
_SHORTAGES = (errno.ENOSPC, errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EBUSY)

# By the id of the process, because a forked child lacks the thread of its parent.
_warning_threads: dict[int, threading.Thread] = {}


def _deliver_late_warnings() -> None:
    while True:
        _native.wait_for_warning()
        _native.deliver_warnings()


def _start_warning_thread() -> None:
    """A worker whose job hangs makes no call that could deliver the warning about that."""
    monkey = sys.modules.get("gevent.monkey")
    if monkey is not None and monkey.is_anything_patched():
        # The handlers of `logging` may have sockets that belong to the main thread.
        return
    thread = threading.Thread(target=_deliver_late_warnings, name="stonelog-warnings", daemon=True)
    if _warning_threads.setdefault(os.getpid(), thread) is thread:
        # Python starts no thread while it ends. The calls still deliver the warnings then.
        with contextlib.suppress(RuntimeError):
            thread.start()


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
        _start_warning_thread()

    def _warn_or_raise(self, error: Error) -> None:
        if not _can_pass(error, self._is_shared):
            raise error
        now = time.monotonic()
        if now - self._warned_at.get(type(error), -math.inf) >= _SECONDS_BETWEEN_WARNINGS:
            self._warned_at[type(error)] = now
            logging.getLogger("stonelog").warning("this worker gets no job, and waits: %s", error)

    def run[T](self, take: Callable[[], T]) -> Iterator[T]:
        while True:
            try:
                yield take()
            except ClosedError:
                return
            except Error as error:
                self._warn_or_raise(error)
                _native.pause(_PAUSE_SECONDS)

    async def run_async[T](self, take: Callable[[], Awaitable[T]]) -> AsyncIterator[T]:
        while True:
            try:
                yield await take()
            except ClosedError:
                return
            except Error as error:
                self._warn_or_raise(error)
                await asyncio.sleep(_PAUSE_SECONDS)
