"""Ctrl-Z of a worker, and the death of its main process.

Invariant: no process of a worker is suspended while it serves a queue.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal

from .. import _greenlets
from .._worker.signals import suspend
from .._worker.supervisor import _step_back


def hand_over_at_ctrl_z() -> None:
    """For the main process. A handler of the program stays."""
    main_process = os.getpid()

    def on_ctrl_z(*_: object) -> None:
        if os.getpid() != main_process:
            return
        # Other greenlets would go on working, and could open further queues.
        with _greenlets.without_switching():
            _step_back(True)
            suspend()
            _step_back(False)

    if signal.getsignal(signal.SIGTSTP) == signal.SIG_DFL:
        # Only the main thread may do that, and tests run workers in others.
        with contextlib.suppress(ValueError):
            signal.signal(signal.SIGTSTP, on_ctrl_z)


def ignore_ctrl_z() -> None:
    """For a child, which can serve the queues that it sends to.

    It cannot hand them over first. Its handler would wait for a task's long call into C, and could
    then suspend the child after `fg`.
    """
    # Any thread can be the first to send, but `signal.signal` works only in the main one.
    ctypes.CDLL(None).signal(signal.SIGTSTP, ctypes.c_void_p(signal.SIG_IGN))


def die_with(parent: int) -> None:
    """Celery does this for its pool, but not for the beat of `--beat`. It works only on Linux."""
    from celery.platforms import set_pdeathsig

    set_pdeathsig("SIGKILL")
    if os.getppid() != parent:
        os.kill(os.getpid(), signal.SIGKILL)
