"""The option `DURABILITY`."""

import math
import shutil

import pytest
from django.core import checks
from django.tasks import task_backends
from django.tasks.exceptions import TaskResultDoesNotExist
from supervised import logged, until
from syncing import (  # noqa: F401
    HOUR,
    MAY_BE_LOST,
    fail_a_sync,
    serving,
    syncs,
    watched_fixture,
)
from trial import close_queues, drain, project, status, tasks, worker

import stonelog
from stonelog.django._calls import TaskId

TASKS = 50


@pytest.mark.parametrize("value", [0, -1, math.nan, math.inf, True, None, "manual", "1.0"])
def test_the_check_reports_a_durability_that_makes_no_sense(value):
    with project(DURABILITY=value):
        [error] = checks.run_checks()
        assert f"DURABILITY is {value!r}. Set it to 'always', or a timedelta" in error.msg


@pytest.mark.parametrize("durability", ["always", HOUR])
def test_an_interval_spares_the_syncs_of_the_sender_and_of_the_worker(watched, durability):
    with serving("queues/default"), project(DURABILITY=durability, RESULTS=False):
        before = syncs()
        for _ in range(TASKS):
            tasks.echo.enqueue()
        drain()
        count = syncs() - before
        assert count >= 2 * TASKS if durability == "always" else count < TASKS / 5


@pytest.mark.parametrize("has_run", [False, True])
def test_a_task_that_is_taken_back_is_never_the_next_one_with_its_job_id(has_run):
    with project(DURABILITY=HOUR):
        tasks.echo.enqueue("first")
        drain()
        close_queues()
        shutil.copytree("queues", "before the power cut")
        lost = tasks.echo.enqueue("same")
        if has_run:
            drain()
        close_queues()
        shutil.rmtree("queues")
        shutil.move("before the power cut", "queues")

        new = tasks.echo.enqueue("same")
        assert TaskId.parse(new.id).job_id == TaskId.parse(lost.id).job_id
        assert new.id != lost.id and status(new) == "READY"
        drain(new)
        assert (new.status, new.attempts) == ("SUCCESSFUL", 1)
        if has_run:
            assert status(lost) == "SUCCESSFUL" and lost.finished_at < new.finished_at
        else:
            pytest.raises(TaskResultDoesNotExist, lost.refresh)


def test_enqueue_raises_a_failed_sync_and_the_worker_logs_it(watched):
    def run_one():
        result = tasks.echo.enqueue()
        until(lambda: status(result) == "SUCCESSFUL")

    with serving("queues/default"), project(DURABILITY=HOUR), worker():
        run_one()
        fail_a_sync("queues/default")
        # After this answer, the sender knows of the failure.
        task_backends["default"]._named.open("default").stats()
        with pytest.raises(stonelog.DiskError, match=MAY_BE_LOST):
            tasks.echo.enqueue()
        run_one()
        logged(MAY_BE_LOST)
        pytest.raises(stonelog.DiskError, close_queues)
