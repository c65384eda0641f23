"""Turns the parent's signals into bytes that its loop reads.

Invariant: no handler does any work, so a signal never interrupts a step halfway.
"""

from __future__ import annotations

import contextlib
import signal
import socket
import threading
from collections.abc import Iterator

from .._errors import UsageError

STOPPING = (signal.SIGTERM, signal.SIGINT)
_HEARD = (*STOPPING, signal.SIGTSTP, signal.SIGCHLD)
_NO_SIGNAL = b"\0"


class Wakeups:
    def __init__(self) -> None:
        self.reader, self.writer = socket.socketpair()
        self.reader.setblocking(False)
        self.writer.setblocking(False)

    def wake(self) -> None:
        # A full socket wakes the loop anyway, and a closed one has no loop.
        with contextlib.suppress(OSError):
            self.writer.send(_NO_SIGNAL)

    def take_signals(self) -> list[int]:
        try:
            return list(self.reader.recv(4096).replace(_NO_SIGNAL, b""))
        except BlockingIOError:
            return []


@contextlib.contextmanager
def listening() -> Iterator[Wakeups]:
    if threading.current_thread() is not threading.main_thread():
        raise UsageError("a worker must hear signals. Start it in the main thread")
    wakeups = Wakeups()
    with wakeups.reader, wakeups.writer, contextlib.ExitStack() as undo:
        descriptor = signal.set_wakeup_fd(wakeups.writer.fileno())
        undo.callback(signal.set_wakeup_fd, descriptor)
        for number in _HEARD:
            handler = signal.signal(number, lambda *_: None)
            undo.callback(signal.signal, number, handler or signal.SIG_DFL)
        yield wakeups


@contextlib.contextmanager
def blocked() -> Iterator[None]:
    """For a fork. Until `restore_defaults`, a child would pass its signals on to the parent."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, _HEARD)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def restore_defaults() -> None:
    """For a child. `multiprocessing.Pool`, for one, ends its processes with SIGTERM."""
    signal.set_wakeup_fd(-1)
    for number in _HEARD:
        # This drops a signal that was meant for the parent's group.
        signal.signal(number, signal.SIG_IGN)
        signal.signal(number, signal.SIG_DFL)
    # A job that touches the terminal would freeze its background group, maybe with the owner.
    for number in (signal.SIGTTIN, signal.SIGTTOU):
        signal.signal(number, signal.SIG_IGN)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _HEARD)


def suspend() -> None:
    """Does what Ctrl-Z usually does. Returns when the process goes on."""
    handler = signal.signal(signal.SIGTSTP, signal.SIG_DFL)
    signal.raise_signal(signal.SIGTSTP)
    signal.signal(signal.SIGTSTP, handler)
