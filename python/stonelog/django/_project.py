"""Knows where a project's code is, and which of its settings deserve a warning.

Invariant: it creates nothing, because `check` often runs as another user.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from pathlib import Path

from django.apps import apps
from django.conf import settings
from django.core import checks
from django.db import connections, router

from . import _outbox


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


def enqueues_in_transactions() -> bool:
    """Whether the settings alone show that."""
    has_atomic_requests = any(each.get("ATOMIC_REQUESTS") for each in settings.DATABASES.values())
    return has_atomic_requests or bool(apps.is_installed("wagtail"))


def advice_of_on_commit(alias: str) -> checks.CheckMessage:
    message = (
        f"TASKS[{alias!r}] has neither the option OUTBOX nor ON_COMMIT. "
        "A task that is enqueued in a transaction can run before the commit, or after a rollback."
    )
    hint = (
        "Add 'OUTBOX': 'default' to its OPTIONS. "
        "'ON_COMMIT': False keeps this behaviour, without the warning."
    )
    return checks.Warning(message, hint, id="stonelog.W001")


def problems_of_outbox(alias: str, database: str) -> Iterator[checks.CheckMessage]:
    subject = f"TASKS[{alias!r}] has its OUTBOX in the database {database!r}"
    if not router.allow_migrate_model(database, _outbox.model()):
        message = f"{subject}, but a router keeps the table out of it."
        hint = "Let allow_migrate accept the model 'outboxentry' of the app 'stonelog' there."
        yield checks.Error(message, hint, id="stonelog.E004")
    connection = connections[database]
    mode = connection.settings_dict["OPTIONS"].get("transaction_mode") or "DEFERRED"
    if connection.vendor == "sqlite" and str(mode).upper() == "DEFERRED":
        message = (
            f"{subject}, whose transactions are deferred. "
            "Beside another writer, an enqueue after a read fails with 'database is locked'."
        )
        hint = f"Add 'transaction_mode': 'IMMEDIATE' to the OPTIONS of DATABASES[{database!r}]."
        yield checks.Warning(message, hint, id="stonelog.W003")
