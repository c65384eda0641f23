"""Real processes that are killed, interrupted or forked, or that end in the middle of a call."""

import errno
import os
import random
import subprocess
import sys

import pytest
from conftest import PATIENCE, command, run, start

from stonelog import Log, Queue

needs_unix = pytest.mark.skipif(os.name != "posix", reason="it needs signals or fork")


def kill_after_some_lines(code):
    """Returns the lines that the program has printed completely."""
    with start(code) as program:
        lines = [program.stdout.readline() for _ in range(random.randrange(1, 200))]
        program.kill()
        lines += program.stdout.readlines()
    assert lines[0], "it has failed before the kill"
    return [line.split() for line in lines if line.endswith("\n")]


def test_a_kill_loses_no_acknowledged_record():
    acknowledged = {}
    for _ in range(8):
        lines = kill_after_some_lines("""
            import os, threading
            log = stonelog.Log("log", segment_bytes=4096)
            def append():
                while True:
                    data = os.urandom(30).hex().encode()
                    os.write(1, b"%d %s\\n" % (log.append(data), data))
            for _ in range(4):
                threading.Thread(target=append).start()
        """)
        acknowledged.update((int(offset), data.encode()) for offset, data in lines)
        with Log("log") as log:
            assert acknowledged.items() <= dict(iter(log)).items()


def test_a_kill_loses_no_job_and_brings_no_finished_one_back():
    said = {"pushed": set(), "begun": set(), "finished": set()}
    for _ in range(8):
        lines = kill_after_some_lines("""
            import os
            queue = stonelog.Queue("queue", max_attempts=100)
            while True:
                for _ in range(2):
                    os.write(1, b"pushed %d\\n" % queue.push(b"job"))
                with queue.take() as job:
                    os.write(1, b"begun %d\\n" % job.id)
                os.write(1, b"finished %d\\n" % job.id)
        """)
        for event, number in lines:
            said[event].add(int(number))
    with Queue("queue") as queue:
        left = {job.id for job in list(iter(lambda: queue.take(0), None))}
    assert said["pushed"] - said["begun"] <= left
    assert not said["finished"] & left


@needs_unix
@pytest.mark.parametrize(
    "wait",
    [
        "next(log.follow())",
        "queue.take()",
        "full.push(bytes(50_000))",
        "stonelog.Log('log', lock_timeout=None)",
        "stonelog.Queue('queue', lock_timeout=None)",
        "asyncio.run(queue.take_async())",
    ],
)
def test_ctrl_c_ends_a_wait(wait):
    # The signal comes from a thread, so this also shows that the wait releases the GIL.
    said = run(f"""
        import asyncio, contextlib, os, signal, threading
        signal.signal(signal.SIGINT, signal.default_int_handler)
        log = stonelog.Log("log")
        queue = stonelog.Queue("queue")
        full = stonelog.Queue("full", max_bytes=1 << 20)
        with contextlib.suppress(stonelog.QueueFullError):
            while True:
                full.push(bytes(50_000), timeout=0)
        try:
            threading.Timer(0.3, os.kill, [os.getpid(), signal.SIGINT]).start()
            {wait}
        except KeyboardInterrupt:
            print(log.append(b"a"), next(log.follow()), queue.push(b"b"), queue.take().data)
    """)
    assert said == "0 (0, b'a') 0 b'b'\n"


@pytest.mark.parametrize("durability", ["'always'", "'manual'", "3600"])
def test_a_program_can_end_without_close_while_daemon_threads_are_in_calls(durability):
    program = f"""
        import asyncio, threading, time
        log = stonelog.Log("log", durability={durability})
        busy = stonelog.Log("busy")
        queue = stonelog.Queue("queue")
        idle = stonelog.Queue("idle")
        def repeat(call):
            while True:
                call()
        for call in [
            lambda: busy.append(b"x"),
            lambda: list(busy),
            lambda: list(log.follow()),
            lambda: queue.push(b"x"),
            lambda: queue.take().ack(),
            lambda: idle.take(),
            lambda: asyncio.run(idle.take_async()),
        ]:
            threading.Thread(target=repeat, args=[call], daemon=True).start()
        time.sleep(0.1)
        log.append(b"last")
    """
    for _ in range(3):
        run(program)
    with Log("log") as log:
        assert [data for _, data in log] == [b"last"] * 3


def test_a_forgotten_log_is_closed():
    Log("log", durability="manual").append(b"a")
    assert list(Log("log")) == [(0, b"a")]


@needs_unix
def test_a_forked_child_gets_an_error_and_harms_nothing():
    said = run("""
        import asyncio, os, sys, warnings
        warnings.simplefilter("ignore", DeprecationWarning)
        with stonelog.Log("log", durability=60) as log, stonelog.Queue("queue") as queue:
            asyncio.run(log.append_async(b"a"))
            queue.push(b"job")
            job = queue.take()
            follower = log.follow()
            if os.fork() == 0:
                calls = [lambda: log.append(b"x"), lambda: len(log), lambda: next(follower)]
                for call in calls + [queue.take, job.ack, lambda: asyncio.run(log.sync_async())]:
                    try:
                        call()
                    except stonelog.ForkedError as error:
                        assert "after the fork" in str(error)
                    else:
                        print("no error")
                print(asyncio.run(stonelog.Log("own").append_async(b"b")))
                sys.exit()
            print(os.wait()[1], log.append(b"c"), queue.take(0), job.ack())
    """)
    assert said == "0\n0 1 None None\n"
    assert list(Log("log")) == [(0, b"a"), (1, b"c")]


@needs_unix
def test_a_living_child_does_not_keep_the_lock_of_its_parent():
    said = run("""
        import multiprocessing, time, warnings
        warnings.simplefilter("ignore", DeprecationWarning)
        log = stonelog.Log("log")
        context = multiprocessing.get_context("fork")
        child = context.Process(target=time.sleep, args=[600], daemon=True)
        child.start()
        log.close()
        print(stonelog.Log("log").append(b"a"), child.is_alive())
        child.kill()
    """)
    assert said == "0 True\n"


def can_mount():
    probe = ["unshare", "--mount", "--map-root-user", "mount", "-t", "tmpfs", "none", "."]
    return sys.platform == "linux" and subprocess.run(probe, capture_output=True).returncode == 0


def test_a_full_disk_is_an_os_error_and_passes():
    if not can_mount():
        assert "mounts" in os.environ.get("STONELOG_MAY_SKIP", "mounts")
        pytest.skip("it needs a mount namespace")
    os.mkdir("small")
    program = command("""
        import logging, os
        logging.disable()
        with open("small/ballast", "wb") as ballast:
            ballast.write(bytes(4 << 20))
        log = stonelog.Log("small/log")
        try:
            while True:
                last = log.append(bytes(10_000))
        except OSError as error:
            os.remove("small/ballast")
            print(error.errno, log.append(b"more") - last)
    """)
    mount = 'mount -t tmpfs -o size=8m none small && exec "$@"'
    inside = ["unshare", "--mount", "--map-root-user", "sh", "-c", mount, "sh", *program]
    done = subprocess.run(inside, capture_output=True, text=True, timeout=PATIENCE)
    assert (done.stdout, done.stderr) == (f"{errno.ENOSPC} 1\n", "")
