"""Brings tasks that already have their ids into their queues, with an outbox or without one.

Invariants: a row leaves the outbox only when its job is durable. Nothing raises after a commit,
because the transaction is over, and Django would drop the hooks of other apps.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass

from .._named import NamedQueues
from . import _testing
from ._commit import KeyedTask
from ._compat import signals
from ._outbox import Outbox
from ._pushing import Failures, Push, push_all, push_promptly

# Without DEBUG, Django hides the warnings of its own loggers. But it mails their errors to ADMINS.
logger = logging.getLogger("stonelog")
tasks_logger = logging.getLogger("django.tasks")


def push_of(task: KeyedTask) -> Push:
    return Push(task.id, task.queue_name, task.data, task.call.priority, task.call.run_after)


def store(outbox: Outbox, task: KeyedTask) -> None:
    outbox.insert(push_of(task))
    _testing.note_outbox_entry(task.id)


def store_after_failure(outbox: Outbox, task: KeyedTask, error: Exception) -> None:
    store(outbox, task)
    _warn_of_waiting({task.id: error})


@dataclass(frozen=True)
class Sender:
    """Equal senders send the tasks of one commit together."""

    backend_class: type
    queues: NamedQueues
    syncing_queues: NamedQueues
    """Each push of these is durable. The error of a later `sync` could go to another thread."""
    outbox: Outbox | None

    def __call__(self, tasks: list[KeyedTask]) -> None:
        stored = [task for task in tasks if task.outbox_database is not None]
        sent = self._send_unstored([task for task in tasks if task.outbox_database is None])
        if stored and self.outbox is not None:
            sent |= self._send_stored(self.outbox, stored)
        for task in tasks:
            if task.id in sent:
                signals.task_enqueued.send_robust(self.backend_class, task_result=task.result)

    def _send_unstored(self, tasks: list[KeyedTask]) -> set[str]:
        """Returns the ids of those that are safe now."""
        push = push_all if self.outbox is None else push_promptly
        failures = push(self.queues, map(push_of, tasks))
        return {task.id for task in tasks if self._is_safe(task, failures.get(task.id))}

    def _is_safe(self, task: KeyedTask, failure: Exception | None) -> bool:
        if failure is None:
            return True
        try:
            if self.outbox is not None:
                store_after_failure(self.outbox, task, failure)
                return True
        except Exception as error:
            failure = error
        message = "Task id=%s path=%s may be lost: its enqueue has failed after the commit"
        tasks_logger.error(message, task.id, task.call.task, exc_info=failure)
        return False

    def _send_stored(self, outbox: Outbox, tasks: list[KeyedTask]) -> set[str]:
        """Returns the ids of those that have committed. Workers push whatever is left."""
        try:
            # Hooks survive `savepoint_rollback`, and a COMMIT that PostgreSQL rolls back.
            committed = outbox.existing([task.id for task in tasks])
        except Exception as error:
            _warn_of_waiting(dict.fromkeys((task.id for task in tasks), error))
            return {task.id for task in tasks}
        pushes = [push_of(task) for task in tasks if task.id in committed]
        failures = push_promptly(self.syncing_queues, pushes)
        _warn_of_waiting(failures)
        try:
            outbox.delete([push.task_id for push in pushes if push.task_id not in failures])
        except Exception as error:
            logger.warning("enqueued tasks stay in the outbox, so a worker deletes them: %s", error)
        return committed


def _warn_of_waiting(failures: Failures) -> None:
    if failures:
        task_id, error = next(iter(failures.items()))
        others = f" and {len(failures) - 1} more" * (len(failures) > 1)
        logger.warning("The outbox keeps the task id=%s%s for a worker: %s", task_id, others, error)
