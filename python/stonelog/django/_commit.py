"""Holds tasks back until the transactions around their `enqueue` have committed.

Invariant: only Django's lists of hooks keep a held task alive. Django tells nobody of a rollback,
but it drops those hooks, and so the task.
"""

from __future__ import annotations

import bisect
import logging
import weakref
from collections.abc import Callable
from typing import Any

from django.db import connections

from ._calls import Call

logger = logging.getLogger("django.tasks")

_held: weakref.WeakValueDictionary[str, Held] = weakref.WeakValueDictionary()


def _has_transaction(connection: Any) -> bool:
    """Those of a `TestCase` never commit. Without autocommit, Django may never run the hooks."""
    blocks = (block for block in connection.atomic_blocks if not block._from_testcase)
    return any(blocks) and bool(connection.commit_on_exit)


def open_transactions() -> list[Any]:
    """Returns their connections."""
    return list(filter(_has_transaction, connections.all(initialized_only=True)))


class Held:
    def __init__(self, backend: str, queue_name: str, call: Call, push: Callable[[], None]) -> None:
        self.backend = backend
        self.queue_name = queue_name
        self.call = call
        self._push = push
        self._hooks: weakref.WeakSet[_Hook] = weakref.WeakSet()
        self._missing_commits = 0

    def wait_for(self, transactions: list[Any]) -> None:
        _held[str(self.call.id)] = self
        self._missing_commits = len(transactions)
        for connection in transactions:
            hook = _Hook(self, connection)
            self._hooks.add(hook)
            connection.on_commit(hook)
            _move_before_other_apps(connection)

    def is_rolled_back(self) -> bool:
        return len(self._hooks) < self._missing_commits

    def note_commit(self, hook: _Hook) -> None:
        # A test can call a hook again.
        if hook not in self._hooks:
            return
        self._missing_commits -= 1
        self._hooks.remove(hook)
        if self._missing_commits == 0:
            self._release()

    def _release(self) -> None:
        try:
            self._push()
        except Exception:
            # The transaction is over, and an exception would drop the hooks of other apps.
            message = "Task id=%s path=%s may be lost: its enqueue has failed after the commit"
            logger.exception(message, self.call.id, self.call.task)
        finally:
            _held.pop(str(self.call.id), None)


class _Hook:
    def __init__(self, held: Held, connection: Any) -> None:
        self.held = held
        self.connection = connection

    def __call__(self) -> None:
        self.held.note_commit(self)


def _move_before_other_apps(connection: Any) -> None:
    """Moves the last hook. If one of theirs raises, Django drops all later ones."""
    # `captureOnCommitCallbacks` remembers a place in the list.
    if not connection.atomic_blocks[0]._from_testcase:
        hooks = connection.run_on_commit
        last = hooks.pop()
        place = bisect.bisect(hooks, False, key=lambda entry: not isinstance(entry[1], _Hook))
        hooks.insert(place, last)


def find(backend: str, task_id: str) -> Held | None:
    held = _held.get(task_id)
    return None if held is None or held.backend != backend or held.is_rolled_back() else held


def commit_within_test() -> None:
    """Pushes the tasks that wait only for the transaction of a `TestCase`."""
    for held in list(_held.values()):
        for hook in list(held._hooks):
            if not _has_transaction(hook.connection):
                hook()


def forget_all() -> None:
    _held.clear()
