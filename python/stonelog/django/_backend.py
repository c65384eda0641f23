"""The back end: it pushes tasks, and looks up what has become of them.

Invariant: `get_result` asks the held tasks, the outbox, the queue, and then the table. A task moves
in that direction, and arrives before it leaves. So none is missed that moves meanwhile.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import cached_property, partial
from typing import Any

from asgiref.sync import sync_to_async
from django.apps import apps
from django.core import checks

from .._errors import Error, UsageError
from .._jobs import JobInfo
from .._named import NamedQueues, folder_of
from . import _commit, _migrating, _project, _pushing, _sending, _served, _table, _testing
from ._calls import Call, KeyedId, TaskId, hash_of_queue, parse_id
from ._commit import KeyedTask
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
from ._databases import Outboxes
from ._finding import Place
from ._history import History
from ._options import Options, problems
from ._outbox import Outbox

# With a backoff, the queue counts crashes. `RETRIES` and `TIME_LIMIT` belong to the worker.
_QUEUE_OPTIONS = {"backoff": True, "when_full": "refuse"}

_Store = Callable[[], None]


class StonelogBackend(BaseTaskBackend):  # type: ignore[misc]
    """Keeps waiting tasks in queues on the disk, and results in the database.

    Its `OPTIONS` are:
        DIRECTORY: An absolute path outside the code. Each queue gets a folder there.
        OUTBOX: The alias in `DATABASES` whose outbox is preferred. `False` pushes tasks at once.
        ON_COMMIT: `False` means the same as for `OUTBOX`.
        RETRIES: How often a task runs again after an exception, with a backoff. The default is 0.
        TIME_LIMIT: After this time, the worker kills a task. The default is `None`.
        RESULTS: Whether workers store results. The default is `True`.
        EXPIRE_AFTER: How long results stay, and tasks that have raised. By default, 14 days.
        DURABILITY: With a duration, the queues sync that much later. The default is "always".
        AUTO_REPAIR: Like `auto_repair` of `stonelog.Queue`. The default is "lossless".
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
        return self._queues_with(durability=self._options.durability)

    @cached_property
    def _real_syncing_queues(self) -> NamedQueues:
        return self._queues_with()

    def _queues_with(self, **more: object) -> NamedQueues:
        directory, auto_repair = self._options.directory, self._options.auto_repair
        return NamedQueues(directory, auto_repair=auto_repair, **more, **_QUEUE_OPTIONS)

    def _stand_in(self) -> NamedQueues | None:
        if not _testing.is_testing():
            return None
        return _testing.stand_in_for(self._options.directory, **_QUEUE_OPTIONS)

    @property
    def _named(self) -> NamedQueues:
        return self._stand_in() or self._real_queues

    @property
    def _syncing_queues(self) -> NamedQueues:
        """The same queues, whatever `DURABILITY` says."""
        return self._stand_in() or self._real_syncing_queues

    @property
    def _outboxes(self) -> Outboxes:
        if not self._options.uses_outbox:
            return Outboxes()
        return Outboxes.of(self.alias, self._options.outbox_database)

    def validate_task(self, task: Task) -> None:
        super().validate_task(task)
        try:
            folder_of(task.queue_name)
        except UsageError as error:
            raise InvalidTask(str(error)) from error

    def enqueue(self, task: Task, args: Any, kwargs: Any) -> TaskResult:
        if self._options.uses_outbox and (held := self._hold(task, args, kwargs)):
            return held
        result, store = self._push_now(task, args, kwargs)
        if store is not None:
            store()
        signals.task_enqueued.send(type(self), task_result=result)
        return result

    async def aenqueue(self, task: Task, args: Any, kwargs: Any) -> TaskResult:
        # Transactions belong to the thread of the synchronous code.
        hold = sync_to_async(self._hold, thread_sensitive=True)
        if self._options.uses_outbox and (held := await hold(task, args, kwargs)):
            return held
        # It needs no database, so any thread will do, and concurrent calls share their syncs.
        push = sync_to_async(self._push_now, thread_sensitive=False)
        result, store = await push(task, args, kwargs)
        if store is not None:
            await sync_to_async(store, thread_sensitive=True)()
        await signals.task_enqueued.asend(type(self), task_result=result)
        return result

    def _push_now(self, task: Task, args: Any, kwargs: Any) -> tuple[TaskResult, _Store | None]:
        """If the queue has not taken the task, it also returns a call that writes the outbox."""
        self.validate_task(task)
        queues = self._named
        if (database := self._options.outbox_database) is not None:
            outbox = Outbox(database, self.alias)
            keyed = self._keyed(task, args, kwargs, database)
            error = _pushing.push_promptly(queues, [_sending.push_of(keyed)]).get(keyed.id)
            if error is None:
                return keyed.result, None
            return keyed.result, partial(_sending.store_after_failure, outbox, keyed, error)
        call = Call.of(task, args, kwargs)
        data = call.encode()
        queue = queues.open(task.queue_name)
        delay = _pushing.delay_in(queues, call.run_after)
        job_id = queue.push(data, delay=delay, priority=call.priority)
        return History().as_result(task, TaskId.of(task.queue_name, job_id, data), call), None

    def _keyed(self, task: Task, args: Any, kwargs: Any, database: str | None) -> KeyedTask:
        task_id = KeyedId.new(task.queue_name, database)
        call = Call.of(task, args, kwargs, task_id)
        data = call.encode()
        _pushing.check_limits(call, data)
        result = History().as_result(task, task_id, call)
        return KeyedTask(task.queue_name, call, data, result, outbox_database=database)

    def _hold(self, task: Task, args: Any, kwargs: Any) -> TaskResult | None:
        """Returns `None` if the task should be pushed now."""
        self.validate_task(task)
        outboxes = self._outboxes
        outbox = outboxes.of_transaction()
        is_left = self._must_leave(task.queue_name, outbox or outboxes.main)
        if outbox is None and _commit.open_transactions():
            return self._hold_in_memory(task, args, kwargs, is_left)
        if outbox is None and is_left:
            outbox = outboxes.main
        if outbox is not None:
            return self._hold_in(outbox, task, args, kwargs, is_left)
        if _testing.is_testing():
            # In production, the earlier tasks would be in their queues by now.
            _commit.commit_within_test()
        return self._push_in_migration(task, args, kwargs) if _migrating.is_running() else None

    def _hold_in(
        self, outbox: Outbox, task: Task, args: Any, kwargs: Any, is_left: bool
    ) -> TaskResult:
        keyed = replace(self._keyed(task, args, kwargs, outbox.database), is_left=is_left)
        _sending.store(outbox, keyed)
        if _commit.has_transaction(outbox.connection):
            _commit.Held(self.alias, keyed, self._sender()).wait_for(_commit.open_transactions())
        else:
            # No hook of Django will run for this row, so a worker pushes the task.
            signals.task_enqueued.send(type(self), task_result=keyed.result)
        return keyed.result

    def _hold_in_memory(self, task: Task, args: Any, kwargs: Any, is_left: bool) -> TaskResult:
        """For transactions that have no outbox. A crash after their commit loses the task."""
        keyed = replace(self._keyed(task, args, kwargs, database=None), is_left=is_left)
        main = self._outboxes.main
        # What would fail after the commit must fail while the transaction can roll back.
        if main is None or main.awaits_migration():
            self._named.open(task.queue_name)
        else:
            main.require_table()
        _commit.Held(self.alias, keyed, self._sender()).wait_for(_commit.open_transactions())
        return keyed.result

    def _must_leave(self, queue_name: str, outbox: Outbox | None) -> bool:
        """Whether the task should stay in `outbox`, because workers may lack this directory."""
        if outbox is None or _served.is_served(self._named, queue_name):
            return False
        if outbox.awaits_migration():
            return False
        _sending.warn_of_no_worker(self._named.path_of(queue_name))
        return True

    def _push_in_migration(self, task: Task, args: Any, kwargs: Any) -> TaskResult:
        """It needs a key, because it may get a row in the outbox too."""
        keyed = self._keyed(task, args, kwargs, database=None)
        if error := _pushing.push_all(self._named, [_sending.push_of(keyed)]).get(keyed.id):
            raise error
        self._sender().note_push(keyed)
        signals.task_enqueued.send(type(self), task_result=keyed.result)
        return keyed.result

    def _sender(self) -> _sending.Sender:
        return _sending.Sender(type(self), self._named, self._syncing_queues, self._outboxes)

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
        left = self._left_in_outbox(task_id)
        # A task in the outbox may be further already. But it often waits there for a frozen owner.
        is_reachable = left is None or self._answers(left.queue_name)
        place = self._place_of(task_id) if is_reachable else None
        job, row = _job_and_row(place, task_id)
        if place is not None and job is not None:
            history = (History() if row is None else row.history).updated_by(job)
            return _table.Row(self.alias, place.name, Call.decode(job.data), history)
        if left is not None and (row is None or row.history.status == Status.READY):
            return row or left
        if row is None or row.backend != self.alias:
            return None
        if self._options.uses_outbox and not _served.is_marked(self._named, row.queue_name):
            # The job may be in the directory of a worker elsewhere.
            return row
        return row._replace(history=row.history.updated_by(None))

    def _left_in_outbox(self, task_id: TaskId | KeyedId) -> _table.Row | None:
        outbox = self._outboxes.of_task(task_id) if isinstance(task_id, KeyedId) else None
        if outbox is None or not outbox.is_migrated():
            return None
        for push in outbox.read([str(task_id)]):
            return _table.Row(self.alias, push.queue_name, Call.decode(push.data), History())
        return None

    def _answers(self, queue_name: str) -> bool:
        queues = self._named
        try:
            _pushing.promptly(queues, queue_name, partial(_pushing.ping, queues, queue_name))
        except (Error, OSError):
            return False
        return True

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
        elif not self._problems and self._options.uses_outbox:
            found += _project.problems_of_outboxes(self.alias, self._outboxes)
        for other in all_backends():
            if other.alias < self.alias and self._shares_directory_with(other):
                message = f"TASKS[{other.alias!r}] and TASKS[{self.alias!r}] have one DIRECTORY."
                found.append(checks.Error(message, "Give each its own.", id="stonelog.E003"))
        return found

    def _check_deployment(self) -> list[checks.CheckMessage]:
        """Adds to `check`."""
        if self._problems:
            return []
        return _project.warnings_of_directory(self.alias, self._options.directory)

    def _shares_directory_with(self, other: StonelogBackend) -> bool:
        if self._problems or other._problems:
            return False
        directories = self._options.directory, other._options.directory
        return len(set(map(os.path.realpath, directories))) == 1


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
