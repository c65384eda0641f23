"""Awaits the library's futures in asyncio. `src/pending.rs` is the other half.

One daemon thread passes each wake-up on to its event loop, or to its greenlet.
Invariant: only the awaiting task takes a result. So a cancelled task loses no record and no job.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import math
import os
import sys
import threading
import weakref
from collections.abc import Callable

from . import _native


def _start_thread(run: Callable[[], None]) -> None:
    monkey = sys.modules.get("gevent.monkey")
    if monkey is None:
        threading.Thread(target=run, name="stonelog-asyncio", daemon=True).start()
    else:
        # A patched thread is a greenlet, which would stop all others while it waits.
        monkey.get_original("_thread", "start_new_thread")(run, ())


class _Dispatcher:
    def __init__(self) -> None:
        self.wakes = _native.Wakes()
        self.numbers = itertools.count()
        self.sleeping: dict[int, asyncio.Future[None]] = {}
        self.greenlets: weakref.WeakValueDictionary[int, Callable[[], None]]
        self.greenlets = weakref.WeakValueDictionary()
        _start_thread(self._run)

    def _run(self) -> None:
        while True:
            by_loop: dict[asyncio.AbstractEventLoop, list[asyncio.Future[None]]] = {}
            for number in self.wakes.receive():
                future = self.sleeping.get(number)
                if future is not None:
                    by_loop.setdefault(future.get_loop(), []).append(future)
                elif wake := self.greenlets.get(number):
                    wake()
            for loop, futures in by_loop.items():
                # The loop may have been closed.
                with contextlib.suppress(RuntimeError):
                    loop.call_soon_threadsafe(_wake, futures)


def _wake(futures: list[asyncio.Future[None]]) -> None:
    for future in futures:
        if not future.done():
            future.set_result(None)


# By the id of the process, because a forked child lacks the thread of its parent.
_dispatchers: dict[int, _Dispatcher] = {}


def own_dispatcher() -> _Dispatcher:
    process = os.getpid()
    return _dispatchers.get(process) or _dispatchers.setdefault(process, _Dispatcher())


async def finish[T](pending: _native.Pending[T]) -> T:
    """Returns the result. If the task is cancelled, the call is dropped."""
    result = await finish_within(pending, math.inf)
    assert result is not None, "it has no timeout"
    return result[0]


async def finish_within[T](pending: _native.Pending[T], timeout: float) -> tuple[T] | None:
    """Like `finish`, but returns `None` after `timeout`, and else the result in a tuple."""
    dispatcher = own_dispatcher()
    number = next(dispatcher.numbers)
    loop = asyncio.get_running_loop()
    deadline = loop.time() + timeout
    try:
        while True:
            woken = loop.create_future()
            dispatcher.sleeping[number] = woken
            result = pending.poll(dispatcher.wakes, number)
            if result is not None or loop.time() >= deadline:
                return result
            if timeout == math.inf:
                await woken
            else:
                await asyncio.wait([woken], timeout=deadline - loop.time())
    finally:
        dispatcher.sleeping.pop(number, None)
        pending.cancel()


def handles_signals() -> bool:
    """Whether this is the main thread. `src/sleeping.rs` asks."""
    main = threading.main_thread()
    # Under gevent, each greenlet of the main thread has an ident of its own.
    return main.ident == threading.get_ident() or main.native_id == threading.get_native_id()
