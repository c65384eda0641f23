"""Kills writers that do not wait for their syncs: a thousand of each kind with STONELOG_FULL=1."""

import collections
import contextlib
import faulthandler
import itertools
import mmap
import os
import random
import signal
import sys
import time
import traceback
from pathlib import Path

import pytest
from conftest import PATIENCE
from test_bad_days import needs_unix
from test_chaos import judge

import stonelog

pytestmark = [needs_unix, pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")]
KILLS = 1000 if os.environ.get("STONELOG_FULL") else 12
HOUR = 3600


class Writer:
    """A forked child. It reports its progress through memory, so a kill can hit anywhere."""

    def __init__(self, write, life):
        self.life = life
        self._progress = memoryview(mmap.mmap(-1, 8)).cast("Q")
        self.pid = os.fork()
        if self.pid == 0:
            self._run(write)

    def _run(self, write):
        try:
            for progress in write(self.life):
                self._progress[0] = progress
        except BaseException:
            traceback.print_exc()
        finally:
            os._exit(1)

    def progress(self):
        return self._progress[0]

    def wait_for_progress(self):
        faulthandler.dump_traceback_later(PATIENCE, exit=True, file=sys.__stderr__)
        while not self.progress():
            assert os.waitpid(self.pid, os.WNOHANG) == (0, 0), "it has failed"
            time.sleep(0.001)

    def kill(self):
        os.kill(self.pid, signal.SIGKILL)
        assert os.waitpid(self.pid, 0)[1] == signal.SIGKILL, "it has failed"


def record_at(offset):
    return (b"%d " % offset) * (offset * 37 % 300)


def append(life):
    """Gives the end of the records that must survive."""
    write_through = life % 4 != 0
    options = {"durability": ["manual", HOUR, 0.001][life % 3], "write_through": write_through}
    log = stonelog.Log("log", segment_bytes=1 << 18, **options)
    end = log.offsets.stop
    while True:
        log.append(record_at(end))
        if not write_through:
            log.flush()
        yield end + 1
        log.append_batch([record_at(end + 1), record_at(end + 2)])
        end += 3
        if write_through:
            yield end


def test_kills_lose_no_record_that_was_written_through():
    dice = random.Random(1)
    # Each fourth writer only flushes.
    for life in range(KILLS * 4 // 3):
        writer = Writer(append, life)
        writer.wait_for_progress()
        time.sleep(dice.uniform(0, 0.003))
        writer.kill()
        with stonelog.Log("log") as log:
            assert writer.progress() <= log.offsets.stop <= writer.progress() + 3
            assert list(log) == [(offset, record_at(offset)) for offset in log.offsets]
            log.truncate_front(log.offsets.stop)


@contextlib.contextmanager
def telling():
    with open("events", "ab", buffering=0) as events:

        def tell(event, life, job="-", tag="-"):
            # A kill can tear a write that crosses a page, so all lines have the same length.
            events.write(f"{event} {life} {job} {tag}".ljust(63).encode() + b"\n")

        yield tell


def open_queue(is_shared, durability):
    options = {"max_attempts": 2**32 - 1, "max_bytes": 4 << 20, "lock_timeout": None}
    return stonelog.Queue("queue", shared=is_shared, durability=durability, **options)


def finish(job, life, tell):
    tell("took", life, job.id, job.data.decode().strip())
    tell("acknowledging", life, job.id)
    job.ack()
    tell("acknowledged", life, job.id)


def push_and_finish(queue, life, tell):
    for number in itertools.count(1):
        tag = f"{life}-{number}"
        tell("pushed", life, queue.push(tag.encode().ljust(number * 37 % 2000)), tag)
        for _ in range(2 if number % 2 else 0):
            if job := queue.take(0):
                finish(job, life, tell)
        yield number


@pytest.mark.parametrize("processes", [1, 3], ids=["unshared", "shared"])
def test_kills_lose_no_push_and_no_acknowledgement(processes):
    is_shared = processes > 1
    durabilities = [HOUR, 0.002, HOUR, 1, *["always"] * is_shared]
    dice = random.Random(1)
    writers = []
    kills = collections.Counter()

    def write(life):
        queue = open_queue(is_shared, durabilities[life % len(durabilities)])
        return push_and_finish(queue, life, tell)

    def kill(writer):
        writers.remove(writer)
        tell("killed", writer.life)
        writer.kill()

    with telling() as tell:
        try:
            for life in itertools.count():
                writers.append(Writer(write, life))
                writers[-1].wait_for_progress()
                if len(writers) < processes:
                    continue
                time.sleep(dice.uniform(0, 0.003))
                lock = Path("queue/LOCK").read_text().split()[:1]
                owners = [each for each in writers if [str(each.pid)] == lock]
                victim = dice.choice(owners + writers)
                if durabilities[victim.life % len(durabilities)] != "always":
                    kills[victim in owners] += 1
                kill(victim)
                if sum(kills.values()) >= KILLS and len(kills) == 1 + is_shared:
                    break
        finally:
            while writers:
                kill(writers[0])
        with open_queue(is_shared, HOUR) as queue:
            while len(queue):
                finish(queue.take(PATIENCE), "last", tell)
    with open("events") as lines:
        counts = judge(lines)
    print(f"killed {kills[True]} owners and {kills[False]} clients: {dict(counts)}")
    assert counts["acknowledged"] >= KILLS
