#!/usr/bin/env python3
"""Compares Streams with sqlite3, in the way of the benchmark in benches/streams.

    pip install ./python eventsourcing
    benches/streams.py DIRECTORY EVENTS STREAMS

The last rows go through the recorders of the package `eventsourcing`, with 200,000 events.
"""

from __future__ import annotations

import argparse
import hashlib
import multiprocessing
import random
import sqlite3
import statistics
import subprocess
import tempfile
import threading
import time
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from eventsourcing.persistence import ApplicationRecorder, InfrastructureFactory, StoredEvent

import stonelog

DATA = b"e" * 128
BATCH = 500
READ_EVENTS = 20
ROUNDS = 5
ROUND_SECONDS = 1.0


class Stonelog:
    def __init__(self, directory: Path) -> None:
        self.streams = stonelog.Streams(directory / "stonelog")

    def append(self, events: list[tuple[str, int]]) -> None:
        self.streams.append_all([(stream, version, [DATA]) for stream, version in events])

    def read(self, stream: str, start: int, stop: int) -> list[bytes]:
        return [event.data for event in self.streams.read(stream, start, stop)]


class Sqlite:
    def __init__(self, directory: Path) -> None:
        path = directory / "events.db"
        self.connection = sqlite3.connect(
            path, timeout=60, isolation_level=None, check_same_thread=False
        )
        self.connection.executescript("""
            PRAGMA journal_mode = WAL;
            PRAGMA synchronous = FULL;
            CREATE TABLE IF NOT EXISTS events (id INTEGER PRIMARY KEY, stream TEXT, version INTEGER,
                data BLOB, UNIQUE (stream, version));
        """)
        self.lock = threading.Lock()

    def append(self, events: list[tuple[str, int]]) -> None:
        rows = [(stream, version + 1, DATA) for stream, version in events]
        with self.lock:
            self.connection.execute("BEGIN IMMEDIATE")
            self.connection.executemany("INSERT INTO events VALUES (NULL, ?, ?, ?)", rows)
            self.connection.execute("COMMIT")

    def read(self, stream: str, start: int, stop: int) -> list[bytes]:
        query = """SELECT data FROM events WHERE stream = ? AND version >= ? AND version < ?
                   ORDER BY version"""
        return [data for (data,) in self.connection.execute(query, (stream, start, stop))]


type Store = Stonelog | Sqlite


def name_of(stream: int) -> str:
    return hashlib.md5(b"%d" % stream).hexdigest()


def load(store: Store, numbers: range, streams: int, batch: int) -> float:
    """Returns the events in a second."""
    seconds = 0.0
    for first in range(0, len(numbers), batch):
        events = [(name_of(it % streams), it // streams) for it in numbers[first : first + batch]]
        start = time.perf_counter()
        store.append(events)
        seconds += time.perf_counter() - start
    return len(numbers) / seconds


def rate(step: Callable[[int], object]) -> float:
    """A call that ends after the round does not count."""
    end = time.perf_counter() + ROUND_SECONDS
    count = 0
    while time.perf_counter() < end:
        step(count)
        count += 1
    return (count - 1) / ROUND_SECONDS


def append_rate(store: Store) -> float:
    seed = random.getrandbits(64)
    return rate(lambda it: store.append([(name_of(seed + it // READ_EVENTS), it % READ_EVENTS)]))


def in_threads(store: Store) -> float:
    with ThreadPoolExecutor(16) as pool:
        return sum(pool.map(append_rate, [store] * 16))


def in_child(kind: type[Store], directory: Path, start: float) -> float:
    store = kind(directory)
    time.sleep(max(0, start - time.time()))
    return append_rate(store)


def print_row(title: str, ours: float, theirs: float) -> None:
    print(f"| {title} | {ours:.0f} | {theirs:.0f} | {ours / theirs:.2f} |", flush=True)


def compare[T](title: str, pair: tuple[T, T], measure: Callable[[T], float]) -> None:
    rounds = [[measure(each) for each in pair] for _ in range(ROUNDS)]
    print_row(title, *map(statistics.median, zip(*rounds)))


def compare_stores(directory: Path, events: int, streams: int) -> None:
    untimed = range(events // 10 * 9)
    timed = range(untimed.stop, events)
    ours = Stonelog(directory)
    load(ours, untimed, streams, BATCH)
    our_rate = load(ours, timed, streams, BATCH)
    bulk = Sqlite(directory)
    bulk.connection.execute("PRAGMA cache_size = -2000000")
    load(bulk, untimed, streams, 1_000_000)
    bulk.connection.close()
    pair: tuple[Store, Store] = ours, Sqlite(directory)
    print_row("batches of 500, events/s", our_rate, load(pair[1], timed, streams, BATCH))
    # The reads begin with all files in the page cache.
    for path in filter(Path.is_file, directory.glob("stonelog/**/*")):
        path.read_bytes()
    # Closing that file in this process would release SQLite's locks.
    subprocess.run(["cat", directory / "events.db"], stdout=subprocess.DEVNULL, check=True)

    def read_one(store: Store) -> None:
        start = random.randint(1, events // streams - READ_EVENTS + 1)
        read = store.read(name_of(random.randrange(streams)), start, start + READ_EVENTS)
        assert len(read) == READ_EVENTS

    def in_processes(store: Store) -> float:
        return sum(pool.starmap(in_child, [(type(store), directory, time.time() + 0.5)] * 16, 1))

    compare("reads of 20 events, /s", pair, lambda store: rate(lambda _: read_one(store)))
    compare("appends from 1 thread, /s", pair, append_rate)
    compare("appends from 16 threads, /s", pair, in_threads)
    with multiprocessing.Pool(16) as pool:
        compare("appends from 16 processes, /s", pair, in_processes)
    ours.streams.close()


def compare_recorders(directory: Path) -> None:
    ids = [uuid.uuid4() for _ in range(10_000)]

    def filled(module: str) -> ApplicationRecorder:
        places = {"STONELOG_DIRECTORY": str(directory), "SQLITE_DBNAME": str(directory / "es.db")}
        factory = InfrastructureFactory.construct({"PERSISTENCE_MODULE": module, **places})
        recorder = factory.application_recorder()
        for version in range(1, READ_EVENTS + 1):
            recorder.insert_events([StoredEvent(it, version, "topic", DATA) for it in ids])
        return recorder

    def loads(recorder: ApplicationRecorder) -> float:
        return rate(lambda _: recorder.select_events(random.choice(ids)))

    def saves(recorder: ApplicationRecorder) -> float:
        dog = uuid.uuid4()
        return rate(lambda it: recorder.insert_events([StoredEvent(dog, it + 1, "topic", DATA)]))

    pair = filled("stonelog.eventsourcing"), filled("eventsourcing.sqlite")
    compare("`eventsourcing` loads 20 events, /s", pair, loads)
    compare("`eventsourcing` saves one, /s", pair, saves)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory")
    parser.add_argument("events", type=int)
    parser.add_argument("streams", type=int)
    arguments = parser.parse_args()
    print(f"| {arguments.events} events in {arguments.streams} streams | Stonelog | SQLite | ratio |")
    print("|---|---|---|---|")
    with tempfile.TemporaryDirectory(dir=arguments.directory) as directory:
        compare_stores(Path(directory), arguments.events, arguments.streams)
        compare_recorders(Path(directory))


if __name__ == "__main__":
    main()
