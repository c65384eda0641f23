"""Which tasks run in this process, so that a message knows who would send it again.

Invariant: a task counts as running until it has sent its successors.
"""

from __future__ import annotations

import sys
from typing import Any

from billiard.process import current_process
from celery import signals
from celery._state import _task_stack

# A worker's tasks and their requests, by the requests' identities. One id can run twice at a time.
_requests: dict[int, tuple[Any, Any]] = {}


def _on_start(task: Any, **_: object) -> None:
    if not task.request.is_eager:
        _requests[id(task.request)] = task, task.request


def _on_end(task: Any, **_: object) -> None:
    _requests.pop(id(task.request), None)


def watch() -> None:
    signals.task_prerun.connect(_on_start)
    signals.task_postrun.connect(_on_end)


def in_this_process() -> list[str]:
    """The ids of the tasks. It needs `watch`."""
    return [str(request.id) for _, request in list(_requests.values())]


def in_this_thread() -> str | None:
    """The id of the task that a worker has given to this thread. That task may call others."""
    tasks = _task_stack.stack
    requests = tasks[0].request_stack.stack if tasks else []
    if not requests or requests[0].called_directly or requests[0].is_eager:
        return None
    return str(requests[0].id)


def _runs_again(task: Any) -> bool:
    return bool(task.acks_late) and not task.app.conf.worker_deduplicate_successful_tasks


def would_send_again() -> bool:
    """Whether the task that sends from this thread would run again after a kill of its worker."""
    if in_this_thread() is not None:
        return _runs_again(_task_stack.stack[0])
    tasks = [task for task, _ in list(_requests.values())]
    return bool(tasks) and all(map(_runs_again, tasks))


def is_in_pool() -> bool:
    """Whether this is a child of the prefork pool. Only a pool gives its processes an index."""
    return hasattr(current_process(), "index") and "celery.concurrency.prefork" in sys.modules
