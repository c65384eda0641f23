"""Lets the other greenlets of gevent run while one waits. `src/greenlets.rs` is the other half.

Invariant: a program that does not use gevent never imports it, and no thread gets a hub from us.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator
from typing import Any

from . import _native
from ._tasks import own_dispatcher

# Each sleep has a timer. Without one, gevent would take the wait for a deadlock.
_LONGEST_SLEEP = 20 * 24 * 3600

_may_switch = True


def _hub() -> Any:
    # The public `get_hub` would create one.
    find = getattr(sys.modules.get("gevent._hub_local"), "get_hub_if_exists", None)
    return None if find is None else find()


def can_switch() -> bool:
    hub = _hub()
    if hub is None or hub.dead or not _may_switch or sys.is_finalizing():
        return False
    # The hub runs callbacks and the handlers of signals, and cannot switch to itself.
    return sys.modules["gevent"].getcurrent() is not hub


@contextlib.contextmanager
def without_switching() -> Iterator[None]:
    global _may_switch
    _may_switch = False
    try:
        yield
    finally:
        _may_switch = True


class Sleeper:
    """The sleeps of one call. It needs no thread and no descriptor of its own."""

    def __init__(self) -> None:
        from gevent.event import Event  # type: ignore[import-untyped, unused-ignore]

        self._loop = _hub().loop
        self._woken = Event()

    def register(self) -> tuple[_native.Wakes, int]:
        """Returns where to send which number, to end a sleep."""
        dispatcher = own_dispatcher()
        number = next(dispatcher.numbers)
        dispatcher.greenlets[number] = self
        return dispatcher.wakes, number

    def __call__(self) -> None:
        """Ends the current sleep, or else the next. The thread of the dispatcher calls it."""
        # The hub may have been destroyed. Each of gevent's event loops says so in its own way.
        with contextlib.suppress(Exception):
            self._loop.run_callback_threadsafe(self._woken.set)

    def sleep(self, seconds: float) -> None:
        self._woken.wait(min(seconds, _LONGEST_SLEEP))
        self._woken.clear()
