"""The back end's names, jobs and results of each release work. `tests/releases/make-tasks` wrote the data."""

import json

import pytest
import test_117555e3_django as first_release
from test_117555e3 import end_delays, python
from test_released import STORED_TASKS, unpack

pytestmark = first_release.pytestmark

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
    python("-m", "django", "migrate")


def test_each_id_of_the_release_leads_to_its_task(golden_project):
    first_release.test_each_id_of_the_release_leads_to_its_task()


def test_a_worker_runs_the_tasks_of_the_release(golden_project):
    first_release.test_a_worker_runs_the_tasks_of_the_release()


def test_each_id_from_a_transaction_leads_to_its_task_before_and_after_its_run(golden_project):
    ended = {"successful": {"sum": 3}, "failed": "FAILED"}
    before = {**ended, "running": "READY", "waiting": "READY", "reminder": "READY"}
    assert json.loads(python("-c", PRINT_COMMITTED)) == before

    end_delays("committed/default")
    python("-m", "django", "stonelog_worker", "--backend=committing", "--until-idle")
    after = {**ended, "running": "survived", "waiting": {"sum": 7}, "reminder": {"sum": 11}}
    assert json.loads(python("-c", PRINT_COMMITTED)) == after
