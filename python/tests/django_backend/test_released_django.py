"""The back end's jobs and results of each release work. `tests/releases/make-tasks` wrote the data."""

import contextlib
import json
import sqlite3

import pytest
from test_released import STORED_TASKS, end_delays, only_linux, python, unpack

import stonelog

pytestmark = only_linux

# The first release with tasks had no `ON_COMMIT`.
WITH_TRANSACTIONS = [name for name in STORED_TASKS if name != "117555e3-tasks.files"]
WITH_OUTBOX = [name for name in WITH_TRANSACTIONS if name != "b294d5b6-tasks.files"]
PRINT_RESULTS = """
import django, json, pathlib
django.setup()
from django.tasks import default_task_backend

def summary(result):
    return {
        "status": result.status,
        "call": [result.task.module_path, result.args, result.kwargs],
        "place": [result.task.queue_name, result.task.priority, result.task.run_after is not None],
        "attempts": result.attempts,
        "errors": [error.exception_class_path for error in result.errors],
        "value": result.return_value if result.status == "SUCCESSFUL" else None,
    }

ids = json.loads(pathlib.Path("ids.json").read_text())
print(json.dumps({name: summary(default_task_backend.get_result(id)) for name, id in ids.items()}))
"""
PRINT_PERMISSIONS = """
import django
django.setup()
from django.contrib.auth.models import Permission
print(*(it.codename for it in Permission.objects.filter(content_type__app_label="stonelog")))
"""
PRINT_COMMITTED = """
import django, json, pathlib
django.setup()
from django.tasks import task_backends

found = {}
for name, id in json.loads(pathlib.Path("committed.json").read_text()).items():
    result = task_backends["committing"].get_result(id)
    assert result.id == id
    found[name] = result.return_value if result.status == "SUCCESSFUL" else result.status
print(json.dumps(found))
"""


@pytest.fixture(params=STORED_TASKS)
def golden_project(request, monkeypatch):
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
    unpack(request.param, "django")
    # The changelog's steps. The first two releases did not need this setting.
    with open("settings.py", "a") as settings:
        print('DATABASES["default"]["OPTIONS"] = {"transaction_mode": "IMMEDIATE"}', file=settings)
    python("-m", "django", "migrate")


def results():
    return json.loads(python("-c", PRINT_RESULTS))


def column(results, field):
    return {name: result[field] for name, result in results.items()}


def test_each_id_of_the_release_leads_to_its_task(golden_project):
    found = results()
    ready = dict.fromkeys(["retrying", "running", "waiting", "urgent", "reminder"], "READY")
    assert column(found, "status") == {"successful": "SUCCESSFUL", "failed": "FAILED", **ready}
    assert found["successful"]["value"] == {"sum": 3}
    assert found["failed"]["errors"] == ["builtins.KeyError"] * 2
    assert found["retrying"]["errors"] == ["builtins.KeyError"]
    assert found["waiting"]["call"] == ["shop.add", [3], {"second": 4}]
    assert found["urgent"]["place"] == ["Eu Mails", 100, False]
    assert found["reminder"]["place"] == ["default", 0, True]
    assert {"view_result", "retry_result"} <= set(python("-c", PRINT_PERMISSIONS).split())


def test_a_worker_runs_the_tasks_of_the_release(golden_project):
    end_delays("queues/default")
    with stonelog.Queue("queues/default", shared=True) as queue:
        assert queue.retry_failed([job.id for job in queue.failed()]) == 1
    flags = "--backend=default", "--processes=2", "--max-tasks-per-process=4", "--until-idle"
    python("-m", "django", "stonelog_worker", *flags, "--queue=default", "--queue=Eu Mails")

    found = results()
    assert column(found, "value") == {
        "successful": {"sum": 3},
        "failed": "mended",
        "retrying": "mended",
        "running": "survived",
        "waiting": {"sum": 7},
        "urgent": {"sum": "ä\0"},
        "reminder": {"sum": 11},
    }
    attempts = column(found, "attempts")
    assert [attempts[name] for name in ("successful", "failed", "retrying", "running")] == [1, 3, 2, 2]


@pytest.mark.parametrize("golden_project", WITH_TRANSACTIONS, indirect=True)
def test_each_id_from_a_transaction_leads_to_its_task_before_and_after_its_run(golden_project):
    ended = {"successful": {"sum": 3}, "failed": "FAILED"}
    before = {**ended, "running": "READY", "waiting": "READY", "reminder": "READY"}
    assert json.loads(python("-c", PRINT_COMMITTED)) == before

    end_delays("committed/default")
    python("-m", "django", "stonelog_worker", "--backend=committing", "--until-idle")
    after = {**ended, "running": "survived", "waiting": {"sum": 7}, "reminder": {"sum": 11}}
    assert json.loads(python("-c", PRINT_COMMITTED)) == after


@pytest.mark.parametrize("golden_project", WITH_OUTBOX, indirect=True)
def test_a_worker_runs_the_tasks_that_a_crash_has_left_in_the_outbox(golden_project):
    def count_rows():
        with contextlib.closing(sqlite3.connect("db.sqlite3")) as database:
            return database.execute("SELECT COUNT(*) FROM stonelog_outbox").fetchone()[0]

    worker = "-m", "django", "stonelog_worker", "--backend=outbox", "--until-idle"
    assert count_rows() >= 2
    python(*worker)
    assert count_rows() == 0
    end_delays("outbox/default")
    python(*worker)

    print_results = PRINT_COMMITTED.replace("committed.json", "outbox.json").replace("committing", "outbox")
    results = json.loads(python("-c", print_results))
    assert results == {"pushed": {"sum": 3}, "stored": {"sum": "ä\0"}, "reminder": {"sum": 11}}
