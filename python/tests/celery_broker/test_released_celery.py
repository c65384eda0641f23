"""The broker's names and directories of each release work. `tests/releases/make-tasks` wrote the data."""

import os

import pytest
import test_117555e3_celery as first_release
from test_released import STORED_TASKS, unpack

pytestmark = first_release.pytestmark


@pytest.fixture(params=STORED_TASKS)
def golden_directory(request, monkeypatch):
    # Celery prefers these variables to the program's settings.
    for name in [name for name in os.environ if name.startswith(("CELERY", "DJANGO"))]:
        monkeypatch.delenv(name)
    unpack(request.param, "celery")


def test_a_worker_runs_the_tasks_of_the_release(golden_directory):
    first_release.test_a_worker_runs_the_tasks_of_the_release()


def test_the_tasks_of_the_release_move_to_another_broker(golden_directory):
    first_release.test_the_tasks_of_the_release_move_to_another_broker()
