"""Gives each of a project's tests empty queues of its own, as Django does with mails.

Invariant: under Django's test runner or pytest-django, nothing opens a directory of the settings.
"""

from __future__ import annotations

import functools
import os
import sys
import tempfile
from collections.abc import Callable
from typing import Any

from django.conf import Settings, UserSettingsHolder, settings

from .._named import NamedQueues
from . import _commit


class _StandIn:
    def __init__(self, queues_in: Callable[[str], NamedQueues]) -> None:
        self._directory = tempfile.TemporaryDirectory(prefix="stonelog-test-")
        self.queues = queues_in(self._directory.name)

    def remove(self) -> None:
        for name in self.queues.names():
            self.queues.close(name)
        self._directory.cleanup()


# By the id of the process, because parallel tests fork. Then by the directory of the settings.
_stand_ins: dict[int, dict[str, _StandIn]] = {}


def is_testing() -> bool:
    """Whether `setup_test_environment` is in effect."""
    state = getattr(sys.modules.get("django.test.utils"), "_TestState", None)
    return hasattr(state, "saved_data")


def stand_in_for(directory: str, queues_in: Callable[[str], NamedQueues]) -> NamedQueues | None:
    """Returns `None` for a directory that the test itself has chosen, with `override_settings`."""
    if os.path.realpath(directory) not in _directories_of_project():
        return None
    _reset_around_each_test()
    own = _stand_ins.setdefault(os.getpid(), {})
    stand_in = own.get(directory) or own.setdefault(directory, _StandIn(queues_in))
    return stand_in.queues


def _directories_of_project() -> set[str]:
    plain = settings._wrapped
    while isinstance(vars(plain).get("default_settings"), (Settings, UserSettingsHolder)):
        plain = plain.default_settings
    options = (entry.get("OPTIONS", {}) for entry in getattr(plain, "TASKS", {}).values())
    return {os.path.realpath(each["DIRECTORY"]) for each in options if "DIRECTORY" in each}


def _reset() -> None:
    _commit.forget_all()
    for stand_in in _stand_ins.pop(os.getpid(), {}).values():
        stand_in.remove()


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
