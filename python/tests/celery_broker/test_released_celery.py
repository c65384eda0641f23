"""The broker's directories of each release work. `tests/releases/make-tasks` wrote the data."""

import json
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest
from conftest import PATIENCE
from test_released import STORED_TASKS, end_delays, only_linux, python, unpack

import stonelog

pytestmark = only_linux


@pytest.fixture(params=STORED_TASKS)
def golden_directory(request, monkeypatch):
    # Celery prefers these variables to the program's settings.
    for name in [name for name in os.environ if name.startswith(("CELERY", "DJANGO"))]:
        monkeypatch.delenv(name)
    unpack(request.param, "celery")


def jobs_in(directory):
    with stonelog.Queue(directory, shared=True, create=False) as queue:
        return list(queue.jobs())


def notes():
    return Path("notes").read_text().splitlines()


# It knows no queue, so only the stored binding can route its task.
SENDER = """
import celery, kombu, os, stonelog.celery
app = celery.Celery(broker=f"stonelog://{os.getcwd()}/broker")
route = {"exchange": kombu.Exchange("mails", "topic"), "routing_key": "eu.paris", "declare": []}
app.send_task("shop.note", ["routed"], **route)
"""


def test_a_worker_runs_the_tasks_of_the_release(golden_directory):
    end_delays("broker/celery")
    python("-c", SENDER)
    expected = ["done", "urgent", "crashed", "compressed", "first", "second", "low", "mail", "routed"]
    flags = "--pool=solo", "--prefetch-multiplier=1", "--without-mingle"
    with subprocess.Popen([sys.executable, "-m", "celery", "-A", "shop", "worker", *flags]) as worker:
        try:
            deadline = time.monotonic() + PATIENCE
            while len(notes()) < len(expected):
                assert worker.poll() is None and time.monotonic() < deadline, notes()
                time.sleep(0.05)
            worker.terminate()
            assert worker.wait(PATIENCE) == 0
        finally:
            worker.kill()
    assert sorted(notes()) == sorted(expected)
    assert notes().index("urgent") < notes().index("compressed") < notes().index("low")
    (unknown,) = jobs_in("broker/celery")
    assert (unknown.state, json.loads(unknown.data)["task"]) == ("failed", "shop.unknown")


MOVER = """
import celery, os, stonelog.celery
from stonelog.celery import Transport, move_tasks
app = celery.Celery(broker=f"stonelog://{os.getcwd()}/new")
assert isinstance(app.connection().transport, Transport)
print(move_tasks(old_url=f"stonelog://{os.getcwd()}/broker", app=app))
"""


def test_the_tasks_of_the_release_move_to_another_broker(golden_directory):
    (reminder,) = jobs_in("broker/later")
    assert reminder.key == b"reminder/0"
    assert python("-c", MOVER) == "7\n"

    (moved,) = jobs_in("new/later")
    before, after = (json.loads(job.data)["headers"] for job in (reminder, moved))
    assert (after["id"], after["eta"]) == ("reminder", before["eta"])
    assert sorted(job.priority for job in jobs_in("new/celery")) == [-5, 0, 0, 0, 9]
    assert len(jobs_in("new/%45u%20%4Dails")) == 1
    assert [job.state for job in jobs_in("broker/celery")] == ["failed"]
