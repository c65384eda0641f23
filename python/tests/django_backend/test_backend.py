"""What only our back end promises."""

import contextlib
import json
import math
import os
import shutil
import sqlite3
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta
from pathlib import Path

import pytest
from django.conf import settings
from django.core import checks
from django.core.management import CommandError, call_command
from django.db import connection, transaction
from django.tasks import task_backends
from django.tasks.exceptions import InvalidTask, InvalidTaskBackend, TaskResultDoesNotExist
from django.test import modify_settings, override_settings
from supervised import PATIENCE, ends_well, go, logged, noted, notes, running, text_of, until
from trial import (
    HERE,
    OURS,
    VARIABLES,
    close_queues,
    default_queue,
    drain,
    finish_without_pauses,
    project,
    setting_of,
    status,
    tasks,
    worker,
)

import stonelog
from stonelog.django import _operating, _table
from stonelog.django._calls import TaskId


def test_enqueue_needs_no_database_and_threads_share_a_queue():
    with project(), ThreadPoolExecutor() as pool:
        tasks.echo.enqueue()
        assert connection.connection is None
        assert pool.submit(default_queue).result() is default_queue()


def test_retries_pause_and_keep_each_error():
    with project(RETRIES=2):
        mended, hopeless = tasks.fail.enqueue(times=2), tasks.fail.enqueue()
        finish_without_pauses(mended, hopeless)
        assert (mended.status, mended.attempts, len(mended.errors)) == ("SUCCESSFUL", 3, 2)
        assert (hopeless.status, hopeless.attempts, len(hopeless.errors)) == ("FAILED", 3, 3)
        assert hopeless.started_at < hopeless.last_attempted_at
        assert "ValueError: attempt 3" in text_of("output")
    with project(RETRIES=100):
        paused = tasks.fail.enqueue()
        drain(paused)
        assert (paused.status, paused.finished_at) == ("READY", None)
        assert paused.attempts == len(paused.errors) > 0


def test_a_failed_task_can_be_retried():
    with project():
        result = tasks.fail.enqueue(times=1)
        drain()
        assert default_queue().retry_failed([0]) == 1
        assert (status(result), result.attempts) == ("READY", 1)
        drain(result)
        assert (result.status, result.attempts, len(result.errors)) == ("SUCCESSFUL", 2, 1)


def test_a_task_that_always_crashes_fails_without_a_row():
    with project():
        bad, good = tasks.crash.enqueue(), tasks.echo.enqueue()
        finish_without_pauses(bad, good)
        assert (bad.status, bad.attempts, good.status) == ("FAILED", 5, "SUCCESSFUL")
        assert [error.exception_class for error in bad.errors] == [stonelog.Error]
        assert [row.id for row in _table.rows()] == [good.id]


def test_the_time_limit_counts_like_an_exception():
    with project(TIME_LIMIT=0.3, RETRIES=1):
        result = tasks.wait.enqueue()
        finish_without_pauses(result)
        assert (result.status, result.attempts) == ("FAILED", 2)
        assert "TIME_LIMIT" in result.errors[0].traceback


def test_a_stored_success_does_not_run_again():
    with project():
        result = tasks.observed.enqueue("crash in receiver")
        with worker():
            until(lambda: default_queue().job(0) is None)
        assert notes() == ["READY -", "RUNNING -", "SUCCESSFUL -"]
        assert (status(result), result.attempts) == ("SUCCESSFUL", 1)


def test_of_two_runs_the_successful_one_counts():
    with project():
        result = tasks.fail.enqueue()
        drain()
        task_id = TaskId.parse(result.id)
        failed = _table.read(task_id)
        succeeded = failed._replace(history=failed.history.succeeded(7, time.time()))
        for row, is_new in (succeeded, True), (failed, True), (failed, False):
            _table.write(task_id, row, is_new)
            assert (status(result), result.return_value) == ("SUCCESSFUL", 7)


def test_a_locked_database_delays_a_success_even_beyond_the_time_limit():
    with project(TIME_LIMIT=4), worker():
        result = tasks.wait.enqueue()
        noted(1)
        with contextlib.closing(sqlite3.connect("db.sqlite3", timeout=PATIENCE)) as other:
            other.execute("begin exclusive")
            go()
            logged("waits for the database: database is locked")
            time.sleep(4.2)
            assert default_queue().job(0).state == "running"
        until(lambda: status(result) != "RUNNING")
        assert (result.return_value, result.attempts) == ("done", 1)


# With the long one, the wait is a single call. With the short one, it is many errors.
@pytest.mark.parametrize("timeout", [10 * PATIENCE, *[0.1] * bool(os.environ.get("STONELOG_FULL"))])
def test_sigterm_ends_a_wait_for_the_database_and_the_job_goes_back(timeout):
    with project():
        Path("timeout").write_text(str(timeout))
        result = tasks.wait.enqueue()
        with worker() as process, contextlib.closing(sqlite3.connect("db.sqlite3")) as other:
            noted(1)
            other.execute("begin exclusive")
            go()
            process.terminate()
            ends_well(process)
        assert "stops while it waits for the database" in text_of("output")
        assert (status(result), result.attempts) == ("READY", 0)
        drain(result)
        assert (result.return_value, len(notes())) == ("done", 2)
        assert "was killed" not in text_of("output")


def test_a_result_that_the_database_always_refuses_fails_its_task_without_a_retry():
    with project(RETRIES=3):
        connection.cursor().execute(
            "create trigger refuse before insert on stonelog_result when new.call like '%poison%' "
            "begin select raise(abort, 'no poison'); end"
        )
        large, small = tasks.return_text.enqueue(200_000), tasks.return_text.enqueue(1)
        without_row = tasks.say.enqueue("poison")
        drain(large, small, without_row)
        assert (small.return_value, notes()) == ("x", ["ran", "ran", "poison"])
        for result, text in (large, "packet is too large"), (without_row, "no poison"):
            [error] = result.errors
            assert (result.status, error.exception_class) == ("FAILED", stonelog.Error)
            assert "refuses its result" in error.traceback and text in error.traceback
        assert {row.id for row in _table.rows()} == {large.id, small.id}


def test_only_a_worker_sets_the_time_limit():
    with project(TIME_LIMIT=100), worker():
        logged("Running the tasks")
        with override_settings(TASKS=setting_of(TIME_LIMIT=0.001)):
            tasks.echo.enqueue()
            assert default_queue()._settings()["time_limit"] == 100
    with project():
        assert default_queue()._settings()["time_limit"] == 100
        drain()
        assert default_queue()._settings()["time_limit"] is None


@pytest.mark.parametrize("reader", ["transaction", "cursor"])
def test_get_result_sees_past_an_older_snapshot(reader):
    with project(), contextlib.ExitStack() as stack:
        connection.cursor().execute("pragma journal_mode=wal").fetchall()
        retried = tasks.fail.enqueue(times=1)
        drain()
        default_queue().retry_failed([0])
        new, failed = tasks.echo.enqueue(), tasks.fail.enqueue()
        if reader == "transaction":
            # An immediate one would keep the worker from writing.
            connection.transaction_mode = None
            stack.enter_context(transaction.atomic())
        stack.enter_context(connection.cursor()).execute("select * from sqlite_master").fetchone()
        drain(retried, new, failed)
        assert _table.rows().count() == 1
        assert [retried.status, new.status, failed.status] == ["SUCCESSFUL"] * 2 + ["FAILED"]
        assert [error.exception_class for error in failed.errors] == [ValueError]


def test_get_result_misses_no_task_that_ends_meanwhile(monkeypatch):
    read = _table.read
    with project():
        result = tasks.echo.enqueue()
        monkeypatch.setattr(_table, "read", lambda task_id: (read(task_id), drain())[0])
        assert status(result) == "READY"


def test_tasks_share_no_connection_and_any_json_is_stored():
    odd = ["\0", "\udc80", math.inf]
    with project():
        results = [tasks.mark_connection.enqueue() for _ in range(2)]
        results += [tasks.leave_transaction_open.enqueue(), tasks.echo.enqueue(*odd)]
        drain(*results)
        assert {result.status for result in results} == {"SUCCESSFUL"}
        assert results[-1].return_value == [odd, {}]


def test_a_job_id_that_is_used_again_is_another_task():
    with project():
        first = tasks.say.enqueue("a")
        drain()
        close_queues()
        shutil.rmtree("queues/default")
        second = tasks.say.enqueue("a")
        assert (status(first), status(second)) == ("SUCCESSFUL", "READY")
        drain()
        assert notes() == ["a", "a"]


def test_what_is_no_task_is_set_aside_and_can_run_after_a_deployment():
    with project():
        tasks.say.enqueue("known")
        queue = default_queue()
        call = json.loads(queue.job(0).data)
        Path("broken.py").write_text("1 / 0")
        cases = [
            ({"task": "deployed.new"}, "'deployed.new' is unknown"),
            ({"task": "trial_tasks.undeclared"}, "not declared with @task"),
            ({"task": "shop.__main__.x"}, "from a script"),
            ({"task": "broken.x"}, "ZeroDivisionError"),
            ({"args": 3}, "field 'args'"),
            ({"enqueued_at": 1e99}, "field 'enqueued_at'"),
        ]
        reasons = {json.dumps({**call, **change}).encode(): text for change, text in cases}
        reasons.update({b"\xff{": "not JSON", b"[" * 100_000: "not JSON", b"[]": "is no task"})
        queue.push_batch(reasons)
        drain()
        failed = {job.data: job.reason for job in queue.failed()}
        assert all(text in failed[data] for data, text in reasons.items()), failed.values()
        Path("deployed.py").write_text("from trial_tasks import say as new")
        queue.retry_failed([1])
        drain()
        assert notes() == ["known", "known"]


def test_an_idle_worker_expires_results_and_failed_tasks():
    with project(EXPIRE_AFTER=0.5), worker():
        results = [tasks.fail.enqueue(), tasks.say.enqueue("a")]
        until(lambda: not list(default_queue().jobs()) and not _table.rows().exists())
        assert notes() == ["a"]
        for result in results:
            with pytest.raises(TaskResultDoesNotExist):
                result.refresh()


def test_by_default_results_stay_for_14_days():
    with project():
        failed = tasks.fail.enqueue()
        drain(failed)
        rows = _table.rows()
        for days, count in (13, 2), (15, 1200):
            columns = {"backend": "default", "finished_at": failed.finished_at - timedelta(days)}
            rows.bulk_create(rows.model(id=f"{days}-{n}", **columns) for n in range(count))
        drain()
        assert (rows.count(), default_queue().stats().failed) == (3, 1)


def test_a_task_that_has_never_run_to_its_end_does_not_expire():
    with project():
        queue = default_queue()
        with transaction.atomic():
            tasks.fail.enqueue()
        retried, recorded = tasks.fail.enqueue(), tasks.fail.enqueue()
        tasks.fail.enqueue()
        drain()
        for job_id in 1, 2:
            queue.retry_failed([job_id])
            queue.take().set_aside("the task is unknown to this worker")
        _table.rows().filter(id=recorded.id).update(status="READY")
        _operating.record_failures(task_backends["default"])
        call = json.loads(queue.job(1).data)
        queue.push_batch([json.dumps({**call, "task": "deployed.new"}).encode(), b"no JSON"])
        crashed = tasks.crash.enqueue()
        finish_without_pauses(crashed)
        assert (queue.stats().failed, _table.rows().count()) == (7, 4)

        Path("tasks.json").write_text(json.dumps(setting_of(EXPIRE_AFTER=1e-6)))
        drain(retried, recorded, crashed)
        assert ([job.id for job in queue.failed()], _table.rows().count()) == ([1, 2, 4, 5, 6], 0)
        assert retried.status == recorded.status == crashed.status == "FAILED"


def test_without_results_and_outbox_nothing_needs_a_database():
    with project(RESULTS=False, OUTBOX=False):
        os.remove("db.sqlite3")
        result = tasks.say.enqueue("a")
        tasks.fail.enqueue()
        drain()
        assert (notes(), connection.introspection.table_names()) == (["a"], [])
        assert "ValueError: attempt 1 (at " in default_queue().job(1).reason
        with pytest.raises(NotImplementedError):
            result.refresh()


def test_any_name_of_a_queue_stays_in_the_directory():
    names = ["..", "../up", os.path.abspath("up"), "Mails", "mails", "ü %2F", "x" * 255]
    with project(queues=[]):
        results = [tasks.echo.using(queue_name=name).enqueue() for name in names]
        drain(*results)
        assert {result.status for result in results} == {"SUCCESSFUL"}
        assert set(os.listdir()) == {"queues", "db.sqlite3", "tasks.json", "output"}
        folders = [path.name.lower() for path in Path("queues").iterdir() if path.is_dir()]
        assert len(set(folders)) == len(names) + 1
        for name in "", "x" * 256:
            with pytest.raises(InvalidTask):
                tasks.echo.using(queue_name=name)


def test_children_that_are_not_forked_set_django_up():
    code = """if True:
        import multiprocessing, django.core.management as management
        multiprocessing.set_start_method("spawn")
        management.execute_from_command_line()
    """
    flags = ["stonelog_worker", "--until-idle", "--max-tasks-per-process=2"]
    with project():
        results = [tasks.echo.enqueue() for _ in range(3)]
        with running([sys.executable, "-c", code, *flags], env=VARIABLES) as process:
            ends_well(process)
        assert set(map(status, results)) == {"SUCCESSFUL"}
        assert len({result.worker_ids[0] for result in results}) == 2


def test_times_are_local_without_time_zones():
    with project(), override_settings(USE_TZ=False, TIME_ZONE="Asia/Tokyo"):
        due = datetime.now() + timedelta(hours=1)
        result = tasks.echo.using(run_after=due).enqueue()
        assert tasks.echo.get_result(result.id).task.run_after == due
        assert 0 <= default_queue().job(0).due_at.timestamp() - due.timestamp() < PATIENCE


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"DIRECTORY": "queues"}, "absolute path"),
        ({"DIRECTORY": __file__}, "of a directory"),
        ({"RETRYS": 1}, "'RETRYS' is unknown"),
        ({"RETRIES": "3"}, "whole number"),
        ({"TIME_LIMIT": 0}, "above 0"),
        ({"EXPIRE_AFTER": False}, "or None"),
        ({"RESULTS": "no"}, "True or False"),
        ({"ON_COMMIT": "yes"}, "True or False"),
        ({"OUTBOX": True}, "an alias in DATABASES"),
        ({"OUTBOX": "missing"}, "an alias in DATABASES"),
        ({"OUTBOX": "default", "ON_COMMIT": False}, "Remove one of them"),
        ({"OUTBOX": False, "ON_COMMIT": True}, "Remove one of them"),
        ({"queues": ["default", ""]}, "not empty"),
    ],
)
def test_a_wrong_setting_fails_the_checks_and_enqueue(options, text):
    with project(is_served=False, **options):
        [error] = checks.run_checks()
        assert error.id == "stonelog.E001" and text in error.msg
        with pytest.raises(InvalidTaskBackend, match=text):
            tasks.echo.enqueue()
        assert not os.path.exists("queues")


def test_the_checks_of_the_whole_project():
    with project():
        with override_settings(TASKS={"default": {"BACKEND": OURS, "RETRIES": 1}}):
            misplaced, missing = checks.run_checks()
            assert "into OPTIONS" in misplaced.msg and "lacks DIRECTORY" in missing.msg
        with modify_settings(INSTALLED_APPS={"remove": "stonelog.django"}):
            assert [error.id for error in task_backends["default"].check()] == ["stonelog.E002"]
        with override_settings(TASKS={**settings.TASKS, "other": settings.TASKS["default"]}):
            assert [error.id for error in checks.run_checks()] == ["stonelog.E003"]


def warnings_of_ours(**options):
    found = checks.run_checks(**options)
    return sorted(each.id for each in found if each.id.startswith("stonelog."))


def test_the_check_of_a_deployment_warns_of_a_directory_in_the_code():
    os.makedirs("releases/1")
    os.symlink("releases/1", "current")
    os.symlink("../../shared", "releases/1/linked")
    inside = "current/queues", "releases/1/var/queues", HERE / "beside the settings"
    for directory in *inside, "releases/1/linked", "releases/10", "queues":
        with project(DIRECTORY=os.path.abspath(directory)):
            with override_settings(BASE_DIR=Path("current").absolute(), SETTINGS_MODULE="trial"):
                found = warnings_of_ours(include_deployment_checks=True)
                assert found == ["stonelog.W002"] * (directory in inside)
                assert warnings_of_ours() == []


def test_other_commands_and_refused_workers_create_no_queue():
    with project(is_served=False), override_settings(STATIC_ROOT="static"):
        call_command("check")
        call_command("collectstatic", "--no-input", "--dry-run")
        call_command("makemigrations", "stonelog", "--check")
        for flag, text in [
            ("--backend=x", "no entry 'x'"),
            ("--queue=x", "not in QUEUES"),
            ("--processes=0", "1 or more"),
        ]:
            with pytest.raises(CommandError, match=text):
                call_command("stonelog_worker", flag)
        call_command("migrate", "stonelog", "zero")
        with pytest.raises(CommandError, match="manage.py migrate"):
            call_command("stonelog_worker")
        assert not os.path.exists("queues")
