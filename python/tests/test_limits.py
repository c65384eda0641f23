"""Arguments at and beyond the limits get a clear refusal, or the right result."""

import contextlib
import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest
from conftest import run

import stonelog

SURROGATE = "a\ud800"
OPENINGS = [stonelog.Log, stonelog.Queue, stonelog.Appender, stonelog.Backups]


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux enforces RLIMIT_AS")
@pytest.mark.parametrize(
    ("call", "words"),
    [
        ("asyncio.run(queue.push_batch_async([large] * 1000))", "in several batches"),
        ("queue.push_batch([bytearray(large)] * 1000)", "Split it"),
        ("log.append_batch(bytearray(large) for _ in itertools.count())", "Split it"),
        ("log.append(mmap.mmap(-1, 3 << 30))", "Split it"),
        ("log.put_values(dict.fromkeys(keys, bytes(65_536)))", "Remove named values"),
        ("log.put_values(dict.fromkeys(keys, bytearray(65_536)))", "Split it"),
        ("log.truncate_front(0, values=dict.fromkeys(keys, large))", "as a record"),
    ],
)
def test_a_call_is_refused_before_a_copy_fills_the_memory(call, words):
    output = run(f"""
        import asyncio, itertools, mmap, resource
        log, queue = stonelog.Log("log"), stonelog.Queue("queue")
        large = bytes(16 << 20)
        keys = map(str, range(100_000))
        used = int(open("/proc/self/statm").read().split()[0]) * mmap.PAGESIZE
        resource.setrlimit(resource.RLIMIT_AS, (used + (5 << 30),) * 2)
        try:
            {call}
        except stonelog.UsageError as error:
            print(error)
        assert len(log) == len(log.values) == len(queue) == 0
    """)
    assert words in output


def test_a_generator_can_fill_the_same_buffer_again(log):
    def records():
        buffer = bytearray(1)
        for buffer[0] in b"abc":
            yield buffer

    log.append_batch(records())
    assert list(log) == [(0, b"a"), (1, b"b"), (2, b"c")]


def test_a_snapshot_takes_a_large_buffer(log):
    state = bytearray(range(251)) * 10_000
    with log.save_snapshot(0) as file:
        assert file.write(state) == len(state)
    snapshot, _ = log.load_snapshot()
    with snapshot:
        assert snapshot.read() == state


@pytest.mark.parametrize("digits", [400, 5000])
def test_a_huge_duration_is_no_limit(digits):
    huge = 10**digits
    with stonelog.Log("log", max_age=huge, lock_timeout=huge) as log:
        log.append(b"kept")
        assert log.retain() == range(0)
        assert next(log.follow(timeout=huge)) == (0, b"kept")


@pytest.mark.parametrize("digits", [400, 5000])
def test_a_huge_number_is_refused_by_its_name(log, queue, digits):
    huge = 10**digits
    calls = {
        "max_age": lambda: stonelog.Log("other", max_age=-huge),
        "max_bytes": lambda: stonelog.Log("other", max_bytes=huge),
        "durability": lambda: stonelog.Queue("other", durability=huge),
        "offset": lambda: log.read(-huge),
        "delay": lambda: queue.push(b"", delay=huge),
        "priority": lambda: queue.push(b"", priority=huge),
    }
    for name, call in calls.items():
        with pytest.raises(stonelog.UsageError, match=name):
            call()


@pytest.mark.parametrize("zone", [None, UTC])
def test_the_ends_of_the_calendar_are_those_of_the_log(log, zone):
    log.append(b"a")
    assert log.offset_at(datetime.min.replace(tzinfo=zone)) == 0
    assert log.offset_at(datetime.max.replace(tzinfo=zone)) == 1


def test_a_lone_surrogate_is_refused(log, queue):
    calls = [
        lambda: log.values.__setitem__(SURROGATE, b""),
        lambda: log.values.update({SURROGATE: b""}),
        lambda: log.put_values({SURROGATE: None}),
        lambda: log.consumer(SURROGATE),
        lambda: log.consumer("billing").commit(SURROGATE),
        lambda: log.follow(SURROGATE),
        lambda: queue.push(b"", key=SURROGATE),
        lambda: queue.jobs(SURROGATE),
        lambda: stonelog.Queue("other", when_full=SURROGATE),
    ]
    for call in calls:
        with pytest.raises(stonelog.UsageError, match="UTF-8 cannot encode"):
            call()
    assert SURROGATE not in log.values


@pytest.mark.parametrize("opening", OPENINGS)
def test_an_impossible_path_is_refused(opening):
    with pytest.raises(stonelog.UsageError, match="NUL"):
        opening("a\0b")
    if sys.platform != "win32":
        with pytest.raises(stonelog.UsageError, match="cannot encode"):
            opening(SURROGATE)
    assert list(Path().iterdir()) == []


def test_an_update_of_values_changes_all_or_none(log):
    with pytest.raises(stonelog.UsageError):
        log.values.update(small=b"a", large=bytes(65_537))
    with pytest.raises(TypeError):
        log.values.update(small=b"a", removed=None)
    assert dict(log.values) == {}
    log.values.update([("a", b"1")], b=bytearray(b"2"))
    assert dict(log.values) == {"a": b"1", "b": b"2"}


def test_large_and_small_batches_reach_the_owner_whole():
    batches = [[bytes([size % 251]) * size] * 2 for size in (1, 200_000, 2, 3_000_000, 3)]
    with contextlib.ExitStack() as stack:
        # The first one serves, and the second one sends over a socket.
        for appender in [stack.enter_context(stonelog.Appender("log")) for _ in range(2)]:
            for batch in batches:
                appender.append_batch(batch)
    with stonelog.Log("log") as log:
        assert [data for _, data in log] == [data for batch in batches * 2 for data in batch]
