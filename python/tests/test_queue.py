import queue as standard_queue
import threading
from datetime import timedelta

import pytest

import stonelog
from stonelog import Log, Queue

LARGE = bytes(50_000)


def fill(queue):
    with pytest.raises(standard_queue.Full):
        for _ in range(100):
            queue.push(LARGE, timeout=0)


def test_only_unacknowledged_jobs_come_again():
    with Queue("queue") as queue:
        assert queue.push(b"a") == 0
        assert queue.push_batch([b"b", bytearray(b"c")]) == range(1, 3)
        queue.take().ack()
        running = queue.take()
        assert (running.id, running.data, running.attempts, len(queue)) == (1, b"b", 1, 1)
    with pytest.raises(stonelog.ClosedError):
        running.ack()
    with Queue("queue") as queue:
        jobs = [queue.take(), queue.take()]
        assert [(job.data, job.attempts) for job in jobs] == [(b"b", 2), (b"c", 1)]
        assert queue.take(timeout=timedelta(milliseconds=70)) is None


def test_a_block_acknowledges_unless_it_fails(queue):
    queue.push(b"a")
    with pytest.raises(KeyError), queue.take():
        raise KeyError
    with queue.take() as job:
        assert job.attempts == 2
    assert (queue.stats().waiting, queue.stats().running, queue.stats().oldest) == (0, 0, None)
    with pytest.raises(stonelog.UsageError, match="already"):
        job.ack()


def test_a_forgotten_job_comes_again(queue):
    queue.push(b"a")
    queue.take()
    assert queue.take().attempts == 2


def test_a_delayed_job_waits(queue):
    queue.push(b"a")
    with queue.take() as job:
        job.retry_after(timedelta(hours=1))
    assert (queue.take(0), queue.stats().delayed) == (None, 1)


def test_failed_jobs_are_listed_retried_and_discarded():
    with Queue("queue", max_attempts=1) as queue:
        queue.push_batch([b"a", b"b"])
        queue.take().retry_after(0)
        queue.take().retry_after(0)
        failed = [(job.id, job.state, job.attempts, job.data) for job in queue.failed()]
        assert failed == [(0, "failed", 1, b"a"), (1, "failed", 1, b"b")]
        assert (queue.retry_failed([1, 7]), queue.discard_failed([0])) == (1, 1)
        assert (queue.stats().failed, queue.take().data) == (0, b"b")


def test_workers_share_the_jobs_until_the_queue_is_closed(queue):
    done = standard_queue.SimpleQueue()

    def work():
        for job in queue:
            job.ack()
            done.put(job.data)

    workers = [threading.Thread(target=work) for _ in range(8)]
    for worker in workers:
        worker.start()
    jobs = [b"%03d" % number for number in range(200)]
    for job in jobs:
        queue.push(job)
    assert sorted(done.get() for _ in jobs) == jobs
    queue.close()
    for worker in workers:
        worker.join()
    assert done.empty()


def test_a_full_queue_waits_for_room():
    with Queue("queue", max_bytes=1 << 20) as queue:
        fill(queue)
        waiting = len(queue)
        pusher = threading.Thread(target=queue.push, args=[LARGE])
        pusher.start()
        ids = []
        for _ in range(waiting + 1):
            with queue.take() as job:
                ids.append(job.id)
        pusher.join()
        assert ids == list(range(waiting + 1))


def test_a_full_queue_refuses_or_drops():
    with Queue("queue", max_bytes=1 << 20, when_full="refuse") as queue:
        fill(queue)
        with pytest.raises(stonelog.QueueFullError):
            queue.push(LARGE)
    with Queue("queue", max_bytes=1 << 20, when_full="drop_oldest") as queue:
        for _ in range(30):
            queue.push(LARGE)
        assert queue.take().id == queue.stats().dropped > 0


def test_bad_input_gets_advice(queue):
    with Log("log") as log:
        log.append(b"plain")
    with pytest.raises(stonelog.UsageError, match="queue"):
        Queue("log")
    with pytest.raises(stonelog.LockedError):
        Queue("queue")
    with pytest.raises(stonelog.UsageError, match="drop_oldest"):
        Queue("other", when_full="drop")
    with pytest.raises(TypeError, match="encode"):
        queue.push("text")
    assert len(queue) == 0
