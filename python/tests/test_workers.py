"""Backoffs, batches, delays, time limits and reasons, in a queue that is shared or is not."""

import asyncio
import functools
import signal
from datetime import UTC, datetime, timedelta

import pytest
from conftest import PATIENCE, start
from test_queue import LARGE, fill

import stonelog


@pytest.fixture(params=[False, True], ids=["unshared", "shared"])
def shared(request):
    return request.param


@pytest.fixture
def opened(shared):
    return functools.partial(stonelog.Queue, "queue", shared=shared)


def test_an_exception_is_the_reason_and_the_job_pauses(opened):
    with opened(backoff=(timedelta(hours=1), 7200)) as queue:
        queue.push_batch([b"a", b"b"])
        before = datetime.now(UTC).replace(microsecond=0)
        with pytest.raises(OSError, match="no route"), queue.take():
            raise OSError("no route to \udcff")
        queue.take().set_aside(KeyError("user"))
    with opened() as queue:
        [job] = queue.jobs("delayed")
        assert (job.id, job.attempts, job.data) == (0, 1, b"a")
        assert job.reason == "OSError: no route to \\udcff"
        assert before <= job.failed_at <= job.due_at - timedelta(minutes=45)
        [failed] = queue.failed()
        assert (failed.id, failed.data, failed.reason) == (1, b"b", "KeyError: 'user'")


@pytest.mark.parametrize("is_batch", [False, True])
def test_the_reason_has_the_real_errors_of_a_task_group(queue, is_batch):
    async def fail(error):
        raise error

    async def main():
        taken = queue.take_batch(1) if is_batch else queue.take()
        async with taken, asyncio.TaskGroup() as group:
            for _ in range(100):
                group.create_task(fail(OSError("no route")))
            group.create_task(fail(ExceptionGroup("inner", [KeyError("user")])))

    queue.push(b"job")
    with pytest.raises(ExceptionGroup):
        asyncio.run(main())
    [job] = queue.jobs()
    assert job.reason.startswith("OSError: no route; KeyError: 'user'; in ExceptionGroup: ")


@pytest.mark.parametrize("is_async", [False, True])
def test_a_retry_after_90_days_keeps_its_delay(opened, is_async):
    with opened() as queue:
        queue.push(b"job")
        if is_async:
            asyncio.run(queue.take().retry_after_async(timedelta(days=90)))
        else:
            queue.take().retry_after(timedelta(days=90))
        [job] = queue.jobs("delayed")
        assert round((job.due_at - job.pushed_at) / timedelta(days=1)) == 90


def test_none_brings_the_five_attempts_back(opened):
    opened(max_attempts=1).close()
    opened(max_attempts=None).close()
    with opened() as queue:
        queue.push(b"job")
        while job := queue.take(0):
            job.fail("again")
        assert [job.attempts for job in queue.failed()] == [5]


def test_none_removes_a_stored_backoff_and_time_limit(opened):
    opened(backoff=(3600, 3600), time_limit=0.001).close()
    with opened(backoff=None, time_limit=None) as queue:
        queue.push(b"job")
        job = queue.take(0)
        assert queue.take(0.05) is None
        job.fail("once")
        assert queue.take(0).attempts == 2


def test_an_unshared_queue_stores_no_option():
    stonelog.Queue("queue", max_attempts=1, max_bytes=1 << 20).close()
    with stonelog.Queue("queue") as queue:
        queue.push(bytes(1 << 20))
        queue.take().fail("once")
        assert queue.take(0).attempts == 2


def test_none_lets_a_full_queue_wait_again(opened):
    opened(max_bytes=1 << 20, when_full="drop_oldest").close()

    async def push_and_clear(queue):
        push = asyncio.ensure_future(queue.push_async(LARGE))
        assert await asyncio.wait([push], timeout=0.05) == (set(), {push})
        await queue.clear_async()
        await push

    with opened(max_bytes=1 << 20, when_full=None) as queue:
        fill(queue)
        asyncio.run(push_and_clear(queue))


def test_a_batch_can_end_in_parts(opened):
    with opened(max_attempts=1) as queue:
        queue.push_batch(b"%d" % number for number in range(9))
        for _ in range(10):
            with pytest.raises(TimeoutError), queue.borrow_batch(3) as jobs:
                assert [job.data for job in jobs] == [b"0", b"1", b"2"]
                raise TimeoutError
        with pytest.raises(TimeoutError), queue.take_batch(500, max_bytes=4) as jobs:
            queue.ack_batch(jobs[:3])
            with pytest.raises(stonelog.UsageError, match="job 2 has already ended"):
                queue.ack_batch(jobs[2:])
            raise TimeoutError
        with queue.take_batch(500) as jobs:
            jobs[-1].fail("the last")
        left = [(job.id, job.state, job.reason) for job in queue.jobs()]
        assert left == [(3, "failed", "TimeoutError"), (8, "failed", "the last")]
        assert not queue.take_batch(1, timeout=0)


def test_after_its_time_limit_another_worker_gets_the_job(opened):
    with opened(time_limit=0.05) as queue:
        queue.push(b"slow")
        late = queue.take()
        assert queue.take().attempts == 2
        for call in late.extend, late.ack:
            with pytest.raises(stonelog.JobExpiredError, match="time limit"):
                call()


def test_each_call_has_an_async_form(opened):
    async def main(queue):
        await queue.push_async(b"later", delay=3600)
        await queue.push_batch_async([b"job"] * 6)
        async with await queue.take_batch_async(4) as jobs:
            await jobs[0].extend_async()
            await jobs[0].fail_async("again")
            await jobs[1].set_aside_async("never")
            await queue.ack_batch_async(jobs[2:3])
        with pytest.raises(KeyError):
            async with await queue.take_async():
                raise KeyError
        borrowed = await queue.borrow_batch_async(9)
        assert [(job.id, job.state, job.reason) async for job in queue.jobs_async()] == [
            (0, "delayed", None),
            (1, "delayed", "again"),
            (2, "failed", "never"),
            (5, "delayed", "KeyError"),
            (6, "running", None),
        ]
        assert (await queue.cancel_async([0, 3, 6]), await queue.clear_async()) == (1, 3)
        await queue.ack_batch_async(borrowed)
        asyncio.get_running_loop().call_soon(queue.stop)
        assert [job async for job in queue] == list(queue.jobs()) == []

    with opened(backoff=(3600, 3600)) as queue:
        asyncio.run(main(queue))


def test_sigterm_ends_the_loops_and_lets_running_jobs_finish(opened, shared):
    worker = start(f"""
        import signal, threading
        with stonelog.Queue("queue", shared={shared}) as queue:
            signal.signal(signal.SIGTERM, lambda *_: queue.stop())
            queue.push(b"running")
            with queue.take():
                thread = threading.Thread(target=queue.take_batch, args=[5])
                thread.start()
                threading.Timer(0.2, print, ["waiting"]).start()
                assert list(queue) == []
                thread.join()
            assert queue.is_stopped and queue.take(timeout=1000) is None
    """)
    with worker:
        worker.stdout.readline()
        worker.send_signal(signal.SIGTERM)
        assert worker.wait(PATIENCE) == 0
    with opened() as queue:
        assert len(queue) == 0


def test_a_job_that_kills_eight_threads_takes_no_other_along(opened, shared):
    with opened() as queue:
        queue.push_batch([b"good"] * 4 + [b"poison"] + [b"good"] * 3)
    code = f"""
        import os, threading, time
        queue = stonelog.Queue("queue", shared={shared}, backoff=(0.001, 0.01))
        all_run = threading.Barrier(8)
        def work():
            while len(queue):
                if job := queue.take(timeout=0.01):
                    if job.attempts == 1:
                        all_run.wait()
                    if job.data == b"poison":
                        os._exit(9)
                    time.sleep(100 if job.attempts == 1 else 0.02)
                    job.ack()
        for _ in range(8):
            threading.Thread(target=work).start()
    """
    for expected in 9, 9, 9, 9, 9, 0:
        with start(code) as worker:
            assert worker.wait(PATIENCE) == expected
    with opened() as queue:
        [job] = queue.jobs()
        assert (job.data, job.state) == (b"poison", "failed")
        assert "crashed" in job.reason


def test_bad_input_names_its_cause(opened):
    with opened() as queue:
        queue.push(b"stays")
        for call, cause in [
            (lambda: queue.take_batch(0), "max_jobs"),
            (lambda: queue.borrow_batch(1, max_bytes=0), "max_bytes"),
            (lambda: queue.push(b"x", delay=timedelta(days=3654)), "ten years"),
            (lambda: queue.push(b"x", delay=-1), "delay"),
            (lambda: queue.cancel([0, 7]), "never had a job 7"),
            (lambda: queue.jobs("done"), "delayed"),
            (lambda: queue.ack_batch([0]), "takes jobs"),
            (lambda: opened(backoff=5), "first, longest"),
            (lambda: opened(backoff=(60, 1)), "backoff"),
            (lambda: opened(time_limit=0), "time_limit"),
        ]:
            with pytest.raises((stonelog.UsageError, TypeError), match=cause):
                call()
        assert [job.attempts for job in queue.jobs()] == [0]
