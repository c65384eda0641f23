"""The manual's worker, unchanged, and each other form of its loop outlive a bad day."""

import asyncio
import contextlib
import errno
import os
import re
import select
import signal
import subprocess

import pytest
from conftest import PATIENCE, command, run
from supervised import delete
from test_bad_days import needs_unix
from test_manual import examples_of
from test_processes import ending, freeze, owner

import stonelog

pytestmark = needs_unix

MANUAL = examples_of("docs/library/PYTHON.md")[0]
SERVICE = examples_of("docs/library/QUEUE.md")[0].replace('if __name__ == "__main__"', "def work()")
OTHER = """
import asyncio, signal
mails = stonelog.Queue("mails", shared=True)
signal.signal(signal.SIGTERM, lambda *_: mails.stop())
async def main():
    {loop}:
        with taken:
            print("welcome,", {job}.data.decode())
def work():
    asyncio.run(main())
"""
WORKERS = {
    # The children of this worker must be able to import its function.
    "service": f"import pathlib; pathlib.Path('service.py').write_text({SERVICE!r})\n"
    "from service import work\n",
    "manual": MANUAL,
    "gevent": "from gevent import monkey; monkey.patch_all(ssl=False)\n" + MANUAL,
    "async": OTHER.format(loop="async for taken in mails", job="taken"),
    "batches": OTHER.format(loop="for taken in mails.batches(9)", job="taken[0]"),
    "async-batches": OTHER.format(loop="async for taken in mails.batches_async(9)", job="taken[0]"),
}


@contextlib.contextmanager
def started(names):
    """The workers have opened the queue, and begin after a line of input."""
    pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
    with contextlib.ExitStack() as stack:
        programs = [command(WORKERS[name] + "input('ready\\n')\nwork()") for name in names]
        processes = (subprocess.Popen(each, text=True, **pipes) for each in programs)
        workers = [stack.enter_context(ending(each)) for each in processes]
        assert [each.stdout.readline() for each in workers] == ["ready\n"] * len(names)
        yield workers


def begin_and_expect_warning(workers, cause):
    for worker in workers:
        print(file=worker.stdin, flush=True)
    for worker in workers:
        said = next(line for line in worker.stderr if re.search("and waits|Traceback", line))
        assert cause in said


def expect_work_and_stop(workers, queue):
    idle = {worker.stdout: worker for worker in workers}
    while idle:
        queue.push(b"anna")
        [output, *_], _, _ = select.select(idle, [], [], PATIENCE)
        assert output.readline() == "welcome, anna\n"
        worker = idle.pop(output)
        worker.terminate()
        assert worker.wait(PATIENCE) == 0


def test_each_loop_outlives_a_frozen_owner():
    with owner("mails") as frozen, started(WORKERS) as workers:
        freeze(frozen)
        begin_and_expect_warning(workers, f"process {frozen.pid},")
        frozen.send_signal(signal.SIGCONT)
        with stonelog.Queue("mails", shared=True) as queue:
            expect_work_and_stop(workers, queue)


@pytest.mark.skipif("STONELOG_FULL" not in os.environ, reason="it lets 100,000 jobs fail")
def test_each_loop_outlives_too_many_failed_jobs(caplog):
    with stonelog.Queue("mails", max_attempts=1) as queue, caplog.at_level(99, "stonelog"):
        queue.push_batch([b"anna"] * 100_001)
        queue.take_batch(100_000).fail("")
    with stonelog.Queue("mails", shared=True, lock_timeout=None) as queue:
        with pytest.raises(stonelog.QueueFullError):
            queue.take()
        with started(WORKERS) as workers:
            begin_and_expect_warning(workers, "100,000 failed jobs")
            queue.discard_failed(range(100))
            expect_work_and_stop(workers, queue)


@pytest.mark.parametrize("end", ["stop", "close"])
def test_a_loop_warns_once_and_waits_until_its_end(end, caplog):
    steps = [len, getattr(stonelog.Queue, end)]

    class Full(stonelog.Queue):
        def take(self):
            if not steps:
                return super().take()
            steps.pop(0)(self)
            raise stonelog.QueueFullError("on purpose")

    with Full("queue") as queue:
        assert list(iter(queue)) == []
    assert caplog.text.count("and waits: on purpose") == 1


@pytest.mark.parametrize("is_shared", [False, True])
def test_a_sole_worker_that_hangs_logs_its_time_limit(is_shared):
    said = run(f"""
        import logging, logging.handlers, queue
        records = queue.Queue()
        logging.getLogger("stonelog").addHandler(logging.handlers.QueueHandler(records))
        jobs = stonelog.Queue("queue", shared={is_shared}, time_limit=0.2)
        jobs.push(b"job")
        for job in jobs:
            print(records.get().getMessage())
            break
    """)
    assert "time limit" in said


def test_a_loop_raises_what_only_a_new_opening_can_mend():
    said = run("""
        import contextlib, logging, resource
        logging.disable()
        queue = stonelog.Queue("queue")
        queue.push(b"job")
        resource.setrlimit(resource.RLIMIT_FSIZE, (1, 1))
        with contextlib.suppress(stonelog.DiskError):
            queue.push(b"job")
        try:
            next(iter(queue))
        except stonelog.DiskError as error:
            print(error._is_poisoned)
    """)
    assert said == "True\n"


@pytest.mark.parametrize("is_shared", [False, True])
def test_a_loop_waits_for_space_and_descriptors_but_not_for_a_directory(is_shared):
    codes = [errno.ENOSPC, errno.EMFILE, errno.ENOENT]

    class Failing(stonelog.Queue):
        def take(self):
            raise stonelog.DiskError(codes.pop(0), "on purpose")

    with Failing("queue", shared=is_shared) as queue, pytest.raises(OSError) as raised:
        next(iter(queue))
    assert raised.value.errno == errno.ENOENT


def test_a_loop_of_batches_passes_its_limits_on_and_keeps_no_job():
    with stonelog.Queue("queue") as queue:
        queue.push_batch([b"job"] * 9)
        with pytest.raises(stonelog.UsageError, match="max_jobs"):
            next(queue.batches(0))
        loop = queue.batches(5, max_bytes=6, borrow=True)
        assert [job.attempts for job in next(loop)] == [0, 0]
        assert [(job.id, job.attempts) for job in next(queue.batches(2))] == [(0, 1), (1, 1)]


def test_waiting_loops_raise_if_their_queue_is_deleted():
    async def until_error(queue):
        with pytest.raises(stonelog.DiskError, match="deleted while it was open"):
            async for _ in queue:
                pass
        with contextlib.suppress(stonelog.DiskError):
            queue.close()

    async def main():
        queues = [stonelog.Queue(f"all/{shared}", shared=shared) for shared in (False, True)]
        loops = asyncio.gather(*map(until_error, queues))
        await asyncio.gather(*(queue.stats_async() for queue in queues))
        delete("all")
        await loops

    asyncio.run(main())
