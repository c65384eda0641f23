"""Where a connection sleeps: in Celery's event loop, or else in `drain_events`. It has no thread.

Invariant: whatever can bring a message makes a descriptor readable, so nothing polls while idle.
"""

from __future__ import annotations

import contextlib
import selectors
import time
from collections.abc import Callable
from typing import Any, Protocol

from .. import _native
from ._files import read_pipe


class Readable(Protocol):
    def fileno(self) -> int: ...


def read_away(pipe: Readable) -> None:
    with contextlib.suppress(BlockingIOError):
        read_pipe(pipe.fileno(), 4096)


class Waiter:
    def __init__(self) -> None:
        self.hub: Any = None
        self._on_wake: Callable[[], None] = lambda: None
        self._bell = _native.Bell()
        self._watched: dict[Readable, Callable[[], None] | None] = {self._bell: None}
        self._alarms: list[float] = []

    def poll[T](self, call: _native.Pending[T]) -> tuple[T] | None:
        """Returns the result in a tuple. Otherwise, the call wakes the connection later."""
        return call.poll_with(self._bell)

    def wake(self) -> None:
        self._bell.ring()

    def wake_after(self, seconds: float) -> float:
        """Returns when that is."""
        due_at = time.monotonic() + seconds
        if self.hub is None:
            self._alarms.append(due_at)
        else:
            self.hub.call_later(seconds, self.wake)
        return due_at

    def watch(self, pipe: Readable, on_readable: Callable[[], None]) -> None:
        self._watched[pipe] = on_readable
        if self.hub is not None:
            self.hub.add_reader(pipe, self._on_event, pipe)

    def unwatch(self, pipe: Readable) -> None:
        del self._watched[pipe]
        if self.hub is not None:
            self.hub.remove(pipe)

    def attach(self, hub: Any, on_wake: Callable[[], None]) -> None:
        self.hub, self._on_wake = hub, on_wake
        for pipe in self._watched:
            hub.add_reader(pipe, self._on_event, pipe)
        while self._alarms:
            self.wake_after(max(0, self._alarms.pop() - time.monotonic()))
        self.wake()

    def detach(self) -> None:
        for pipe in self._watched:
            self.hub.remove(pipe)
        self.hub = None

    def _notice(self, pipe: Readable) -> None:
        read_away(pipe)
        if on_readable := self._watched.get(pipe):
            on_readable()

    def _on_event(self, pipe: Readable) -> None:
        self._notice(pipe)
        self._on_wake()

    def sleep(self, deadline: float) -> None:
        """It can return early."""
        seconds = min([deadline, *self._alarms]) - time.monotonic()
        # gevent replaces this class, so that other greenlets run meanwhile.
        with selectors.DefaultSelector() as selector:
            for pipe in list(self._watched):
                selector.register(pipe, selectors.EVENT_READ, pipe)
            events = selector.select(max(0, min(seconds, 24 * 3600)))
        self._alarms = [each for each in self._alarms if each > time.monotonic()]
        for key, _ in events:
            self._notice(key.data)
