"""The back end: it pushes tasks, and looks up what has become of them.

Invariant: `get_result` asks the held tasks, then the queue, and then the table. A task moves in
that direction, and arrives before it leaves. So none is missed that moves meanwhile.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from functools import cached_property, partial
from typing import Any

from asgiref.sync import sync_to_async
from django.apps import apps
from django.core import checks

from .._errors import UsageError
from .._jobs import JobInfo
from .._named import NamedQueues, folder_of
from . import _commit, _project, _table, _testing
from ._calls import Call, KeyedId, TaskId, hash_of_queue, parse_id
from ._compat import (
    BaseTaskBackend,
    InvalidTask,
    InvalidTaskBackend,
    Status,
    Task,
    TaskResult,
    TaskResultDoesNotExist,
    signals,
    task_backends,
)
from ._finding import Place
from ._history import History
from ._options import Options, problems

# The queue rounds both its clock and a delay to milliseconds, and no task may run early.
_ROUNDING_SECONDS = 0.002
# The limits of a queue. A held task must meet them while `enqueue` can still raise.
_MOST_JOB_BYTES = 16 << 20
_LONGEST_DELAY_SECONDS = 3653 * 86_400
# No test needs to survive a power cut.
_DURABILITY_OF_TESTS = 3600


class StonelogBackend(BaseTaskBackend):  # type: ignore[misc]
    """Keeps waiting tasks in queues on the disk, and results in the database.

    Its `OPTIONS` are:
        DIRECTORY: An absolute path outside the code. Each queue gets a folder there.
        ON_COMMIT: Whether `enqueue` in a transaction waits for the commit. The default is `False`.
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
    def _real_queues(self) -> NamedQueues:
        return _queues_in(self._options.directory, self._options.durability)

    @property
    def _named(self) -> NamedQueues:
        if not _testing.is_testing():
            return self._real_queues
        queues_in = partial(_queues_in, durability=_DURABILITY_OF_TESTS)
        return _testing.stand_in_for(self._options.directory, queues_in) or self._real_queues

    def validate_task(self, task: Task) -> None:
        super().validate_task(task)
        try:
            folder_of(task.queue_name)
        except UsageError as error:
            raise InvalidTask(str(error)) from error

    def enqueue(self, task: Task, args: Any, kwargs: Any) -> TaskResult:
        if self._options.waits_for_commit and (held := self._hold(task, args, kwargs)):
            return held
        result = self._push_now(task, args, kwargs)
        signals.task_enqueued.send(type(self), task_result=result)
        return result

    async def aenqueue(self, task: Task, args: Any, kwargs: Any) -> TaskResult:
        # Transactions belong to the thread of the synchronous code.
        hold = sync_to_async(self._hold, thread_sensitive=True)
        if self._options.waits_for_commit and (held := await hold(task, args, kwargs)):
            return held
        # It needs no database, so any thread will do, and concurrent calls share their syncs.
        result = await sync_to_async(self._push_now, thread_sensitive=False)(task, args, kwargs)
        await signals.task_enqueued.asend(type(self), task_result=result)
        return result

    def _push_now(self, task: Task, args: Any, kwargs: Any) -> TaskResult:
        self.validate_task(task)
        call = Call.of(task, args, kwargs)
        data = call.encode()
        job_id = self._push(task.queue_name, call, data)
        return History().as_result(task, TaskId.of(task.queue_name, job_id, data), call)

    def _push(self, queue_name: str, call: Call, data: bytes) -> int:
        queue = self._named.open(queue_name)
        return queue.push(data, delay=_delay_of(call), priority=call.priority, key=call.id)

    def _hold(self, task: Task, args: Any, kwargs: Any) -> TaskResult | None:
        """Returns `None` outside a transaction."""
        transactions = _commit.open_transactions()
        if not transactions:
            return None
        self.validate_task(task)
        task_id = KeyedId.new(task.queue_name)
        call = Call.of(task, args, kwargs, task_id)
        data = call.encode()
        _check_limits(call, data)
        # A wrong directory or a missing right must fail while the transaction can roll back.
        self._named.open(task.queue_name)
        result = History().as_result(task, task_id, call)

        def push() -> None:
            self._push(task.queue_name, call, data)
            signals.task_enqueued.send_robust(type(self), task_result=result)

        _commit.Held(self.alias, task.queue_name, call, push).wait_for(transactions)
        return result

    def get_result(self, result_id: str) -> TaskResult:
        if not self.supports_get_result:
            raise NotImplementedError(f"TASKS[{self.alias!r}] has the option RESULTS turned off.")
        task_id = parse_id(result_id)
        state = None if task_id is None else self._state_of(task_id)
        if task_id is None or state is None:
            raise TaskResultDoesNotExist(result_id)
        task = state.call.import_task(self.alias, state.queue_name)
        return state.history.as_result(task, task_id, state.call)

    def _state_of(self, task_id: TaskId | KeyedId) -> _table.Row | None:
        """Returns what the row would say if it were up to date."""
        if held := _commit.find(self.alias, str(task_id)):
            return _table.Row(self.alias, held.queue_name, held.call, History())
        place = self._place_of(task_id)
        job, row = _job_and_row(place, task_id)
        if place is not None and job is not None:
            history = (History() if row is None else row.history).updated_by(job)
            return _table.Row(self.alias, place.name, Call.decode(job.data), history)
        if row is None or row.backend != self.alias:
            return None
        return row._replace(history=row.history.updated_by(None))

    def _place_of(self, task_id: TaskId | KeyedId) -> Place | None:
        for name in self._queue_names():
            queue = self._named.find(name) if hash_of_queue(name) == task_id.queue_hash else None
            if queue is not None:
                return Place(name, queue)
        return None

    def _find_job(self, task_id: TaskId | KeyedId) -> tuple[Place, JobInfo] | None:
        place = self._place_of(task_id)
        job, _ = _job_and_row(place, task_id)
        return None if place is None or job is None else (place, job)

    def _queue_names(self) -> list[str]:
        """Includes those that the settings no longer have."""
        return sorted({*self.queues, *self._named.names()})

    def check(self, **kwargs: Any) -> list[checks.CheckMessage]:
        found = [checks.Error(problem, id="stonelog.E001") for problem in self._problems]
        if not apps.is_installed("stonelog.django"):
            message = f"TASKS[{self.alias!r}] needs 'stonelog.django' in INSTALLED_APPS."
            found.append(checks.Error(message, id="stonelog.E002"))
        for other in all_backends():
            if other.alias < self.alias and self._shares_directory_with(other):
                message = f"TASKS[{other.alias!r}] and TASKS[{self.alias!r}] have one DIRECTORY."
                found.append(checks.Error(message, "Give each its own.", id="stonelog.E003"))
        if self._lacks_on_commit() and _project.enqueues_in_transactions():
            found.append(_project.advice_of_on_commit(self.alias))
        return found

    def _check_deployment(self) -> list[checks.CheckMessage]:
        """Adds to `check`."""
        if self._problems:
            return []
        found = _project.warnings_of_directory(self.alias, self._options.directory)
        if self._lacks_on_commit() and not _project.enqueues_in_transactions():
            found.append(_project.advice_of_on_commit(self.alias))
        return found

    def _lacks_on_commit(self) -> bool:
        return not self._problems and "ON_COMMIT" not in self.options

    def _shares_directory_with(self, other: StonelogBackend) -> bool:
        if self._problems or other._problems:
            return False
        directories = self._options.directory, other._options.directory
        return len(set(map(os.path.realpath, directories))) == 1


def _queues_in(directory: str, durability: object) -> NamedQueues:
    # With a backoff, the queue counts crashes. `RETRIES` and `TIME_LIMIT` belong to the worker.
    return NamedQueues(directory, backoff=True, durability=durability, when_full="refuse")


def _delay_of(call: Call) -> float:
    return 0 if call.run_after is None else max(0, call.run_after - time.time() + _ROUNDING_SECONDS)


def _check_limits(call: Call, data: bytes) -> None:
    if len(data) > _MOST_JOB_BYTES:
        raise UsageError(f"the task has {len(data)} bytes, but the limit is 16 MiB. Pass less")
    if _delay_of(call) > _LONGEST_DELAY_SECONDS:
        raise UsageError("run_after is more than ten years away. Pass an earlier time")


def _job_and_row(
    place: Place | None, task_id: TaskId | KeyedId
) -> tuple[JobInfo | None, _table.Row | None]:
    job = None if place is None else place.job(task_id)
    row = _row_after(job, task_id)
    has_succeeded = row is not None and row.history.status == Status.SUCCESSFUL
    if job is None and place is not None and isinstance(task_id, KeyedId) and not has_succeeded:
        job = place.keyed_job(task_id, None if row is None else row.history.job_id)
        row = _row_after(job, task_id)
    return job, row


def _row_after(job: JobInfo | None, task_id: TaskId | KeyedId) -> _table.Row | None:
    """The row of a task that has ended must be no older than the queue's answer."""
    has_ended = job is None or job.state == "failed"
    return _table.read_newest(task_id) if has_ended else _table.read(task_id)


def all_backends() -> Iterator[StonelogBackend]:
    return (backend for backend in task_backends.all() if isinstance(backend, StonelogBackend))


def check_deployment(**kwargs: Any) -> list[checks.CheckMessage]:
    return [message for backend in all_backends() for message in backend._check_deployment()]
