"""Celery's features, with real workers."""

import faulthandler
import json
import re
import socket
import sys
import time
import urllib.request
from pathlib import Path

import celery
import pytest
from celery.exceptions import TaskRevokedError
from celery_rig import IS_FULL, kill, notes, shop_fixture, stop, until  # noqa: F401
from conftest import PATIENCE, log_repair

MONTHS = 90 * 24 * 3600


@pytest.mark.parametrize("pool", ["prefork", "threads", "solo", "gevent", "eventlet"])
def test_each_pool_runs_tasks_and_commands_and_stops_cleanly(shop, pool):
    shop.configure(result_backend="rpc://")
    late = shop.send("add", 1, 2)
    worker = shop.worker("-P", pool)
    until(lambda: shop.counts() == {})
    assert late.get(PATIENCE) == 3

    results = [shop.send("add", number, 1) for number in range(20)]
    assert [each.get(PATIENCE) for each in results] == list(range(1, 21))
    assert shop.send("stubborn", 0.01).get(PATIENCE) == 3
    assert shop.inspect().ping() == {"one@shop": {"ok": "pong"}}

    shop.send("hold", "last")
    until(lambda: "start last" in notes())
    worker.terminate()
    until(lambda: "Warm shutdown" in worker.output())
    Path("last").touch()
    assert worker.wait(PATIENCE) == 0
    assert (notes(), shop.counts()) == (["start last", "end last"], {})
    assert shop.queues.names() == ["celery"]
    assert "Traceback" not in worker.output()


# Celery does not close its connections to SQLite.
@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_chains_groups_chords_and_beat_with_results_in_sqlite(shop, tmp_path):
    shop.configure(
        result_backend=f"db+sqlite:///{tmp_path}/results.db?timeout={PATIENCE}",
        beat_schedule={"tick": {"task": "note", "schedule": 0.3, "args": ["tick"]}},
    )
    assert shop.app.AsyncResult("creates the tables").state == "PENDING"
    shop.worker("--beat")
    add, total = shop.app.tasks["add"], shop.app.tasks["total"]
    chain = (add.s(1, 2) | add.s(3) | add.s(4)).delay()
    group = celery.group([add.s(n, n) for n in range(4)]).delay()
    chord = celery.chord([add.s(n, n) for n in range(4)], total.s()).delay()
    assert [each.get(PATIENCE) for each in (chain, group, chord)] == [10, [0, 2, 4, 6], 12]
    until(lambda: notes().count("tick") >= 2)


def test_routes_priorities_countdowns_and_purge(shop):
    shop.configure(task_routes={"note": {"queue": "mails"}})
    for priority in (None, 3, 200, 50, -1):
        shop.send("note", priority, priority=priority)
    shop.send("add", 1, 2)
    shop.send("add", 1, 2, countdown=MONTHS)
    shop.worker("-Psolo", "-Qmails")
    until(lambda: shop.counts("mails") == {})
    assert notes() == ["200", "50", "3", "None", "-1"]

    due_at = time.time() + 0.5
    shop.send("note", "later", countdown=0.6)
    until(lambda: "later" in notes())
    assert time.time() >= due_at
    assert shop.app.control.purge() == 2

    shop.send("note", "added", queue="added")
    shop.app.control.add_consumer("added")
    until(lambda: "added" in notes())


def test_a_distant_task_waits_in_the_queue_and_stays_revoked(shop):
    shop.configure(result_backend="rpc://")
    kept, revoked = (shop.send("note", text, countdown=MONTHS) for text in ("kept", "revoked"))
    revoked.revoke()  # No worker hears this.
    shop.worker("-Psolo")
    with pytest.raises(TaskRevokedError):
        revoked.get(PATIENCE)

    retried = shop.send("stubborn", MONTHS, countdown=0.01)
    until(lambda: retried.state == "RETRY" and shop.counts() == {"waiting": 2})
    assert shop.inspect().scheduled() == {"one@shop": []}
    retried.revoke()
    until(lambda: shop.counts() == {"waiting": 1})
    [job] = shop.queues.open("celery").jobs("delayed")
    assert kept.id.encode() in job.data
    assert notes() == []


def test_a_new_worker_learns_what_is_revoked(shop):
    shop.worker("-Psolo")
    shop.app.control.revoke("some id")
    assert shop.inspect().revoked() == {"one@shop": ["some id"]}
    second = shop.worker("-Psolo", name="two", mingle=True)
    assert "mingle: searching" in second.output()
    # Celery waits only one second for the others.
    if "mingle: all alone" not in second.output():
        assert shop.inspect("two").revoked() == {"two@shop": ["some id"]}
    assert set(shop.inspect("one", "two").ping()) == {"one@shop", "two@shop"}
    shop.app.control.shutdown(destination=["two@shop"])
    assert second.wait(PATIENCE) == 0


def test_an_unknown_task_is_set_aside_until_the_deployment_is_done(shop):
    sent = shop.send("note", "new feature")
    old = shop.worker("-Psolo", missing_task="note")
    until(lambda: shop.counts() == {"failed": 1})
    stop(old)
    folder = shop.directory / "celery"
    until(lambda: f"note[{sent.id}]" in log_repair("queue", "show", folder, "0").stdout)
    assert "note" in log_repair("queue", "list", folder).stdout

    shop.worker("-Psolo")
    assert log_repair("queue", "retry", folder, "--all").returncode == 0
    until(lambda: shop.counts() == {})
    assert notes() == ["new feature"]


def test_flower_shows_workers_and_tasks(shop):
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    flower = shop.celery("flower", "--address=127.0.0.1", f"--port={port}")
    shop.worker("-Psolo", "--task-events")
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def get(path):
        assert flower.poll() is None
        try:
            with opener.open(f"http://127.0.0.1:{port}/api/{path}", timeout=PATIENCE) as answer:
                return json.load(answer)
        except OSError:
            return {}

    until(lambda: get("workers?status=1").get("one@shop"))
    until(lambda: "add" in get("workers?refresh=1").get("one@shop", {}).get("registered", []))
    sent = shop.send("add", 20, 22)
    until(lambda: get("tasks").get(sent.id, {}).get("result") == "42")


def test_inspections_and_restarts_leave_nothing_behind(shop):
    restarts, inspections = (20, 10_000) if IS_FULL else (2, 200)
    for number in range(restarts):
        # Each round gets the time of a whole test.
        faulthandler.dump_traceback_later(2 * PATIENCE, exit=True, file=sys.__stderr__)
        worker = shop.worker("-Psolo", "--task-events", name=number)
        for _ in range(inspections // restarts):
            assert shop.inspect(number).ping()
        kill(worker)
    stop(shop.worker("-Psolo"))

    def size(folder):
        return sum(path.lstat().st_blocks * 512 for path in folder.rglob("*"))

    small_files = shop.directory / ".celery-1"
    left = sorted(path.parent.name for path in small_files.rglob("*process-*"))
    assert left == ["processes"], "only the lock of this process"
    assert list((small_files / "mailboxes").iterdir()) == []
    print("bytes:", size(small_files), size(shop.directory))
    assert size(small_files) < 64 << 10
    assert size(shop.directory) < 4 << 20


def test_the_program_of_the_manual_runs(shop):
    page = (Path(__file__).parents[3] / "docs/library/TASKS.md").read_text(encoding="utf-8")
    [program] = re.findall(r"^```python\n(# shop.py\n.*?)^```", page, re.MULTILINE | re.DOTALL)
    assert "/var/lib/shop/tasks" in program
    Path("shop.py").write_text(program.replace("/var/lib/shop/tasks", str(shop.directory)))
    assert shop.python("-c", "import shop; shop.welcome.delay('Ada')").wait(PATIENCE) == 0
    worker = shop.python("-m", "celery", "-A", "shop", "worker", "-c1")
    until(lambda: "welcome, Ada" in worker.output())
