"""Guards the back end for Django of 117555e3, and its stored jobs and results. Never edit this file.

`tests/releases/make-tasks` wrote the data. The project comes with it, and uses each option.
"""

import json

import pytest
from test_117555e3 import end_delays, only_linux, python, unpack

import stonelog

pytestmark = only_linux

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


@pytest.fixture(autouse=True)
def golden_project(tmp_path, monkeypatch):
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
    monkeypatch.chdir(tmp_path)
    unpack("django")
    python("-m", "django", "migrate")


def results():
    return json.loads(python("-c", PRINT_RESULTS))


def column(results, field):
    return {name: result[field] for name, result in results.items()}


def test_each_id_of_the_release_leads_to_its_task():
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


def test_a_worker_runs_the_tasks_of_the_release():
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
