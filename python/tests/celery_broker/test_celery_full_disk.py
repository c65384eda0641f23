"""Real workers on a full disk. No chain ends there, and the backlog shrinks."""

import faulthandler
import os
import subprocess
import sys
import time
from pathlib import Path

import celery
import kombu
import pytest
from celery_rig import IS_FULL, kill, notes, shop_fixture, until  # noqa: F401
from conftest import PATIENCE
from kombu.exceptions import OperationalError

# Celery does not close its connections to SQLite.
pytestmark = pytest.mark.filterwarnings("ignore::ResourceWarning")

KEPT = "keeps the messages that it cannot store yet"
# More than a queue has in store when the disk fills.
LARGE = 1 << 20
POOLS = ["prefork", *(["threads", "solo", "gevent", "eventlet"] if IS_FULL else [])]


class Disk:
    def __init__(self, path):
        self._filler = path / "filler"

    def fill(self):
        with pytest.raises(OSError), self._filler.open("ab", buffering=0) as filler:
            while True:
                filler.write(bytes(1 << 20))

    def leave(self, free_bytes):
        self.fill()
        os.truncate(self._filler, self._filler.stat().st_size - free_bytes)

    def free(self):
        self._filler.unlink()


@pytest.fixture
def disk(shop):
    path = shop.directory.parent
    path.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", "size=24m", "tmpfs", path]
    if subprocess.run(mount, capture_output=True).returncode != 0:
        assert "mounts" in os.environ.get("STONELOG_MAY_SKIP", "mounts")
        pytest.skip("this user cannot mount")
    yield Disk(path)
    try:
        shop.close()
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


def chain(shop, name, result_bytes=LARGE, argument="", **options_of_b):
    step = shop.app.tasks["step"]
    return step.s(argument, f"a {name}", result_bytes) | step.s(f"b {name}").set(**options_of_b)


def worker_on_full_disk(shop, disk, *arguments):
    """Send `hold("gate")` first. The disk fills only after the handover, which frees some space."""
    worker = shop.worker("-c1", *arguments)
    until(lambda: "start gate" in notes() and shop.owner_process() == worker.pid)
    disk.fill()
    Path("gate").touch()
    return worker


def steps_of(names):
    return sorted(f"{step} {name}" for name in names for step in "ab")


def test_a_full_disk_refuses_tasks_and_a_new_worker_still_runs_the_others(shop, disk):
    accepted = [shop.send("note", "x" * 50_000) for _ in range(20)]
    disk.fill()
    with pytest.raises(OperationalError, match="Free some space"):
        shop.send("note", "refused")
    worker = shop.worker("--task-events", mingle=True)
    until(lambda: shop.counts() == {})
    assert len(notes()) == len(accepted)
    assert "gets no commands" in worker.output()

    disk.free()
    until(lambda: shop.app.control.ping(limit=1))
    shop.send("note", "last")
    until(lambda: "last" in notes())


@pytest.mark.parametrize("pool", POOLS)
def test_chains_retries_chords_and_links_go_on_when_space_returns(shop, disk, tmp_path, pool):
    shop.configure(result_backend=f"db+sqlite:///{tmp_path}/results.db?timeout={PATIENCE}")
    assert shop.app.AsyncResult("creates the tables").state == "PENDING"
    step, add = shop.app.tasks["step"], shop.app.tasks["add"]
    for number in range(10):
        chain(shop, number).delay()
    step.apply_async(("", "a link", LARGE), link=step.s("b link"))
    retried = shop.send("swell", "", LARGE)
    chord = celery.chord([step.s("part"), add.si(1, 2)], step.s("end"))
    (step.s("", "chord", LARGE) | chord).delay()
    shop.send("note", "behind")
    disk.fill()

    worker = shop.worker("-P", pool)
    until(lambda: "behind" in notes() and KEPT in worker.output())
    assert retried.state != "SUCCESS"
    disk.free()
    until(lambda: "end" in notes() and shop.counts() == {})
    others = ["behind", "chord", "end", "part"]
    assert sorted(notes()) == [*steps_of([*range(10), "link"]), *others]
    assert retried.get(PATIENCE) == LARGE
    assert "Traceback" not in worker.output()


MORE_CHAINS = [(100_000, 300_000, "celery"), (100_000, 300_000, "mails"), (0, 0, "celery")]
CHAINS = [(200_000, 200_000, "celery"), *(MORE_CHAINS if IS_FULL else [])]


@pytest.mark.parametrize("bytes_of_a, bytes_of_b, queue_of_b", CHAINS)
def test_chains_that_have_filled_the_disk_empty_it(shop, disk, bytes_of_a, bytes_of_b, queue_of_b):
    sent = 0
    with pytest.raises(OperationalError, match="Free some space"):
        while True:
            chain(shop, sent, bytes_of_b, "x" * bytes_of_a, queue=queue_of_b).delay()
            sent += 1
    assert sent > 50
    shop.worker("-Qcelery,mails")
    for count in range(0, 2 * sent, 500):
        # Each part gets the time of a whole test.
        faulthandler.dump_traceback_later(2 * PATIENCE, exit=True, file=sys.__stderr__)
        until(lambda count=count: len(notes()) > count)
    until(lambda: shop.counts() == shop.counts("mails") == {})
    assert sorted(notes()) == steps_of(range(sent))


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_task_ends_only_when_its_successor_is_stored(shop, disk, is_killed):
    """The successor also needs a new queue, and a new binding."""
    shop.configure(has_topic_queue=True)
    chain(shop, 1, queue="mails", routing_key="mail.new").delay()
    disk.fill()
    worker = shop.worker("-Qcelery")
    until(lambda: "succeeded" in worker.output() and KEPT in worker.output())
    assert shop.counts() == {"running": 1}
    if is_killed:
        kill(worker)
    disk.free()
    if is_killed:
        shop.worker("-Qcelery", "-Psolo")
    until(lambda: shop.counts() == {})
    assert (notes(), shop.counts("mails")) == (["a 1"] * (1 + is_killed), {"waiting": 1})
    with kombu.Connection(shop.url) as connection:
        until(lambda: ("mails", "shop", "mail.#") in connection.default_channel.list_bindings())


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_a_thread_of_a_task_may_use_the_room_of_the_workers(shop, disk, pool):
    shop.send("scatter", 1)
    assert shop.counts("mails") == {}
    disk.leave(2 << 20)
    with pytest.raises(OperationalError, match="Free some space"):
        shop.send("note", "refused")
    worker = shop.worker("-c1", "-P", pool)
    until(lambda: shop.counts() == {})
    assert (notes(), shop.counts("mails")) == (["scattered"], {"waiting": 1})
    assert KEPT not in worker.output()


@pytest.mark.parametrize("pool", ["prefork", "threads", "eventlet"])
def test_a_task_ends_only_when_the_messages_of_its_threads_are_stored(shop, disk, pool):
    shop.send("hold", "gate")
    shop.send("scatter", 3 * LARGE)
    shop.send("note", "behind")
    assert shop.counts("mails") == {}
    worker = worker_on_full_disk(shop, disk, "-P", pool)
    until(lambda: "behind" in notes() and shop.counts() in ({}, {"running": 1}))
    assert (notes()[2:], shop.counts()) == (["scattered", "behind"], {"running": 1})
    worker.terminate()
    until(lambda: "this worker cannot stop" in worker.output() or worker.poll() is not None)
    assert worker.poll() is None
    disk.free()
    assert worker.wait(PATIENCE) == 0
    assert shop.counts("mails") == {"waiting": 1}


def test_a_task_that_is_acknowledged_early_succeeds_only_after_its_sends(shop, disk):
    shop.configure(result_backend="rpc://")
    chain(shop, 1).delay()
    # An empty queue would free its store, and the message would then fit into a file.
    shop.send("note", "behind")
    disk.fill()
    worker = shop.worker("-c1", task_acks_late=False)
    until(lambda: KEPT in worker.output())
    worker.terminate()
    until(lambda: "Warm shutdown" in worker.output())
    assert "succeeded" not in worker.output()
    disk.free()
    assert worker.wait(PATIENCE) == 0
    assert shop.counts() == {"waiting": 2}
    assert "Traceback" not in worker.output()


def test_a_worker_with_a_full_outbox_takes_no_more_tasks(shop, disk):
    for number in range(8):
        chain(shop, number).delay()
    disk.fill()
    worker = shop.worker("-Psolo", "-c1", "--prefetch-multiplier=1", outbox_bytes=LARGE * 5 // 2)
    until(lambda: worker.output().count("succeeded") == 3)
    # A worker without a limit would take its next task at once.
    time.sleep(0.5)
    assert shop.counts() == {"running": 3, "waiting": 5}
    disk.free()
    until(lambda: shop.counts() == {})
    assert sorted(notes()) == steps_of(range(8))


@pytest.mark.skipif(not IS_FULL, reason="it waits for a time limit")
def test_the_main_process_keeps_the_errback_of_a_task_that_it_has_killed(shop, disk):
    shop.configure(result_backend="rpc://")
    errback = celery.signature("unknown here", ["x" * 1000], queue="errors", app=shop.app)
    shop.send("hold", "gate")
    shop.send("hold", "never", time_limit=1, link_error=errback)
    shop.send("note", "behind")
    worker = worker_on_full_disk(shop, disk)
    until(lambda: "behind" in notes() and KEPT in worker.output())
    disk.free()
    until(lambda: shop.counts() == {} and shop.counts("errors"))


@pytest.mark.skipif(not IS_FULL or celery.VERSION < (5, 7), reason="needs Celery 5.7, and is slow")
def test_a_spawned_child_waits_for_space(shop, disk):
    chain(shop, 1).delay()
    disk.fill()
    worker = shop.worker("-c1", worker_pool_start_method="spawn")
    until(lambda: KEPT in worker.output())
    disk.free()
    until(lambda: shop.counts() == {})
    assert notes() == steps_of([1])
