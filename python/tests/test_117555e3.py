"""Guards what the Python API gained after 993eb8ce, up to 117555e3. Never edit this file.

The definitions below have the released signatures. A later release may add optional parameters.
"""

import asyncio
import inspect
import os
import subprocess
import sys
from datetime import timedelta
from pathlib import Path

import pytest
from test_754884cf import check_signature

import stonelog

only_linux = pytest.mark.skipif(sys.platform != "linux", reason="the workers need Linux")
# Only a hang takes this long.
PATIENCE = 120


def unpack(program):
    """Fills the current directory with a program of the release, and its data. See data.rs."""
    golden = Path(__file__).parents[2] / "tests/releases/117555e3-tasks.files"
    file = None
    for line in golden.read_text().splitlines():
        name, _, rest = line.partition(" ")
        if not name and file:
            position, digits = rest.split()
            with file.open("r+b") as opened:
                opened.seek(int(position))
                opened.write(bytes.fromhex(digits))
        elif not name.startswith(f"{program}/"):
            file = None
        elif name.endswith("/"):
            Path(name).relative_to(program).mkdir(exist_ok=True)
        else:
            file = Path(name).relative_to(program)
            file.touch()
            os.truncate(file, int(rest))


def python(*arguments, **options):
    """Runs a program, which must end well. Returns its output."""
    command = [sys.executable, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, **options)
    assert done.returncode == 0, done.stderr
    return done.stdout


def end_delays(directory):
    """What is still delayed depends on today's date."""
    with stonelog.Queue(directory, shared=True, create=False) as queue:
        queue.run_now([job.id for job in queue.jobs("delayed")])


class Queue:
    def push(self, job, *, delay=0, priority=0, key=None, timeout=None): ...
    async def push_async(self, job, *, delay=0, priority=0, key=None, timeout=None): ...
    def push_batch(self, jobs, *, delay=0, priority=0, timeout=None): ...
    async def push_batch_async(self, jobs, *, delay=0, priority=0, timeout=None): ...
    def batches(self, max_jobs, *, max_bytes=None, borrow=False): ...
    def batches_async(self, max_jobs, *, max_bytes=None, borrow=False): ...
    def run_now(self, ids): ...
    async def run_now_async(self, ids): ...
    async def stats_async(self): ...


def work(queues, function, *, processes=1, max_jobs_per_process=None, until_idle=False): ...


def test_each_released_call_fits():
    for name, method in inspect.getmembers(Queue, inspect.isfunction):
        check_signature(method, getattr(stonelog.Queue, name))
    check_signature(work, stonelog.work)
    assert {"Pushed", "work"} <= set(stonelog.__all__)


def test_the_new_fields_follow_the_old_ones():
    job = "id state attempts data pushed_at due_at failed_at reason priority key process_id taken_at"
    stats = "waiting delayed running failed dropped lost uncounted_losses oldest oldest_due taking_processes"
    for kind, words in (stonelog.JobInfo, job), (stonelog.QueueStats, stats):
        fields = words.split()
        assert [getattr(kind(*fields), field) for field in fields] == fields


@pytest.mark.parametrize("shared", [False, True])
def test_a_program_uses_priorities_keys_and_long_delays(tmp_path, shared):
    with stonelog.Queue(tmp_path / "q", shared=shared, max_tracked_jobs=200_000) as queue:
        queue.push_batch([b"low"], priority=-128)
        queue.push(b"plain")
        first = queue.push(b"reminder", delay=timedelta(days=3650), priority=127, key="ä")
        second = queue.push(b"again", key="ä".encode())
        assert isinstance(first, stonelog.Pushed) and isinstance(first, int)
        assert (first, first.is_new, second, second.is_new) == (2, True, 2, False)
        reminder = queue.job(first)
        assert (reminder.state, reminder.priority, reminder.key) == ("delayed", 127, "ä".encode())
        assert asyncio.run(queue.job_async(first)) == reminder
        assert isinstance(queue.stats().oldest_due, timedelta)

        assert queue.run_now([first]) == 1
        for jobs in queue.batches(9):
            with jobs:
                assert [job.data for job in jobs] == [b"reminder", b"plain", b"low"]
                running = queue.job(first)
                assert running.process_id == os.getpid() and running.taken_at is not None
                assert asyncio.run(queue.stats_async()).taking_processes == 1
            queue.stop()
        assert queue.job(first) is None


def test_a_worker_notices_a_wrong_path(tmp_path):
    with pytest.raises(stonelog.Error):
        stonelog.Queue(tmp_path / "q", create=False)
    assert not (tmp_path / "q").exists()


@only_linux
def test_none_brings_back_a_default(tmp_path):
    stonelog.Queue(tmp_path / "q", shared=True, max_attempts=1, max_tracked_jobs=100).close()
    defaults = {"max_attempts": None, "when_full": None, "max_tracked_jobs": None}
    with stonelog.Queue(tmp_path / "q", shared=True, **defaults) as queue:
        queue.push(b"a")
        queue.push_batch([b"later"] * 200, delay=86400)
        for _ in range(5):
            queue.take(0).fail("down")
        assert queue.stats().failed == 1


WORKER = """
import stonelog

def run(job):
    if job.data == b"fails":
        raise KeyError("anna")
    if job.data == b"nonsense":
        job.set_aside("no order")

if __name__ == "__main__":
    queues = [stonelog.Queue(name, shared=True, max_attempts=1) for name in "ab"]
    queues[0].push_batch([b"works", b"fails"])
    queues[1].push_batch([b"nonsense", b"works"])
    stonelog.work(queues, run, processes=2, max_jobs_per_process=2, until_idle=True)
"""


@only_linux
def test_the_worker_ends_each_job_as_its_function_says(tmp_path):
    (tmp_path / "worker.py").write_text(WORKER)
    python("worker.py", cwd=tmp_path)
    for name, reason in ("a", "KeyError: 'anna'"), ("b", "no order"):
        with stonelog.Queue(tmp_path / name, shared=True) as queue:
            (job,) = queue.jobs()
            assert job.state == "failed" and reason in job.reason
