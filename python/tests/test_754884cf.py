"""Guards the Python API of release 754884cf. Never edit this file.

The classes below have the released signatures. A later release may add optional parameters.
"""

import asyncio
import inspect
import queue as standard_queue
from datetime import timedelta

import pytest

import stonelog


class Job:
    def ack(self): ...
    async def ack_async(self): ...
    def retry_after(self, delay): ...
    async def retry_after_async(self, delay): ...


class Queue:
    def __init__(
        self,
        directory,
        *,
        max_bytes=None,
        when_full="wait",
        max_attempts=5,
        lock_timeout=0,
        file_mode=None,
    ): ...
    def close(self): ...
    def push(self, job, *, timeout=None): ...
    def push_batch(self, jobs, *, timeout=None): ...
    async def push_async(self, job, *, timeout=None): ...
    async def push_batch_async(self, jobs, *, timeout=None): ...
    def take(self, timeout=None): ...
    async def take_async(self, timeout=None): ...
    def stats(self): ...
    def failed(self): ...
    def retry_failed(self, ids): ...
    def discard_failed(self, ids): ...


class Log:
    def __init__(
        self,
        directory,
        *,
        read_only=False,
        create=True,
        durability="always",
        lock_timeout=0,
        max_bytes=None,
        max_records=None,
        max_age=None,
        max_held_bytes=None,
        max_held_age=None,
        keep_after_snapshot=False,
        segment_bytes=None,
        max_record_bytes=None,
        file_mode=None,
    ): ...
    def close(self): ...
    def append(self, record): ...
    def append_batch(self, records, *, at=None): ...
    async def append_async(self, record): ...
    async def append_batch_async(self, records, *, at=None): ...
    def sync(self): ...
    async def sync_async(self): ...
    def refresh(self): ...
    def read(self, offset): ...
    def records(self, start=None, stop=None, *, reverse=False): ...
    def readable_from(self, offset): ...
    def offset_at(self, time): ...
    def written_at(self, offset): ...
    def follow(self, start=None, *, timeout=None): ...
    def consumer(self, name): ...
    def consumers(self): ...
    def put_values(self, values): ...
    def truncate_front(self, offset, *, values=None): ...
    def truncate_back(self, offset, *, values=None): ...
    def retain(self): ...
    def save_snapshot(self, offset, *, truncate=False): ...
    def load_snapshot(self): ...


class Consumer:
    def follow(self, *, timeout=None): ...
    def commit(self, position): ...
    async def commit_async(self, position): ...
    def hold(self, holds=True): ...
    def remove(self): ...


class Backups:
    def __init__(self, directory, *, keep=None): ...
    def save(self, log, *, force=False): ...
    def list(self): ...
    def restore(self, directory, *, number=None, offset=None, time=None): ...
    def verify(self): ...


ATTRIBUTES = {
    "Job": "__enter__ __exit__ __aenter__ __aexit__",
    "Queue": "__enter__ __exit__ __iter__ __aiter__ __len__",
    "Log": "__enter__ __exit__ offsets __len__ __iter__ __reversed__ values",
    "Follower": "position __iter__ __next__ __aiter__ __anext__",
    "Consumer": "position lag",
    "Snapshot": "offset",
    "DamagedError": "offset",
    "OffsetError": "offset",
}
FIELDS = {
    "Backup": "number offsets missed",
    "BackupInfo": "number offsets time",
    "FailedJob": "id attempts data",
    "QueueStats": "waiting delayed running failed dropped lost uncounted_losses oldest",
}
ERRORS = {
    "ClosedError": Exception,
    "ConflictError": Exception,
    "DamagedError": Exception,
    "DiskError": OSError,
    "Error": Exception,
    "ForkedError": Exception,
    "InternalError": Exception,
    "LockedError": Exception,
    "OffsetError": IndexError,
    "QueueFullError": standard_queue.Full,
    "UsageError": ValueError,
}


def check_signature(released, present):
    assert inspect.iscoroutinefunction(present) == inspect.iscoroutinefunction(released)
    old = inspect.signature(released).parameters.values()
    new = inspect.signature(present)
    positional = [it.name for it in old if it.kind != it.KEYWORD_ONLY]
    assert list(new.bind(*positional).arguments) == positional
    new.bind(**{it.name: None for it in old})
    new.bind(**{it.name: None for it in old if it.default is it.empty})
    # A queue may come to tell an omitted option from a given one. Its defaults have tests below.
    if released is not Queue.__init__:
        assert all(it.default in (it.empty, new.parameters[it.name].default) for it in old), present


@pytest.mark.parametrize("released", [Backups, Consumer, Job, Log, Queue])
def test_each_released_call_fits(released):
    for name, method in inspect.getmembers(released, inspect.isfunction):
        check_signature(method, getattr(getattr(stonelog, released.__name__), name))


def test_each_released_name_exists():
    assert {*ATTRIBUTES, *FIELDS, *ERRORS, "Backups"} <= set(stonelog.__all__)
    assert stonelog.__version__.startswith("0.1.")
    for name, attributes in ATTRIBUTES.items():
        assert set(attributes.split()) <= set(dir(getattr(stonelog, name)))
    for name, base in ERRORS.items():
        assert {base, stonelog.Error} <= set(getattr(stonelog, name).__mro__)
    for name, words in FIELDS.items():
        kind, fields = getattr(stonelog, name), words.split()
        assert [getattr(kind(*fields), field) for field in fields] == fields
        assert {kind(*fields)} == {kind(**{field: field for field in fields})}


def test_a_queue_keeps_its_defaults(tmp_path):
    # Options are not stored.
    stonelog.Queue(tmp_path / "queue", max_attempts=1, max_bytes=1 << 20).close()
    with stonelog.Queue(tmp_path / "queue") as queue:
        with pytest.raises(stonelog.LockedError):
            stonelog.Queue(tmp_path / "queue")
        assert queue.push_batch([b"a", bytes(1 << 20)]) == range(2)
        for attempt in range(1, 6):
            with pytest.raises(KeyError), queue.take(0) as job:
                assert (job.id, job.attempts, job.data) == (0, attempt, b"a")
                raise KeyError
        queue.take().ack()
        assert list(queue.failed()) == [stonelog.FailedJob(0, 5, b"a")]
        assert queue.stats() == stonelog.QueueStats(0, 0, 0, 1, 0, 0, 0, None)
        assert queue.retry_failed([0]) == 1
        queue.take().retry_after(timedelta(days=1))
        assert (queue.take(0), len(queue)) == (None, 1)


def test_a_push_to_a_full_queue_waits_by_default(tmp_path):
    async def push_one_more(queue, count):
        pushing = asyncio.ensure_future(queue.push_async(bytes(50_000)))
        done, _ = await asyncio.wait([pushing], timeout=0.1)
        assert not done
        for expected in range(count + 1):
            async with await queue.take_async() as job:
                assert job.id == expected
        assert await pushing == count

    with stonelog.Queue(tmp_path / "queue", max_bytes=1 << 20) as queue:
        with pytest.raises(stonelog.QueueFullError):
            for _ in range(100):
                queue.push(bytes(50_000), timeout=0)
        asyncio.run(push_one_more(queue, len(queue)))
    for when_full in "wait", "refuse", "drop_oldest":
        stonelog.Queue(tmp_path / "queue", max_bytes=1 << 20, when_full=when_full).close()


def test_a_program_with_a_log_runs(tmp_path):
    backups = stonelog.Backups(tmp_path / "backups")
    with stonelog.Log(tmp_path / "log") as log:
        assert (log.append(b"a"), log.append_batch([b"b", b"c"], at=1)) == (0, range(1, 3))
        log.values["owner"] = b"anna"
        consumer = log.consumer("billing")
        follower = consumer.follow()
        assert next(follower) == (0, b"a")
        consumer.commit(follower.position)
        with log.save_snapshot(2) as file:
            file.write(b"ab")
        assert backups.save(log).offsets == range(3)
    backups.verify()
    backups.restore(tmp_path / "restored")
    with stonelog.Log(tmp_path / "restored", create=False) as log:
        snapshot, rest = log.load_snapshot()
        with snapshot:
            assert (snapshot.offset, snapshot.read(), list(rest)) == (2, b"ab", [(2, b"c")])
        assert (dict(log.values), log.consumer("billing").lag) == ({"owner": b"anna"}, 2)
