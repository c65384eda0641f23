"""Reads the back end's entry in the setting `TASKS`.

Invariant: it creates nothing, because `check` and `collectstatic` often run as another user.
"""

from __future__ import annotations

import math
import os
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Literal

from django.conf import settings

from .._arguments import as_interval, as_optional_seconds
from .._errors import UsageError
from .._named import folder_of


@dataclass(frozen=True)
class Options:
    directory: str
    uses_outbox: bool
    outbox_database: str | None
    """The preferred one, if the settings name one."""
    retries: int
    time_limit: float | None
    stores_results: bool
    expire_after: float | None
    durability: Literal["always"] | float
    auto_repair: Literal["never", "lossless", "accept_loss"]

    @classmethod
    def of(cls, given: Mapping[str, Any]) -> Options:
        """They must have no `problems`."""
        expire_after = given.get("EXPIRE_AFTER", timedelta(days=14))
        return cls(
            directory=os.fsdecode(given["DIRECTORY"]),
            uses_outbox=False not in (given.get("OUTBOX"), given.get("ON_COMMIT")),
            outbox_database=given.get("OUTBOX") or None,
            retries=given.get("RETRIES", 0),
            time_limit=as_optional_seconds("TIME_LIMIT", given.get("TIME_LIMIT")),
            stores_results=given.get("RESULTS", True),
            expire_after=as_optional_seconds("EXPIRE_AFTER", expire_after),
            durability=as_interval(given.get("DURABILITY", "always")) or "always",
            auto_repair=given.get("AUTO_REPAIR", "lossless"),
        )


def _is_directory(value: object) -> bool:
    if not isinstance(value, (str, os.PathLike)):
        return False
    return os.path.isabs(value) and not os.path.isfile(value)


def _is_duration(value: object) -> bool:
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    if isinstance(seconds, bool) or not isinstance(seconds, (int, float)):
        return seconds is None
    return 0 < seconds < math.inf


def _is_durability(value: Any) -> bool:
    try:
        as_interval(value)
    except (TypeError, UsageError):
        return False
    return True


def _is_database(value: object) -> bool:
    if isinstance(value, str):
        return value in settings.DATABASES
    return value is None or value is False


_EXAMPLE = "such as '/var/lib/shop/tasks'"
_REPAIRS = ("never", "lossless", "accept_loss")
_SWITCH = (lambda value: isinstance(value, bool), "True or False")
_DURATION = (_is_duration, "a timedelta or seconds above 0, or None")
_RULES: dict[str, tuple[Callable[[Any], bool], str]] = {
    "DIRECTORY": (_is_directory, f"the absolute path of a directory, {_EXAMPLE}"),
    "ON_COMMIT": _SWITCH,
    "OUTBOX": (_is_database, "an alias in DATABASES, such as 'default', or False"),
    "RETRIES": (lambda value: type(value) is int and value >= 0, "a whole number from 0 up"),
    "TIME_LIMIT": _DURATION,
    "RESULTS": _SWITCH,
    "EXPIRE_AFTER": _DURATION,
    "DURABILITY": (_is_durability, "'always', or a timedelta or seconds above 0"),
    "AUTO_REPAIR": (lambda value: value in _REPAIRS, "'never', 'lossless' or 'accept_loss'"),
}


def problems(entry: Mapping[str, Any]) -> Iterator[str]:
    yield from _problems_of_queues(entry.get("QUEUES", []))
    for name in _RULES.keys() & entry.keys():
        yield f"{name} has no effect there. Move it into OPTIONS"
    given = entry.get("OPTIONS", {})
    if not isinstance(given, Mapping):
        yield f"OPTIONS is {given!r}. Set it to a dict"
        return
    for name in given.keys() - _RULES.keys():
        yield f"the option {name!r} is unknown. The options are {', '.join(_RULES)}"
    if "DIRECTORY" not in given:
        yield f"OPTIONS lacks DIRECTORY. Set it to an absolute path, {_EXAMPLE}"
    for name, (is_valid, expected) in _RULES.items():
        if name in given and not is_valid(given[name]):
            yield f"{name} is {given[name]!r}. Set it to {expected}"
    if given.get("OUTBOX") and given.get("ON_COMMIT") is False:
        yield "ON_COMMIT is False, but tasks in an OUTBOX wait for the commit. Remove one of them"
    if given.get("OUTBOX") is False and given.get("ON_COMMIT") is True:
        yield "OUTBOX is False, but ON_COMMIT needs the outbox. Remove one of them"


def _problems_of_queues(names: Any) -> Iterator[str]:
    if isinstance(names, str):
        yield f"QUEUES is {names!r}. Set it to a list of names"
        return
    for name in names:
        try:
            folder_of(name)
        except UsageError as error:
            yield str(error)
