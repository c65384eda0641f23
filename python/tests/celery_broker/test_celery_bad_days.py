"""Real workers through kills, a frozen owner and a full disk."""

import os
import signal
import subprocess
from pathlib import Path

import pytest
from celery_rig import IS_FULL, freeze, kill, notes, shop_fixture, until  # noqa: F401
from kombu.exceptions import OperationalError


def test_kills_lose_no_task_and_cost_no_attempt(shop):
    worker = shop.worker()  # the first owner
    for number in range(100):
        if number in (10, 40, 70):
            shop.send("hold", f"gate{number}")
            shop.send("hold", f"gate{number}")
        shop.send("note", number)
    for gate in ("gate10", "gate40", "gate70"):
        until(lambda gate=gate: notes().count(f"start {gate}") == 2)
        until(lambda: shop.counts()["running"] == 8)
        kill(worker)
        until(lambda: "running" not in shop.counts())
        assert {job.attempts for job in shop.queues.open("celery").jobs()} == {0}
        Path(gate).touch()
        worker = shop.worker()
    until(lambda: shop.counts() == {})
    assert set(notes()) >= {*map(str, range(100)), "end gate10", "end gate40", "end gate70"}


def test_the_task_of_a_killed_worker_comes_again_although_its_child_lives(shop):
    first = shop.worker()
    shop.send("hold", "gate")
    until(notes)
    os.kill(first.pid, signal.SIGKILL)
    until(lambda: shop.counts() == {"waiting": 1})


def test_an_early_acknowledgement_arrives_while_the_task_runs(shop):
    shop.send("hold", "gate")
    shop.worker(task_acks_late=False)
    until(lambda: (notes(), shop.counts()) == (["start gate"], {}))


def test_a_busy_worker_takes_nothing_from_its_other_queue(shop):
    shop.worker("-Psolo", "-c1", "--prefetch-multiplier=1", "-Qcelery,mails")
    shop.send("hold", "gate")
    until(notes)
    shop.send("note", "mail", queue="mails")
    assert shop.counts("mails") == {"waiting": 1}
    Path("gate").touch()
    until(lambda: "mail" in notes())


@pytest.mark.skipif(not IS_FULL, reason="Celery takes 5 s to notice each death")
def test_tasks_that_kill_their_process_starve_no_other(shop):
    shop.send("poison")
    shop.send("note", "healthy")
    shop.worker("-c1", "--prefetch-multiplier=1")
    until(notes)
    assert "failed" not in shop.counts()


@pytest.mark.parametrize("ending", [signal.SIGKILL, *([signal.SIGCONT] if IS_FULL else [])])
def test_a_worker_keeps_its_tasks_while_the_owner_is_frozen(shop, ending):
    owner = shop.owner("celery")
    for name in ("long", "short"):
        shop.send("hold", name)
    worker = shop.worker("--prefetch-multiplier=1", "-Qcelery,mails")
    until(lambda: len(notes()) == 2)

    freeze(owner)
    Path("short").touch()
    until(lambda: len(shop.inspect().active()["one@shop"]) == 1)
    with pytest.raises(OperationalError, match="answer"):
        shop.send("note", "unanswered")
    until(lambda: "gets no task from 'celery', and waits" in worker.output())
    shop.send("note", "another queue", queue="mails")
    until(lambda: "another queue" in notes())

    owner.send_signal(ending)
    shop.send("note", "afterwards")
    until(lambda: "afterwards" in notes())
    Path("long").touch()
    until(lambda: shop.counts() == {})
    assert (notes().count("start long"), notes().count("start short")) == (1, 1)
    assert notes().count("unanswered") <= 1
    assert worker.output().count("Connected to") == 1


@pytest.fixture
def small_disk(shop):
    disk = shop.directory.parent
    disk.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", "size=24m", "tmpfs", disk]
    if subprocess.run(mount, capture_output=True).returncode != 0:
        assert "mounts" in os.environ.get("STONELOG_MAY_SKIP", "mounts")
        pytest.skip("this user cannot mount")
    yield disk
    try:
        shop.close()
    finally:
        subprocess.run(["umount", "--lazy", disk], check=True)


def test_a_full_disk_refuses_tasks_and_a_new_worker_still_runs_the_others(shop, small_disk):
    def fill():
        with pytest.raises(OSError), (small_disk / "filler").open("ab", buffering=0) as filler:
            while True:
                filler.write(bytes(1 << 20))

    accepted = [shop.send("note", "first")]
    fill()
    with pytest.raises(OperationalError, match="(?i)space"):
        while True:
            accepted.append(shop.send("note", "x" * 50_000))
    fill()
    worker = shop.worker("--task-events", mingle=True)
    until(lambda: shop.counts() == {})
    assert len(notes()) == len(accepted)
    assert "gets no commands" in worker.output()

    (small_disk / "filler").unlink()
    until(lambda: shop.app.control.ping(limit=1))
    shop.send("note", "last")
    until(lambda: "last" in notes())
