"""`manage.py stonelog_worker`.

Invariant: only this command sets the time limit of a queue, so no sender can replace it.
"""

from __future__ import annotations

import argparse
import contextlib
import sys
from collections.abc import Iterator
from typing import Any

from django import db
from django.core.management.base import BaseCommand, CommandError

from ...._errors import Error
from ...._queue import Queue
from ...._worker.plan import Plan
from ...._worker.supervisor import supervise
from ... import _inline, _outbox, _reload, _served, _table, _testing
from ..._backend import StonelogBackend, all_backends
from ..._handler import TaskHandler, close_connections


class Command(BaseCommand):  # type: ignore[misc]
    help = "Runs tasks until SIGTERM or Ctrl-C. A second signal kills the running ones."

    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        add = parser.add_argument
        add("--backend", default="default", help="An alias in TASKS.")
        add("--queue", action="append", help="Serve only this queue. Can be repeated.")
        add("--processes", type=_count, default=1, help="How many tasks run at a time (default 1).")
        add("--max-tasks-per-process", type=_count, help="Replace a process after that many.")
        add = parser.add_mutually_exclusive_group().add_argument
        add("--until-idle", action="store_true", help="End when no task is due.")
        add("--reload", action="store_true", help="Start again when the code changes.")

    def handle(self, **options: Any) -> None:
        backend = _backend_named(options["backend"])
        try:
            names = _queue_names(backend, options["queue"])
            if _testing.is_testing():
                _inline.run_due_tasks(backend, lambda: _queue_names(backend, options["queue"]))
            elif options["reload"] and not _reload.is_watched():
                sys.exit(_reload.Reloader(self._say).run())
            else:
                _reload.die_with_watcher()
                self._supervise(backend, names, options)
        except (Error, OSError) as error:
            raise CommandError(error) from error

    def _say(self, text: str) -> None:
        self.stdout.write(text)
        # A service's output is a pipe, which Python buffers.
        self.stdout.flush()

    def _supervise(self, backend: StonelogBackend, names: list[str], options: Any) -> None:
        if backend._options.stores_results:
            _check_table_of_results()
        any_name = not options["queue"] and not backend.queues
        for outbox in _outboxes_with_table(backend):
            with contextlib.suppress(db.OperationalError):
                outbox.require_table()
                if any_name:
                    # Senders create no queue that no worker serves.
                    names = sorted({*names, *outbox.queue_names()})
        close_connections()
        plan = Plan(
            queues=tuple(_open_for_worker(backend, name) for name in names),
            handler=TaskHandler(backend, names, options["verbosity"]),
            processes=options["processes"],
            max_jobs_per_process=options["max_tasks_per_process"],
            until_idle=options["until_idle"],
        )
        if options["verbosity"]:
            listed = ", ".join(map(repr, names))
            self._say(f"Running the tasks of {listed} in {backend._named.directory}")
        with _served.serving(backend._named, names):
            supervise(plan)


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
    names = wanted or backend.queues or ["default", *backend._named.names()]
    return sorted(set(names))


def _open_for_worker(backend: StonelogBackend, name: str) -> Queue:
    queue = backend._named.open(name)
    options = backend._options
    # An opening stores the options that it names. The first one may be that of a sender.
    path = str(queue._shared_path)
    Queue(
        path,
        shared=True,
        time_limit=options.time_limit,
        durability=options.durability,
        auto_repair=options.auto_repair,
    ).close()
    # Another owner may be a shell, which stops all calls when someone suspends it.
    queue._internals.ask_to_serve()
    return queue


def _outboxes_with_table(backend: StonelogBackend) -> Iterator[_outbox.Outbox]:
    """The main one must have it. In another, `enqueue` fails as long as the table is missing."""
    outboxes = backend._outboxes
    for outbox in outboxes.all:
        try:
            has_table = _outbox.has_table(outbox.connection)
        except db.OperationalError:
            # The children wait for a database that is locked or down, and say so.
            continue
        if has_table or outbox == outboxes.main:
            yield outbox


def _check_table_of_results() -> None:
    rows = _table.rows()
    try:
        tables = db.connections[rows.db].introspection.table_names()
    except db.OperationalError:
        return  # The children wait for it too.
    if rows.model._meta.db_table not in tables:
        advice = _outbox.advice_to_migrate(rows.db)
        raise CommandError(f"The table of results is missing. {advice}.")
