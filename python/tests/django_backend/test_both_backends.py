"""One set of tests for our back end and for django-tasks-db.

Each test named `differs` explains a difference, and checks both sides of it.
"""

import contextlib
import os
import signal
import sys
from datetime import timedelta
from pathlib import Path

import pytest
from asgiref.sync import async_to_sync
from django.db import transaction
from django.tasks import default_task_backend
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist, TaskResultMismatch
from django.utils import timezone
from supervised import ends_well, go, is_dead, logged, noted, notes, running, text_of, until
from trial import OURS, THEIRS, VARIABLES, drain, project, status, tasks, worker

import stonelog


@pytest.fixture(autouse=True, params=[OURS, THEIRS], ids=["ours", "theirs"])
def is_ours(request, in_own_directory):
    with project(request.param):
        # Their worker fails a task if this process locks the database by reading it.
        transaction.get_connection().cursor().execute("pragma journal_mode=wal").fetchall()
        yield request.param == OURS


def test_it_supports_the_whole_interface():
    for feature in "defer", "async_task", "get_result", "priority":
        assert getattr(default_task_backend, f"supports_{feature}") is True
    assert not default_task_backend.check()


def test_a_result_before_and_after_its_task():
    result = tasks.echo.using(priority=3, queue_name="mails").enqueue((1, "ü"), key={"a": None})
    assert len(result.id) < 64
    for each in result, tasks.echo.get_result(result.id):
        assert (each.status, each.attempts, each.errors) == ("READY", 0, [])
        assert each.started_at is each.finished_at is each.last_attempted_at is None
    drain()
    done = tasks.echo.get_result(result.id)
    assert (done.status, done.attempts, done.backend) == ("SUCCESSFUL", 1, "default")
    assert done.return_value == [done.args, done.kwargs] == [[[1, "ü"]], {"key": {"a": None}}]
    assert (done.task, done.enqueued_at) == (result.task, result.enqueued_at)
    assert done.enqueued_at <= done.started_at == done.last_attempted_at <= done.finished_at


def test_async_tasks_and_the_context():
    doubled = async_to_sync(tasks.double.aenqueue)(21)
    described = tasks.describe.enqueue()
    drain(described)
    assert async_to_sync(tasks.double.aget_result)(doubled.id).return_value == 42
    assert described.return_value == [1, described.id, "RUNNING", 1]


def test_an_exception_fails_a_task_at_once():
    results = [tasks.fail.enqueue(), tasks.leave.enqueue(), tasks.return_no_json.enqueue()]
    drain(*results)
    for result, kind in zip(results, [ValueError, SystemExit, TypeError]):
        assert (result.status, result.attempts) == ("FAILED", 1)
        assert [error.exception_class for error in result.errors] == [kind]
        assert result.finished_at
    assert "in fail\n" in results[0].errors[0].traceback


def test_priorities_queues_and_run_after():
    later = tasks.say.using(run_after=timezone.now() + timedelta(days=90)).enqueue("later")
    tasks.say.using(run_after=timezone.now() - timedelta(days=1), priority=50).enqueue("past")
    tasks.say.using(queue_name="mails").enqueue("mail")
    for word, priority in ("low", -100), ("first", 0), ("second", 0), ("high", 100):
        tasks.say.using(priority=priority).enqueue(word)
    drain(later, queue="default")
    assert notes() == ["high", "past", "first", "second", "low"]
    assert (later.status, tasks.say.get_result(later.id).task) == ("READY", later.task)


def test_a_deferred_task_runs_when_it_is_due_and_sigterm_lets_it_end():
    result = tasks.wait.using(run_after=timezone.now() + timedelta(seconds=1)).enqueue()
    with worker() as process:
        noted(1)
        process.terminate()
        go()
        ends_well(process)
    assert status(result) == "SUCCESSFUL"
    assert result.started_at >= result.task.run_after


def test_the_three_signals():
    tasks.observed.enqueue("succeed")
    async_to_sync(tasks.observed.aenqueue)("fail")
    drain()
    assert notes()[:2] == ["READY -"] * 2
    assert notes()[2:] == ["RUNNING -", "SUCCESSFUL -", "RUNNING -", "FAILED KeyError"]


def test_bad_calls():
    result = tasks.echo.enqueue()
    for unknown in "", "../x", result.id[:-1] + ("1" if result.id[-1] == "0" else "0"):
        with pytest.raises(TaskResultDoesNotExist):
            tasks.echo.get_result(unknown)
    with pytest.raises(TaskResultMismatch):
        tasks.say.get_result(result.id)
    with pytest.raises(TypeError):
        tasks.echo.enqueue(object())
    with pytest.raises(InvalidTask):
        tasks.echo.using(queue_name="unknown")


def test_a_task_shares_the_fate_of_its_transaction():
    with contextlib.suppress(KeyError), transaction.atomic():
        tasks.say.enqueue("rolled back")
        raise KeyError
    with transaction.atomic():
        kept = tasks.say.enqueue("kept")
        with contextlib.suppress(KeyError), transaction.atomic():
            dropped = tasks.say.enqueue("dropped")
            assert status(dropped) == "READY"
            raise KeyError
        pytest.raises(TaskResultDoesNotExist, dropped.refresh)
        assert status(kept) == "READY"
    drain(kept)
    assert (kept.status, notes()) == ("SUCCESSFUL", ["kept"])


def target_of(link):
    with contextlib.suppress(FileNotFoundError):
        return os.readlink(link)


def test_a_suspended_shell_stops_no_running_worker():
    code = "import signal, trial_tasks as t; t.say.enqueue('shell'); print('sent'); signal.pause()"
    shell = [sys.executable, "-um", "django", "shell", "-c", code]
    with running(shell, env=VARIABLES) as process:
        logged("sent")
        with worker():
            noted(1)
            files = Path(f"/proc/{process.pid}/fd")
            until(lambda: ".store" not in str(list(map(target_of, files.iterdir()))))
            process.send_signal(signal.SIGSTOP)
            tasks.say.enqueue("afterwards")
            assert noted(2) == ["shell", "afterwards"]


def test_differs_after_a_kill(is_ours):
    """The queue knows which process has a task, and notices its death. A row does not."""
    result = tasks.wait.enqueue()
    with worker():
        [process_id] = noted(1)
    until(lambda: is_dead(process_id))
    go()
    if is_ours:
        with worker():
            until(lambda: status(result) == "SUCCESSFUL")
        assert (result.attempts, result.errors) == (2, [])
    else:
        drain(result)
        assert result.status == "RUNNING"


def test_differs_in_the_order_across_queues(is_ours):
    """Our queues take turns, so none starves. Theirs are one table, which priorities sort."""
    tasks.say.enqueue("low")
    tasks.say.using(queue_name="mails", priority=9).enqueue("high")
    drain()
    assert notes() == (["low", "high"] if is_ours else ["high", "low"])


def test_differs_in_the_order_of_overdue_tasks(is_ours):
    """We ignore a `run_after` that has passed. They sort each deferred task ahead of the others."""
    tasks.say.enqueue("plain")
    tasks.say.using(run_after=timezone.now() - timedelta(days=1)).enqueue("overdue")
    drain()
    assert notes() == (["plain", "overdue"] if is_ours else ["overdue", "plain"])


def test_differs_if_a_receiver_raises(is_ours):
    """We only log that, because a retry would repeat a task that has succeeded."""
    result = tasks.observed.enqueue("raise in receiver")
    drain(result)
    assert result.status == ("SUCCESSFUL" if is_ours else "FAILED")
    assert not is_ours or "OSError: of the receiver" in text_of("output")


def test_differs_in_its_limits(is_ours):
    """A job has at most 16 MiB, and a delay at most ten years."""
    distant = tasks.echo.using(run_after=timezone.now() + timedelta(days=4000))
    for call in distant.enqueue, lambda: tasks.echo.enqueue("x" * (16 << 20)):
        with pytest.raises(stonelog.UsageError) if is_ours else contextlib.nullcontext():
            call()
