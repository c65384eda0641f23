"""While one greenlet waits, the others run. Here, only another greenlet can end each wait."""

import textwrap

import pytest
from conftest import run
from test_bad_days import needs_unix
from test_processes import owner

pytestmark = needs_unix

START = """
import asyncio, contextlib, gevent, gevent.monkey, logging, os, signal, warnings
logging.disable()
warnings.simplefilter("ignore")
def waiting(*calls):
    greenlets = [gevent.spawn(call) for call in calls]
    gevent.sleep(0.05)
    assert not any(each.ready() for each in greenlets)
    return greenlets
"""


def run_greenlets(code, is_patched=True):
    return run(START + "gevent.monkey.patch_all()\n" * is_patched + textwrap.dedent(code))


@pytest.mark.parametrize(("is_shared", "is_patched"), [(False, True), (True, False)])
def test_waits_for_a_job_a_record_room_and_a_lock(is_shared, is_patched):
    code = f"""
        queue = stonelog.Queue("queue", shared={is_shared}, max_bytes=1 << 20)
        takes = waiting(
            queue.take,
            lambda: queue.take(3600),
            lambda: next(iter(queue)),
            lambda: queue.take_batch(1)[0],
            lambda: queue.borrow_batch(1)[0],
        )
        queue.push_batch([b"job"] * 5)
        queue.ack_batch([each.get() for each in takes])
        print(queue.take(0), queue.take(0.01))

        with contextlib.suppress(stonelog.QueueFullError):
            while True:
                queue.push(bytes(50_000), timeout=0)
        [push] = waiting(lambda: queue.push(bytes(50_000)))
        queue.clear()
        print(push.get() == queue.take().id)

        log = stonelog.Log("log")
        followers = log.follow(), stonelog.Log("log", read_only=True).follow()
        reads = waiting(*(each.__next__ for each in followers))
        log.append(b"a")
        print([each.get() for each in reads], list(log.follow(1, timeout=0.01)))

        openings = waiting(
            lambda: stonelog.Log("log", lock_timeout=None).close(),
            lambda: stonelog.Appender("log", lock_timeout=None).close(),
            lambda: stonelog.Queue("queue", lock_timeout=None).close(),
        )
        log.close()
        queue.close()
        gevent.joinall(openings, raise_error=True)
    """
    assert run_greenlets(code, is_patched) == "None None\nTrue\n[(0, b'a'), (0, b'a')] []\n"


def test_each_call_to_a_frozen_owner():
    with owner(then="audit = stonelog.Appender('audit')") as frozen:
        said = run_greenlets(f"""
            queue = stonelog.Queue("queue", shared=True, lock_timeout=None)
            audit = stonelog.Appender("audit", lock_timeout=None)
            queue.push_batch([b"job"] * 6)
            jobs = queue.take_batch(6)
            os.kill({frozen.pid}, signal.SIGSTOP)
            while gevent.with_timeout(0.2, queue.stats, timeout_value=None):
                pass
            calls = [
                jobs[0].ack,
                jobs[1].extend,
                lambda: jobs[2].fail("reason"),
                lambda: jobs[3].set_aside("reason"),
                lambda: jobs[4].retry_after(1),
                lambda: queue.ack_batch(jobs[5:]),
                lambda: queue.push(b"job"),
                lambda: queue.take(0),
                lambda: queue.cancel([0]),
                lambda: queue.retry_failed([0]),
                lambda: queue.discard_failed([0]),
                lambda: list(queue.jobs()),
                lambda: list(queue.failed()),
                queue.clear,
                lambda: stonelog.Queue("queue", shared=True, lock_timeout=None),
                lambda: audit.append(b"record"),
            ]
            greenlets = [gevent.spawn(call) for call in calls]
            gevent.sleep(0.05)
            os.kill({frozen.pid}, signal.SIGCONT)
            print(len(gevent.joinall(greenlets, raise_error=True)))
        """)
    assert said == "16\n"


def test_many_waits_need_no_descriptors_and_a_killed_one_costs_no_attempt():
    said = run_greenlets("""
        import resource
        resource.setrlimit(resource.RLIMIT_NOFILE, (100, 100))
        queue = stonelog.Queue("queue", shared=True)
        takes = waiting(*[queue.take] * 400)
        gevent.killall(takes[:200])
        queue.push_batch([b"job"] * 200)
        print({each.get().attempts for each in takes[200:]})
        waiting(queue.take)
    """)
    assert said == "{1}\n"


def test_signals_asyncio_and_forks_still_work():
    said = run_greenlets("""
        queue = stonelog.Queue("queue", shared=True)
        signal.signal(signal.SIGINT, signal.default_int_handler)
        try:
            gevent.spawn_later(0.05, lambda: (signal.raise_signal(signal.SIGINT), gevent.sleep()))
            gevent.get_hub().exception_stream = None
            queue.take()
        except KeyboardInterrupt:
            print("interrupted")

        gevent.spawn_later(0.05, queue.push, b"for asyncio")
        with asyncio.run(queue.take_async()) as job:
            print(job.data.decode())

        [take] = waiting(queue.take)
        if os.fork() == 0:
            take.kill()
            queue.push(b"from the child")
            os._exit(0)
        print(take.get().data.decode())

        gevent.get_hub().loop.run_callback(queue.close)
        print(list(iter(queue)))
    """)
    assert said == "interrupted\nfor asyncio\nfrom the child\n[]\n"
