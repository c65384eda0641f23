"""Ctrl-Z of a worker, and the kill of only its main process."""

import os
import signal
import sys
from pathlib import Path

import celery
import pytest
from celery_rig import IS_FULL, living_members, notes, shop_fixture, stop, until  # noqa: F401

POOLS = ["prefork", "solo", "gevent", *(["threads", "eventlet"] if IS_FULL else [])]


def press_ctrl_z(worker):
    os.killpg(worker.pid, signal.SIGTSTP)
    _, status = os.waitpid(worker.pid, os.WUNTRACED)
    assert os.WIFSTOPPED(status)


@pytest.mark.parametrize("pool", POOLS)
def test_a_suspended_worker_has_handed_its_queue_over_and_takes_it_back(shop, pool):
    shop.is_job = True
    worker = shop.worker("-c2", "-P", pool)
    for name in ("first", "second"):
        shop.send("hold", name)
        until(lambda name=name: f"start {name}" in notes() and shop.owner_process() == worker.pid)
        press_ctrl_z(worker)
        shop.send("note", f"after {name}")
        assert shop.counts() == {"running": 1, "waiting": 1}
        os.killpg(worker.pid, signal.SIGCONT)
        Path(name).touch()
        until(lambda: shop.counts() == {})
    stop(worker)
    steps = [f"{step} {name}" for step in ("after", "end", "start") for name in ("first", "second")]
    assert sorted(notes()) == steps


@pytest.mark.parametrize("start_method", ["fork", *(["spawn"] if celery.VERSION >= (5, 7) else [])])
def test_a_child_that_serves_a_queue_goes_on_after_ctrl_z(shop, start_method):
    shop.is_job = True
    worker = shop.worker("-c1", worker_pool_start_method=start_method)
    shop.send("scatter", 1)
    until(lambda: "scattered" in notes())
    assert shop.owner_process("mails") not in (0, worker.pid, os.getpid())
    press_ctrl_z(worker)
    shop.send("note", "meanwhile", queue="mails")
    assert shop.counts("mails") == {"waiting": 2}


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux kills orphans")
def test_neither_the_pool_nor_beat_outlives_a_killed_worker(shop):
    tick = {"task": "note", "schedule": 0.3, "args": ["tick"]}
    worker = shop.worker("--beat", beat_schedule={"tick": tick})
    shop.send("hold", "never")
    until(lambda: {"tick", "start never"} <= set(notes()))
    assert len(living_members(worker)) == 4
    os.kill(worker.pid, signal.SIGKILL)
    until(lambda: not living_members(worker))
