"""Runs tasks in the children of a worker.

Invariant: the result is stored before the job ends, and only a SUCCESSFUL row prevents another run.
"""

from __future__ import annotations

import contextlib
import json
import logging
import math
import os
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any, TypeVar

import django
from django import db
from django.apps import apps
from django.conf import settings
from django.tasks import TaskContext, task_backends
from django.tasks import TaskResultStatus as Status
from django.tasks.exceptions import InvalidTask
from django.tasks.signals import task_finished, task_started
from django.utils.json import normalize_json

from .._errors import Error
from .._jobs import Job
from .._queue import Queue
from .._worker.handler import Attempt, Handler, reason_of
from . import _expiry, _table
from ._backend import StonelogBackend
from ._calls import Call, TaskId
from ._history import History

T = TypeVar("T")
logger = logging.getLogger("stonelog")

_SECONDS_BETWEEN_EXPIRIES = 3600
_SECONDS_BETWEEN_WARNINGS = 60
_DATABASE_PAUSE_SECONDS = 0.25


class TaskHandler(Handler):
    def __init__(self, backend: StonelogBackend, queue_names: Sequence[str], verbosity: int):
        self._alias = backend.alias
        self._options = backend._options
        self._queue_names = queue_names
        self._verbosity = verbosity
        self._backend: StonelogBackend | None = None

    def _set_up(self) -> StonelogBackend:
        if self._backend is None:
            # Only a forked child has inherited that.
            if not apps.ready:
                django.setup()
            _show_tasks(self._verbosity)
            self._backend = task_backends[self._alias]
        return self._backend

    def maintain(self) -> float:
        backend = self._set_up()
        age = self._options.expire_after
        if age is None:
            return math.inf
        try:
            with _like_a_request():
                if _expiry.expire_some(backend, self._queue_names, max(0, time.time() - age)):
                    return 0
        except (Error, db.Error) as error:
            logger.warning("old tasks could not expire, so the worker tries later: %s", error)
        return min(max(age, 1), _SECONDS_BETWEEN_EXPIRIES)

    def run(self, attempt: Attempt) -> None:
        queue_name = self._queue_names[attempt.queue_index]
        try:
            run = _Run(self._set_up(), queue_name, attempt)
        except (Exception, SystemExit) as error:
            logger.exception("job %d of the queue %r is set aside", attempt.job.id, queue_name)
            is_clear = isinstance(error, InvalidTask)
            attempt.job.set_aside(str(error) if is_clear else reason_of(error))
            return
        with _like_a_request():
            run.finish()

    def end_late_job(self, queue: Queue, job: Job) -> None:
        if job.attempts > self._options.retries:
            job.set_aside("the task has exceeded its TIME_LIMIT, so the worker has killed it")
        else:
            super().end_late_job(queue, job)


def _show_tasks(verbosity: int) -> None:
    """Without DEBUG, Django's default logging would hide even the tracebacks of tasks."""
    if not settings.LOGGING and not settings.DEBUG:
        handler = logging.StreamHandler()
        handler.setLevel(logging.INFO if verbosity else logging.WARNING)
        logging.getLogger("django").addHandler(handler)


@contextlib.contextmanager
def _like_a_request() -> Iterator[None]:
    db.reset_queries()
    db.close_old_connections()
    try:
        yield
    finally:
        db.close_old_connections()


def _drop_open_transactions() -> None:
    """The result would become part of a transaction that the task has left open."""
    for connection in db.connections.all(initialized_only=True):
        if connection.in_atomic_block or (connection.connection and not connection.autocommit):
            connection.close()
            del db.connections[connection.alias]


class _Run:
    """One attempt of one task. It exists only if the job is a valid call of a declared task."""

    def __init__(self, backend: StonelogBackend, queue_name: str, attempt: Attempt) -> None:
        self._backend = backend
        self._attempt = attempt
        self._job = attempt.job
        self._id = TaskId.of(queue_name, self._job.id, self._job.data)
        self._call = Call.decode(self._job.data)
        self._task = self._call.import_task(backend.alias, queue_name)
        self._row: _table.Row | None = None

    def finish(self) -> None:
        # Even in a first attempt, because a power cut can take back the count.
        self._row = self._with_table(lambda: _table.read(self._id))
        earlier = History() if self._row is None else self._row.history
        if earlier.status == Status.SUCCESSFUL:
            return
        process_id = os.getpid()
        running = earlier.begun(self._job.attempts, process_id, time.time())
        try:
            value = self._call_task(running)
        except BaseException as error:
            if os.getpid() != process_id:
                raise
            # Inside `except`, because receivers of the signal look at `sys.exc_info`.
            self._fail(running, error)
        else:
            succeeded = running.succeeded(value, time.time())
            self._store(succeeded)
            self._announce(succeeded)

    def _call_task(self, running: History) -> Any:
        result = running.as_result(self._task, self._id, self._call)
        task_started.send_robust(type(self._backend), task_result=result)
        context = [TaskContext(task_result=result)] if self._task.takes_context else []
        value = self._task.call(*context, *result.args, **result.kwargs)
        # A value that cannot be stored is the task's failure.
        return json.loads(json.dumps(normalize_json(value)))

    def _fail(self, running: History, error: BaseException) -> None:
        reason = reason_of(error)
        is_last = self._job.attempts > self._backend._options.retries
        status = Status.FAILED if is_last else Status.READY
        failed = running.raised(error, reason, status, time.time())
        self._store(failed)
        if is_last:
            self._job.set_aside(reason)
            self._announce(failed)
        else:
            logger.warning("the task %s (%s) runs again", self._id, self._call.task, exc_info=error)
            self._job.fail(reason)

    def _announce(self, history: History) -> None:
        result = history.as_result(self._task, self._id, self._call)
        task_finished.send_robust(type(self._backend), task_result=result)

    def _store(self, history: History) -> None:
        _drop_open_transactions()
        row = _table.Row(self._backend.alias, self._task.queue_name, self._call, history)
        self._with_table(lambda: _table.write(self._id, row, is_new=self._row is None))

    def _with_table(self, call: Callable[[], T]) -> T | None:
        """Waits as long as the database is locked or down. That is no failure of the task."""
        if not self._backend._options.stores_results:
            return None
        warned_at = -math.inf
        with self._attempt.untimed():
            while True:
                try:
                    return call()
                except db.DataError:
                    logger.exception("the database refuses the result of the task %s", self._id)
                    return None
                except db.Error as error:
                    if time.monotonic() - warned_at >= _SECONDS_BETWEEN_WARNINGS:
                        warned_at = time.monotonic()
                        logger.warning("the task %s waits for the database: %s", self._id, error)
                db.connections.close_all()
                # Even if the job is lost, its row can still prevent another run.
                with contextlib.suppress(Error):
                    self._job.extend()
                time.sleep(_DATABASE_PAUSE_SECONDS)
