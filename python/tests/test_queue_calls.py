"""Priorities, keys and delays, what an operator sees, and the calls of the adapters."""

import asyncio
import errno
import json
import math
import os
import pickle
import select
import shutil
import signal
import sys
import threading
import time
from datetime import timedelta

import pytest
from conftest import PATIENCE, start

import stonelog

unix_only = pytest.mark.skipif(sys.platform == "win32", reason="Windows shares no queue")
TEN_YEARS = timedelta(days=3653)


@pytest.fixture(params=[False, True], ids=["unshared", "shared"])
def shared(request):
    return request.param


@pytest.fixture
def queue(shared):
    with stonelog.Queue("queue", shared=shared) as opened:
        yield opened


@pytest.fixture
def process():
    """Starts a process that opens the queue, runs one line, and hangs."""
    started = []

    def start_one(line):
        opening = "import time; queue = stonelog.Queue('queue', shared=True)"
        started.append(start(f"{opening}; {line}; print('done'); time.sleep({PATIENCE})"))
        assert started[-1].stdout.readline() == "done\n"
        return started[-1]

    yield start_one
    for each in started:
        kill(each)


def kill(process):
    with process:
        process.kill()


def test_a_key_says_whether_the_push_has_stored_a_job(queue):
    assert type(queue.push(b"plain")) is int
    first = queue.push(b"a", key="ä", priority=127)
    second = queue.push(b"b", key="ä".encode())
    assert (first, first.is_new, second, second.is_new) == (1, True, 1, False)
    assert (json.dumps(second), str(second)) == ("1", "1")
    assert pickle.loads(pickle.dumps(second)).is_new is False
    job = queue.job(first)
    assert (job.data, job.priority, job.key) == (b"a", 127, "ä".encode())
    assert queue._id_of_key("ä") == first
    queue.take().ack()
    assert (queue.job(first), queue._id_of_key("ä")) == (None, None)
    assert queue.push(b"c", key="ä").is_new


def test_the_async_forms(queue):
    async def main():
        reminder = await queue.push_async(b"a", delay=TEN_YEARS, key="k", priority=1)
        assert not (await queue.push_async(b"a", key="k")).is_new
        job = await queue.job_async(reminder)
        assert job.due_at - job.pushed_at == TEN_YEARS
        assert (await queue.stats_async()).oldest_due is None
        assert await queue.push_batch_async([b"b", b"c"], priority=2) == range(1, 3)
        assert await queue.run_now_async([reminder, 1, 99]) == 1
        assert isinstance((await queue.stats_async()).oldest_due, timedelta)

    asyncio.run(main())
    assert [job.data for job in queue.take_batch(9)] == [b"b", b"c", b"a"]


def test_bad_input_names_its_cause_and_stores_nothing(queue):
    for arguments, kind, text in [
        ({"priority": 128}, stonelog.UsageError, "-128 to 127"),
        ({"priority": -129}, stonelog.UsageError, "-128 to 127"),
        ({"priority": 1.5}, TypeError, "priority must be an int"),
        ({"key": ""}, stonelog.UsageError, "empty"),
        ({"key": "ä" * 128}, stonelog.UsageError, "256 bytes"),
        ({"key": "\udc80"}, stonelog.UsageError, "UTF-8"),
        ({"key": 42}, TypeError, "str or bytes"),
        ({"delay": time.time()}, stonelog.UsageError, "ten years"),
        ({"delay": math.inf}, stonelog.UsageError, "ten years"),
    ]:
        with pytest.raises(kind, match=text):
            queue.push(b"a", **arguments)
    assert queue.push(b"a") == 0


def test_a_push_at_the_limit_waits_or_is_refused(shared):
    with stonelog.Queue("queue", shared=shared, max_tracked_jobs=101) as queue:
        queue.push_batch([b"a"] * 101, priority=1)
        with pytest.raises(stonelog.QueueFullError, match="max_tracked_jobs"):
            queue.push(b"b", key="k", timeout=0.01)
        worker = threading.Timer(0.05, queue.take().ack)
        worker.start()
        assert queue.push(b"b", key="k").is_new
        worker.join()
    with pytest.raises(stonelog.UsageError, match="max_tracked_jobs"):
        stonelog.Queue("queue", shared=shared, max_tracked_jobs=100)
    with stonelog.Queue("queue", shared=shared, max_tracked_jobs=101, when_full="refuse") as queue:
        with pytest.raises(stonelog.QueueFullError, match="max_tracked_jobs"):
            queue.push(b"c", priority=1)
        assert len(queue) == 101


@unix_only
def test_a_shared_queue_stores_its_limit():
    def limit_after(**options):
        with stonelog.Queue("queue", shared=True, **options) as queue:
            return queue._settings()["max_tracked_jobs"]

    assert limit_after(max_tracked_jobs=2_000_000) == 2_000_000
    with stonelog.Queue("queue", shared=True):
        assert limit_after() == 2_000_000
        assert limit_after(max_tracked_jobs=None) == 100_000
    assert limit_after() == 100_000


def test_an_opening_can_create_nothing(shared, tmp_path):
    with pytest.raises(stonelog.DiskError, match="create=True") as raised:
        stonelog.Queue("queue", shared=shared, create=False)
    assert raised.value.errno == errno.ENOENT
    assert not list(tmp_path.iterdir())


def test_a_pickle_of_such_a_queue_creates_nothing_either():
    stonelog.Queue("queue").close()
    with stonelog.Queue("queue", shared=True, create=False) as queue:
        pickled = pickle.dumps(queue)
    shutil.rmtree("queue")
    with pytest.raises(stonelog.DiskError):
        pickle.loads(pickled)


@unix_only
def test_each_owner_knows_the_processes_that_have_jobs(process):
    owner = process("queue.push_batch([b'a', b'b', b'c'])")
    first = process("job = queue.take()")
    second = process("jobs = queue.take(), stonelog.Queue('queue', shared=True).take()")
    with stonelog.Queue("queue", shared=True) as queue:
        expected = [first.pid, second.pid, second.pid]
        assert [job.process_id for job in queue.jobs()] == expected
        kill(owner)
        # A slow worker greets the new owner later.
        while [job.process_id for job in queue.jobs()] != expected:
            time.sleep(0.01)
        assert all(job.taken_at for job in queue.jobs())
        assert queue.stats().taking_processes == 2


def test_one_call_acknowledges_a_job_and_takes_the_next(queue):
    queue.push_batch([b"a", b"b", b"c"])
    with queue.take(0) as first:
        second = first.ack_and_take()
    third = asyncio.run(second.ack_and_take_async())
    assert [(job.data, job.attempts) for job in (second, third)] == [(b"b", 1), (b"c", 1)]
    with pytest.raises(stonelog.UsageError, match="already acknowledged"):
        first.ack_and_take()
    assert third.ack_and_take() is None
    assert list(queue.jobs()) == []


def test_a_queue_repairs_itself_only_as_far_as_it_may(shared):
    with stonelog.Queue("damaged") as queue:
        queue.push(b"kept")
    os.remove("damaged/MANIFEST")
    for auto_repair in ("never", "lossless"):
        with pytest.raises(stonelog.DamagedError, match="log-repair"):
            stonelog.Queue("damaged", shared=shared, auto_repair=auto_repair)
    with pytest.raises(stonelog.UsageError, match="auto_repair"):
        stonelog.Queue("damaged", shared=shared, auto_repair=False)
    with pytest.raises(stonelog.DamagedError, match='auto_repair="accept_loss"'):
        stonelog.Queue("damaged", shared=shared)
    with stonelog.Queue("damaged", shared=shared, auto_repair="accept_loss") as queue:
        assert queue.take(0).data == b"kept"


@unix_only
def test_a_pickle_of_a_queue_repairs_no_more_than_its_original():
    with stonelog.Queue("damaged", shared=True, auto_repair="never") as queue:
        queue.push(b"kept")
        pickled = pickle.dumps(queue)
    os.remove("damaged/MANIFEST")
    with pytest.raises(stonelog.DamagedError):
        pickle.loads(pickled)


def test_a_wait_on_several_queues_takes_nothing(queue):
    with stonelog.Queue("other") as other:
        both = [other, queue]
        assert stonelog.Queue._wait_any(both, 0) is None
        queue.push_batch([b"a", b"b"], delay=0.05)
        assert stonelog.Queue._wait_any(both) is queue
        first = queue.take(0)
        assert (first.id, first.attempts) == (0, 1)
        assert first.ack_and_take().ack_and_take() is None
        threading.Timer(0.05, queue.stop).start()
        assert stonelog.Queue._wait_any(both) is None


@unix_only
def test_a_bell_wakes_a_loop_that_watches_descriptors(queue):
    bell = stonelog._native.Bell()
    pending = queue._internals.start_wait(math.inf)
    assert pending.poll_with(bell) is None
    queue.push(b"a")
    assert select.select([bell], [], [], PATIENCE)[0] == [bell]
    assert pending.poll_with(bell) == (True,)


@unix_only
def test_the_kill_of_a_late_owner_is_no_crash(process):
    child = process("queue._supervise(7); queue.push(b'a'); job = queue.take()")
    with stonelog.Queue("queue", shared=True) as queue:
        assert queue._seize_late(7) == math.inf
    with stonelog.Queue("queue", shared=True, time_limit=0.1) as queue:
        while isinstance(job := queue._seize_late(7), float):
            assert job > 0
            time.sleep(job)
        kill(child)
        assert queue.take(0) is None
        queue._time_out(job)
        assert queue.job(0).reason == "it exceeded its time limit"


@unix_only
def test_a_process_that_has_stepped_back_can_be_frozen(process):
    os.kill(process("queue._step_back(True)").pid, signal.SIGSTOP)
    with stonelog.Queue("queue", shared=True) as queue:
        assert queue.push(b"a") == 0


def test_the_identity_stays_until_the_queue_loses_its_files(shared):
    with stonelog.Queue("queue", shared=shared) as queue:
        first = queue.identity()
    assert bytes.fromhex(first).hex() == first and len(first) == 32
    with stonelog.Queue("queue", shared=shared) as queue:
        assert asyncio.run(queue.identity_async()) == first
    shutil.rmtree("queue")
    with stonelog.Queue("queue", shared=shared) as queue:
        assert queue.identity() != first


def test_a_long_list_describes_each_job_as_a_lookup_does(queue):
    queue.push_batch([b"%d" % (number // 2) for number in range(2300)])
    queue.push(b"later", delay=TEN_YEARS, key="k", priority=-1)
    queue.push(b"last")
    taken = queue.take_batch(60)
    for job in taken[10:50]:
        job.set_aside(f"reason {job.id // 2}")

    async def listed():
        return [job async for job in queue.jobs_async()]

    expected = [vars(stonelog.JobInfo(**vars(queue.job(each)))) for each in range(2302)]
    assert [vars(job) for job in list(queue.jobs())] == expected
    assert [vars(job) for job in asyncio.run(listed())] == expected
    assert [job.reason for job in queue.failed()] == [f"reason {n // 2}" for n in range(10, 50)]


def test_the_list_of_failed_jobs_has_none_that_was_just_discarded(queue):
    queue.push_batch([b""] * 3)
    for job in queue.take_batch(3):
        job.set_aside("no route")
    failed = queue.failed()
    assert next(failed).id == 0
    queue.discard_failed([1])
    assert [job.id for job in failed] == [2]
