"""The back end: it pushes tasks, and looks up what has become of them.

Invariant: `get_result` asks the queue before the table. A worker writes them in the other order,
so no task is missed that ends in between.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from functools import cached_property
from typing import Any

from asgiref.sync import sync_to_async
from django.apps import apps
from django.core import checks
from django.tasks import Task, TaskResult, task_backends
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.exceptions import InvalidTask, InvalidTaskBackend, TaskResultDoesNotExist
from django.tasks.signals import task_enqueued

from .._errors import UsageError
from .._jobs import JobInfo
from .._named import NamedQueues, folder_of
from . import _table
from ._calls import Call, TaskId, hash_of_queue
from ._history import History
from ._options import Options, problems

# The queue rounds both its clock and a delay to milliseconds, and no task may run early.
_ROUNDING_SECONDS = 0.002


class StonelogBackend(BaseTaskBackend):  # type: ignore[misc]
    """Keeps waiting tasks in queues on the disk, and results in the database.

    Its `OPTIONS` are:
        DIRECTORY: An absolute path. Each queue gets a folder there.
        RETRIES: How often a task runs again after an exception, with a backoff. The default is 0.
        TIME_LIMIT: After this time, the worker kills a task. The default is `None`.
        RESULTS: Whether workers store results. The default is `True`.
        EXPIRE_AFTER: How long results and failed tasks stay. The default is 14 days.
        DURABILITY: With a duration, the queues sync that much later. The default is "always".
    """

    supports_defer = True
    supports_async_task = True
    supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        # Each `@task` makes a back end. An exception here would come before the system checks.
        self._problems = [f"TASKS[{alias!r}]: {problem}." for problem in problems(params)]
        self.supports_get_result = bool(self._problems) or self._options.stores_results

    @cached_property
    def _options(self) -> Options:
        if self._problems:
            raise InvalidTaskBackend(" ".join(self._problems))
        return Options.of(self.options)

    @cached_property
    def _named(self) -> NamedQueues:
        # With a backoff, the queue counts crashes. `RETRIES` is the worker's business.
        return NamedQueues(
            self._options.directory,
            backoff=True,
            durability=self._options.durability,
            time_limit=self._options.time_limit,
            when_full="refuse",
        )

    def validate_task(self, task: Task) -> None:
        super().validate_task(task)
        try:
            folder_of(task.queue_name)
        except UsageError as error:
            raise InvalidTask(str(error)) from error

    def enqueue(self, task: Task, args: Any, kwargs: Any) -> TaskResult:
        result = self._push(task, args, kwargs)
        task_enqueued.send(type(self), task_result=result)
        return result

    async def aenqueue(self, task: Task, args: Any, kwargs: Any) -> TaskResult:
        # It needs no database, so any thread will do, and concurrent calls share their syncs.
        result = await sync_to_async(self._push, thread_sensitive=False)(task, args, kwargs)
        await task_enqueued.asend(type(self), task_result=result)
        return result

    def _push(self, task: Task, args: Any, kwargs: Any) -> TaskResult:
        self.validate_task(task)
        call = Call.of(task, args, kwargs)
        data = call.encode()
        delay = 0.0
        if call.run_after is not None:
            delay = max(0, call.run_after - call.enqueued_at + _ROUNDING_SECONDS)
        job_id = self._named.open(task.queue_name).push(data, delay=delay, priority=call.priority)
        return History().as_result(task, TaskId.of(task.queue_name, job_id, data), call)

    def get_result(self, result_id: str) -> TaskResult:
        if not self.supports_get_result:
            raise NotImplementedError(f"TASKS[{self.alias!r}] has the option RESULTS turned off.")
        task_id = TaskId.parse(result_id)
        if task_id is None:
            raise TaskResultDoesNotExist(result_id)
        found = self._find_job(task_id)
        row = _table.read(task_id)
        if found is not None:
            queue_name, job = found
            data = job.data
            history = (History() if row is None else row.history).updated_by(job)
        elif row is not None and row.backend == self.alias:
            queue_name, data = row.queue_name, row.call.encode()
            history = row.history.updated_by(None)
        else:
            raise TaskResultDoesNotExist(result_id)
        call = Call.decode(data)
        return history.as_result(call.import_task(self.alias, queue_name), task_id, call)

    def _find_job(self, task_id: TaskId) -> tuple[str, JobInfo] | None:
        """Also returns the name of its queue."""
        for name in self._queue_names():
            queue = self._named.find(name) if hash_of_queue(name) == task_id.queue_hash else None
            job = None if queue is None else queue.job(task_id.job_id)
            if job is not None and TaskId.of(name, job.id, job.data) == task_id:
                return name, job
        return None

    def _queue_names(self) -> list[str]:
        """Includes those that the settings no longer have."""
        return sorted({*self.queues, *self._named.names()})

    def check(self, **kwargs: Any) -> list[checks.CheckMessage]:
        errors = [checks.Error(problem, id="stonelog.E001") for problem in self._problems]
        if not apps.is_installed("stonelog.django"):
            message = f"TASKS[{self.alias!r}] needs 'stonelog.django' in INSTALLED_APPS."
            errors.append(checks.Error(message, id="stonelog.E002"))
        for other in all_backends():
            if other.alias < self.alias and self._shares_directory_with(other):
                message = f"TASKS[{other.alias!r}] and TASKS[{self.alias!r}] have one DIRECTORY."
                errors.append(checks.Error(message, "Give each its own.", id="stonelog.E003"))
        return errors

    def _shares_directory_with(self, other: StonelogBackend) -> bool:
        if self._problems or other._problems:
            return False
        return os.path.realpath(self._named.directory) == os.path.realpath(other._named.directory)


def all_backends() -> Iterator[StonelogBackend]:
    return (backend for backend in task_backends.all() if isinstance(backend, StonelogBackend))
