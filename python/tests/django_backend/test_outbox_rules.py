"""The details of the outbox. `test_outbox.py` has its promise."""

import json
import os
import re
import time
from datetime import timedelta
from pathlib import Path

import pytest
from asgiref.sync import async_to_sync
from django.conf import settings
from django.core import checks
from django.core.management import CommandError, call_command
from django.db import OperationalError, connection, connections, transaction
from django.tasks import task_backends
from django.test import override_settings
from django.utils import timezone
from supervised import PATIENCE, ends_well, notes, until
from syncing import HOUR, serving, syncs, watched_fixture  # noqa: F401
from trial import NoOutbox, default_queue, drain, project, setting_of, status, tasks, worker

import stonelog
from stonelog.django import _outbox, _pushing, _relay, _served
from stonelog.django.models import OutboxEntry


@pytest.fixture(autouse=True)
def with_patience(monkeypatch):
    monkeypatch.setattr(_pushing, "_PATIENCE_SECONDS", PATIENCE)


def at_statement(verb, action):
    def wrapper(execute, statement, *rest):
        if statement.startswith(verb) and "stonelog_outbox" in statement:
            action()
        return execute(statement, *rest)

    return connection.execute_wrapper(wrapper)


def failing(verb):
    def fail():
        raise OperationalError("database is locked")

    return at_statement(verb, fail)


def leave_in_outbox(task, *args):
    with failing("SELECT"), transaction.atomic():
        return task.enqueue(*args)


def relay(least_age=0):
    backend = task_backends["default"]
    return _relay.move_some(backend, backend._outboxes.main, ["default", "mails"], least_age)


def test_a_task_is_announced_once_at_its_commit_and_needs_no_row_outside_a_transaction():
    with project(OUTBOX="default"):
        tasks.observed.enqueue("outside")
        assert (connection.connection, notes()) == (None, ["READY -"])
        with transaction.atomic():
            tasks.observed.enqueue("inside")
            assert (OutboxEntry.objects.count(), len(default_queue()), len(notes())) == (1, 1, 1)
        assert (OutboxEntry.objects.count(), len(default_queue()), len(notes())) == (0, 2, 2)


def test_a_row_is_deleted_only_after_a_sync_whatever_the_durability(watched):
    seen = []
    with serving("queues/default"), project(OUTBOX="default", DURABILITY=HOUR):
        for _ in range(3):
            with at_statement("DELETE", lambda: seen.append(syncs())), transaction.atomic():
                tasks.echo.enqueue()
                before = syncs()
            assert seen.pop() > before
            leave_in_outbox(tasks.echo)
            before = syncs()
            with at_statement("DELETE", lambda: seen.append(syncs())):
                relay()
            assert seen.pop() > before


@pytest.mark.parametrize("name", ["echo", "fail"])
def test_a_failed_delete_fails_no_request_and_repeats_no_task(name):
    with project(OUTBOX="default"):
        with failing("DELETE"), transaction.atomic():
            result = getattr(tasks, name).enqueue()
        job = default_queue().take()
        assert status(result) == "RUNNING"
        job.retry_after(0)
        row = OutboxEntry.objects.get()
        drain()
        # As if the worker had come to the row only after the task.
        row.save()
        drain(result)
        assert result.status == {"echo": "SUCCESSFUL", "fail": "FAILED"}[name]
        assert (result.attempts, OutboxEntry.objects.count()) == (2, 0)
        assert len(list(default_queue().jobs())) == (name == "fail")


def test_workers_leave_young_rows_alone_but_not_those_of_a_clock_that_went_back():
    with project(OUTBOX="default"):
        due = timezone.now() + timedelta(days=2)
        for age in 0, 2 * HOUR, -2 * HOUR:
            result = leave_in_outbox(tasks.echo.using(priority=7, run_after=due), age)
            OutboxEntry.objects.filter(task_id=result.id).update(stored_at=time.time() - age)
        assert (relay(least_age=HOUR).moved, OutboxEntry.objects.count()) == (2, 1)
        for job in default_queue().jobs():
            assert job.priority == 7 and timedelta(0) <= job.due_at - due < timedelta(hours=1)


def test_neither_a_broken_queue_nor_a_damaged_row_holds_up_other_tasks(monkeypatch):
    monkeypatch.setattr("stonelog.django._outbox._STEP", 2)
    with project(OUTBOX="default"):
        Path("queues/mails").touch()
        with transaction.atomic():
            stuck = [tasks.echo.using(queue_name="mails").enqueue() for _ in range(3)]
        damaged, last = leave_in_outbox(tasks.echo), leave_in_outbox(tasks.echo)
        OutboxEntry.objects.filter(task_id=damaged.id).update(call="{")
        drain(last, *stuck, queue="default")
        assert [result.status for result in (last, *stuck)] == ["SUCCESSFUL"] + ["READY"] * 3
        assert "not JSON" in next(default_queue().failed()).reason
        os.remove("queues/mails")
        drain(*stuck)
        assert {result.status for result in stuck} == {"SUCCESSFUL"}


def test_a_worker_waits_for_a_queue_that_is_only_slow(monkeypatch):
    push_together = _pushing._push_together

    def push_when_overdue(*arguments):
        until(lambda: _pushing._overdue)
        return push_together(*arguments)

    monkeypatch.setattr(_pushing, "_overdue", {})
    monkeypatch.setattr(_pushing, "_PATIENCE_SECONDS", 0.01)
    monkeypatch.setattr(_pushing, "_push_together", push_when_overdue)
    with project(OUTBOX="default"):
        leave_in_outbox(tasks.echo)
        assert (relay(), len(default_queue())) == ((1, {}), 1)
        for thread in _pushing._overdue.values():
            thread.join()


def test_a_worker_for_any_name_serves_a_queue_that_only_the_outbox_knows():
    with project(queues=[], OUTBOX="default"):
        result = leave_in_outbox(tasks.echo.using(queue_name="new"))
        drain(result)
        assert result.status == "SUCCESSFUL"


@pytest.mark.parametrize("rolled_back", [None, "default", "second"])
@pytest.mark.parametrize("order", [("default", "second"), ("second", "default")])
def test_only_the_named_database_decides(order, rolled_back, caplog):
    outer, inner = order
    with project(OUTBOX="default"):
        with transaction.atomic(outer):
            with transaction.atomic(inner):
                tasks.echo.enqueue()
                transaction.set_rollback(rolled_back == inner, inner)
            assert len(default_queue()) == 0
            transaction.set_rollback(rolled_back == outer, outer)
        relay()
        assert len(default_queue()) == (rolled_back != "default")
        assert ("is dropped" in caplog.text) == (rolled_back == "default")


class OnlyIn:
    """A router."""

    def __init__(self, database):
        self.database = database

    def allow_migrate(self, db, app_label, **hints):
        return app_label != "stonelog" or db == self.database


def test_after_the_commit_of_a_database_without_an_outbox_a_refused_task_goes_to_another():
    with project(OUTBOX="default"), override_settings(DATABASE_ROUTERS=[OnlyIn("default")]):
        Path("queues/default").touch()
        with transaction.atomic("second"):
            result = tasks.echo.enqueue()
            assert OutboxEntry.objects.count() == 0
        assert (OutboxEntry.objects.count(), status(result)) == (1, "READY")
        with failing("INSERT"), pytest.raises(OperationalError):
            tasks.echo.enqueue()


@pytest.mark.parametrize("option", ["OUTBOX", "ON_COMMIT"])
def test_a_project_can_choose_to_push_at_once(option):
    with project(is_served=False, **{option: False}), transaction.atomic():
        tasks.echo.enqueue()
        assert (len(default_queue()), OutboxEntry.objects.count()) == (1, 0)


def test_a_transaction_whose_database_was_never_migrated_names_the_command():
    with project(), transaction.atomic("second"):
        with pytest.raises(stonelog.UsageError, match="`manage.py migrate --database second`"):
            tasks.echo.enqueue()


def test_a_database_that_never_commits_gets_no_task(monkeypatch):
    connections["second"].ensure_connection()
    monkeypatch.setitem(connections["second"].settings_dict, "AUTOCOMMIT", False)
    monkeypatch.setattr(connections["second"], "autocommit", False)
    with project():
        tasks.echo.enqueue()
        assert len(default_queue()) == 1


def test_a_task_waits_in_the_outbox_until_a_worker_serves_its_queue(caplog):
    with project(is_served=False):
        first = tasks.observed.enqueue("first")
        mail = async_to_sync(tasks.echo.using(queue_name="mails").aenqueue)()
        assert (notes(), status(first), os.path.exists("queues")) == (["READY -"], "READY", False)
        assert "No worker is serving" in caplog.text
        drain(first, mail, queue="default")
        assert (first.status, mail.status) == ("SUCCESSFUL", "READY")


def test_tasks_follow_workers_that_have_moved_to_another_directory():
    with project(is_served=False):
        with worker() as process:
            first = tasks.echo.enqueue()
            until(lambda: status(first) == "SUCCESSFUL")
            assert _served.is_marked(task_backends["default"]._named, "default")
            process.terminate()
            ends_well(process)
        second = tasks.echo.enqueue()
        elsewhere = setting_of(DIRECTORY=os.path.abspath("elsewhere"))
        Path("tasks.json").write_text(json.dumps(elsewhere))
        drain(second)
        assert second.status == "SUCCESSFUL"


def test_a_worker_that_leaves_no_mark_gets_its_tasks_in_the_queue():
    with project(is_served=False):
        default_queue()
        tasks.echo.enqueue()
        assert default_queue().take(0) is None
        tasks.echo.enqueue()
        assert (len(default_queue()), OutboxEntry.objects.count()) == (1, 1)


def test_a_row_that_another_directory_has_claimed_waits_until_the_claim_ends():
    with project(is_served=False):
        result = tasks.echo.enqueue()
        outbox = task_backends["default"]._outboxes.main
        assert outbox.claim([result.id], "elsewhere") == [result.id]
        assert (outbox.claim([result.id], "here"), relay().moved) == ([], 0)
        OutboxEntry.objects.update(claimed_at=time.time() - _outbox._CLAIM_SECONDS)
        assert relay(least_age=HOUR).moved == 1


def problems():
    found = checks.run_checks(include_deployment_checks=True)
    return sorted(each.id.removeprefix("stonelog.") for each in found if "stonelog." in each.id)


def test_the_checks_of_routers():
    with project():
        assert problems() == []
        with override_settings(DATABASE_ROUTERS=[OnlyIn("second")]):
            assert problems() == ["W004"]
    with project(OUTBOX="default"), override_settings(DATABASE_ROUTERS=[NoOutbox()]):
        assert problems() == ["E004", "W004"]


@pytest.mark.parametrize(
    ("name", "value", "wanted"),
    [
        ("transaction_mode", None, ["E005"]),
        ("transaction_mode", "deferred", ["E005"]),
        ("transaction_mode", "exclusive", []),
        ("init_command", "", ["W005"]),
        ("init_command", "PRAGMA synchronous=FULL", ["W005"]),
        ("init_command", "PRAGMA journal_mode=WAL; PRAGMA synchronous = NORMAL;", ["W005"]),
        ("init_command", "pragma journal_mode=memory; pragma synchronous=extra", ["W005"]),
        ("init_command", "PRAGMA journal_mode=WAL; PRAGMA synchronous=FULL", []),
        ("init_command", "pragma main.journal_mode='wal'", []),
    ],
)
def test_the_checks_of_sqlite(monkeypatch, name, value, wanted):
    with project():
        monkeypatch.setitem(settings.DATABASES["default"]["OPTIONS"], name, value)
        assert problems() == wanted
    with project(OUTBOX=False):
        assert problems() == []


def test_the_manuals_settings_for_sqlite_pass_the_checks(monkeypatch):
    page = (Path(__file__).parents[3] / "docs/library/TASKS.md").read_text(encoding="utf-8")
    [code] = re.findall(r"^# Only for SQLite:\n(.*?)^```", page, re.MULTILINE | re.DOTALL)
    with project():
        monkeypatch.setitem(settings.DATABASES["default"], "OPTIONS", {})
        exec(code, {"DATABASES": settings.DATABASES})
        assert problems() == []


@pytest.mark.parametrize("migration", ["0002", "0003"])
def test_a_worker_refuses_a_table_that_is_missing_or_outdated(migration):
    with project():
        call_command("migrate", "stonelog", migration, verbosity=0)
        with pytest.raises(CommandError, match="outbox is missing or .* Run `manage.py migrate`"):
            call_command("stonelog_worker")
