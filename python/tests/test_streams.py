"""Streams with threads, tasks and real processes, which are killed and frozen."""

import asyncio
import itertools
import os
import pickle
import random
import shutil
import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path

import pytest
from conftest import PATIENCE, damage, log_repair, run, start
from test_processes import ending, freeze

import stonelog

needs_processes = pytest.mark.skipif(sys.platform == "win32", reason="Windows has only one")
KILLS = 300 if os.environ.get("STONELOG_FULL") else 15


@pytest.fixture
def streams():
    with stonelog.Streams("events") as opened:
        yield opened


def data(events):
    return [event.data for event in events]


def test_appends_and_reads(streams):
    before = datetime.now(UTC)
    assert streams.append("a", 0, [b"1", bytearray(b"2")]) == range(2)
    assert streams.append_all([("b", "any", [b"3"]), ("a", 2, iter([b"4"]))]) == range(2, 4)
    assert (streams.version("a"), streams.version("absent")) == (3, 0)
    assert data(streams.read("a")) == [b"1", b"2", b"4"]
    assert data(streams.read("a", 2, 3)) == [b"2"]
    assert data(streams.read("a", 2, reverse=True)) == [b"4", b"2"]
    assert data(streams.read_all(1, 3)) == [b"2", b"3"]
    assert (list(streams.names()), list(streams.names("b"))) == (["a", "b"], ["b"])
    last = next(streams.read_all(reverse=True))
    assert last[:5] == ("a", 3, 3, b"4", True) and before <= last.time <= datetime.now(UTC)
    assert pickle.loads(pickle.dumps(last)) == last


def test_a_conflict_names_the_stream_and_its_version(streams):
    streams.append("a", 0, [b"1"])
    with pytest.raises(stonelog.ConflictError, match='"a" has version 1') as raised:
        streams.append_all([("b", 0, [b"2"]), ("a", 0, [b"3"])])
    error = pickle.loads(pickle.dumps(raised.value))
    assert (error.stream, error.expected, error.version, streams.version("b")) == ("a", 0, 1, 0)


@pytest.mark.parametrize(
    ("arguments", "kind", "words"),
    [
        (("é" * 128, 0, [b""]), stonelog.UsageError, "256 bytes, but the limit is 255"),
        (("", 0, [b""]), stonelog.UsageError, "empty"),
        (("\ud800", 0, [b""]), stonelog.UsageError, "surrogate"),
        ((7, 0, [b""]), TypeError, "must be a str"),
        (("a", None, [b""]), TypeError, '"any"'),
        (("a", -1, [b""]), stonelog.UsageError, "expected is -1"),
        (("a", 0, b"bytes"), TypeError, "Pass .data."),
        (("a", 0, [bytes(17 << 20)]), stonelog.UsageError, "the event has"),
        (("a", 0, itertools.repeat(bytes(1 << 20))), stonelog.UsageError, "Nothing was stored"),
    ],
)
def test_bad_input_names_its_cause(streams, arguments, kind, words):
    with pytest.raises(kind, match=words):
        streams.append(*arguments)
    assert list(streams.read_all()) == []


def test_a_loop_goes_on_after_a_damaged_event():
    with stonelog.Streams("events", segment_bytes=4096) as streams:
        for event in [b"first", b"second", b"third", bytes(4000), b"last"]:
            streams.append("a", "any", [event])
    damage("events", b"second")
    with stonelog.Streams("events") as streams:
        for events in [streams.read("a"), streams.read_all(), streams.follow(timeout=0)]:
            assert next(events).data == b"first"
            with pytest.raises(stonelog.DamagedError) as raised:
                next(events)
            assert raised.value.offset == 1
            assert [event.version for event in events] == [3, 4, 5]


def test_a_follower_resumes_and_ends_with_the_streams(streams):
    streams.append("a", 0, [b"1", b"2", b"3"])
    follower = streams.follow(timeout=0)
    assert next(follower).data == b"1"
    assert data(streams.follow(follower.position, timeout=0)) == [b"2", b"3"]
    with stonelog.Streams("others") as others, pytest.raises(stonelog.OffsetError):
        next(others.follow(follower.position))

    follower = streams.follow(3)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(next, follower)
        streams.append("a", 3, [b"4"])
        assert waiting.result(PATIENCE).data == b"4"
        waiting = pool.submit(list, follower)
        streams.close()
        assert waiting.result(PATIENCE) == []


def test_an_interrupted_step_loses_no_page(streams, monkeypatch):
    def interrupt(*arguments):
        raise KeyboardInterrupt

    streams.append("a", 0, [b"x"] * 100)
    for events in [streams.read("a"), streams.follow(timeout=0)]:
        with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
            patch.setattr(events, "_keep", interrupt)
            next(events)
        assert [event.version for event in events] == list(range(1, 101))


def test_tasks_append_read_and_follow(streams):
    async def main():
        follower = streams.follow()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(follower), 0.01)
        appends = (streams.append_async(f"s{number}", 0, [b"x"] * 50) for number in range(100))
        starts = sorted(offsets.start for offsets in await asyncio.gather(*appends))
        assert starts == list(range(0, 5000, 50))
        assert [(await anext(follower)).offset for _ in range(5000)] == list(range(5000))
        assert await streams.version_async("s7") == 50
        versions = [event.version async for event in streams.read("s7", reverse=True)]
        assert versions == list(range(50, 0, -1))
        assert len([name async for name in streams.names("s1")]) == 11

    asyncio.run(main())


def test_threads_compete_while_the_index_is_deleted():
    done = threading.Event()

    def count(streams):
        wins = 0
        for number in range(300):
            stream = f"s{number % 3}"
            version = streams.version(stream)
            try:
                streams.append(stream, version, [b"%d" % (version + 1)])
                wins += 1
            except stonelog.UnexpectedVersionError as error:
                assert error.version > version
        return wins

    def delete():
        for _ in range(20):
            done.wait(0.05)
            shutil.rmtree("events/streams", ignore_errors=True)

    with stonelog.Streams("events", segment_bytes=16384) as streams, ThreadPoolExecutor(9) as pool:
        pool.submit(delete)
        try:
            wins = sum(pool.map(count, [streams] * 8))
        finally:
            done.set()
    with stonelog.Streams("events") as streams:
        events = [event for name in streams.names() for event in streams.read(name)]
        assert len(events) == wins and all(int(it.data) == it.version for it in events)


# Each writer has a stream of its own, in which no append may fail, and competes for another.
WRITER = """
    import itertools, os
    streams = stonelog.Streams("events", segment_bytes=32768)
    own = f"own-{os.getpid()}"
    for version in itertools.count():
        [offset] = streams.append(own, version, [b"%d" % (version + 1)])
        os.write(1, f"{own} {version + 1} {offset}\\n".encode())
        common = streams.version("common")
        try:
            [offset] = streams.append("common", common, [b"%d" % (common + 1)])
            os.write(1, f"common {common + 1} {offset}\\n".encode())
        except stonelog.UnexpectedVersionError:
            pass
"""


@needs_processes
def test_kills_store_each_append_once():
    told = []

    def kill(writer):
        assert writer.poll() is None
        writer.kill()
        told.extend(writer.communicate()[0].splitlines())

    writers = []
    try:
        for _ in range(KILLS):
            while len(writers) < 4:
                writers.append(start(WRITER))
                told.append(os.read(writers[-1].stdout.fileno(), 1 << 16).decode())
                told[-1:] = told[-1].splitlines()
            time.sleep(random.uniform(0, 0.05))
            # The oldest is often the one that serves.
            kill(writers.pop(random.choice([0, 0, 1, 2])))
        while writers:
            kill(writers.pop())
    finally:
        for writer in writers:
            writer.kill()
    with stonelog.Streams("events") as streams:
        events = [event for name in streams.names() for event in streams.read(name)]
        assert sorted(events, key=lambda event: event.offset) == list(streams.read_all())
    assert all(int(event.data) == event.version for event in events)
    assert len(set(told)) == len(told) > KILLS
    assert set(told) <= {f"{it.stream} {it.version} {it.offset}" for it in events}
    assert log_repair("check", "events").returncode == 0


@needs_processes
def test_a_frozen_owner_gives_an_error_and_a_killed_one_none():
    code = "import signal; streams = stonelog.Streams('events'); print(); signal.pause()"
    with ending(start(code)) as owner:
        owner.stdout.readline()
        with stonelog.Streams("events") as streams:
            freeze(owner)
            with pytest.raises(stonelog.UnansweredError):
                streams.version("a")
            threading.Timer(0.2, owner.send_signal, [signal.SIGKILL]).start()
            assert streams.append("a", 0, [b"once"]) == range(1)


@needs_processes
def test_a_forked_child_goes_on():
    code = """
        import os, warnings
        warnings.simplefilter("ignore")
        streams = stonelog.Streams("events")
        streams.append("a", 0, [b"parent"])
        if os.fork() == 0:
            streams.append("a", 1, [b"child"])
            os._exit(0)
        os.wait()
        print(*[event.data.decode() for event in streams.read("a")])
    """
    assert run(code) == "parent child\n"


@pytest.mark.skipif(not shutil.which("strace"), reason="crash-test needs strace")
def test_a_program_passes_the_crash_test():
    Path("program.py").write_text("""
import stonelog
with stonelog.Streams("events", segment_bytes=4096) as streams:
    for version in range(5):
        streams.append_all([("a", version, [b"debit"]), ("b", version, [b"credit"])])
        print(version + 1, flush=True)
""")
    Path("check.py").write_text("""
import sys, stonelog
promised = max(map(int, sys.stdin.read().split()), default=0)
with stonelog.Streams("events") as streams:
    assert streams.version("a") == streams.version("b") >= promised
    assert len(list(streams.read("a"))) * 2 == len(list(streams.read_all()))
""")
    budget = "120" if os.environ.get("STONELOG_FULL") else "10"
    check = f"{sys.executable} {Path('check.py').absolute()}"
    program = [sys.executable, Path("program.py").absolute()]
    tested = log_repair("crash-test", "--budget", budget, "--check", check, "--", *program)
    assert tested.returncode == 0, tested.stdout + tested.stderr
