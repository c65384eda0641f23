#!/usr/bin/env python3
"""Measures a request of Django that writes a row and enqueues tasks, all in one transaction.

    pip install ./python django django-tasks-db
    benches/django_requests.py DIRECTORY

It compares `stonelog.django` with django-tasks-db. Another process serves the queue, as a worker
would, but no task runs. SQLite uses WAL, and syncs each commit. The contestants take turns, and
each figure is a median. The processor time is only that of the request's process.
"""

from __future__ import annotations

import argparse
import importlib
import json
import multiprocessing
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any, NamedTuple

import django
import django.tasks
from django.conf import settings
from django.core.management import call_command
from django.db import connection, transaction

FORK = multiprocessing.get_context("fork")
OURS = "stonelog.django.StonelogBackend"
SQLITE = {
    "ENGINE": "django.db.backends.sqlite3",
    "NAME": "db",
    "OPTIONS": {
        "init_command": "pragma journal_mode=wal; pragma synchronous=full",
        "transaction_mode": "IMMEDIATE",
    },
}
OWNER = """
import os, stonelog, sys
from stonelog._named import NamedQueues
from stonelog.django._served import serving
queue = stonelog.Queue("queues/default", shared=True)
# Without a worker's mark, tasks would only wait in the database.
with serving(NamedQueues(os.path.abspath("queues")), ["default"]):
    print(flush=True)
    sys.stdin.read()
"""


class Times(NamedTuple):
    request: float
    commit: float
    processor: float


def nothing() -> None:
    pass


def set_up(database: dict[str, Any]) -> dict[str, Any]:
    """Returns the task of each contestant."""
    backends = {
        "default": {"BACKEND": "django.tasks.backends.dummy.DummyBackend"},
        "django-tasks-db": {"BACKEND": "django_tasks_db.DatabaseBackend"},
        "stonelog.django": {"BACKEND": OURS, "OPTIONS": {"DIRECTORY": os.path.abspath("queues")}},
    }
    apps = ["stonelog.django", "django_tasks_db"]
    settings.configure(INSTALLED_APPS=apps, DATABASES={"default": database}, TASKS=backends)
    django.setup()
    call_command("migrate", verbosity=0)
    with connection.cursor() as cursor:
        cursor.execute("create table if not exists orders (number integer)")
    # As `@task` would, which needs the settings.
    task = globals()["nothing"] = django.tasks.task(nothing)
    ours_and_theirs = {name: task.using(backend=name) for name in backends if name != "default"}
    return {"no task": None, **ours_and_theirs}


def request(task: Any, count: int) -> Times:
    began, processor = time.perf_counter(), time.process_time()
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("insert into orders values (1)")
        for _ in range(count if task else 0):
            task.enqueue()
        commit_began = time.perf_counter()
    ended = time.perf_counter()
    return Times(ended - began, ended - commit_began, time.process_time() - processor)


def compare(contestants: dict[str, Any], count: int, rounds: int) -> None:
    measured: dict[str, list[Times]] = {name: [] for name in contestants}
    for _ in range(rounds):
        for name, task in contestants.items():
            measured[name].append(request(task, count))
    print(f"{f'{count:,} per request':20}{'request, ms':>15}{'its commit, ms':>17}{'CPU, ms':>11}")
    for name, times in measured.items():
        whole, commit, processor = (1000 * statistics.median(each) for each in zip(*times))
        print(f"{name:20}{whole:15.2f}{commit:17.2f}{processor:11.2f}")


def measure(directory: str, arguments: argparse.Namespace) -> None:
    os.chdir(directory)
    contestants = set_up(arguments.database)
    # It creates the queue with the options of the back end.
    call_command("stonelog_worker", backend="stonelog.django", until_idle=True, verbosity=0)
    command = [sys.executable, "-c", OWNER]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as owner:
        assert owner.stdout is not None and owner.stdout.readline()
        compare(contestants, count=1, rounds=arguments.requests)
        compare(contestants, count=2000, rounds=3)


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures requests with 1 and 2,000 tasks.")
    parser.add_argument("directory", type=Path)
    parser.add_argument("--requests", type=int, default=1000)
    parser.add_argument(
        "--database", type=json.loads, default=SQLITE, help="an entry of DATABASES, as JSON"
    )
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=arguments.directory.resolve()) as directory:
        # That process closes its queues before the directory is removed.
        process = FORK.Process(target=measure, args=(directory, arguments))
        process.start()
        process.join()
    sys.exit(process.exitcode)


if __name__ == "__main__":
    # Django refuses a task of a script.
    importlib.import_module("django_requests").main()
