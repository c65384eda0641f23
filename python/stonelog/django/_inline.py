"""The worker of a project's tests. It runs in their process, and so sees their data and mocks.

Invariant: it neither closes nor commits a connection, which would end the test's transaction.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator

from django import db
from django.utils import timezone

from .._jobs import JobInfo
from . import _commit, _relay, _table, _testing
from ._backend import StonelogBackend
from ._calls import Call, KeyedId, TaskId
from ._compat import InvalidTask
from ._outbox import Outbox
from ._running import Host, run_job


def run_due_tasks(backend: StonelogBackend, queue_names: Callable[[], list[str]]) -> None:
    """Also runs those that the tasks enqueue."""
    while True:
        _commit.commit_within_test()
        for outbox in backend._outboxes.all:
            _relay_entries_of_test(backend, outbox)
        if not any([_run_one(backend, name) for name in queue_names()]):
            return


def _relay_entries_of_test(backend: StonelogBackend, outbox: Outbox) -> None:
    task_ids = list(_testing.outbox_entries.get(outbox.database, []))
    if not task_ids:
        return
    connection = outbox.connection
    # A worker would not see the rows of an open transaction.
    if _commit.has_transaction(connection) or _commit.has_manual_transaction(connection):
        return
    left = outbox.existing(task_ids)
    for task_id in task_ids:
        if task_id in left and _commit.find(backend.alias, task_id) is None:
            _relay.move(backend, outbox, [task_id])


def _run_one(backend: StonelogBackend, queue_name: str) -> bool:
    queue = backend._named.find(queue_name)
    if queue is None:
        return False
    # A test moves Django's clock, which the queue does not see.
    now = timezone.now().timestamp()
    # Even without a job, `run_now` would sync.
    if due := [job.id for job in queue.jobs("delayed") if _due_at(job) <= now]:
        queue.run_now(due)
    job = queue.take(0)
    if job is None:
        return False
    with job:
        run_job(backend, queue_name, job, _TestHost())
    return True


def _due_at(job: JobInfo) -> float:
    with contextlib.suppress(InvalidTask):
        if job.attempts == 0 and (run_after := Call.decode(job.data).run_after) is not None:
            return run_after
    return (job.due_at or job.pushed_at).timestamp()


class _TestHost(Host):
    def running(self, name: str) -> contextlib.nullcontext[None]:
        return contextlib.nullcontext()

    @contextlib.contextmanager
    def calling(self) -> Iterator[None]:
        """A task's failed statement must not break the test's transaction."""
        connections = db.connections.all(initialized_only=True)
        savepoints = {each: each.savepoint() for each in connections if each.in_atomic_block}
        try:
            yield
        except BaseException as error:
            for connection, savepoint in savepoints.items():
                if connection.needs_rollback or isinstance(error, db.Error):
                    connection.set_rollback(False)
                    connection.savepoint_rollback(savepoint)
            raise

    def is_failure(self, error: BaseException) -> bool:
        return not isinstance(error, KeyboardInterrupt)

    def read(self, task_id: TaskId | KeyedId) -> _table.Row | None:
        return _table.read(task_id)

    def write(self, task_id: TaskId | KeyedId, row: _table.Row, is_new: bool) -> None:
        _table.write(task_id, row, is_new)
