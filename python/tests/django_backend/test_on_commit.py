"""Transactions of databases that have no outbox. Their tasks are pushed after the commit."""

import contextlib
import gc
import signal
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from pathlib import Path

import pytest
from asgiref.sync import async_to_sync
from django.db import connection, transaction
from django.tasks.exceptions import TaskResultDoesNotExist
from django.test import override_settings
from django.utils import timezone
from supervised import notes
from syncing import serving, syncs, watched_fixture  # noqa: F401
from trial import NoOutbox, default_queue, drain, project, status, tasks

import stonelog
from stonelog.django._calls import TaskId


@pytest.fixture(autouse=True)
def without_an_outbox(in_own_directory):
    # A rollback must take effect without the collector.
    gc.disable()
    with project(is_served=False), override_settings(DATABASE_ROUTERS=[NoOutbox()]):
        yield
    gc.enable()


def exists(result):
    with contextlib.suppress(TaskResultDoesNotExist):
        result.refresh()
        return True
    return False


def test_a_task_is_pushed_and_announced_at_the_commit_and_keeps_its_id():
    arguments = ["as it was"]
    with transaction.atomic(), ThreadPoolExecutor() as pool:
        result = tasks.observed.enqueue(arguments)
        urgent = async_to_sync(tasks.describe.using(priority=9).aenqueue)()
        arguments.clear()
        assert (len(default_queue()), notes()) == (0, [])
        assert status(urgent) == pool.submit(status, result).result() == "READY"
    assert (status(result), notes()) == ("READY", ["READY -"])
    assert default_queue().job(1).priority == 9
    drain(result, urgent)
    assert tasks.observed.get_result(result.id).args == [["as it was"]]
    assert urgent.return_value == [1, urgent.id, "RUNNING", 1] and len(urgent.id) < 64


def test_outside_atomic_a_task_is_pushed_at_once_and_needs_no_key():
    results = [tasks.echo.enqueue(), async_to_sync(tasks.echo.aenqueue)()]
    assert connection.connection is None
    transaction.set_autocommit(False)
    with transaction.atomic():
        results.append(tasks.echo.enqueue())
    assert [TaskId.parse(result.id).job_id for result in results] == [0, 1, 2]
    assert {job.key for job in default_queue().jobs()} == {None}


@pytest.mark.parametrize("failing", [None, "default", "second"])
def test_it_waits_for_the_transactions_of_all_databases(failing, caplog):
    with transaction.atomic():
        with transaction.atomic("second"):
            result = tasks.echo.enqueue()
            transaction.set_rollback(failing == "second", "second")
        assert len(default_queue()) == 0
        assert exists(result) == (failing != "second")
        transaction.set_rollback(failing == "default")
    assert len(default_queue()) == (0 if failing else 1)
    assert exists(result) == (not failing)
    errors = [each.getMessage() for each in caplog.records if each.levelname == "ERROR"]
    assert len(errors) == bool(failing)
    assert all(result.id in text and f"{failing!r} has rolled back" in text for text in errors)


def test_a_rollback_of_all_databases_is_no_error(caplog):
    with pytest.raises(KeyError), transaction.atomic(), transaction.atomic("second"):
        tasks.echo.enqueue()
        raise KeyError
    assert (len(default_queue()), caplog.records) == (0, [])


def test_the_pushes_of_one_commit_share_their_syncs_and_keep_their_order(watched, monkeypatch):
    push = stonelog.Queue.push

    def resume_and_push(*arguments, **options):
        owner.send_signal(signal.SIGCONT)
        return push(*arguments, **options)

    # Otherwise, a fast disk and a slow sender could give each push its own sync.
    monkeypatch.setattr(stonelog.Queue, "push", resume_and_push)
    with serving("queues/default") as owner:
        with transaction.atomic():
            with contextlib.suppress(KeyError), transaction.atomic():
                tasks.echo.enqueue("the first hook is rolled back")
                raise KeyError
            ids = [tasks.echo.enqueue().id for _ in range(1000)]
            before = syncs()
            owner.send_signal(signal.SIGSTOP)
        assert syncs() - before < len(ids) / 4
        assert [job.key.decode() for job in default_queue().jobs()] == ids


def test_each_task_that_a_full_queue_refuses_is_logged(caplog):
    default_queue()
    stonelog.Queue("queues/default", shared=True, max_tracked_jobs=100).close()
    with transaction.atomic():
        results = [tasks.echo.enqueue() for _ in range(110)]
    lost = [result.id for result in results if not exists(result)]
    assert 0 < len(lost) < len(results)
    assert [each.args[0] for each in caplog.records if each.levelname == "ERROR"] == lost


def test_enqueue_raises_what_it_can_know():
    distant = tasks.echo.using(run_after=timezone.now() + timedelta(days=4000))
    with transaction.atomic():
        pytest.raises(TypeError, tasks.echo.enqueue, object())
        pytest.raises(stonelog.UsageError, distant.enqueue)
        pytest.raises(stonelog.UsageError, tasks.echo.enqueue, "x" * (16 << 20))
        Path("queues").symlink_to("/dev/null/nowhere")
        pytest.raises(OSError, tasks.echo.enqueue)
        assert connection.run_on_commit == []


def test_a_failed_push_is_logged_and_stops_no_other_hook(caplog):
    hooks = []
    with transaction.atomic():
        lost = tasks.echo.enqueue()
        transaction.on_commit(lambda: hooks.append("ran"))
        kept = tasks.echo.using(queue_name="mails").enqueue()
        Path("queues/default").rename("elsewhere")
        Path("queues/default").touch()
    [record] = [each for each in caplog.records if each.name == "django.tasks"]
    assert record.levelname == "ERROR" and lost.id in record.getMessage()
    assert (hooks, status(kept)) == (["ran"], "READY")
    assert not exists(lost)


def test_a_failing_hook_of_another_app_costs_no_task_and_their_order_stays():
    with pytest.raises(ZeroDivisionError), transaction.atomic():
        for word in "abcde":
            transaction.on_commit(lambda: 1 / 0)
            tasks.say.enqueue(word)
    drain()
    assert notes() == list("abcde")


def test_the_delay_counts_to_run_after_and_not_from_the_commit(monkeypatch):
    due = timezone.now() + timedelta(hours=1)
    with transaction.atomic(), monkeypatch.context() as patch:
        patch.setattr("time.time", lambda: due.timestamp() - 86_400)
        tasks.echo.using(run_after=due).enqueue()
    assert timedelta(0) <= default_queue().job(0).due_at - due < timedelta(hours=1)


def test_a_failed_task_is_found_with_and_without_a_row(monkeypatch):
    with transaction.atomic():
        without_row = tasks.echo.enqueue()
        with_row = tasks.fail.enqueue(times=1)
        gone = tasks.echo.enqueue()
        tasks.fail.enqueue(gone.id)
    default_queue().take().set_aside("it was killed")
    default_queue().cancel([2])
    drain(without_row)
    assert (without_row.status, without_row.errors[0].traceback) == ("FAILED", "it was killed")
    assert not exists(gone)
    with monkeypatch.context() as patch:
        patch.delattr(stonelog.Queue, "jobs")
        assert (status(with_row), with_row.errors[0].exception_class) == ("FAILED", ValueError)
    default_queue().retry_failed([0, 1])
    assert status(without_row) == status(with_row) == "READY"
    drain(without_row, with_row)
    assert without_row.status == with_row.status == "SUCCESSFUL"
