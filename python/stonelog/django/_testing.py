"""Gives each of a project's tests empty queues of its own, as Django does with mails.

Creating and closing a queue takes about twenty syncs. So a process keeps its queues, and empties
them between two tests.
Invariant: under Django's test runner or pytest-django, nothing opens a directory of the settings.
"""

from __future__ import annotations

import functools
import multiprocessing.util
import os
import shutil
import sys
import tempfile
from typing import Any

from django.conf import Settings, UserSettingsHolder, settings

from .._named import NamedQueues
from .._queue import Queue
from . import _commit

# No test needs to survive a power cut.
_SECONDS_BETWEEN_SYNCS = 86_400
_STEP = 1000


class StandIn(NamedQueues):
    def __init__(self, **options: Any) -> None:
        directory = tempfile.mkdtemp(prefix="stonelog-test-")
        super().__init__(directory, durability=_SECONDS_BETWEEN_SYNCS, **options)
        self._used: set[str] = set()
        # Unlike `atexit`, this also runs in the processes of parallel tests.
        multiprocessing.util.Finalize(None, self._remove, exitpriority=0)

    def open(self, name: str) -> Queue:
        self._used.add(name)
        return super().open(name)

    def find(self, name: str) -> Queue | None:
        return super().find(name) if name in self._used else None

    def names(self) -> list[str]:
        return [name for name in super().names() if name in self._used]

    def reset(self) -> None:
        while self._used:
            _empty(super().open(self._used.pop()))

    def _remove(self) -> None:
        for name in super().names():
            self.close(name)
        shutil.rmtree(self.directory, ignore_errors=True)


def _empty(queue: Queue) -> None:
    """`clear` syncs, so it gets only the delayed and the failed jobs."""
    while batch := queue.take_batch(_STEP, timeout=0):
        queue.ack_batch(batch)
    stats = queue.stats()
    if stats.waiting or stats.failed:
        queue.clear()


# By the id of the process, because parallel tests fork. Then by the directory of the settings.
_stand_ins: dict[int, dict[str, StandIn]] = {}
# By the database, the ids of the running test. It can also see the rows of `setUpTestData`.
outbox_entries: dict[str, list[str]] = {}


def is_testing() -> bool:
    """Whether `setup_test_environment` is in effect."""
    state = getattr(sys.modules.get("django.test.utils"), "_TestState", None)
    return hasattr(state, "saved_data")


def note_outbox_entry(task_id: str, database: str) -> None:
    if is_testing():
        outbox_entries.setdefault(database, []).append(task_id)


def stand_in_for(directory: str, **options: Any) -> StandIn | None:
    """Returns `None` for a directory that the test itself has chosen, with `override_settings`."""
    if os.path.realpath(directory) not in _directories_of_project():
        return None
    _reset_around_each_test()
    own = _stand_ins.setdefault(os.getpid(), {})
    return own.get(directory) or own.setdefault(directory, StandIn(**options))


def _directories_of_project() -> set[str]:
    plain = settings._wrapped
    while isinstance(vars(plain).get("default_settings"), (Settings, UserSettingsHolder)):
        plain = plain.default_settings
    options = (entry.get("OPTIONS", {}) for entry in getattr(plain, "TASKS", {}).values())
    return {os.path.realpath(each["DIRECTORY"]) for each in options if "DIRECTORY" in each}


def _reset() -> None:
    _commit.forget_all()
    outbox_entries.clear()
    for stand_in in _stand_ins.get(os.getpid(), {}).values():
        stand_in.reset()


@functools.cache
def _reset_around_each_test() -> None:
    """Django has no signal for that. Both runners call these two methods."""
    case: Any = sys.modules["django.test"].SimpleTestCase
    set_up = case._pre_setup.__func__
    tear_down = case._post_teardown

    def pre_setup(kind: type) -> None:
        _reset()
        set_up(kind)

    def post_teardown(test: object) -> None:
        _reset()
        tear_down(test)

    case._pre_setup = classmethod(pre_setup)
    case._post_teardown = post_teardown
