"""What the outbox promises, with real processes. `test_outbox.py` runs each case as a program.

Senders and workers are forks of that program, because setting Django up takes a second.
"""

import contextlib
import itertools
import json
import multiprocessing
import os
import random
import signal
import time
from datetime import timedelta
from pathlib import Path

from asgiref.sync import async_to_sync
from django.conf import settings
from django.contrib.auth.models import User
from django.core.management import call_command
from django.db import DatabaseError, connection, connections, transaction
from django.test import override_settings
from django.utils import timezone
from supervised import PATIENCE, children_of, logged, notes, state_of, text_of, until

from stonelog import _named
from stonelog.django import _handler, _pushing, _relay, _served
from stonelog.django._compat import task_backends
from stonelog.django.models import OutboxEntry

from . import tasks

FORK = multiprocessing.get_context("fork")
UNTIL_EXIT = contextlib.ExitStack()


@contextlib.contextmanager
def forked(function, *arguments):
    connections.close_all()
    process = FORK.Process(target=function, args=arguments)
    process.start()
    try:
        yield process
    finally:
        process.kill()
        process.join()


def run(function, *arguments):
    with forked(function, *arguments) as process:
        process.join(PATIENCE)
        return process.exitcode


def work(*flags):
    call_command("stonelog_worker", "--verbosity=0", *flags)


def drain():
    assert run(work, "--until-idle") == 0


def act_as_busy_worker():
    """From now on, senders push their tasks, but nobody takes them."""
    drain()
    UNTIL_EXIT.enter_context(_served.serving(task_backends["default"]._named, ["default"]))


def queue():
    return task_backends["default"]._named.open("default")


def relay_soon():
    _relay.LEAST_AGE_SECONDS = _handler._SECONDS_BETWEEN_RELAYS = 0.05


def sign_up(name, padding=""):
    """A row and its task. The row has the task's id."""
    user = User.objects.create(username=name)
    user.last_name = tasks.welcome.enqueue(name, padding).id
    user.save()


def request(*names, padding=""):
    with transaction.atomic():
        for name in names:
            sign_up(name, padding)


def statuses():
    ids = User.objects.values_list("last_name", flat=True)
    return [tasks.welcome.get_result(task_id).status for task_id in list(ids)]


def left():
    return OutboxEntry.objects.count()


def assert_each_row_has_had_its_task(names=None):
    """No other task has run, and none has run before its row was there."""
    rows = set(User.objects.values_list("username", flat=True))
    assert names is None or rows == set(names), rows
    assert set(notes()) == {f"{name} True" for name in rows}
    assert left() == 0
    if task_backends["default"].supports_get_result:
        assert set(statuses()) == {"SUCCESSFUL"}


def rollbacks():
    _pushing._PATIENCE_SECONDS = PATIENCE
    act_as_busy_worker()
    with transaction.atomic():
        with contextlib.suppress(KeyError), transaction.atomic():
            request("in a released savepoint")
            raise KeyError
        request("first")
        savepoint = transaction.savepoint()
        sign_up("after a manual savepoint")
        transaction.savepoint_rollback(savepoint)
        sign_up("second")
        assert (len(queue()), statuses()) == (0, ["READY"] * 2)
    assert (len(queue()), left()) == (2, 0)
    with contextlib.suppress(KeyError), transaction.atomic():
        sign_up("rolled back")
        raise KeyError
    with transaction.atomic():
        sign_up("beside an error")
        # PostgreSQL then answers the COMMIT with a rollback, and Django runs the hooks.
        with contextlib.suppress(DatabaseError), connection.cursor() as cursor:
            cursor.execute("select * from missing")
    transaction.set_autocommit(False)
    # SQLite needs a transaction before a savepoint.
    sign_up("rolled back by hand")
    request("rolled back by hand in atomic")
    transaction.rollback()
    sign_up("committed by hand")
    transaction.commit()
    transaction.set_autocommit(True)
    drain()
    beside_error = ["beside an error"] * (connection.vendor == "sqlite")
    names = ["first", "second", *beside_error, "committed by hand"]
    assert_each_row_has_had_its_task(names)
    assert notes() == [f"{name} True" for name in names]


def request_until_killed(name, verb, is_after):
    """It dies at the outbox's statement with that verb."""

    def kill_at(execute, statement, *rest):
        if not (statement.startswith(verb) and "stonelog_outbox" in statement):
            return execute(statement, *rest)
        if is_after:
            execute(statement, *rest)
        signal.raise_signal(signal.SIGKILL)

    # Otherwise, it would die at the SELECT with which PostgreSQL describes the table.
    task_backends["default"]._outboxes.main.require_table()
    with connection.execute_wrapper(kill_at):
        request(name)


def a_kill_at_each_step():
    _pushing._PATIENCE_SECONDS = PATIENCE
    act_as_busy_worker()
    steps = {"uncommitted": ("INSERT", True), "committed": ("SELECT", False)}
    steps |= {"pushed": ("DELETE", False), "deleted": ("DELETE", True)}
    for name, step in steps.items():
        assert run(request_until_killed, name, *step) == -signal.SIGKILL
    assert (left(), len(queue()), statuses()) == (2, 2, ["READY"] * 3)
    relay_soon()
    with forked(work, "--processes=2"):
        until(lambda: statuses() == ["SUCCESSFUL"] * 3 and left() == 0)
    assert_each_row_has_had_its_task(["committed", "pushed", "deleted"])
    assert len(notes()) == 3


def a_kill_after_the_commit_of_another_database():
    def commit_and_die():
        with transaction.atomic("other"):
            connections["other"].run_and_clear_commit_hooks = tasks.crash.call
            Path("id").write_text(tasks.greet.enqueue("killed").id)

    _pushing._PATIENCE_SECONDS = PATIENCE
    call_command("migrate", database="other", verbosity=0)
    act_as_busy_worker()
    with transaction.atomic("other"):
        tasks.greet.enqueue("committed")
    with transaction.atomic("other"):
        tasks.greet.enqueue("rolled back")
        transaction.set_rollback(True, "other")
    assert run(commit_and_die) == -signal.SIGKILL
    result = tasks.greet.get_result(text_of("id"))
    assert (result.status, len(queue())) == ("READY", 1)
    relay_soon()
    with forked(work):
        until(lambda: result.refresh() or result.status == "SUCCESSFUL")
    assert notes() == ["hello committed", "hello killed"]


def work_in(directory, *flags):
    entry = settings.TASKS["default"]
    options = {**entry["OPTIONS"], "DIRECTORY": os.path.abspath(directory), "RETRIES": 100}
    with override_settings(TASKS={"default": {**entry, "OPTIONS": options}}):
        work(*flags)


def workers_in_other_directories():
    relay_soon()
    names = [f"user {number}" for number in range(40)]
    request(*names[:20])
    later = tasks.greet.using(run_after=timezone.now() + timedelta(days=30)).enqueue("later")
    retried = tasks.greet.enqueue()
    with forked(work_in, "first"), forked(work_in, "second"):
        for name in names[20:]:
            request(name)
            assert set(statuses()) <= {"READY", "SUCCESSFUL"}
        until(lambda: set(statuses()) == {"SUCCESSFUL"} and left() == 0)
        until(lambda: retried.refresh() or retried.errors)
    later.refresh()
    assert (later.status, retried.status) == ("READY", "READY")
    assert_each_row_has_had_its_task(names)
    assert (len(notes()), os.path.exists("queues")) == (len(names), False)


def an_exit_right_after_a_large_commit():
    def commit_and_exit():
        def exit_at_third_step(*arguments):
            return os._exit(0) if next(steps) == 3 else push_together(*arguments)

        steps = itertools.count(1)
        push_together = _pushing._push_together
        _pushing._push_together = exit_at_third_step
        with transaction.atomic():
            for number in range(count):
                tasks.greet.enqueue(number)

    _pushing._PATIENCE_SECONDS = PATIENCE
    act_as_busy_worker()
    count = 10_000 if os.environ.get("STONELOG_FULL") else 1200
    assert run(commit_and_exit) == 0
    assert (len(queue()), left()) == (1000, count)
    backend = task_backends["default"]
    while _relay.move_some(backend, backend._outboxes.main, ["default"], least_age=0).moved:
        pass
    arguments = [json.loads(job.data)["args"][0] for job in queue().jobs()]
    assert (arguments, left()) == (list(range(count)), 0)


def requests_beside_a_frozen_owner(prefix):
    """Only the first one may wait for the queue."""
    request(*(f"{prefix} {number}" for number in range(3)))
    _pushing._BackgroundCall = lambda *_: os._exit(9)
    request(f"{prefix} later")
    sign_up(f"{prefix} without a transaction")
    user = User.objects.create(username=f"{prefix} async")
    user.last_name = async_to_sync(tasks.welcome.aenqueue)(user.username, "").id
    user.save()
    assert set(statuses()) == {"READY"}


def a_frozen_owner():
    relay_soon()
    _pushing._PATIENCE_SECONDS = 0.5
    background_call = _pushing._BackgroundCall
    with forked(work) as worker:
        until(lambda: children_of(worker))
        until(lambda: queue().stats().taking_processes)
        os.kill(worker.pid, signal.SIGSTOP)
        until(lambda: state_of(worker.pid) == "T")

        def without_an_opening():
            _named._open_queues.clear()
            requests_beside_a_frozen_owner("new")
            # Closing the queue would wait for its owner.
            os._exit(0)

        assert run(without_an_opening) == 0
        requests_beside_a_frozen_owner("open")
        assert (left(), notes()) == (12, [])
        logged("The outbox keeps the task")

        _pushing._BackgroundCall = background_call
        _pushing._PATIENCE_SECONDS = PATIENCE
        os.kill(worker.pid, signal.SIGCONT)
        until(lambda: set(statuses()) == {"SUCCESSFUL"} and left() == 0)
    until(lambda: not any(thread.is_alive() for thread in _pushing._overdue.values()))
    act_as_busy_worker()
    request("afterwards")
    assert left() == 0
    drain()
    assert_each_row_has_had_its_task()
    assert len(notes()) == 13


def fill(directory):
    with contextlib.suppress(OSError), Path(directory, "filler").open("ab", buffering=0) as filler:
        while True:
            filler.write(bytes(1 << 16))


def a_full_disk():
    """The database has another disk."""
    relay_soon()
    _pushing._PATIENCE_SECONDS = PATIENCE
    disk = Path(settings.TASKS["default"]["OPTIONS"]["DIRECTORY"]).parent
    act_as_busy_worker()
    request("before")
    fill(disk)
    names = [f"user {number}" for number in range(10)]
    for name in names[1:]:
        request(name, padding="x" * 500_000)
    sign_up(names[0], padding="x" * 500_000)
    assert left() >= 5 and set(statuses()) == {"READY"}
    logged("Free some space")
    with forked(work):
        logged("the worker cannot push from the outbox to 'default'")
        until(lambda: "before True" in notes())
        (disk / "filler").unlink()
        until(lambda: set(statuses()) == {"SUCCESSFUL"} and left() == 0)
    assert_each_row_has_had_its_task(["before", *names])


def a_full_disk_with_the_database():
    _pushing._PATIENCE_SECONDS = PATIENCE
    disk = Path(connection.settings_dict["NAME"]).parent
    act_as_busy_worker()
    request("before")
    fill(disk)
    committed = ["before"]
    # The space returns in steps, so that the database and the queue each fail at some point.
    for number in range(16):
        with contextlib.suppress(DatabaseError):
            request(f"user {number}", padding="x" * 300_000)
            committed.append(f"user {number}")
        os.truncate(disk / "filler", (disk / "filler").stat().st_size - 150_000)
    assert 1 < len(committed) < 17 and left() > 0
    (disk / "filler").unlink()
    drain()
    assert_each_row_has_had_its_task(committed)


def send_for_ever(prefix, seed):
    dice = random.Random(seed)
    names = (f"{prefix}-{number}" for number in itertools.count())

    def transact(depth):
        with contextlib.suppress(KeyError), transaction.atomic():
            for _ in range(dice.randint(1, 3)):
                transact(depth + 1) if dice.random() < 0.3 / depth else sign_up(next(names))
            if dice.random() < 0.2:
                raise KeyError

    while True:
        transact(1)
        with open(f"progress-{os.getpid()}", "a") as progress:
            progress.write(".")
        time.sleep(dice.uniform(0, 0.02))


def one_round_of_kills(dice, prefix):
    """Returns the number of kills."""
    has_worker = dice.random() < 0.8
    with forked(work, "--processes=2") if has_worker else contextlib.nullcontext() as worker:
        for number in range(3):
            with contextlib.ExitStack() as stack:
                senders = [(f"{prefix}-{number}{name}", dice.random()) for name in "ab"]
                for arguments in senders:
                    sender = stack.enter_context(forked(send_for_ever, *arguments))
                until(lambda sender=sender: text_of(f"progress-{sender.pid}"))
                if has_worker:
                    disturb(dice, worker, stack)
                time.sleep(dice.uniform(0, 0.15))
                assert sender.is_alive()
    return 6 + has_worker


def disturb(dice, worker, until_senders_die):
    children = children_of(worker)
    if children and dice.random() < 0.4:
        with contextlib.suppress(ProcessLookupError):
            os.kill(dice.choice(children), signal.SIGKILL)
    elif dice.random() < 0.4:
        os.kill(worker.pid, signal.SIGSTOP)
        until_senders_die.callback(os.kill, worker.pid, signal.SIGCONT)


def random_kills():
    """Senders, workers and owners die or freeze. Short times let all of them race."""
    seed = int(os.environ.get("STONELOG_SEED", 1))
    seconds = float(os.environ.get("STONELOG_SEARCH_SECONDS", 0))
    least_rounds = 10 if os.environ.get("STONELOG_FULL") else 2
    dice = random.Random(seed)
    relay_soon()
    _pushing._PATIENCE_SECONDS = 0.05
    ends_at = time.monotonic() + seconds
    kills = rounds = 0
    while rounds < least_rounds or time.monotonic() < ends_at:
        kills += one_round_of_kills(dice, f"user-{rounds}")
        rounds += 1
    _pushing._PATIENCE_SECONDS = PATIENCE
    while left() or list(queue().jobs()):
        # Five kills in a row let a task fail, and each one lets it pause.
        assert all("crash" in job.reason for job in queue().failed()), list(queue().failed())
        queue().retry_failed([job.id for job in queue().failed()])
        queue().run_now([job.id for job in queue().jobs("delayed")])
        with forked(work, "--until-idle") as worker:
            worker.join()
    assert_each_row_has_had_its_task()
    rows = User.objects.count()
    print(f"seed {seed}: {kills} kills, {rows} rows, {len(notes()) - rows} repeated tasks")
