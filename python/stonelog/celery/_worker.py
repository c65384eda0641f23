"""What differs in a worker: it has an outbox, and may open more files.

Invariant: a worker with another broker is left as it is.
"""

from __future__ import annotations

import atexit
import contextlib
import os
import pickle
import resource
from collections.abc import Callable, Iterable
from typing import Any

from celery._state import _task_stack

from .._errors import DiskError
from .._named import close_all
from ._errors import can_pass, logger
from ._outbox import Outbox, Unsent, send_here

# Some libraries close each possible descriptor after a fork, so a million would slow them.
_ENOUGH_DESCRIPTORS = 65_536
# A push whose error has these words has not run.
_EARLIER_LOSS = "since the last sync may be lost"

_outbox: Outbox | None = None


def _raise_descriptor_limit() -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    has_no_limit = hard == resource.RLIM_INFINITY
    wanted = _ENOUGH_DESCRIPTORS if has_no_limit else min(hard, _ENOUGH_DESCRIPTORS)
    if 0 <= soft < wanted:
        # If the old limit is then too low, that error names `ulimit`.
        with contextlib.suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


def on_start(sender: Any, **_: object) -> None:
    """It runs before the pool forks its children."""
    global _outbox
    conf = sender.app.conf
    if "stonelog://" not in f"{conf.broker_read_url} {conf.broker_write_url}":
        return
    _raise_descriptor_limit()
    if _own_outbox() is None:
        _outbox = Outbox()


def on_shutdown(**_: object) -> None:
    if outbox := _own_outbox():
        outbox.finish()
        # After SIGHUP, Celery's own last handler closes all descriptors. This one runs before it.
        atexit.unregister(close_all)
        atexit.register(close_all)


def _own_outbox() -> Outbox | None:
    return _outbox if _outbox is not None and _outbox.process == os.getpid() else None


def _running_task() -> str | None:
    """The id of the task that a worker has given to this thread. That task may call others."""
    tasks = _task_stack.stack
    requests = tasks[0].request_stack.stack if tasks else []
    if not requests or requests[0].called_directly or requests[0].is_eager:
        return None
    return str(requests[0].id)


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
    """Whether a task calls, or the main process. Beat can be a child too, and is only a sender."""
    return is_main_process() or _running_task() is not None


def outlasts(error: Exception) -> bool:
    """Whether the caller should use `send_later` after this error."""
    return can_pass(error) and is_calling()


def despite_earlier_loss(push: Callable[[], None]) -> None:
    """A worker logs the loss of earlier calls. Raising it would also cost the rest of a chain."""
    try:
        return push()
    except DiskError as error:
        is_in_worker = _outbox is not None or is_calling()
        if not (is_in_worker and _EARLIER_LOSS in str(error)):
            raise
        logger.error("%s", error)
    push()


def causes_of(headers: dict[str, Any]) -> list[str]:
    if (task_id := _running_task()) is not None:
        return [task_id]
    # The main process sends the retry or the errbacks of a task that has lost its child.
    return [str(headers[name]) for name in ("id", "parent_id") if headers.get(name)]


def send_later(call: Callable[[], None], line: str, title: str, causes: Iterable[str] = ()) -> None:
    if _outbox is None or not _outbox.is_within_reach():
        # The pool has spawned this child, or its parent has died.
        send_here(call)
        return
    if _running_task() is not None:
        _outbox.wait_for_room()
    _outbox.add(Unsent(line, title, frozenset(causes), pickle.dumps(call)))


def holds_back(task_id: str, ack: Callable[[], None]) -> bool:
    outbox = _own_outbox()
    return outbox is not None and outbox.hold(task_id, ack)


def has_full_outbox() -> bool:
    return _outbox is not None and _outbox.is_full()
