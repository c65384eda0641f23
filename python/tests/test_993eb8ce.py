"""Guards what the Python API gained after 754884cf, up to 993eb8ce. Never edit this file.

The classes below have the released signatures. A later release may add optional parameters.
"""

import inspect
import pickle
import sys
from collections.abc import Sequence
from datetime import timedelta

import pytest
from test_754884cf import check_signature

import stonelog

several_processes = pytest.mark.skipif(sys.platform == "win32", reason="Windows has only one")


class Job:
    def fail(self, reason): ...
    async def fail_async(self, reason): ...
    def set_aside(self, reason): ...
    async def set_aside_async(self, reason): ...
    def extend(self): ...
    async def extend_async(self): ...


class Batch:
    def fail(self, reason): ...


class Queue:
    def stop(self): ...
    def push(self, job, *, delay=0, timeout=None): ...
    def push_batch(self, jobs, *, delay=0, timeout=None): ...
    async def push_async(self, job, *, delay=0, timeout=None): ...
    async def push_batch_async(self, jobs, *, delay=0, timeout=None): ...
    def take_batch(self, max_jobs, *, max_bytes=None, timeout=None): ...
    async def take_batch_async(self, max_jobs, *, max_bytes=None, timeout=None): ...
    def borrow_batch(self, max_jobs, *, max_bytes=None, timeout=None): ...
    async def borrow_batch_async(self, max_jobs, *, max_bytes=None, timeout=None): ...
    def ack_batch(self, jobs): ...
    async def ack_batch_async(self, jobs): ...
    def jobs(self, state=None): ...
    def jobs_async(self, state=None): ...
    def cancel(self, ids): ...
    async def cancel_async(self, ids): ...
    def clear(self): ...
    async def clear_async(self): ...


class Appender:
    def __init__(
        self,
        directory,
        *,
        create=True,
        lock_timeout=0,
        max_bytes=None,
        max_records=None,
        max_age=None,
        file_mode=None,
    ): ...
    def close(self): ...
    def append(self, record): ...
    def append_batch(self, records, *, at=None): ...


FIELDS = {
    "FailedJob": "id attempts data failed_at reason",
    "JobInfo": "id state attempts data pushed_at due_at failed_at reason",
}
ERRORS = "JobExpiredError", "UnansweredError"


@pytest.mark.parametrize("released", [Appender, Batch, Job, Queue])
def test_each_released_call_fits(released):
    for name, method in inspect.getmembers(released, inspect.isfunction):
        check_signature(method, getattr(getattr(stonelog, released.__name__), name))


def test_each_released_name_exists():
    assert {*FIELDS, *ERRORS, "Appender", "Batch"} <= set(stonelog.__all__)
    assert all(issubclass(getattr(stonelog, name), stonelog.Error) for name in ERRORS)
    assert issubclass(stonelog.Batch, Sequence)
    assert {"__aenter__", "__aexit__"} <= set(dir(stonelog.Batch))
    for name, words in FIELDS.items():
        fields = words.split()
        value = getattr(stonelog, name)(*fields)
        assert [getattr(value, field) for field in fields] == fields


@pytest.mark.parametrize("shared", [False, True])
def test_a_worker_runs(tmp_path, shared):
    hour = timedelta(hours=1)
    with stonelog.Queue(tmp_path / "q", shared=shared, backoff=(hour, 7200), time_limit=hour) as queue:
        queue.push_batch([b"fails", b"a", b"b"])
        with pytest.raises(KeyError), queue.take(0):
            raise KeyError("anna")
        (pausing,) = queue.jobs("delayed")
        assert "KeyError: 'anna'" in pausing.reason and pausing.due_at > pausing.pushed_at
        with pytest.raises(OSError), queue.borrow_batch(9):
            raise OSError
        with queue.take_batch(9) as jobs:
            assert [(job.data, job.attempts) for job in jobs] == [(b"a", 1), (b"b", 1)]
        assert queue.clear() == 1

        queue.push(b"late")
        queue.stop()
        assert queue.is_stopped and not list(queue) and not queue.take_batch(9)
        with pytest.raises(stonelog.ClosedError):
            queue.take()


@several_processes
def test_a_shared_queue_keeps_omitted_options_and_drops_those_that_are_none(tmp_path):
    stonelog.Queue(tmp_path / "q", shared=True, backoff=True, max_attempts=2, max_bytes=1 << 20).close()
    removed = {"backoff": None, "time_limit": None, "max_bytes": None}
    with stonelog.Queue(tmp_path / "q", shared=True, **removed) as first:
        with pickle.loads(pickle.dumps(first)) as second:
            second.push(bytes(1 << 20))
            first.take(0).fail("once")
            second.take(0).fail("twice")
        assert [job.reason for job in first.failed()] == ["twice"]


@several_processes
def test_appenders_share_a_log(tmp_path):
    with stonelog.Appender(tmp_path / "log") as first, stonelog.Appender(tmp_path / "log") as second:
        assert (first.append(b"a"), second.append_batch([b"b", b"c"], at=1)) == (0, range(1, 3))
        with pytest.raises(stonelog.ConflictError):
            second.append_batch([b"d"], at=1)
