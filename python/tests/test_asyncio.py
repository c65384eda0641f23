import asyncio
import contextlib
import functools
import random

import pytest
from test_queue import LARGE, fill

import stonelog


def in_a_loop(test):
    @functools.wraps(test)
    def run(*arguments, **keywords):
        asyncio.run(test(*arguments, **keywords))

    return run


async def cancel_soon(coroutine):
    """Cancels it after a random number of steps. Returns its result if it was faster."""
    task = asyncio.ensure_future(coroutine)
    for _ in range(random.randrange(1, 20)):
        await asyncio.sleep(0)
    task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        return await task


@in_a_loop
async def test_tasks_append_while_one_follows(log):
    async def follow():
        return [record async for record in log.follow()]

    following = asyncio.ensure_future(follow())
    records = [b"%d" % number for number in range(300)]
    assert await asyncio.gather(*map(log.append_async, records)) == list(range(300))
    await log.sync_async()
    log.close()
    assert await following == list(enumerate(records))


@in_a_loop
async def test_a_follower_with_a_timeout_gets_all_that_exists(log):
    await log.append_batch_async([bytes(100_000)] * 30, at=0)
    for timeout in (0, 0.05):
        offsets = [offset async for offset, _ in log.follow(timeout=timeout)]
        assert offsets == list(range(30))


@in_a_loop
async def test_a_cancelled_follower_loses_no_record(log):
    follower = log.follow()
    appends = asyncio.gather(*(log.append_async(b"") for _ in range(50)))
    offsets = []
    while len(offsets) < 50:
        record = await cancel_soon(follower.__anext__())
        offsets += record[:1] if record else []
    assert offsets == await appends
    assert await cancel_soon(follower.__anext__()) is None


@in_a_loop
async def test_two_tasks_cannot_wait_with_one_follower(log):
    follower = log.follow()
    first = asyncio.ensure_future(follower.__anext__())
    await asyncio.sleep(0)
    with pytest.raises(stonelog.UsageError, match="its own follower"):
        await follower.__anext__()
    log.append(b"a")
    assert await first == (0, b"a")


@in_a_loop
async def test_a_consumer_goes_on_after_cancelled_commits(log):
    log.append_batch([b""] * 50)
    consumer = log.consumer("billing")
    follower = consumer.follow(timeout=0)
    async for _ in follower:
        await cancel_soon(consumer.commit_async(follower.position))
    await consumer.commit_async(follower.position)
    assert consumer.lag == 0


@in_a_loop
async def test_tasks_share_the_jobs(queue):
    done = asyncio.Queue()

    async def work():
        async for job in queue:
            if job.attempts == 1 and job.id % 5 == 0:
                await job.retry_after_async(0.001)
                continue
            async with job:
                pass
            done.put_nowait(job.id)

    workers = asyncio.gather(*(work() for _ in range(10)))
    await asyncio.gather(*(queue.push_async(b"") for _ in range(100)))
    assert sorted([await done.get() for _ in range(100)]) == list(range(100))
    assert await queue.take_async(timeout=0.01) is None
    queue.close()
    await workers


@in_a_loop
async def test_a_cancelled_take_loses_no_job_and_no_attempt(queue):
    await queue.push_batch_async([b""] * 30)
    taken = []
    while len(taken) < 30:
        await cancel_soon(keep(queue, taken))
        if len(taken) < 30 and random.random() < 0.1:
            await keep(queue, taken)
    assert sorted((job.id, job.attempts) for job in taken) == [(each, 1) for each in range(30)]


async def keep(queue, taken):
    taken.append(await queue.take_async())


@in_a_loop
async def test_a_push_waits_for_room_without_blocking_the_loop():
    with stonelog.Queue("queue", max_bytes=1 << 20) as queue:
        fill(queue)
        with pytest.raises(stonelog.QueueFullError):
            await queue.push_async(LARGE, timeout=0.1)
        waiting = len(queue)
        push = asyncio.ensure_future(queue.push_async(LARGE))
        await asyncio.sleep(0.12)
        assert not push.done()
        for _ in range(waiting):
            async with await queue.take_async():
                pass
        assert await push == waiting


def test_one_log_serves_several_loops(log):
    assert [asyncio.run(log.append_async(b"")) for _ in range(3)] == [0, 1, 2]
