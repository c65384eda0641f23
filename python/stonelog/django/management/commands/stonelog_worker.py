"""`manage.py stonelog_worker`.

Invariant: the parent has no connection to a database or a cache when it forks.
"""

from __future__ import annotations

import argparse
from typing import Any

from django import db
from django.core.cache import caches
from django.core.management.base import BaseCommand, CommandError
from django.tasks import DEFAULT_TASK_BACKEND_ALIAS, DEFAULT_TASK_QUEUE_NAME

from ...._errors import Error
from ...._worker.plan import Plan
from ...._worker.supervisor import supervise
from ... import _table
from ..._backend import StonelogBackend, all_backends
from ..._running import TaskHandler


class Command(BaseCommand):  # type: ignore[misc]
    help = "Runs tasks until SIGTERM or Ctrl-C. A second signal kills the running ones."

    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        add = parser.add_argument
        add("--backend", default=DEFAULT_TASK_BACKEND_ALIAS, help="An alias in TASKS.")
        add("--queue", action="append", help="Serve only this queue. Can be repeated.")
        add("--processes", type=_count, default=1, help="How many tasks run at a time (default 1).")
        add("--max-tasks-per-process", type=_count, help="Replace a process after that many.")
        add("--until-idle", action="store_true", help="End when no task is due.")

    def handle(self, **options: Any) -> None:
        backend = _backend_named(options["backend"])
        if backend._options.stores_results:
            _check_table()
        _close_connections()
        try:
            names = _queue_names(backend, options["queue"])
            plan = Plan(
                queues=tuple(backend._named.open(name) for name in names),
                handler=TaskHandler(backend, names, options["verbosity"]),
                processes=options["processes"],
                max_jobs_per_process=options["max_tasks_per_process"],
                until_idle=options["until_idle"],
            )
            if options["verbosity"]:
                listed = ", ".join(map(repr, names))
                self.stdout.write(f"Running the tasks of {listed} in {backend._named.directory}")
            supervise(plan)
        except (Error, OSError) as error:
            raise CommandError(error) from error


def _count(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"it is {text!r}. Pass 1 or more")
    return int(text)


def _backend_named(alias: str) -> StonelogBackend:
    for backend in all_backends():
        if backend.alias == alias:
            return backend
    raise CommandError(f"TASKS has no entry {alias!r} for stonelog.django.StonelogBackend.")


def _queue_names(backend: StonelogBackend, wanted: list[str] | None) -> list[str]:
    for name in wanted or []:
        if backend.queues and name not in backend.queues:
            raise CommandError(f"The queue {name!r} is not in QUEUES: {sorted(backend.queues)}.")
    names = wanted or backend.queues or [DEFAULT_TASK_QUEUE_NAME, *backend._named.names()]
    return sorted(set(names))


def _check_table() -> None:
    rows = _table.rows()
    try:
        tables = db.connections[rows.db].introspection.table_names()
    except db.OperationalError:
        # The children wait for a database that is locked or down, and say so.
        return
    if rows.model._meta.db_table not in tables:
        raise CommandError("The table of results is missing. Run `manage.py migrate`.")


def _close_connections() -> None:
    caches.close_all()
    for connection in db.connections.all(initialized_only=True):
        connection.close()
        # With a pool, `close` only returns the connection to it.
        if hasattr(connection, "close_pool"):
            connection.close_pool()
