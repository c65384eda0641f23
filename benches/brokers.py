#!/usr/bin/env python3
"""Runs one Celery program on Stonelog, on Redis with its defaults, and on Redis that syncs.

    pip install ./python 'celery[redis]' hiredis
    apt-get install redis-tools
    benches/brokers.py DIRECTORY
    benches/brokers.py DIRECTORY --only-interval    # Stonelog with an interval, and plain Redis

The worker has two children, late acknowledgements, and otherwise Celery's defaults. Each phase
starts after a warm-up. The brokers take turns, and each figure is the median of the rounds.
"""

from __future__ import annotations

import argparse
import contextlib
import multiprocessing
import os
import shutil
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from multiprocessing.connection import Connection
from threading import Barrier
from typing import Any

import celery

import stonelog.celery  # noqa: F401

FORK = multiprocessing.get_context("fork")
PATIENCE = 120
WARM_UP = 20
WAITS = 100
STONELOG_OPTIONS: dict[str, dict[str, float]] = {
    "Stonelog": {},
    "Stonelog, durability 1.0": {"durability": 1.0},
}
REDIS_OPTIONS = {
    "Redis": [],
    "Redis, appendfsync always": ["--appendonly", "yes", "--appendfsync", "always"],
}
UNSYNCED = ["Stonelog, durability 1.0", "Redis"]
COLUMNS = ("sends/s, 1 process", "sends/s, 8", "tasks/s", "wait, ms")


@contextlib.contextmanager
def broker(name: str, directory: str) -> Iterator[str]:
    if name not in REDIS_OPTIONS:
        yield f"stonelog://{os.path.abspath(directory)}"
        return
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    # In Debian, these are two names of one program.
    program = shutil.which("redis-server") or shutil.which("redis-check-rdb")
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--dir", directory]
    command += REDIS_OPTIONS[name]
    with subprocess.Popen(command, executable=program, stdout=subprocess.PIPE) as server:
        try:
            assert server.stdout and any(b"Ready to accept" in line for line in server.stdout)
            yield f"redis://127.0.0.1:{port}"
        finally:
            server.kill()


def make_task(url: str, options: dict[str, float], reports: Connection) -> Any:
    def report(is_wanted: bool) -> None:
        if is_wanted:
            reports.send(time.monotonic())

    app = celery.Celery("benchmark", broker=url, broker_transport_options=options)
    app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True)
    return app.task(report, name="report")


@contextlib.contextmanager
def running(function: Callable[..., None], *arguments: object) -> Iterator[None]:
    process = FORK.Process(target=function, args=arguments)
    process.start()
    try:
        yield
    finally:
        process.terminate()
        process.join()


def receive(pipe: Connection) -> float:
    assert pipe.poll(PATIENCE), "a process has failed"
    return float(pipe.recv())


class Round:
    """Only its children use the broker, so that this process never serves a queue."""

    def __init__(self, url: str, options: dict[str, float], tasks: int) -> None:
        self.url, self.tasks = url, tasks
        self.options = options
        self.reports, self.reporter = FORK.Pipe(duplex=False)

    def _send(self, count: int, barrier: Barrier) -> None:
        task = make_task(self.url, self.options, self.reporter)
        for _ in range(WARM_UP):
            task.delay(False)
        barrier.wait(PATIENCE)
        self.reporter.send(time.monotonic())
        for _ in range(count):
            task.delay(False)
        self.reporter.send(time.monotonic())
        time.sleep(PATIENCE)

    def sends_a_second(self, processes: int) -> float:
        barrier, count = FORK.Barrier(processes), self.tasks // processes
        with contextlib.ExitStack() as senders:
            for _ in range(processes):
                senders.enter_context(running(self._send, count, barrier))
            times = [receive(self.reports) for _ in range(2 * processes)]
        return count * processes / (max(times) - min(times))

    def _serve(self, orders: Connection) -> None:
        """Sends a reporting task for each order. As the first sender, it owns our queue."""
        task = make_task(self.url, self.options, self.reporter)
        while True:
            is_wanted = orders.recv()
            sent_at = time.monotonic()
            task.delay(is_wanted)
            orders.send(sent_at)

    def _work(self) -> None:
        for output in (1, 2):
            os.dup2(os.open(os.devnull, os.O_WRONLY), output)
        task = make_task(self.url, self.options, self.reporter)
        task.app.worker_main(["worker", "--concurrency=2"])

    def measure(self) -> list[float]:
        orders, theirs = FORK.Pipe()

        def send(is_wanted: bool) -> float:
            orders.send(is_wanted)
            return receive(orders)

        def wait() -> float:
            time.sleep(0.01)
            sent_at = send(True)
            return receive(self.reports) - sent_at

        with running(self._serve, theirs):
            for _ in range(10 * WARM_UP):
                send(False)
            send(True)
            sends = [self.sends_a_second(1), self.sends_a_second(8)]
            send(True)
            between = self.tasks + self.tasks // 8 * 8 + 9 * WARM_UP + 1
            with running(self._work):
                first, last = receive(self.reports), receive(self.reports)
                waits = [wait() for _ in range(WAITS)]
        return [*sends, between / (last - first), 1000 * statistics.median(waits)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("directory")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--tasks", type=int, default=4000, help="of each phase that sends")
    parser.add_argument("--only-interval", action="store_true")
    arguments = parser.parse_args()
    # Celery would prefer these variables to our URLs.
    for name in [name for name in os.environ if name.startswith("CELERY_")]:
        del os.environ[name]
    names = UNSYNCED if arguments.only_interval else [*STONELOG_OPTIONS, *REDIS_OPTIONS]
    rounds: dict[str, list[list[float]]] = {name: [] for name in names}
    for _ in range(arguments.rounds):
        for name, figures in rounds.items():
            with tempfile.TemporaryDirectory(dir=arguments.directory) as directory:
                with broker(name, directory) as url:
                    options = STONELOG_OPTIONS.get(name, {})
                    figures.append(Round(url, options, arguments.tasks).measure())
    print(f"| broker | {' | '.join(COLUMNS)} |\n|---|---|---|---|---|")
    for name, figures in rounds.items():
        *rates, wait = map(statistics.median, zip(*figures))
        print(f"| {name} | {' | '.join(f'{rate:,.0f}' for rate in rates)} | {wait:.1f} |")


if __name__ == "__main__":
    main()
