#!/usr/bin/env python3
"""Compares `stonelog.work` with huey, and `stonelog.django` with django-tasks-db, both on SQLite.

    pip install ./python huey django django-tasks-db
    benches/workers.py DIRECTORY
    benches/workers.py DIRECTORY --only-interval

Each runs its real worker, with a task that only notes the time. All sync each enqueue and each end
of a task, except in the two rows that say otherwise. Those survive a kill too, and
`--only-interval` runs only them. huey removes a task before it runs it.
The peers are tuned: SQLite uses WAL, Django keeps its connections, and workers poll each 10 ms.
The contestants take turns, and each figure is the median of the rounds.

Check with strace that Python's SQLite calls fdatasync, as Debian's does. That of conda-forge calls
fsync, which slows the peers. LD_PRELOAD can name another libsqlite3.so.
"""

from __future__ import annotations

import argparse
import contextlib
import importlib
import multiprocessing
import os
import random
import signal
import statistics
import struct
import tempfile
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Literal, NamedTuple

import django
import django.tasks
import huey
from django.conf import settings
from django.core.management import call_command
from django.db import connections

import stonelog
from stonelog._named import NamedQueues
from stonelog.django._served import serving

FORK = multiprocessing.get_context("fork")
UNTIL_EXIT = contextlib.ExitStack()
POLL_SECONDS = 0.01
WAITS = 30
NOTE = struct.Struct("dd")
COLUMNS = ("enqueues/s, 1", "tasks/s, 1", "enqueues/s, 8", "tasks/s, 8", "wait, ms")


class Contestant(NamedTuple):
    enqueue: Callable[[float], object]
    work: Callable[[int], object]


def note(enqueued_at: float) -> None:
    with open("notes", "ab", buffering=0) as notes:
        notes.write(NOTE.pack(enqueued_at, time.monotonic()))


def of_stonelog(durability: Literal["always"] | float) -> Contestant:
    queue = stonelog.Queue("queue", shared=True, backoff=True, durability=durability)
    return Contestant(
        lambda now: queue.push(str(now).encode()),
        lambda count: stonelog.work(queue, lambda job: note(float(job.data)), processes=count),
    )


def of_huey(syncs: bool) -> Contestant:
    app = huey.SqliteHuey(filename="db", fsync=syncs, timeout=600, results=False)
    app.storage.close()
    polling = {"initial_delay": POLL_SECONDS, "max_delay": POLL_SECONDS, "periodic": False}
    return Contestant(
        app.task()(note),
        lambda count: app.create_consumer(workers=count, worker_type="process", **polling).run(),
    )


def set_up_django(app: str, backend: str, **options: object) -> Callable[[float], object]:
    tuning = {"init_command": "pragma journal_mode=wal; pragma synchronous=full", "timeout": 600}
    tuning["transaction_mode"] = "IMMEDIATE"
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "db", "CONN_MAX_AGE": None}
    settings.configure(
        INSTALLED_APPS=[app],
        DATABASES={"default": {**database, "OPTIONS": tuning}},
        TASKS={"default": {"BACKEND": f"{app}.{backend}", "OPTIONS": options}},
    )
    django.setup()
    call_command("migrate", verbosity=0)
    connections.close_all()
    # As `@task` would, which needs the settings.
    task = globals()["note"] = django.tasks.task(note)
    return lambda now: task.enqueue(now)


def of_our_backend(results: bool) -> Contestant:
    directory = os.path.abspath("queues")
    enqueue = set_up_django(
        "stonelog.django", "StonelogBackend", DIRECTORY=directory, RESULTS=results
    )
    in_processes(1, lambda: call_command("stonelog_worker", until_idle=True, verbosity=0))
    # Without a worker's mark, tasks would wait in the database.
    UNTIL_EXIT.enter_context(serving(NamedQueues(directory), ["default"]))
    return Contestant(
        enqueue, lambda count: call_command("stonelog_worker", processes=count, verbosity=0)
    )


def of_tasks_db() -> Contestant:
    flags = ["--no-startup-delay", f"--interval={POLL_SECONDS}", "--verbosity=0"]
    return Contestant(
        set_up_django("django_tasks_db", "DatabaseBackend"),
        lambda count: in_processes(count, lambda: call_command("db_worker", *flags)),
    )


UNSYNCED_CONTESTANTS: dict[str, Callable[[], Contestant]] = {
    "stonelog.work, 1 s": partial(of_stonelog, durability=1.0),
    "huey, no syncs": partial(of_huey, syncs=False),
}
CONTESTANTS: dict[str, Callable[[], Contestant]] = {
    "stonelog.work": partial(of_stonelog, durability="always"),
    "huey": partial(of_huey, syncs=True),
    **UNSYNCED_CONTESTANTS,
    "stonelog.django": partial(of_our_backend, results=True),
    "the same, no results": partial(of_our_backend, results=False),
    "django-tasks-db": of_tasks_db,
}


def in_processes(count: int, run: Callable[[], object]) -> None:
    processes = [FORK.Process(target=run) for _ in range(count)]
    for process in processes:
        process.start()
    for process in processes:
        process.join()
        assert process.exitcode == 0


@contextlib.contextmanager
def working(contestant: Contestant, count: int) -> Iterator[None]:
    def run() -> None:
        os.setpgrp()
        contestant.work(count)

    Path("notes").write_bytes(b"")
    worker = FORK.Process(target=run)
    worker.start()
    assert worker.pid
    try:
        yield
        # The last tasks end after their notes.
        time.sleep(0.2)
    finally:
        os.killpg(worker.pid, signal.SIGKILL)
        worker.join()


def wait_for_notes(count: int) -> list[tuple[float, float]]:
    deadline = time.monotonic() + 600
    while os.path.getsize("notes") < count * NOTE.size:
        assert time.monotonic() < deadline, "the worker hangs"
        time.sleep(0.02)
    return list(NOTE.iter_unpack(Path("notes").read_bytes()))


def steady_rate(times: list[float]) -> float:
    """Leaves out the start of the processes, and the stragglers."""
    middle = sorted(times)[len(times) // 4 : -len(times) // 10]
    return (len(middle) - 1) / (middle[-1] - middle[0])


def rates(contestant: Contestant, processes: int, tasks: int) -> list[float]:
    each = tasks // processes
    in_processes(processes, lambda: [contestant.enqueue(time.monotonic()) for _ in range(each)])
    with working(contestant, processes):
        notes = wait_for_notes(each * processes)
    return [steady_rate(list(times)) for times in zip(*notes)]


def median_wait(contestant: Contestant) -> float:
    """From the call of enqueue to the task's first line, with an idle worker."""
    with working(contestant, 1):
        for count in range(1, WAITS + 1):
            contestant.enqueue(time.monotonic())
            notes = wait_for_notes(count)
            time.sleep(random.uniform(0, POLL_SECONDS))
    return 1000 * statistics.median(began - enqueued for enqueued, began in notes)


def measure(name: str, parent: Path, tasks: int) -> list[float]:
    """In a process of its own, because Django takes its settings only once."""
    reader, writer = FORK.Pipe()

    def run() -> None:
        os.chdir(directory)
        it = CONTESTANTS[name]()
        writer.send([*rates(it, 1, tasks), *rates(it, 8, tasks), median_wait(it)])

    with tempfile.TemporaryDirectory(dir=parent) as directory:
        in_processes(1, run)
    return list(reader.recv())


def main() -> None:
    parser = argparse.ArgumentParser(description="Compares workers with 1 and 8 processes.")
    parser.add_argument("directory", type=Path)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--tasks", type=int, default=4000)
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--only", action="append", choices=CONTESTANTS)
    choice.add_argument(
        "--only-interval", action="store_const", dest="only", const=list(UNSYNCED_CONTESTANTS)
    )
    arguments = parser.parse_args()
    rounds: dict[str, list[list[float]]] = {name: [] for name in arguments.only or CONTESTANTS}
    for _ in range(arguments.rounds):
        for name, figures in rounds.items():
            figures.append(measure(name, arguments.directory.resolve(), arguments.tasks))
    print(" " * 22 + "".join(f"{column:>15}" for column in COLUMNS))
    for name, figures in rounds.items():
        *per_second, wait = map(statistics.median, zip(*figures))
        print(f"{name:22}" + "".join(f"{rate:15,.0f}" for rate in per_second) + f"{wait:15.1f}")


if __name__ == "__main__":
    # A worker of Django imports its task by the name of the module.
    importlib.import_module("workers").main()
