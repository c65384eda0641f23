"""Runs one attempt of one task. `_handler` does that in a worker's child, and `_inline` in a test.

Invariant: the result is stored before the job ends, and only a SUCCESSFUL row prevents another run.
"""

from __future__ import annotations

import abc
import json
import logging
import os
import time
from contextlib import AbstractContextManager
from typing import Any

from .._errors import Error
from .._jobs import Job
from .._worker.handler import reason_of
from . import _table
from ._backend import StonelogBackend
from ._calls import Call, KeyedId, TaskId
from ._compat import InvalidTask, Status, Task, TaskContext, normalize_json, signals
from ._history import History

logger = logging.getLogger("stonelog")
# Django mails the errors of this one to ADMINS.
tasks_logger = logging.getLogger("django.tasks")


class Host(abc.ABC):
    """What differs between a child, which owns its connections to databases, and a test."""

    @abc.abstractmethod
    def running(self, name: str) -> AbstractContextManager[None]:
        """Surrounds the whole attempt."""

    @abc.abstractmethod
    def calling(self) -> AbstractContextManager[None]:
        """Surrounds the task's function."""

    @abc.abstractmethod
    def is_failure(self, error: BaseException) -> bool:
        """Whether this exception of the function is the task's failure."""

    @abc.abstractmethod
    def read(self, task_id: TaskId | KeyedId) -> _table.Row | None: ...

    @abc.abstractmethod
    def write(self, task_id: TaskId | KeyedId, row: _table.Row, is_new: bool) -> Exception | None:
        """Returns the error if the database works, but refuses this row."""


def run_job(backend: StonelogBackend, queue_name: str, job: Job, host: Host) -> None:
    try:
        call = Call.decode(job.data)
    except InvalidTask as error:
        _set_aside(job, f"Job {job.id} of the queue {queue_name!r}", error)
        return
    name = f"Task id={call.task_id(queue_name, job)} path={call.task}"
    with host.running(f"{name} attempt={job.attempts}"):
        try:
            task = call.import_task(backend.alias, queue_name)
        except (Exception, SystemExit) as error:
            _set_aside(job, name, error)
            return
        _Run(backend, job, call, task, host).finish()


def _set_aside(job: Job, name: str, error: BaseException) -> None:
    reason = str(error) if isinstance(error, InvalidTask) else reason_of(error)
    tasks_logger.error("%s state=FAILED: %s", name, reason, exc_info=error)
    job.set_aside(reason)


class _Run:
    """It exists only if the job is a valid call of a declared task."""

    def __init__(
        self, backend: StonelogBackend, job: Job, call: Call, task: Task, host: Host
    ) -> None:
        self._backend = backend
        self._job = job
        self._call = call
        self._task = task
        self._host = host
        self._id = call.task_id(task.queue_name, job)
        self._row: _table.Row | None = None

    def finish(self) -> None:
        # Even in a first attempt, because a power cut can take back the count.
        if self._backend._options.stores_results:
            self._row = self._host.read(self._id)
        earlier = History() if self._row is None else self._row.history
        if earlier.status == Status.SUCCESSFUL:
            return
        process_id = os.getpid()
        running = earlier.begun(self._job.attempts, process_id, time.time()).of_job(self._job.id)
        try:
            value = self._call_task(running)
        except BaseException as error:
            if os.getpid() != process_id or not self._host.is_failure(error):
                raise
            # Inside `except`, because receivers of the signal look at `sys.exc_info`.
            self._fail(running, error, self._job.attempts > self._backend._options.retries)
        else:
            self._succeed(running, value)

    def _call_task(self, running: History) -> Any:
        result = running.as_result(self._task, self._id, self._call)
        signals.task_started.send_robust(type(self._backend), task_result=result)
        context = [TaskContext(task_result=result)] if self._task.takes_context else []
        with self._host.calling():
            value = self._task.call(*context, *result.args, **result.kwargs)
        # A value that cannot be stored is the task's failure.
        return json.loads(json.dumps(normalize_json(value)))

    def _succeed(self, running: History, value: Any) -> None:
        succeeded = running.succeeded(value, time.time())
        refusal = self._store(succeeded)
        if refusal is None:
            self._announce(succeeded)
            return
        try:
            raise Error(f"the task has run, but the database refuses its result: {refusal}")
        except Error as error:
            # A retry would repeat work that is done.
            self._fail(running, error, is_last=True)

    def _fail(self, running: History, error: BaseException, is_last: bool) -> None:
        reason = reason_of(error)
        status = Status.FAILED if is_last else Status.READY
        failed = running.raised(error, reason, status, time.time())
        if refusal := self._store(failed):
            # The queue still has the reason.
            logger.warning("the database refuses the error of the task %s: %s", self._id, refusal)
        if is_last:
            self._job.set_aside(reason)
            self._announce(failed)
        else:
            logger.warning("the task %s (%s) runs again", self._id, self._call.task, exc_info=error)
            self._job.fail(reason)

    def _announce(self, history: History) -> None:
        result = history.as_result(self._task, self._id, self._call)
        signals.task_finished.send_robust(type(self._backend), task_result=result)

    def _store(self, history: History) -> str | None:
        """Returns why the database refuses it. Its own words can repeat the whole row."""
        if not self._backend._options.stores_results:
            return None
        row = _table.Row(self._backend.alias, self._task.queue_name, self._call, history)
        error = self._host.write(self._id, row, is_new=self._row is None)
        if error is None:
            return None
        return f"{type(error).__name__}: {error}".splitlines()[0][:300]
