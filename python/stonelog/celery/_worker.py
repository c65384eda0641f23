"""What differs in a worker: it has an outbox, hears Ctrl-Z, and may open more files.

Invariant: a worker with another broker is left as it is.
"""

from __future__ import annotations

import atexit
import contextlib
import os
import pickle
import resource
import threading
from collections.abc import Callable
from typing import Any

from celery import current_app

from .._errors import DiskError
from .._named import close_all
from . import _running, _signals
from ._errors import can_pass, logger
from ._outbox import Causes, Outbox, Unsent, send_here

# Some libraries close each possible descriptor after a fork, so a million would slow them.
_ENOUGH_DESCRIPTORS = 65_536

_outbox: Outbox | None = None


def _raise_descriptor_limit() -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    has_no_limit = hard == resource.RLIM_INFINITY
    wanted = _ENOUGH_DESCRIPTORS if has_no_limit else min(hard, _ENOUGH_DESCRIPTORS)
    if 0 <= soft < wanted:
        # If the old limit is then too low, that error names `ulimit`.
        with contextlib.suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


def _has_our_broker(app: Any) -> bool:
    return "stonelog://" in f"{app.conf.broker_read_url} {app.conf.broker_write_url}"


def on_start(sender: Any, **_: object) -> None:
    """It runs before the pool forks its children."""
    global _outbox
    if not _has_our_broker(sender.app):
        return
    _raise_descriptor_limit()
    _signals.hand_over_at_ctrl_z()
    _running.watch()
    if _own_outbox() is None:
        _outbox = Outbox()


def on_child_start(**_: object) -> None:
    """The solo pool sends this signal too, in the main process."""
    if _outbox is not None and not is_main_process():
        _signals.ignore_ctrl_z()
        _signals.die_with(_outbox.process)


def on_connection() -> None:
    """A spawned child may import this package only now, and so miss `on_child_start`."""
    if _outbox is None and _running.is_in_pool() and _has_our_broker(current_app):
        _signals.ignore_ctrl_z()


def on_shutdown(**_: object) -> None:
    if outbox := _own_outbox():
        outbox.finish()
        # After SIGHUP, Celery's own last handler closes all descriptors. This one runs before it.
        atexit.unregister(close_all)
        atexit.register(close_all)


def _own_outbox() -> Outbox | None:
    return _outbox if _outbox is not None and _outbox.process == os.getpid() else None


def is_main_process() -> bool:
    return _own_outbox() is not None


def is_terminating() -> bool:
    """Whether this worker ends without waiting for its tasks."""
    if not is_main_process():
        return False
    from celery.worker import state  # A sender need not pay for this import.

    # It can be an exit code, such as 0.
    return state.should_terminate is not None and state.should_terminate is not False


def is_calling() -> bool:
    """Whether any thread of a worker calls. Beat can be a child too, and is only a sender."""
    return is_main_process() or _running.is_in_pool() or _running.in_this_thread() is not None


def outlasts(error: Exception) -> bool:
    """Whether the caller should use `send_later` after this error."""
    return can_pass(error) and is_calling()


def despite_earlier_loss(push: Callable[[], None]) -> None:
    """A worker logs the loss of earlier calls. Raising it would also cost the rest of a chain."""
    try:
        return push()
    except DiskError as error:
        is_in_worker = _outbox is not None or is_calling()
        if not (is_in_worker and error.may_have_lost_calls):
            raise
        logger.error("%s", error)
    push()


def causes_of(headers: dict[str, Any]) -> Causes:
    if (task_id := _running.in_this_thread()) is not None:
        return Causes(frozenset([task_id]))
    # The main process sends the retry or the errbacks of a task that has lost its child.
    named = [str(headers[name]) for name in ("id", "parent_id") if headers.get(name)]
    # Each running task may have started this thread.
    running = _running.in_this_process()
    return Causes(frozenset(named + running), is_guess=bool(running))


def may_be_consumer() -> bool:
    """The consumer must not wait for room: its acknowledgements free the disk."""
    is_main_thread = threading.current_thread() is threading.main_thread()
    return is_main_process() and is_main_thread and _running.in_this_thread() is None


def send_later(call: Callable[[], None], line: str, title: str, causes: Causes) -> None:
    if _outbox is None or not _outbox.is_within_reach():
        # The pool has spawned this child, or its parent has died.
        send_here(call)
        return
    if not may_be_consumer():
        _outbox.wait_for_room()
    _outbox.add(Unsent(line, title, causes, pickle.dumps(call)))


def holds_back(task_id: str, ack: Callable[[], None]) -> bool:
    outbox = _own_outbox()
    return outbox is not None and outbox.hold(task_id, ack)


def has_full_outbox() -> bool:
    return _outbox is not None and _outbox.is_full()
