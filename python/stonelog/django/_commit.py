"""Holds tasks back until the transactions around their `enqueue` have committed.

Each task has a hook in each transaction. One more hook sends all tasks of a commit together.
Invariant: only Django's lists of hooks keep a task's hook alive. Django tells nobody of a rollback,
but it drops those hooks.
"""

from __future__ import annotations

import bisect
import logging
import weakref
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from django.db import connections

from ._calls import Call
from ._compat import TaskResult

logger = logging.getLogger("django.tasks")

_held: weakref.WeakValueDictionary[str, Held] = weakref.WeakValueDictionary()


def has_transaction(connection: Any) -> bool:
    """Those of a `TestCase` never commit. Without autocommit, Django may never run the hooks."""
    blocks = (block for block in connection.atomic_blocks if not block._from_testcase)
    return any(blocks) and bool(connection.commit_on_exit)


def has_manual_transaction(connection: Any) -> bool:
    """Whether autocommit is off for another reason than `atomic`. It makes no connection."""
    if connection.in_atomic_block:
        return not connection.commit_on_exit
    if connection.connection is None:
        return not connection.settings_dict["AUTOCOMMIT"]
    return not connection.autocommit


def open_transactions() -> list[Any]:
    """Returns their connections."""
    return list(filter(has_transaction, connections.all(initialized_only=True)))


@dataclass(frozen=True)
class KeyedTask:
    """A task that has its id before it has a job."""

    queue_name: str
    call: Call
    data: bytes
    result: TaskResult
    outbox_database: str | None = None
    """The database whose transaction has written it to the outbox."""
    is_left: bool = False
    """Whether only a worker may push it, because none is serving this process's queue."""

    @property
    def id(self) -> str:
        return str(self.result.id)


Send = Callable[[list[KeyedTask]], None]


class Held:
    def __init__(self, backend: str, task: KeyedTask, send: Send) -> None:
        self.backend = backend
        self.task = task
        self.send = send
        self.hooks: weakref.WeakSet[_Hook] = weakref.WeakSet()
        self._open: set[str] = set()
        self._committed: list[str] = []
        self._rolled_back: list[str] = []

    def wait_for(self, transactions: list[Any]) -> None:
        _held[self.task.id] = self
        for connection in transactions:
            self._open.add(connection.alias)
            self.hooks.add(_add_hook(self, connection))

    def is_rolled_back(self) -> bool:
        if self.task.outbox_database is not None:
            return self.task.outbox_database in self._rolled_back
        return bool(self._rolled_back)

    def note_commit(self, database: str) -> bool:
        """Returns whether the task must be sent now."""
        # A test can call a hook again.
        if database not in self._open:
            return False
        self._end_transaction(database, self._committed)
        return not self._open and not self.is_rolled_back()

    def note_rollback(self, database: str) -> None:
        if database in self._open:
            self._end_transaction(database, self._rolled_back)
            if not self._open:
                # Even if its row in the outbox has committed, only a worker can push it now.
                _held.pop(self.task.id, None)

    def _end_transaction(self, database: str, outcome: list[str]) -> None:
        self._open.remove(database)
        outcome.append(database)
        if self._open or not self.is_rolled_back():
            return
        _held.pop(self.task.id, None)
        if self._committed:
            logger.error(
                "Task id=%s path=%s is dropped: the database %r has committed the transaction "
                "around its enqueue, but %r has rolled back. Enqueue it again if it is needed",
                *(self.task.id, self.task.call.task, self._committed[0], self._rolled_back[0]),
            )


class _Batch:
    """The tasks of one commit. It is the hook that follows theirs."""

    def __init__(self) -> None:
        self.ready: list[Held] = []

    def __call__(self) -> None:
        ready, self.ready = self.ready, []
        by_backend: dict[Send, list[KeyedTask]] = {}
        for held in ready:
            by_backend.setdefault(held.send, []).append(held.task)
        try:
            for send, tasks in by_backend.items():
                send(tasks)
        finally:
            for held in ready:
                _held.pop(held.task.id, None)


class _Hook:
    def __init__(self, held: Held, connection: Any, batch: _Batch | None) -> None:
        self.held = held
        self.connection = connection
        self.batch = batch
        """In a `TestCase` there is none, because no commit would run it."""

    def commit_into(self, batch: _Batch) -> None:
        if self.held.note_commit(self.connection.alias):
            batch.ready.append(self.held)

    def __call__(self) -> None:
        if self.batch is not None:
            self.commit_into(self.batch)
            return
        commit_within_test()
        alone = _Batch()
        self.commit_into(alone)
        alone()

    def __del__(self) -> None:
        self.held.note_rollback(self.connection.alias)


def _add_hook(held: Held, connection: Any) -> _Hook:
    """It comes before those of other apps. If one of theirs raises, Django drops the later ones."""
    if connection.atomic_blocks[0]._from_testcase:
        hook = _Hook(held, connection, batch=None)
        # `captureOnCommitCallbacks` remembers a place in the list.
        connection.on_commit(hook)
        return hook
    entries = connection.run_on_commit
    place = bisect.bisect(entries, False, key=lambda entry: not isinstance(entry[1], _Hook))
    if place == len(entries) or not isinstance(entries[place][1], _Batch):
        # It names no savepoint, so only the rollback of the whole transaction drops it.
        entries.insert(place, (set(), _Batch(), False))
    hook = _Hook(held, connection, batch=entries[place][1])
    connection.on_commit(hook)
    entries.insert(place, entries.pop())
    return hook


def find(backend: str, task_id: str) -> KeyedTask | None:
    held = _held.get(task_id)
    return None if held is None or held.backend != backend or held.is_rolled_back() else held.task


def commit_within_test() -> None:
    """Sends the tasks that wait only for the transaction of a `TestCase`, oldest first."""
    batch = _Batch()
    for held in list(_held.values()):
        for hook in list(held.hooks):
            if hook.batch is None and not has_transaction(hook.connection):
                hook.commit_into(batch)
    batch()


def forget_all() -> None:
    _held.clear()
