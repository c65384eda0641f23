"""`stonelog.work`, with real processes and signals."""

import os
import re
import signal
import sys
import textwrap
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from conftest import PATIENCE, run
from supervised import (
    children_of,
    delete,
    ends_well,
    environment,
    go,
    is_dead,
    logged,
    noted,
    notes,
    running,
    state_of,
    text_of,
    until,
)
from test_bad_days import can_mount
from test_processes import freeze, owner

import stonelog

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")

PROGRAM = """
import asyncio, ctypes, multiprocessing, os, signal, subprocess, sys, threading, time
import stonelog
from supervised import *

def hang_in_c():
    while True:
        ctypes.PyDLL(None).pause()  # keeps the GIL
{code}
if __name__ == "__main__":
    multiprocessing.set_start_method({method!r}, force=True)
    queues = [stonelog.Queue(name, shared=True) for name in {names!r}]
    stonelog.work(queues, do, **{options!r})
"""
NOTE_DATA = "def do(job): note(job.data.decode(), job.attempts)"
WAIT_FOR_GO = """
    def do(job):
        note(os.getpid())
        wait_for_go()
"""
# Two pending signals would be one. But each of these is delivered before its call returns.
SIGNAL_TWICE = """
    def signal_twice():
        until(notes)
        signal.raise_signal(signal.SIGTERM)
        signal.raise_signal(signal.SIGTERM)
    threading.Thread(target=signal_twice).start()
"""
HANG_WITH_HELPER = """
    def do(job):
        note(os.getpid(), subprocess.Popen(["sleep", "600"]).pid)
        hang_in_c()
"""
AS_OWNER = """
    def take_over_later():
        until(notes)
        queues[0]._step_back(False)
    os.register_at_fork(
        before=lambda: queues[0]._step_back(True),
        after_in_parent=lambda: threading.Thread(target=take_over_later).start(),
    )
    def do(job):
        note(any(file.resolve().suffix == ".store" for file in Path("/proc/self/fd").iterdir()))
        {then}
"""
all_methods = pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])


def worker(code, names=("jobs",), method="fork", prefix=(), **options):
    code = textwrap.dedent(code)
    program = PROGRAM.format(code=code, names=names, method=method, options=options)
    Path("program.py").write_text(program)
    return running([*prefix, sys.executable, "program.py"], env=environment())


def drain(code, **options):
    with worker(code, until_idle=True, **options) as process:
        ends_well(process)
    return notes()


def shared(name="jobs", **options):
    return stonelog.Queue(name, shared=True, lock_timeout=PATIENCE, **options)


def push(*jobs, name="jobs", **options):
    with shared(name, **options) as queue:
        queue.push_batch([job.encode() for job in jobs])


def left():
    with shared() as queue:
        return list(queue.jobs())


@all_methods
def test_a_return_acknowledges_and_delayed_jobs_stay(method):
    with shared() as queue:
        queue.push(b"later", delay=3600)
    push(*"abcdefgh")
    assert sorted(drain(NOTE_DATA, method=method, processes=2)) == [f"{x} 1" for x in "abcdefgh"]
    assert [job.data for job in left()] == [b"later"]
    assert text_of("output") == ""


@pytest.mark.parametrize("kind", ["", "async "])
@pytest.mark.parametrize("error", ["ValueError", "SystemExit"])
def test_an_exception_is_logged_and_its_place_survives_a_long_message(kind, error):
    push("a", max_attempts=2)
    drain(f"{kind}def do(job): raise {error}('ü' * 5000)")
    [job] = left()
    assert (job.state, job.attempts) == ("failed", 2)
    assert re.fullmatch(rf"{error}: ü+ \(at .*program.py:9, in do\)", job.reason)
    assert text_of("output").count("Traceback") == 2


def test_async_jobs_share_a_loop_and_can_end_themselves():
    push("a", "b")
    said = drain("""
        loops = set()
        async def do(job):
            loops.add(asyncio.get_running_loop())
            note(len(loops))
            await job.set_aside_async("no")
    """)
    assert (said, [job.reason for job in left()]) == (["1", "1"], ["no", "no"])
    assert text_of("output") == ""


def test_it_works_under_the_monkey_patch_of_gevent():
    push("late", "good", time_limit=2, max_attempts=1)
    patched = ["sh", "-c", 'exec "$0" -m gevent.monkey "$1"']
    code = "def do(job): job.data == b'good' or hang_in_c()"
    with worker(code, prefix=patched, processes=2) as process:
        until(lambda: [job.state for job in left()] == ["failed"])
        process.terminate()
        ends_well(process)
    assert "Traceback" not in text_of("output")


def test_a_job_can_use_a_pool_and_fork():
    push("a", "b")
    said = drain("""
        def do(job):
            with multiprocessing.Pool(1) as pool:
                pool.apply_async(hang_in_c)
            if child := os.fork():
                note(os.waitpid(child, 0)[1])
    """)
    assert (said, left()) == (["0", "0"], [])


def test_a_child_is_replaced_after_its_jobs_and_takes_none_in_advance():
    push(*"abcde")
    said = drain("def do(job): note(os.getpid(), job.attempts)", max_jobs_per_process=2)
    assert [said.count(each) for each in said] == [2, 2, 2, 2, 1]
    assert all(each.endswith(" 1") for each in said)


def test_a_thread_that_a_job_has_left_does_not_keep_its_child():
    push("a")
    drain("""
        import stonelog._worker.process
        stonelog._worker.process.EXIT_SECONDS = 0.1
        def do(job): threading.Thread(target=time.sleep, args=[600]).start()
    """)
    assert "has not ended" in text_of("output")
    assert left() == []


def test_queues_take_turns_and_waiting_costs_no_attempt():
    push(*"aaaa")
    push(*"bb", name="other")
    with worker(NOTE_DATA, names=["jobs", "other"]), shared() as jobs, shared("other") as other:
        assert noted(6) == [f"{x} 1" for x in "ababaa"]
        for count in range(8, 30, 2):
            other.push(b"b")
            jobs.push(b"a")
            assert set(noted(count)) == {"a 1", "b 1"}


@pytest.mark.parametrize("method", ["fork", "forkserver"])
def test_a_job_that_kills_its_child_is_set_aside_and_its_helpers_end(method):
    push("bad", "good", max_attempts=2)
    code = """
        def do(job):
            if job.data == b"bad":
                helper = os.fork() or time.sleep(600)
                note(helper)
                os.kill(os.getpid(), signal.SIGKILL)
    """
    with worker(code, method=method):
        until(lambda: [(job.data, job.state) for job in left()] == [(b"bad", "failed")])
        until(lambda: all(map(is_dead, noted(2))))
        logged("has ended with signal 9")


def test_a_late_job_dies_before_it_runs_again_and_is_no_crash():
    # Five crashes would set it aside.
    push("a", time_limit=0.3, backoff=(0.001, 0.001))
    code = """
        def do(job):
            earlier = [line.split()[0] for line in notes()]
            note(os.getpid(), subprocess.Popen(["sleep", "600"]).pid, all(map(is_dead, earlier)))
            hang_in_c()
    """
    with worker(code, processes=2):
        attempts = [line.split() for line in noted(7)]
        assert {is_alone for *_, is_alone in attempts} == {"True"}
        until(lambda: all(is_dead(helper) for _, helper, _ in attempts))
    assert "job 0 of Queue('jobs') has exceeded its time limit of 0.3 s" in text_of("output")


def test_a_late_child_that_owns_the_queue_is_no_crash_either():
    push("a", time_limit=2, max_attempts=1)
    assert drain(AS_OWNER.format(then="hang_in_c()")) == ["True"]
    [job] = left()
    assert (job.state, job.attempts) == ("failed", 1)
    assert "time limit" in job.reason


NOT_SEIZABLE = {"after its own ack": "def do(job): job.ack(), hang_in_c()"}
if os.environ.get("STONELOG_FULL"):
    NOT_SEIZABLE["as a frozen owner"] = AS_OWNER.format(then="signal.raise_signal(signal.SIGSTOP)")
    NOT_SEIZABLE["after a long Ctrl-Z"] = """
        def do(job):
            os.kill(os.getppid(), signal.SIGTSTP)
            until(lambda: queues[0].stats().failed)
            os.kill(os.getppid(), signal.SIGCONT)
            hang_in_c()
    """


@pytest.mark.parametrize("case", NOT_SEIZABLE)
def test_a_late_job_is_killed_even_if_the_parent_cannot_take_it_over(case):
    push("a", time_limit=1, max_attempts=1)
    drain(NOT_SEIZABLE[case])
    assert "has exceeded its time limit" in text_of("output")


def test_extend_postpones_the_kill():
    push("a", time_limit=3, max_attempts=1)
    said = drain("""
        def do(job):
            for _ in range(35):
                time.sleep(0.1)
                job.extend()
            note("done")
    """)
    assert (said, left()) == (["done"], [])


@pytest.mark.parametrize("method", ["fork", "forkserver"])
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_to_the_group_lets_the_running_jobs_end(number, method):
    push("a", "b", "c")
    with worker(WAIT_FOR_GO, method=method, processes=2) as process:
        noted(2)
        os.killpg(process.pid, number)
        logged("A second signal")
        go()
        ends_well(process)
    assert [(job.data, job.attempts) for job in left()] == [(b"c", 0)]


def test_a_signal_that_comes_twice_at_once_is_one_signal():
    push("a", "b")
    with worker(WAIT_FOR_GO + SIGNAL_TWICE) as process:
        logged("A second signal")
        go()
        ends_well(process)
    assert [(job.data, job.attempts) for job in left()] == [(b"b", 0)]


def test_gnu_timeout_lets_the_running_jobs_end():
    push("a", "b")
    with worker(WAIT_FOR_GO, prefix=["timeout", "--preserve-status", "600"]) as process:
        noted(1)
        # That is how its time ends.
        process.send_signal(signal.SIGALRM)
        logged("A second signal")
        go()
        ends_well(process)
    assert [(job.data, job.attempts) for job in left()] == [(b"b", 0)]


def test_a_child_that_dies_after_its_fork_server_lets_the_worker_end():
    push("a")
    with worker(WAIT_FOR_GO, method="forkserver") as process:
        [child] = noted(1)
        os.killpg(process.pid, signal.SIGTERM)
        logged("A second signal")
        os.kill(int(child), signal.SIGKILL)
        ends_well(process)
    assert [job.state for job in left()] == ["waiting"]


@pytest.mark.parametrize("method", ["fork", "forkserver"])
def test_a_second_signal_kills_them(method):
    push("a")
    with worker(HANG_WITH_HELPER, method=method) as process:
        [ids] = noted(1)
        os.killpg(process.pid, signal.SIGTERM)
        logged("A second signal")
        process.terminate()
        assert process.wait(PATIENCE) == 128 + signal.SIGTERM
    until(lambda: all(map(is_dead, ids.split())))
    assert [job.state for job in left()] == ["waiting"]


@all_methods
def test_the_children_die_with_their_parent(method):
    push("a", "b")
    with worker(HANG_WITH_HELPER, method=method, processes=3) as process:
        ids = [*" ".join(noted(2)).split(), *children_of(process)]
        process.kill()
        until(lambda: all(map(is_dead, ids)))


def test_the_children_die_with_their_parent_although_it_has_forked_another_process():
    push("a")
    code = """
        def fork_when_told(signal_number, frame):
            if os.fork() == 0:
                note(os.getpid())
                while not os.path.exists("go"):
                    time.sleep(0.02)
                os._exit(0)
        signal.signal(signal.SIGUSR1, fork_when_told)
        def do(job):
            note(os.getpid())
            signal.pause()
    """
    with worker(code) as process:
        [child] = noted(1)
        process.send_signal(signal.SIGUSR1)
        _, other = noted(2)
        process.kill()
        try:
            until(lambda: is_dead(child))
            assert not is_dead(other)
        finally:
            go()


def test_ctrl_z_stops_the_takes_and_no_push():
    push("a")
    code = textwrap.dedent(WAIT_FOR_GO) + "pushed_to = stonelog.Queue('other', shared=True)"
    with worker(code) as process:
        [child] = noted(1)
        os.killpg(process.pid, signal.SIGTSTP)
        until(lambda: state_of(process.pid) == "T")
        push("b")
        push("x", name="other")
        go()
        until(lambda: is_dead(child))
        assert [(job.data, job.attempts) for job in left()] == [(b"b", 0)]
        os.killpg(process.pid, signal.SIGCONT)
        until(lambda: not left())


def test_a_job_that_reads_the_terminal_does_not_freeze():
    push("a")
    in_terminal = [sys.executable, "-c", "import pty, sys; pty.spawn(sys.argv[1:])"]
    code = "def do(job): note(subprocess.run(['cat', '/dev/tty']).returncode)"
    assert drain(code, prefix=in_terminal) == ["1"]


def test_a_frozen_owner_stops_neither_the_worker_nor_its_other_queue():
    code = "import signal, stonelog; queue = stonelog.Queue('jobs', shared=True); print('owns')"
    with running([sys.executable, "-uc", f"{code}; signal.pause()"]) as frozen:
        logged("owns")
        push("a")
        with worker(NOTE_DATA, names=["jobs", "other"]) as process:
            until(lambda: not left())
            frozen.send_signal(signal.SIGSTOP)
            until(lambda: state_of(frozen.pid) == "T")
            push(*"b" * 50, name="other")
            assert noted(51)[1:] == ["b 1"] * 50
            logged("gets no job, and waits")
            frozen.send_signal(signal.SIGCONT)
            push("c")
            assert noted(52)[-1] == "c 1"
            process.terminate()
            ends_well(process)


@pytest.mark.parametrize("method, is_resumed", [("forkserver", True), ("spawn", False)])
def test_a_new_child_waits_for_a_frozen_owner(method, is_resumed):
    with owner("jobs") as frozen, worker("def do(job): note(os.getpid())", method=method) as process:
        push("a")
        until(lambda: not left())
        freeze(frozen)
        os.kill(int(notes()[0]), signal.SIGKILL)
        logged(f"process {frozen.pid},")
        assert "gets no job, and waits" in text_of("output")
        if is_resumed:
            frozen.send_signal(signal.SIGCONT)
            push("b")
            noted(2)
        process.terminate()
        ends_well(process)
    assert "Traceback" not in text_of("output")


def test_it_outlives_a_queue_that_is_full_of_failed_jobs():
    push(*"a" * 101, max_tracked_jobs=100)
    with worker("def do(job): job.set_aside('no'), note(job.id)"), shared() as queue:
        logged("gets no job, and waits")
        queue.discard_failed(range(50))
        assert noted(101)[-1] == "100"


def test_it_drains_a_full_disk_with_new_children():
    if not can_mount():
        assert "mounts" in os.environ.get("STONELOG_MAY_SKIP", "mounts")
        pytest.skip("it needs a mount namespace")
    os.mkdir("small")
    code = """
        with stonelog.Queue("small/jobs", shared=True) as queue:
            queue.push_batch([bytes(1000)] * 200)
        subprocess.run("cat /dev/zero > small/ballast", shell=True)
        def do(job): note(job.id)
    """
    mount = 'mount -t tmpfs -o size=16m none small && exec "$@"'
    prefix = ["unshare", "--mount", "--map-root-user", "sh", "-c", mount, "sh"]
    said = drain(code, names=["small/jobs"], prefix=prefix, processes=2, max_jobs_per_process=20)
    assert sorted(map(int, said)) == list(range(200))
    assert "No space left" in text_of("output")


def test_it_raises_if_the_directory_is_gone():
    push("a")
    with worker("def do(job): os.rename('jobs', 'gone')", max_jobs_per_process=1) as process:
        assert process.wait(PATIENCE) == 1
    assert "stonelog.DiskError" in text_of("output")


def test_a_waiting_worker_raises_if_its_queue_is_deleted_and_created_again():
    push("a")
    with worker(NOTE_DATA, names=["jobs", "other"], processes=2) as process:
        noted(1)
        delete("jobs")
        push("b")
        assert process.wait(PATIENCE) == 1
    assert re.search("stonelog.DiskError.*jobs.*deleted while it was open", text_of("output"))


@all_methods
def test_no_new_child_opens_the_queue_that_has_replaced_the_first(method):
    push("a")
    with worker(WAIT_FOR_GO, method=method) as process:
        [child] = noted(1)
        os.rename("jobs", "old")
        push("b")
        os.kill(int(child), signal.SIGKILL)
        assert process.wait(PATIENCE) == 1
    assert "another has its place" in text_of("output") and len(notes()) == 1


@all_methods
def test_new_children_go_on_when_the_release_with_the_link_is_deleted(method):
    push("a")
    os.mkdir("release")
    os.symlink("../jobs", "release/jobs")
    with worker(NOTE_DATA, ["release/jobs"], method, max_jobs_per_process=1) as process:
        noted(1)
        delete("release")
        for job in "bcd":
            push(job)
        assert noted(4) == ["a 1", "b 1", "c 1", "d 1"]
        process.terminate()
        ends_well(process)
    assert not os.path.exists("release")


@pytest.mark.parametrize("names", [["jobs"], ["jobs", "other"]])
def test_an_idle_worker_wakes_no_thread_between_its_looks_at_the_directory(names):
    push("a", time_limit=0.5)

    def sleeps(ids):
        def switches():
            files = [file for each in ids for file in Path(f"/proc/{each}").glob("task/*/status")]
            return [re.findall(r"ctxt_switches:.*", file.read_text()) for file in files]

        try:
            before = switches()
            time.sleep(1.2)
            return switches() == before
        except OSError:
            return False

    with worker(NOTE_DATA, names=names, processes=2) as process:
        noted(1)
        until(lambda: sleeps([process.pid, *children_of(process)]))
        process.terminate()
        ends_well(process)


def test_a_child_that_dies_at_its_start_comes_again_after_pauses():
    code = """
        do = print
        os.register_at_fork(after_in_child=lambda: (note(time.monotonic()), os._exit(3)))
    """
    with worker(code, until_idle=True) as process:
        assert process.wait(PATIENCE) == 1
    first, *_, last = map(float, notes())
    # A slow machine can only make this longer.
    assert last - first >= 1.5
    assert "exit status 3 before its first job. The worker gives up" in text_of("output")


def test_wrong_arguments_fail_before_any_child_starts(queue):
    with shared() as jobs, ThreadPoolExecutor() as pool:
        for call, text in [
            (lambda: stonelog.work(queue, print), "shared=True"),
            (lambda: stonelog.work([], print), "at least one"),
            (lambda: stonelog.work("jobs", print), "not str"),
            (lambda: stonelog.work(jobs, None), "needs a function"),
            (lambda: stonelog.work(jobs, lambda job: (yield)), "generator"),
            (lambda: stonelog.work(jobs, print, processes=0), "processes is 0"),
            (lambda: stonelog.work(jobs, print, processes="2"), "must be an int"),
            (lambda: stonelog.work(jobs, print, max_jobs_per_process=0), "1 or more"),
            (lambda: pool.submit(stonelog.work, jobs, print).result(), "main thread"),
            (lambda: (jobs.stop(), stonelog.work(jobs, print)), "is stopped"),
        ]:
            with pytest.raises((stonelog.Error, TypeError), match=text):
                call()
    with worker("do = lambda job: None", method="spawn") as process:
        assert process.wait(PATIENCE) == 1
    assert "Define it at the top of a module" in text_of("output")


def test_it_leaves_the_program_as_it_was():
    said = run("""
        import os, signal, sys
        print({"django", "multiprocessing"} & set(sys.modules))
        signal.signal(signal.SIGTERM, print)
        queue = stonelog.Queue("jobs", shared=True)
        for _ in range(2):
            queue.push(b"a")
            stonelog.work(queue, repr, until_idle=True)
            print(len(queue), signal.getsignal(signal.SIGTERM) is print, signal.set_wakeup_fd(-1))
    """)
    assert said == "set()\n0 True -1\n0 True -1\n"
