"""Knows where a project's code is, and which of its settings deserve a warning.

Invariant: it creates nothing, because `check` often runs as another user.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from django.conf import settings
from django.core import checks

from . import _databases
from ._databases import Outboxes

_DURABLE_SQLITE = "PRAGMA journal_mode=WAL; PRAGMA synchronous=FULL"
_PRAGMA = re.compile(r"""pragma\s+(?:main\.)?(\w+)\s*[=(]\s*["']?(\w+)""")
_UNSYNCED_COMMITS = re.compile(r"synchronous[_-]commit=(off|false|no|0)\b", re.IGNORECASE)


def code_directories() -> set[Path]:
    """`BASE_DIR` is only a custom, so the place of the settings counts too."""
    found = [getattr(settings, "BASE_DIR", None)]
    name = settings.SETTINGS_MODULE or ""
    if file := getattr(sys.modules.get(name), "__file__", None):
        depth = name.count(".") + (Path(file).stem == "__init__")
        found.append(Path(file).parents[depth])
    paths = {Path(each).resolve() for each in found if isinstance(each, (str, os.PathLike))}
    return paths - {Path("/")}


def warnings_of_directory(alias: str, directory: str) -> list[checks.CheckMessage]:
    if not any(map(Path(directory).resolve().is_relative_to, code_directories())):
        return []
    message = (
        f"TASKS[{alias!r}] has its DIRECTORY {directory!r} inside the project's code. "
        "A deployment to a new folder or container strands the waiting tasks."
    )
    hint = "Stop all processes, and move it to a lasting place, such as /var/lib/shop/tasks."
    return [checks.Warning(message, hint, id="stonelog.W002")]


def problems_of_outboxes(alias: str, outboxes: Outboxes) -> Iterator[checks.CheckMessage]:
    used = {outbox.database: outbox.connection for outbox in outboxes.all}
    hint = "Let allow_migrate accept the model 'outboxentry' of the app 'stonelog' there."
    for database in _databases.configured():
        subject = f"TASKS[{alias!r}] needs an outbox in the database {database!r}"
        if _databases.may_have_table(database):
            yield from _problems_of_database(subject, used[database])
        elif database in used:
            message = f"{subject}, but a router keeps the table out of it."
            yield checks.Error(message, hint, id="stonelog.E004")
        else:
            message = (
                f"{subject}, but a router keeps the table out of it. "
                "A crash can lose a task that is enqueued in a transaction of only that database."
            )
            yield checks.Warning(message, hint, id="stonelog.W004")


def _problems_of_database(subject: str, connection: Any) -> Iterator[checks.CheckMessage]:
    options = connection.settings_dict["OPTIONS"]
    place = f"the OPTIONS of DATABASES[{connection.alias!r}]"
    is_file = connection.vendor == "sqlite" and not connection.is_in_memory_db()
    if is_file and str(options.get("transaction_mode") or "DEFERRED").upper() == "DEFERRED":
        message = (
            f"{subject}, whose transactions are deferred. "
            "Beside another writer, an enqueue after a read fails with 'database is locked'."
        )
        hint = f"Add 'transaction_mode': 'IMMEDIATE' to {place}."
        yield checks.Error(message, hint, id="stonelog.E005")
    message = f"{subject}, where a power cut can undo a commit whose task still runs."
    if is_file and not _is_durable_sqlite(options.get("init_command", "")):
        hint = f"Set 'init_command' to {_DURABLE_SQLITE!r} in {place}."
        yield checks.Warning(message, hint, id="stonelog.W005")
    if connection.vendor == "postgresql" and _UNSYNCED_COMMITS.search(options.get("options", "")):
        hint = f"Remove synchronous_commit from {place}."
        yield checks.Warning(message, hint, id="stonelog.W005")


def _is_durable_sqlite(init_command: str) -> bool:
    pragmas = dict(_PRAGMA.findall(init_command.lower()))
    journal = pragmas.get("journal_mode", "delete")
    synchronous = pragmas.get("synchronous", "full")
    if journal == "delete":
        # The commit is the journal's deletion, and only EXTRA syncs that.
        return synchronous in ("extra", "3")
    return journal in ("wal", "truncate", "persist") and synchronous in ("full", "2", "extra", "3")
