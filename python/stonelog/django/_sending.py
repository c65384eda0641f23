"""Brings tasks that already have their ids into their queues, or into an outbox.

Invariants: a row leaves the outbox only when its job is durable. Nothing raises after a commit,
because the transaction is over, and Django would drop the hooks of other apps.
"""

from __future__ import annotations

import functools
import logging
from dataclasses import dataclass

from .._named import NamedQueues
from . import _migrating, _served, _table, _testing
from ._commit import KeyedTask
from ._compat import signals
from ._databases import Outboxes
from ._outbox import Outbox
from ._pushing import Failures, Push, push_all, push_promptly

# Without DEBUG, Django hides the warnings of its own loggers. But it mails their errors to ADMINS.
logger = logging.getLogger("stonelog")
tasks_logger = logging.getLogger("django.tasks")


def push_of(task: KeyedTask) -> Push:
    return Push(task.id, task.queue_name, task.data, task.call.priority, task.call.run_after)


def store(outbox: Outbox, task: KeyedTask) -> None:
    outbox.insert(push_of(task), is_left=task.is_left)
    _testing.note_outbox_entry(task.id, outbox.database)


@functools.cache
def warn_of_no_worker(queue_path: str) -> None:
    message = "No worker is serving the queue %s, so its tasks wait for one in the database"
    logger.warning(message, queue_path)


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
    outboxes: Outboxes

    def __call__(self, tasks: list[KeyedTask]) -> None:
        sent = self._send_unstored([task for task in tasks if task.outbox_database is None])
        for outbox in self.outboxes.all:
            if stored := [task for task in tasks if task.outbox_database == outbox.database]:
                sent |= self._send_stored(outbox, stored)
        for task in tasks:
            if task.id in sent:
                signals.task_enqueued.send_robust(self.backend_class, task_result=task.result)

    def _send_unstored(self, tasks: list[KeyedTask]) -> set[str]:
        """Returns the ids of those that are safe now."""
        outbox = self.outboxes.main
        # Only while the outbox can take a task may the wait for a queue be cut short.
        can_store = outbox is not None and not _migrating.is_running()
        push = push_promptly if can_store else push_all
        failures = push(self.queues, [push_of(task) for task in tasks if not task.is_left])
        return {task.id for task in tasks if self._is_safe(task, failures.get(task.id))}

    def _is_safe(self, task: KeyedTask, failure: Exception | None) -> bool:
        outbox = self.outboxes.main
        try:
            if outbox is not None and task.is_left:
                store(outbox, task)
            elif outbox is not None and failure is not None:
                store_after_failure(outbox, task, failure)
            elif failure is not None:
                raise failure
            else:
                self.note_push(task)
        except Exception as error:
            message = "Task id=%s path=%s may be lost: its enqueue has failed after the commit"
            tasks_logger.error(message, task.id, task.call.task, exc_info=error)
            return False
        return True

    def note_push(self, task: KeyedTask) -> None:
        """A migration before ours had to push it, even if no worker has this directory."""
        if _migrating.is_running():
            _migrating.at_end(functools.partial(self._store_unless_served, task))

    def _store_unless_served(self, task: KeyedTask) -> None:
        outbox = self.outboxes.main
        if outbox is None or _served.is_served(self.queues, task.queue_name):
            return
        if outbox.is_migrated():
            outbox.insert(push_of(task), is_left=True)
            _table.commit_if_manual(outbox.connection)

    def _send_stored(self, outbox: Outbox, tasks: list[KeyedTask]) -> set[str]:
        """Returns the ids of those that have committed. Workers push whatever is left."""
        try:
            # Hooks survive `savepoint_rollback`, and a COMMIT that PostgreSQL rolls back.
            committed = outbox.existing([task.id for task in tasks])
        except Exception as error:
            _warn_of_waiting(dict.fromkeys((task.id for task in tasks), error))
            return {task.id for task in tasks}
        pushes = [push_of(task) for task in tasks if task.id in committed and not task.is_left]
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
