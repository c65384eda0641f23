"""The children of `multiprocessing` end as cleanly as a program does."""

import subprocess
import sys
import textwrap
from pathlib import Path

import pytest
from conftest import PATIENCE
from test_bad_days import needs_unix

import stonelog

pytestmark = needs_unix


def run_file(code):
    Path("program.py").write_text(textwrap.dedent(code))
    program = [sys.executable, "-W", "ignore", "program.py"]
    done = subprocess.run(program, capture_output=True, text=True, timeout=PATIENCE)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize("method", ["fork", "forkserver"])
def test_the_workers_of_a_pool_come_and_go_without_an_error(method):
    run_file(f"""
        import functools, multiprocessing, stonelog
        @functools.cache
        def opened():
            return stonelog.Appender("audit"), stonelog.Queue("queue", shared=True)
        def work(_):
            audit, queue = opened()
            return queue.push(b"job"), audit.append(b"record")
        if __name__ == "__main__":
            multiprocessing.set_forkserver_preload(["stonelog"])
            pool = multiprocessing.get_context({method!r}).Pool(4, maxtasksperchild=25)
            ids, offsets = zip(*pool.map(work, range(500), chunksize=1))
            assert sorted(ids) == sorted(offsets) == list(range(500))
            pool.close()
            pool.join()
    """)
    assert list(Path().glob("*/sharing/socket")) == []


@pytest.mark.parametrize("method", ["fork", "forkserver", "spawn"])
def test_a_child_stores_all_that_its_last_thread_has_done(method):
    run_file(f"""
        import multiprocessing, threading
        def late():
            threading.main_thread().join()
            audit.append(b"late")
            log.append(b"late")
            queue.push_batch([b"job"] * 100)
            queue.take_batch(100).fail("late")
        def child():
            global audit, log, queue
            import stonelog
            audit = stonelog.Appender("audit")
            log = stonelog.Log("log", durability="manual")
            queue = stonelog.Queue("queue", shared=True)
            threading.Thread(target=late).start()
        if __name__ == "__main__":
            process = multiprocessing.get_context({method!r}).Process(target=child)
            process.start()
            process.join()
    """)
    assert list(stonelog.Log("audit")) == list(stonelog.Log("log")) == [(0, b"late")]
    assert {job.reason for job in stonelog.Queue("queue", shared=True).jobs()} == {"late"}


def test_a_child_closes_only_its_own_side_of_what_it_inherits():
    run_file("""
        import stonelog, multiprocessing
        audit = stonelog.Appender("audit")
        log = stonelog.Log("log", durability="manual")
        queues = [stonelog.Queue("shared", shared=True), stonelog.Queue("unshared")]
        process = multiprocessing.get_context("fork").Process(target=audit.append, args=[b"a"])
        process.start()
        process.join()
        assert (audit.append(b"b"), log.append(b"c")) == (1, 0)
        assert [queue.push(b"job") for queue in queues] == [0, 0]
    """)
