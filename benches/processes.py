#!/usr/bin/env python3
"""Compares a shared queue with sqlite3 and with huey's SQLite storage, in 1, 4 and 16 processes.

    pip install ./python huey
    benches/processes.py DIRECTORY

Each contestant syncs each push and each acknowledgement. The contestants take turns, and each
figure is the median of the rounds.
"""

from __future__ import annotations

import argparse
import multiprocessing
import signal
import sqlite3
import statistics
import tempfile
import time
from collections.abc import Callable
from multiprocessing.connection import Connection
from pathlib import Path
from threading import Barrier

import huey.storage

import stonelog

JOB = bytes(range(128))
JOBS = 4800
FORK = multiprocessing.get_context("fork")
PHASES = ("push", "take and acknowledge")

# One call pushes a job, and the other finishes one.
Calls = tuple[Callable[[], object], Callable[[], bytes]]


def of_stonelog(directory: Path) -> Calls:
    queue = stonelog.Queue(directory / "queue", shared=True)

    def finish_one() -> bytes:
        with queue.take() as job:
            return bytes(job.data)

    return lambda: queue.push(JOB), finish_one


def of_sqlite(directory: Path) -> Calls:
    """A worker must mark its job for the others. That needs no sync, as in Stonelog."""
    synced, unsynced = (
        sqlite3.connect(directory / "db", isolation_level=None, timeout=600) for _ in range(2)
    )
    synced.execute("pragma journal_mode=wal")
    synced.execute("pragma synchronous=full")
    unsynced.execute("pragma synchronous=normal")
    synced.execute("create table if not exists jobs (id integer primary key, taken, data blob)")
    oldest = "select id from jobs where taken is null order by id limit 1"
    take = f"update jobs set taken = 1 where id = ({oldest}) returning id, data"

    def finish_one() -> bytes:
        [(number, data)] = unsynced.execute(take).fetchall()
        synced.execute("delete from jobs where id = ?", [number])
        return bytes(data)

    return lambda: synced.execute("insert into jobs (data) values (?)", [JOB]), finish_one


def of_huey(directory: Path) -> Calls:
    """It has no acknowledgement: `dequeue` removes the job, so a crash of the worker loses it."""
    storage = huey.storage.SqliteStorage(filename=str(directory / "db"), fsync=True, timeout=600)
    return lambda: storage.enqueue(JOB), lambda: bytes(storage.dequeue())


CONTESTANTS = {"stonelog": of_stonelog, "sqlite3": of_sqlite, "huey": of_huey}


def work(name: str, directory: Path, jobs: int, barrier: Barrier, results: Connection) -> None:
    push, finish_one = CONTESTANTS[name](directory)
    results.send("ready")
    for call in push, finish_one:
        barrier.wait()
        times = [time.monotonic()]
        for _ in range(jobs):
            assert call() == JOB or call is push
            times.append(time.monotonic())
        barrier.wait()
        results.send(times)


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


def measure(name: str, parent: Path) -> dict[str, float]:
    rows = {}
    for count in 1, 4, 16:
        with tempfile.TemporaryDirectory(dir=parent) as own:
            barrier = FORK.Barrier(count)
            readers = [start(work, name, Path(own), JOBS // count, barrier) for _ in range(count)]
            waits = []
            for phase in PHASES:
                series = [reader.recv() for reader in readers]
                seconds = max(times[-1] for times in series) - min(times[0] for times in series)
                rows[f"{phase}, {count}"] = JOBS / seconds
                waits += [end - begin for times in series for begin, end in zip(times, times[1:])]
            rows[f"longest wait in ms, {count}"] = max(waits) * 1000
            end_all()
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


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures a queue that processes share.")
    parser.add_argument("directory", type=Path, help="on the disk to measure")
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    parent = arguments.directory
    turns = range(arguments.rounds)
    rounds = [{name: measure(name, parent) for name in CONTESTANTS} for _ in turns]
    print("| jobs a second, with processes |", " | ".join(CONTESTANTS), "| against sqlite3 |")
    print("|---" * (len(CONTESTANTS) + 2) + "|")
    for row in rounds[0]["stonelog"]:
        values = [statistics.median(each[name][row] for each in rounds) for name in CONTESTANTS]
        cells = " | ".join(f"{float(f'{value:.2g}'):,g}" for value in values)
        print(f"| {row} | {cells} | {values[0] / values[1]:.2g} |")
    print(f"\nFrom a push to a waiting worker, with the sync: {delivery_millis(parent):.2f} ms")
    takeover = statistics.median(takeover_millis(parent) for _ in turns)
    print(f"A takeover with a million jobs: {takeover:.0f} ms")


if __name__ == "__main__":
    main()
