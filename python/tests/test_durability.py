"""A log with `write_through`, and a queue that syncs at an interval. `test_kills` has the kills."""

import asyncio
import copy
import math
import os
import pickle
import subprocess
import sys
from datetime import timedelta
from pathlib import Path

import pytest
from conftest import PATIENCE, command, run
from supervised import ends_well, environment, logged, noted, running, text_of, until
from syncing import (  # noqa: F401
    HOUR,
    MAY_BE_LOST,
    WARNING,
    fail_a_sync,
    serving,
    syncs,
    watched_fixture,
)
from test_bad_days import needs_unix
from test_gevent import run_greenlets

from stonelog import DiskError, Log, Queue, UsageError

JOBS = 100


@pytest.mark.parametrize(
    ("value", "error"),
    [
        *((it, UsageError) for it in (0, -1, math.nan, math.inf, 10**400, timedelta(0), 1e-12)),
        *((it, UsageError) for it in ("manual", "1.0", "")),
        *((it, TypeError) for it in (True, False, None, b"always")),
    ],
    ids=lambda value: str(value)[:20],
)
def test_a_queue_refuses_a_durability_that_makes_no_sense(value, error):
    with pytest.raises(error, match='durability.*("always"|the default)'):
        Queue("queue", durability=value)
    assert os.listdir() == []


@pytest.mark.parametrize("is_shared", [False, True])
@pytest.mark.parametrize("value", ["always", 1e-6, 1, timedelta(minutes=1), timedelta.max])
def test_a_queue_works_with_each_other_durability(value, is_shared):
    with Queue("queue", shared=is_shared, durability=value) as queue:
        queue.push_batch([b"a", b"b"])
        queue.sync()
        queue.take().ack()
        asyncio.run(queue.sync_async())
    with Queue("queue") as queue:
        assert [job.data for job in queue.jobs()] == [b"b"]


def test_a_log_refuses_a_write_through_that_makes_no_sense(log):
    with pytest.raises(TypeError, match="write_through is 'false'"):
        Log("other", write_through="false")
    with pytest.raises(UsageError, match="only to its writer"):
        Log("log", read_only=True, write_through=True)
    assert os.listdir() == ["log"]


@pytest.mark.parametrize("durability", ["'manual'", HOUR])
@pytest.mark.parametrize(
    ("write_through", "appending", "expected"),
    [
        (False, "log.append(b'a')", []),
        (False, "log.append(b'a'); log.flush(); log.append(b'b')", [b"a"]),
        (True, "log.append(b'a'); log.append_batch([b'b', b'c'])", [b"a", b"b", b"c"]),
        (True, "import asyncio; asyncio.run(log.append_async(b'a'))", [b"a"]),
    ],
)
def test_what_survives_an_exit_that_cleans_nothing_up(
    durability, write_through, appending, expected
):
    run(f"""
        import os
        log = stonelog.Log("log", durability={durability}, write_through={write_through})
        {appending}
        os._exit(0)
    """)
    with Log("log") as log:
        assert [data for _, data in log] == expected


@needs_unix
def test_greenlets_write_through_and_flush():
    run_greenlets("""
        through = stonelog.Log("through", durability="manual", write_through=True)
        logs = [stonelog.Log(name, durability=name) for name in ("manual", "always")]
        def append():
            through.append(b"a")
            for log in logs:
                log.append(b"a")
                log.flush()
        gevent.joinall([gevent.spawn(append) for _ in range(20)], raise_error=True)
        os._exit(0)
    """)
    assert [len(Log(name)) for name in ("through", "manual", "always")] == [20] * 3


@pytest.mark.parametrize("is_shared", [False, True])
def test_pushes_attempts_and_acknowledgements_survive_such_an_exit(is_shared):
    run(f"""
        import os
        queue = stonelog.Queue("queue", shared={is_shared}, durability={HOUR})
        queue.push_batch([b"done", b"running"])
        queue.take().ack()
        job = queue.take()
        queue.push(b"waiting")
        os._exit(0)
    """)
    with Queue("queue") as queue:
        assert [(job.data, job.attempts) for job in queue.jobs()] == [
            (b"running", 1),
            (b"waiting", 0),
        ]


def test_write_through_and_flush_do_not_sync(watched):
    said = run(f"""
        import os
        log = stonelog.Log("log", durability="manual", write_through=True)
        log.append(b"first")
        log.sync()
        before = os.path.getsize("syncs")
        for _ in range({JOBS}):
            log.append(b"record")
            log.flush()
        print(before > 0, os.path.getsize("syncs") - before)
    """)
    assert said == "True 0\n"


def syncs_of_work(opening):
    """The syncs of all processes, while one pushes and finishes some jobs."""
    return int(run(f"""
        import copy, os, pickle
        queue = {opening}
        queue.push(b"first")
        before = os.path.getsize("syncs")
        for _ in range({JOBS}):
            queue.push(b"job")
            queue.take().ack()
        print(os.path.getsize("syncs") - before)
    """))


@pytest.mark.parametrize("is_shared", [False, True])
def test_an_interval_spares_the_syncs_and_is_not_stored(watched, is_shared):
    opening = f"stonelog.Queue('queue', shared={is_shared}"
    assert syncs_of_work(f"{opening}, durability={HOUR})") < JOBS / 20
    assert syncs_of_work(f"{opening})") >= 2 * JOBS


def test_each_client_has_its_own_durability_and_so_have_its_copies(watched):
    with serving("queue"), Queue("queue", shared=True, durability=HOUR) as queue:
        assert syncs_of_work(f"pickle.loads({pickle.dumps(copy.copy(queue))})") < JOBS / 20
        assert syncs_of_work("stonelog.Queue('queue', shared=True)") >= 2 * JOBS


def test_sync_and_the_interval_reach_the_disk(watched):
    with serving("queue"), Queue("queue", shared=True, durability=HOUR) as queue:
        for sync in queue.sync, lambda: asyncio.run(queue.sync_async()):
            queue.push(b"job")
            before = syncs()
            sync()
            assert syncs() > before
        with Queue("queue", shared=True, durability=0.05) as sooner:
            queue.push(b"job")
            before = syncs()
            sooner.push(b"job")
            until(lambda: syncs() > before)


def test_a_program_that_ends_syncs_the_queue_of_a_daemon_thread(watched):
    before = run(f"""
        import os, threading
        queue = stonelog.Queue("queue", durability={HOUR})
        queue.push(b"job", delay={HOUR})
        threading.Thread(target=queue.take, daemon=True).start()
        print(os.path.getsize("syncs"))
    """)
    assert syncs() > int(before)


def test_a_failed_sync_of_an_unshared_queue_says_what_may_be_lost(watched):
    code = f"""
        queue = stonelog.Queue("queue", durability={HOUR})
        queue.push(b"job")
        open("failing-sync", "w").close()
        queue.sync()
    """
    done = subprocess.run(command(code), capture_output=True, text=True, timeout=PATIENCE)
    assert done.returncode == 1 and "DiskError" in done.stderr and MAY_BE_LOST in done.stderr


def test_another_error_of_the_disk_has_lost_no_calls():
    with pytest.raises(DiskError) as missing:
        Queue("missing", create=False, durability=HOUR)
    assert not missing.value.may_have_lost_calls


def test_a_push_and_a_sync_each_report_a_failed_sync_once(watched):
    with serving("queue"), Queue("queue", shared=True, durability=HOUR) as sender:
        sender.push(b"durable")
        sender.sync()
        sender.push(b"in doubt")
        fail_a_sync("queue")
        # After this answer, the sender knows of the failure.
        sender.stats()
        with pytest.raises(DiskError, match=MAY_BE_LOST) as refused:
            sender.push(b"refused")
        assert pickle.loads(pickle.dumps(refused.value)).may_have_lost_calls
        sender.push(b"later")
        with pytest.raises(DiskError, match=MAY_BE_LOST):
            sender.sync()
        stored = [job.data for job in sender.jobs("waiting") if job.data != b"in doubt"]
        assert stored == [b"durable", b"later"]


@pytest.mark.parametrize(
    "working",
    [
        "stonelog.work(queues[0], handle)",
        "stonelog.work(queues, handle)",
        "for job in queues[0]: handle(job); job.ack()",
    ],
    ids=["one queue", "two queues", "loop"],
)
def test_a_worker_logs_each_failed_sync_and_goes_on(watched, working):
    Path("worker.py").write_text(f"""
import logging, signal, stonelog, supervised
def handle(job):
    supervised.note(job.data.decode())
if __name__ == "__main__":
    logging.basicConfig()
    queues = [stonelog.Queue(it, shared=True, durability={HOUR}) for it in ("queue", "other")]
    signal.signal(signal.SIGTERM, lambda *_: queues[0].stop())
    {working}
""")
    with serving("queue"), Queue("queue", shared=True) as queue:
        # This process is not watched, so it must not become the next owner.
        queue._step_back(True)
        with running([sys.executable, "worker.py"], env=environment()) as worker:
            for failures, word in enumerate(["first", "second", "last"]):
                if failures:
                    fail_a_sync("queue")
                queue.push(word.encode())
                until(lambda word=word: word in noted(1) and not list(queue.jobs("running")))
                until(lambda failures=failures: text_of("output").count(WARNING) >= failures)
            logged(MAY_BE_LOST)
            worker.terminate()
            ends_well(worker)


def test_clearing_all_values_syncs_as_often_as_one_change(watched):
    output = run("""
        import os
        log = stonelog.Log("log")
        log.consumer("billing").commit(log.follow().position)
        log.put_values(dict.fromkeys(map(str, range(1000)), b""))
        for change in (lambda: log.values.pop("0"), log.values.clear, log.values.clear):
            before = os.path.getsize("syncs")
            change()
            print(os.path.getsize("syncs") - before)
        assert (len(log.values), log.consumers()) == (0, ["billing"])
    """)
    one, all_others, none = map(int, output.split())
    assert (all_others, none) == (one, 0)


@pytest.mark.parametrize("durability", ["'always'", HOUR])
def test_a_task_that_pushes_never_syncs_and_its_jobs_survive_a_kill(watched, durability):
    count = 3000 if durability == HOUR else JOBS
    output = run(f"""
        import asyncio, os, pathlib
        queue = stonelog.Queue("queue", durability={durability})

        async def main():
            pathlib.Path("syncs").write_text("")
            turns = []
            for number in range({count}):
                turn = asyncio.get_running_loop().call_soon(turns.append, number)
                assert await queue.push_async(b"%1000d" % number) == number
                turn.cancel()
            print(len(turns), pathlib.Path("syncs").read_text().count("m"))
            os._exit(0)

        asyncio.run(main())
    """)
    waits, own_syncs = map(int, output.split())
    assert own_syncs == 0
    assert 0 < waits <= (count // 2 if durability == HOUR else count)
    with Queue("queue") as queue:
        assert [int(job.data) for job in queue.jobs()] == list(range(count))


def test_a_follower_that_is_behind_lets_other_tasks_run():
    async def main(log):
        turns = []
        async for offset, _ in log.follow():
            asyncio.get_running_loop().call_soon(turns.append, offset)
            assert offset - len(turns) < 256
            if offset == 1999:
                return

    with Log("log") as log:
        log.append_batch([b"record"] * 2000)
        asyncio.run(main(log))


def test_a_small_push_overtakes_no_large_one():
    async def main(queue):
        jobs = [bytes(100_000 if number % 7 == 3 else 1) for number in range(300)]
        return await asyncio.gather(*map(queue.push_async, jobs))

    with Queue("queue", durability=HOUR) as queue:
        queue.push(b"first")
        assert asyncio.run(main(queue)) == list(range(1, 301))
