"""What a worker does with tasks: its children run them, and its parent reports the killed ones.

Invariant: the parent has no connection to a database or a cache when it forks.
"""

from __future__ import annotations

import contextlib
import functools
import logging
import math
import os
import sys
import time
from collections.abc import Callable, Iterator, Sequence

import django
from django import db
from django.apps import apps
from django.conf import settings
from django.core.cache import caches
from django.utils.log import AdminEmailHandler, RequireDebugTrue

from .._errors import Error
from .._jobs import Job
from .._named import real_directory
from .._queue import Queue
from .._worker.handler import Attempt, Death, Handler
from .._worker.outage import Waits
from . import _expiry, _kills, _relay, _table
from ._backend import StonelogBackend
from ._calls import KeyedId, TaskId
from ._compat import signals, task_backends
from ._outbox import Outbox
from ._running import Host, run_job, tasks_logger

logger = logging.getLogger("stonelog")

_SECONDS_BETWEEN_EXPIRIES = 3600
_SECONDS_BETWEEN_RELAYS = 2
_SECONDS_BETWEEN_WARNINGS = 60
# A further database may never be migrated, and a look at one that is down can take long.
_SECONDS_WITHOUT_DATABASE = 60
_DATABASE_PAUSE_SECONDS = 0.25
_REFUSALS = (db.DataError, db.IntegrityError)
# Once could be a connection that breaks at that moment.
_REFUSALS_IN_A_ROW = 3


class TaskHandler(Handler):
    def __init__(self, backend: StonelogBackend, queue_names: Sequence[str], verbosity: int):
        self._alias = backend.alias
        self._options = backend._options
        self._directory = real_directory(backend._named.directory)
        self._queue_names = queue_names
        self._verbosity = verbosity
        self._backend: StonelogBackend | None = None
        self._note = _kills.Note(self._directory)
        self._expire_at = -math.inf
        self._warned_of_outbox_at = -math.inf
        self._skipped_until: dict[Outbox, float] = {}

    def start_method(self, of_program: str) -> str:
        # The fork server is the default, but its children lack what `manage.py` has set up.
        return "fork" if of_program == "forkserver" and sys.platform == "linux" else of_program

    def _set_up(self) -> StonelogBackend:
        if self._backend is None:
            # Only a forked child has inherited that.
            if not apps.ready:
                django.setup()
            _show_tasks(self._verbosity)
            self._backend = task_backends[self._alias]
        return self._backend

    def maintain(self, waits: Waits) -> float:
        if time.monotonic() >= self._expire_at:
            pause = self._expire(waits)
            self._expire_at = time.monotonic() + pause
        until_expiry = max(0, self._expire_at - time.monotonic())
        if not self._set_up()._outboxes.all:
            return until_expiry
        has_moved = self._relay(waits, _relay.LEAST_AGE_SECONDS)
        return 0 if has_moved else min(until_expiry, _SECONDS_BETWEEN_RELAYS)

    def find_more_jobs(self, waits: Waits) -> bool:
        has_moved = self._relay(waits, least_age=0)
        if has_moved is None:
            time.sleep(_DATABASE_PAUSE_SECONDS)
        return has_moved is not False

    def _relay(self, waits: Waits, least_age: float) -> bool | None:
        """Returns whether it has moved tasks, or `None` if the main database is away."""
        outboxes = self._set_up()._outboxes
        if outboxes.main is None:
            return False
        has_moved = self._relay_from(outboxes.main, waits, least_age)
        for outbox in outboxes.all[1:]:
            if time.monotonic() < self._skipped_until.get(outbox, -math.inf):
                continue
            outcome = self._relay_from(outbox, waits, least_age)
            if outcome is None:
                self._skipped_until[outbox] = time.monotonic() + _SECONDS_WITHOUT_DATABASE
            elif outcome:
                has_moved = True
        return has_moved

    def _relay_from(self, outbox: Outbox, waits: Waits, least_age: float) -> bool | None:
        """Returns `None` if the database is away, or lacks the table."""
        backend = self._set_up()
        try:
            with waits.waiting_for("the database"), _like_a_request():
                if outbox != backend._outboxes.main and not outbox.is_migrated():
                    return None
                step = _relay.move_some(backend, outbox, self._queue_names, least_age)
                # Without autocommit, the next look would have the snapshot of this one.
                _table.commit_if_manual(outbox.connection)
        except db.Error as error:
            db.connections.close_all()
            self._warn_of_outbox(f"the worker cannot use the outbox in {outbox.database!r}", error)
            return None
        for name, failure in step.failures.items():
            self._warn_of_outbox(f"the worker cannot push from the outbox to {name!r}", failure)
        return step.moved > 0

    def _warn_of_outbox(self, message: str, error: Exception) -> None:
        if time.monotonic() - self._warned_of_outbox_at >= _SECONDS_BETWEEN_WARNINGS:
            self._warned_of_outbox_at = time.monotonic()
            logger.warning("%s, so it tries later: %s", message, error)

    def _expire(self, waits: Waits) -> float:
        """Returns the seconds until the next step."""
        backend = self._set_up()
        age = self._options.expire_after
        if age is None or not self._options.stores_results:
            return math.inf
        try:
            with waits.waiting_for("the database"), _like_a_request():
                if _expiry.expire_some(backend, max(0, time.time() - age)):
                    return 0
        except (Error, OSError, db.Error) as error:
            logger.warning("old tasks could not expire, so the worker tries later: %s", error)
        return min(max(age, 1), _SECONDS_BETWEEN_EXPIRIES)

    def run(self, attempt: Attempt) -> None:
        queue_name = self._queue_names[attempt.queue_index]
        run_job(self._set_up(), queue_name, attempt.job, _ChildHost(attempt, self._note))

    def end_late_job(self, queue: Queue, job: Job) -> None:
        if job.attempts > self._options.retries:
            job.set_aside("the task has exceeded its TIME_LIMIT, so the worker has killed it")
        else:
            super().end_late_job(queue, job)

    def find_killed_jobs(self, death: Death | None) -> list[str]:
        names = _kills.collect(self._directory, None if death is None else death.process_id)
        cause = "its whole worker has ended" if death is None else death.cause
        return [] if cause is None else [f"{name} was killed: {cause}" for name in names]

    def report_killed_jobs(self, found: list[str]) -> None:
        _show_tasks(self._verbosity)
        for message in found:
            tasks_logger.error("%s", message)
        # A handler of `logging` may have used one.
        close_connections()


def close_connections() -> None:
    caches.close_all()
    for connection in db.connections.all(initialized_only=True):
        connection.close()
        # With a pool, `close` only returns the connection to it.
        if hasattr(connection, "close_pool"):
            connection.close_pool()


@functools.cache
def _show_tasks(verbosity: int) -> None:
    """Without DEBUG, Django's default logging would hide even the tracebacks of tasks."""
    if not _is_shown(tasks_logger):
        handler = logging.StreamHandler()
        handler.setLevel(logging.INFO if verbosity else logging.WARNING)
        logging.getLogger("django").addHandler(handler)
    # The backport's logger is outside Django's, and so would mail no failure to ADMINS.
    if signals.logger is not tasks_logger and not signals.logger.handlers:
        signals.logger.parent = tasks_logger


def _is_shown(source: logging.Logger | None) -> bool:
    if source is None:
        return False
    for handler in source.handlers:
        needs_debug = any(isinstance(each, RequireDebugTrue) for each in handler.filters)
        if not isinstance(handler, AdminEmailHandler) and (settings.DEBUG or not needs_debug):
            return True
    return not source.propagate or _is_shown(source.parent)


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


class _ChildHost(Host):
    def __init__(self, attempt: Attempt, note: _kills.Note) -> None:
        self._attempt = attempt
        self._note = note
        self._refusals = 0

    @contextlib.contextmanager
    def running(self, name: str) -> Iterator[None]:
        with self._note.saying(name), _like_a_request():
            yield

    @contextlib.contextmanager
    def calling(self) -> Iterator[None]:
        process_id = os.getpid()
        try:
            yield
        finally:
            # A process that the task has forked must leave the connections alone.
            if os.getpid() == process_id:
                _drop_open_transactions()

    def is_failure(self, error: BaseException) -> bool:
        return True

    def read(self, task_id: TaskId | KeyedId) -> _table.Row | None:
        return self._patiently(task_id, lambda: _table.read(task_id))

    def write(self, task_id: TaskId | KeyedId, row: _table.Row, is_new: bool) -> Exception | None:
        self._refusals = 0
        return self._patiently(task_id, lambda: self._write_once(task_id, row, is_new))

    def _write_once(
        self, task_id: TaskId | KeyedId, row: _table.Row, is_new: bool
    ) -> Exception | None:
        try:
            _table.write(task_id, row, is_new)
        except Exception as error:
            db.connections.close_all()
            is_refusal = isinstance(error, _REFUSALS) or not isinstance(error, db.Error)
            if is_refusal:
                return error
            # The class does not tell a row that is too large from a database that is down.
            self._refusals = self._refusals + 1 if _table.refuses(task_id, row) else 0
            if self._refusals < _REFUSALS_IN_A_ROW:
                raise
            db.connections.close_all()
            return error
        return None

    def _patiently[T](self, task_id: TaskId | KeyedId, call: Callable[[], T]) -> T:
        """Waits as long as the database is locked or down. That is no failure of the task."""
        warned_at = -math.inf
        with self._attempt.waiting_for("the database"):
            while True:
                try:
                    return call()
                except db.Error as error:
                    if time.monotonic() - warned_at >= _SECONDS_BETWEEN_WARNINGS:
                        warned_at = time.monotonic()
                        logger.warning("the task %s waits for the database: %s", task_id, error)
                db.connections.close_all()
                # Even if the job is lost, its row can still prevent another run.
                with contextlib.suppress(Error):
                    self._attempt.job.extend()
                time.sleep(_DATABASE_PAUSE_SECONDS)
