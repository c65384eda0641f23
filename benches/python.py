#!/usr/bin/env python3
"""Compares the package for Python with sqlite3, persist-queue and diskcache, in one run.

    pip install ./python persist-queue diskcache
    benches/python.py DIRECTORY
    benches/on-cloud-disk benches/python.py DIRECTORY --rounds 1
    benches/python.py DIRECTORY --only-interval

In the first two tables, each contestant syncs each push and each acknowledgement. In the last, a
queue that syncs each second meets SQLite with `synchronous=normal`: both survive a kill. The
contestants take turns, and each figure is the median of the rounds.
"""

from __future__ import annotations

import argparse
import contextlib
import sqlite3
import statistics
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, Literal

import diskcache
import persistqueue

import stonelog

JOB = bytes(range(128))
JOBS = 3200
# Enough for a sync of the interval, and for many checkpoints of SQLite.
UNSYNCED_JOBS = 200_000
SCANNED = 200_000
BATCH = 500
BATCHES = 200
# These are not counted. SQLite's WAL grows until its first checkpoint, which slows its syncs.
FIRST_JOBS = 600


class Contestant:
    """A queue that threads share, and a way to read all that is stored."""

    def push(self) -> None:
        raise NotImplementedError

    def finish_one(self) -> bytes:
        raise NotImplementedError

    def fill(self, count: int) -> None:
        """Stores what `scan` reads. It need not be durable."""
        raise NotImplementedError

    def scan(self) -> int:
        """Returns the number of bytes."""
        raise NotImplementedError

    def close(self) -> None:
        raise NotImplementedError


class Stonelog(Contestant):
    def __init__(self, directory: Path, durability: Literal["always"] | float = "always") -> None:
        self.queue = stonelog.Queue(directory / "queue", durability=durability)
        self.log = stonelog.Log(directory / "log")

    def push(self) -> None:
        self.queue.push(JOB)

    def finish_one(self) -> bytes:
        with self.queue.take() as job:
            return bytes(job.data)

    def fill(self, count: int) -> None:
        self.log.append_batch([JOB] * count)

    def scan(self) -> int:
        return sum(len(data) for _, data in self.log)

    def close(self) -> None:
        self.queue.close()
        self.log.close()


class Sqlite(Contestant):
    """One connection behind a lock, because SQLite's own lock makes threads sleep."""

    def __init__(self, directory: Path, page_bytes: int = 4096, synchronous: str = "full") -> None:
        self.lock = threading.Lock()
        self.pushed = 0
        self.taken = 0
        self.db = sqlite3.connect(directory / "db", isolation_level=None, check_same_thread=False)
        self.db.execute(f"pragma page_size={page_bytes}")
        self.db.execute("pragma locking_mode=exclusive")
        self.db.execute("pragma mmap_size=1000000000")
        # Debian's build overwrites deleted rows with zeros. SQLite's own does not.
        self.db.execute("pragma secure_delete=off")
        self.db.execute("pragma journal_mode=wal")
        self.db.execute(f"pragma synchronous={synchronous}")
        self.db.execute("create table jobs (id integer primary key, data blob)")

    def push(self) -> None:
        with self.lock:
            # Without an id, an empty table would begin at 1 again, below `taken`.
            self.pushed += 1
            self.db.execute("insert into jobs values (?, ?)", [self.pushed, JOB])

    def finish_one(self) -> bytes:
        with self.lock:
            query = "select id, data from jobs where id > ? order by id limit 1"
            number, data = self.db.execute(query, [self.taken]).fetchone()
            self.taken = number
        with self.lock:
            self.db.execute("delete from jobs where id = ?", [number])
        return bytes(data)

    def fill(self, count: int) -> None:
        self.db.execute("begin")
        self.db.executemany("insert into jobs (data) values (?)", [(JOB,)] * count)
        self.db.execute("commit")

    def scan(self) -> int:
        rows = self.db.execute("select id, data from jobs order by id")
        return sum(len(data) for _, data in rows)

    def close(self) -> None:
        self.db.close()


class PersistQueue(Contestant):
    """Each `get` scans all acknowledged jobs, until its user removes them."""

    JOBS_PER_REMOVAL = 200

    def __init__(self, directory: Path) -> None:
        self.queue: Any = persistqueue.SQLiteAckQueue(str(directory), multithreading=True)
        for connection in (self.queue._putter, self.queue._getter):
            connection.execute("pragma synchronous=full")

    def push(self) -> None:
        self.queue.put(JOB)

    def finish_one(self) -> bytes:
        job = self.queue.get(raw=True)
        self.queue.ack(id=job["pqid"])
        if job["pqid"] % self.JOBS_PER_REMOVAL == 0:
            self.queue.clear_acked_data(keep_latest=0)
        return bytes(job["data"])

    def fill(self, count: int) -> None:
        self.queue.clear_acked_data(keep_latest=0)
        row = (self.queue._serializer.dumps(JOB), time.time())
        with self.queue._putter as connection:
            connection.executemany(self.queue._sql_insert, [row] * count)

    def scan(self) -> int:
        return sum(len(job["data"]) for job in self.queue.queue())

    def close(self) -> None:
        self.queue.close()


class DiskCache(Contestant):
    """It has no acknowledgement: `pull` removes the job, so a crash of the worker loses it."""

    def __init__(self, directory: Path) -> None:
        self.cache: Any = diskcache.Cache(directory, sqlite_synchronous=2, eviction_policy="none")

    def push(self) -> None:
        self.cache.push(JOB, retry=True)

    def finish_one(self) -> bytes:
        _, data = self.cache.pull(retry=True)
        return bytes(data)

    def fill(self, count: int) -> None:
        with self.cache.transact():
            for _ in range(count):
                self.cache.push(JOB)

    def scan(self) -> int:
        return sum(len(self.cache[key]) for key in self.cache)

    def close(self) -> None:
        self.cache.close()


CONTESTANTS: dict[str, Callable[[Path], Contestant]] = {
    "stonelog": Stonelog,
    "sqlite3": Sqlite,
    "sqlite3, pages of 1 KiB": lambda directory: Sqlite(directory, page_bytes=1024),
    "persist-queue": PersistQueue,
    "diskcache": DiskCache,
}
UNSYNCED_CONTESTANTS: dict[str, Callable[[Path], Contestant]] = {
    "stonelog, durability=1.0": partial(Stonelog, durability=1.0),
    "sqlite3, normal": partial(Sqlite, synchronous="normal"),
    "the same, pages of 1 KiB": partial(Sqlite, page_bytes=1024, synchronous="normal"),
}


@contextlib.contextmanager
def opened(name: str, directory: Path) -> Iterator[Contestant]:
    with tempfile.TemporaryDirectory(dir=directory) as own:
        make = (CONTESTANTS | UNSYNCED_CONTESTANTS)[name]
        with contextlib.closing(make(Path(own))) as contestant:
            for _ in range(FIRST_JOBS):
                contestant.push()
            for _ in range(FIRST_JOBS):
                contestant.finish_one()
            yield contestant


def rate_of(call: Callable[[], object], threads: int, jobs: int = JOBS) -> float:
    def work(_: int) -> None:
        for _ in range(jobs // threads):
            call()

    with ThreadPoolExecutor(threads) as pool:
        start = time.perf_counter()
        list(pool.map(work, range(threads)))
        return jobs / (time.perf_counter() - start)


def measure(name: str, directory: Path) -> dict[str, float]:
    rates = {}
    for threads in (1, 16):
        with opened(name, directory) as contestant:
            rates[f"push, {threads}"] = rate_of(contestant.push, threads)
            rates[f"take and acknowledge, {threads}"] = rate_of(contestant.finish_one, threads)
    with opened(name, directory) as contestant:
        contestant.fill(SCANNED)
        start = time.perf_counter()
        scanned_bytes = contestant.scan()
        rates["scan, 1"] = SCANNED / (time.perf_counter() - start)
        assert scanned_bytes == SCANNED * len(JOB), name
    return rates


def measure_unsynced(name: str, directory: Path) -> dict[str, float]:
    with opened(name, directory) as contestant:
        return {
            "push, 1": rate_of(contestant.push, 1, UNSYNCED_JOBS),
            "take and acknowledge, 1": rate_of(contestant.finish_one, 1, UNSYNCED_JOBS),
        }


def batch_rate(call: Callable[[], object], batches: int = BATCHES) -> float:
    start = time.perf_counter()
    for _ in range(batches):
        call()
    return batches * BATCH / (time.perf_counter() - start)


def measure_batches(directory: Path) -> dict[str, tuple[float, float]]:
    """SQLite has one transaction for each batch, and stores no attempts."""
    with opened("stonelog", directory) as ours, opened("sqlite3", directory) as theirs:
        assert isinstance(ours, Stonelog) and isinstance(theirs, Sqlite)
        queue, db, fill = ours.queue, theirs.db, theirs.fill

        def finish(jobs: stonelog.Batch) -> None:
            with jobs:
                assert sum(len(job.data) for job in jobs) == BATCH * len(JOB)

        def select_and_delete() -> None:
            rows = db.execute("select id, data from jobs order by id limit ?", [BATCH]).fetchall()
            assert sum(len(data) for _, data in rows) == BATCH * len(JOB)
            db.execute("delete from jobs where id <= ?", [rows[-1][0]])

        def one_pass() -> dict[str, tuple[float, float]]:
            return {
                "push": (
                    batch_rate(lambda: queue.push_batch([JOB] * BATCH), 2 * BATCHES),
                    batch_rate(lambda: fill(BATCH), 2 * BATCHES),
                ),
                "borrow and acknowledge": (
                    batch_rate(lambda: finish(queue.borrow_batch(BATCH))),
                    batch_rate(select_and_delete),
                ),
                "take and acknowledge": (
                    batch_rate(lambda: finish(queue.take_batch(BATCH))),
                    batch_rate(select_and_delete),
                ),
            }

        # SQLite's file grows in the first pass. Later ones reuse its pages.
        one_pass()
        return one_pass()


def print_batches(directory: Path, count: int) -> None:
    rounds = [measure_batches(directory) for _ in range(count)]
    print(f"\n| a second, in batches of {BATCH} | stonelog | sqlite3 | ratio |\n|---|---|---|---|")
    for row in rounds[0]:
        ours, theirs = (statistics.median(each[row][side] for each in rounds) for side in (0, 1))
        print(f"| {row} | {ours:,.0f} | {theirs:,.0f} | {ours / theirs:.2f} |")


def print_table(names: list[str], rates_of: Callable[[str], dict[str, float]], count: int) -> None:
    """The first name is ours."""
    rounds = [{name: rates_of(name) for name in names} for _ in range(count)]
    print("\n| a second, with threads |", " | ".join(names), "| against the best |")
    print("|---" * (len(names) + 2) + "|")
    for row in rounds[0][names[0]]:
        rates = [statistics.median(each[name][row] for each in rounds) for name in names]
        cells = " | ".join(f"{float(f'{rate:.2g}'):,.0f}" for rate in rates)
        print(f"| {row} | {cells} | {rates[0] / max(rates[1:]):.2f} |")


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures the package for Python.")
    parser.add_argument("directory", type=Path, help="on the disk to measure")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only-interval", action="store_true", help="only the last table")
    arguments = parser.parse_args()
    directory = arguments.directory
    if not arguments.only_interval:
        print_table(list(CONTESTANTS), partial(measure, directory=directory), arguments.rounds)
        print_batches(directory, arguments.rounds)
    unsynced = partial(measure_unsynced, directory=directory)
    print_table(list(UNSYNCED_CONTESTANTS), unsynced, arguments.rounds)


if __name__ == "__main__":
    main()
