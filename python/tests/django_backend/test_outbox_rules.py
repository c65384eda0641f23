"""The details of the option `OUTBOX`. `test_outbox.py` has its promise."""

import os
import time
from datetime import timedelta
from pathlib import Path

import pytest
from django.conf import settings
from django.core import checks
from django.core.management import CommandError, call_command
from django.db import OperationalError, connection, transaction
from django.tasks import task_backends
from django.test import override_settings
from django.utils import timezone
from supervised import PATIENCE, notes, until
from syncing import HOUR, serving, syncs, watched_fixture  # noqa: F401
from trial import default_queue, drain, project, status, tasks

from stonelog.django import _pushing, _relay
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
    return _relay.move_some(backend, backend._outbox, least_age)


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
        os.mkdir("queues")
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


def test_after_the_commit_of_another_database_a_refused_task_goes_to_the_outbox():
    with project(OUTBOX="default"):
        os.mkdir("queues")
        Path("queues/default").touch()
        with transaction.atomic("second"):
            result = tasks.echo.enqueue()
            assert OutboxEntry.objects.count() == 0
        assert (OutboxEntry.objects.count(), status(result)) == (1, "READY")
        with failing("INSERT"), pytest.raises(OperationalError):
            tasks.echo.enqueue()


class KeepsItOut:
    def allow_migrate(self, db, app_label, **hints):
        return app_label != "stonelog" or db == "second"


def test_the_checks(monkeypatch):
    def found():
        results = checks.run_checks(include_deployment_checks=True)
        return [each.id for each in results if each.id.startswith("stonelog.")]

    with project(OUTBOX="default"):
        assert found() == ["stonelog.W003"]
        options = settings.DATABASES["default"]["OPTIONS"]
        monkeypatch.setitem(options, "transaction_mode", "immediate")
        assert found() == []
        with override_settings(DATABASE_ROUTERS=[KeepsItOut()]):
            assert found() == ["stonelog.E004"]
        call_command("migrate", "stonelog", "0002", verbosity=0)
        with pytest.raises(CommandError, match="outbox is missing. Run `manage.py migrate`"):
            call_command("stonelog_worker")
