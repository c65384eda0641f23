#!/usr/bin/env python3
"""Compares a shared queue with sqlite3 and with huey's SQLite storage, in 1, 4 and 16 processes.

    pip install ./python huey
    benches/processes.py DIRECTORY
    benches/on-cloud-disk benches/processes.py DIRECTORY --jobs 960
    benches/processes.py DIRECTORY --only-interval

In the first table, each contestant syncs each push and each acknowledgement. In the second, a queue
that syncs each second meets SQLite with `synchronous=normal`: both survive a kill. The contestants
take turns, and each figure is the median of the rounds. One more process opens the queue first, and
then makes no calls. So it serves Stonelog's queue, except in the rows "1 that serves". The rows
"both in one call" use `ack_and_take`. There, SQLite has one transaction or two, whichever is faster.
"""

from __future__ import annotations

import argparse
import multiprocessing
import os
import signal
import sqlite3
import statistics
import tempfile
import time
from collections.abc import Callable
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Literal

import huey.storage

import stonelog

JOB = bytes(range(128))
# These are not counted. SQLite's WAL grows until its first checkpoint, which slows its syncs.
FIRST_JOBS = 600
# Without a sync for each job, a measurement needs this many times the jobs.
UNSYNCED_FACTOR = 5
FORK = multiprocessing.get_context("fork")
# Before each call, a process reads one of these from a pipe that all share. With a fixed share for
# each, SQLite would stand still at the end, while its last processes sleep before their next try.
PUSH, FINISH, COMBINED, END = b"p", b"f", b"c", b"e"

# The first call pushes a job, and the second finishes one. The third acknowledges the job of its last
# call, and takes the next one.
Calls = tuple[Callable[[], object], Callable[[], bytes], Callable[[], bytes]]


def of_stonelog(directory: Path, durability: Literal["always"] | float = "always") -> Calls:
    queue = stonelog.Queue(directory / "queue", shared=True, durability=durability)
    loop = iter(queue)
    running: stonelog.Job | None = None

    def finish_one() -> bytes:
        # One turn of `for job in queue`.
        with next(loop) as job:
            return bytes(job.data)

    def next_job() -> bytes:
        nonlocal running
        running = queue.take() if running is None else running.ack_and_take()
        assert running is not None
        return bytes(running.data)

    return lambda: queue.push(JOB), finish_one, next_job


def of_sqlite(directory: Path, syncs: bool = True) -> Calls:
    """A worker must mark its job for the others. That needs no sync, as in Stonelog."""
    db = sqlite3.connect(directory / "db", isolation_level=None, timeout=600)
    # A commit writes whole pages, so small ones suit single jobs.
    db.execute("pragma page_size=1024")
    # Debian's build overwrites deleted rows with zeros. SQLite's own does not.
    db.execute("pragma secure_delete=off")
    db.execute("pragma journal_mode=wal")
    db.execute(f"pragma synchronous={'full' if syncs else 'normal'}")
    db.execute("create table if not exists jobs (id integer primary key, taken, data blob)")
    oldest = "select id from jobs where not taken order by id limit 1"
    take = f"update jobs set taken = 1 where id = ({oldest}) returning id, data"
    running = None

    def push() -> None:
        db.execute("insert into jobs (taken, data) values (0, ?)", [JOB])

    def finish_one() -> bytes:
        # This is faster than a second connection, which would empty the cache of the first.
        if syncs:
            db.execute("pragma synchronous=normal")
        [(number, data)] = db.execute(take).fetchall()
        if syncs:
            db.execute("pragma synchronous=full")
        db.execute("delete from jobs where id = ?", [number])
        return bytes(data)

    def next_job() -> bytes:
        nonlocal running
        db.execute("begin immediate")
        db.execute("delete from jobs where id = ?", [running])
        [(running, data)] = db.execute(take).fetchall()
        db.execute("commit")
        return bytes(data)

    return push, finish_one, next_job


def of_huey(directory: Path) -> Calls:
    """It has no acknowledgement: `dequeue` removes the job, so a crash of the worker loses it."""
    storage = huey.storage.SqliteStorage(filename=str(directory / "db"), fsync=True, timeout=600)

    def dequeue() -> bytes:
        return bytes(storage.dequeue())

    return lambda: storage.enqueue(JOB), dequeue, dequeue


CONTESTANTS: dict[str, Callable[[Path], Calls]] = {
    "stonelog": of_stonelog,
    "sqlite3": of_sqlite,
    "huey": of_huey,
}
UNSYNCED_CONTESTANTS: dict[str, Callable[[Path], Calls]] = {
    "stonelog, durability=1.0": partial(of_stonelog, durability=1.0),
    "sqlite3, normal": partial(of_sqlite, syncs=False),
}


def open_warm(name: str, directory: Path) -> Calls:
    is_first = not any(directory.iterdir())
    calls = (CONTESTANTS | UNSYNCED_CONTESTANTS)[name](directory)
    for call in calls[:2]:
        for _ in range(FIRST_JOBS if is_first else 10):
            call()
    return calls


def keep_open(name: str, directory: Path, results: Connection) -> None:
    _calls = open_warm(name, directory)
    results.send("ready")
    signal.pause()


def work(name: str, directory: Path, orders: int, results: Connection) -> None:
    """Sends each order that it has got, with the time."""
    push, finish_one, next_job = open_warm(name, directory)
    results.send("ready")
    got = []
    order = None
    while order != END:
        order = os.read(orders, 1)
        got.append((order, time.monotonic()))
        if order == PUSH:
            push()
        elif order == FINISH:
            assert finish_one() == JOB
        elif order == COMBINED:
            assert next_job() == JOB
    results.send(got)
    signal.pause()


def start(target: Callable[..., None], *arguments: object) -> Connection:
    """Returns when the process is ready."""
    reader, writer = FORK.Pipe(duplex=False)
    FORK.Process(target=target, args=(*arguments, writer), daemon=True).start()
    writer.close()
    reader.recv()
    return reader


def end_all() -> None:
    for process in multiprocessing.active_children():
        process.kill()
        process.join()


def measure_row(name: str, parent: Path, jobs: int, count: int, serves: bool) -> dict[str, float]:
    # A worker must find a job even if all others are still in a push.
    pushes = 2 * jobs + count
    orders, to_orders = os.pipe()
    with tempfile.TemporaryDirectory(dir=parent) as own:
        if not serves:
            start(keep_open, name, Path(own))
        readers = [start(work, name, Path(own), orders) for _ in range(count)]
        with open(to_orders, "wb") as pipe:
            pipe.write(PUSH * pushes + FINISH * jobs + COMBINED * jobs + END * count)
        series = [reader.recv() for reader in readers]
        end_all()
    os.close(orders)
    first = {
        kind: min(moment for got in series for order, moment in got if order == kind)
        for kind in (PUSH, FINISH, COMBINED, END)
    }
    waits = [end - begin for got in series for (_, begin), (_, end) in zip(got, got[1:])]
    label = f"{count} that serves" if serves else str(count)
    separate = jobs / (first[COMBINED] - first[FINISH])
    combined = jobs / (first[END] - first[COMBINED])
    return {
        f"push, {label}": pushes / (first[FINISH] - first[PUSH]),
        f"take and acknowledge, {label}": separate,
        f"both in one call, {label}": combined if name.startswith("stonelog") else max(combined, separate),
        f"longest wait in ms, {label}": max(waits) * 1000,
    }


def measure(name: str, parent: Path, jobs: int) -> dict[str, float]:
    rows = measure_row(name, parent, jobs, 1, serves=True)
    for count in 1, 4, 16:
        rows.update(measure_row(name, parent, jobs, count, serves=False))
    return rows


def serve(directory: str, results: Connection) -> None:
    with stonelog.Queue(directory, shared=True):
        results.send("ready")
        signal.pause()


def report_arrivals(directory: str, results: Connection) -> None:
    with stonelog.Queue(directory, shared=True) as queue:
        results.send("ready")
        for job in queue:
            with job:
                results.send(time.monotonic())


def delivery_millis(parent: Path) -> float:
    """From the start of a push until a waiting worker has the job. A third process serves."""
    with tempfile.TemporaryDirectory(dir=parent) as own:
        start(serve, own)
        arrivals = start(report_arrivals, own)
        times: list[float] = []
        with stonelog.Queue(own, shared=True) as queue:
            for _ in range(40):
                time.sleep(0.1)
                begin = time.monotonic()
                queue.push(JOB)
                times.append(arrivals.recv() - begin)
        end_all()
    return statistics.median(times) * 1000


def takeover_millis(parent: Path) -> float:
    """From the kill of the serving process until a push has returned."""
    with tempfile.TemporaryDirectory(dir=parent) as own:
        start(serve, own)
        with stonelog.Queue(own, shared=True) as queue:
            for _ in range(1000):
                queue.push_batch([JOB] * 1000)
            begin = time.monotonic()
            end_all()
            queue.push(JOB)
            return (time.monotonic() - begin) * 1000


def print_table(names: list[str], parent: Path, jobs: int, count: int) -> None:
    """The first name is ours, and the second that of sqlite3."""
    rounds = [{name: measure(name, parent, jobs) for name in names} for _ in range(count)]
    print("\n| jobs a second, with processes |", " | ".join(names), "| against sqlite3 |")
    print("|---" * (len(names) + 2) + "|")
    for row in rounds[0][names[0]]:
        values = [statistics.median(each[name][row] for each in rounds) for name in names]
        cells = " | ".join(f"{float(f'{value:.2g}'):,g}" for value in values)
        print(f"| {row} | {cells} | {values[0] / values[1]:.2g} |")


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures a queue that processes share.")
    parser.add_argument("directory", type=Path, help="on the disk to measure")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--jobs", type=int, default=4800, help="in each measurement")
    parser.add_argument("--only-interval", action="store_true", help="only the second table")
    arguments = parser.parse_args()
    parent = arguments.directory
    rounds = arguments.rounds
    if not arguments.only_interval:
        print_table(list(CONTESTANTS), parent, arguments.jobs, rounds)
        print(f"\nFrom a push to a waiting worker, with the sync: {delivery_millis(parent):.2f} ms")
        takeover = statistics.median(takeover_millis(parent) for _ in range(rounds))
        print(f"A takeover with a million jobs: {takeover:.0f} ms")
    print_table(list(UNSYNCED_CONTESTANTS), parent, arguments.jobs * UNSYNCED_FACTOR, rounds)


if __name__ == "__main__":
    main()
