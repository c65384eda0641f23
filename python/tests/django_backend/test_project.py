"""A whole project, driven from outside. `DJANGO=5.2 .ci/python` runs this with the backport."""

import email
import importlib.util
import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from supervised import (
    PATIENCE,
    children_of,
    ends_well,
    environment,
    go,
    is_dead,
    logged,
    noted,
    notes,
    running,
    text_of,
    until,
)
from syncing import watched_fixture  # noqa: F401

import stonelog

PROJECT = Path(__file__).parent / "project"
MANAGE = [sys.executable, "code/manage.py"]
WITH_PYTEST = "import manage, pytest; manage.configure(); exit(pytest.main(['-q', {!r}]))"
RUNNERS = {"django": [*MANAGE, "test", "store.own_tests", "--shuffle"]}
if os.environ.get("STONELOG_FULL"):
    # Otherwise, the runner's own children would lack the settings of `manage.py`.
    FORKING = "import multiprocessing, runpy; multiprocessing.set_start_method('fork'); "
    FORKING += "runpy.run_path('code/manage.py', run_name='__main__')"
    RUNNERS["parallel"] = [sys.executable, "-c", FORKING, "test", "store.own_tests", "--parallel=2"]
# Its plugin would keep the other tests from their database, so only the run for 5.2 has it.
if importlib.util.find_spec("pytest_django"):
    RUNNERS["pytest"] = [sys.executable, "-c", WITH_PYTEST.format("code/store/own_tests.py")]


def run(*command, **variables):
    variables = environment("code", **variables)
    done = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=PATIENCE)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


@pytest.fixture(scope="module")
def migrated_database(tmp_path_factory):
    place = tmp_path_factory.mktemp("migrated")
    subprocess.run([sys.executable, PROJECT / "manage.py", "migrate"], cwd=place, check=True)
    return place / "db.sqlite3"


@pytest.fixture(autouse=True)
def copy_of_project(in_own_directory, migrated_database):
    shutil.copytree(PROJECT, "code")
    shutil.copy(migrated_database, ".")


def enqueue(name, *args):
    """As FORMAT describes it. A shell would take a second."""
    call = {"task": f"store.tasks.{name}", "args": args, "kwargs": {}, "priority": 0}
    call.update(enqueued_at=0, run_after=None, nonce=os.urandom(8).hex())
    with stonelog.Queue("queues/default", shared=True, backoff=True) as queue:
        queue.push(json.dumps(call).encode())


def worker(*flags, **options):
    variables = environment(OPTIONS=json.dumps(options))
    return running([*MANAGE, "stonelog_worker", *flags], env=variables)


def drain(**options):
    with worker("--until-idle", **options) as process:
        ends_well(process)


def mails():
    """The first line of each."""
    texts = "".join(file.read_text() for file in Path().glob("mails/*")).split("-" * 79 + "\n")
    messages = map(email.message_from_string, texts[:-1])
    return [each.get_payload(decode=True).decode().splitlines()[0] for each in messages]


@pytest.mark.parametrize("options", ["{}", '{"OUTBOX": "default"}'], ids=["default", "named"])
@pytest.mark.parametrize("runner", RUNNERS)
def test_the_projects_tests_run_their_own_tasks_and_no_real_one(runner, options):
    enqueue("greet", "real")
    os.mkdir("temporary")
    output = run(*RUNNERS[runner], TMPDIR=os.path.abspath("temporary"), OPTIONS=options)
    assert "Ran 22 tests" in output or "22 passed" in output
    assert list(Path("temporary").glob("stonelog*")) == []
    drain()
    assert notes() == ["hello real"]


ENQUEUING_MIGRATION = """
from django.db import migrations
from store.tasks import greet

def enqueue(apps, editor):
    greet.enqueue("from a migration")

class Migration(migrations.Migration):
    atomic = {}
    run_before = [("stonelog", {!r})]
    operations = [migrations.RunPython(enqueue)]
"""


def add_migration(is_atomic=True, before="0001_initial"):
    os.mkdir("code/store/migrations")
    Path("code/store/migrations/__init__.py").touch()
    code = ENQUEUING_MIGRATION.format(is_atomic, before)
    Path("code/store/migrations/0001_greet.py").write_text(code)


@pytest.mark.parametrize("directory", ["queues", "elsewhere"])
@pytest.mark.parametrize("is_atomic", [True, False])
def test_a_migration_before_ours_can_enqueue(is_atomic, directory):
    os.remove("db.sqlite3")
    add_migration(is_atomic)
    run(*MANAGE, "migrate")
    drain(DIRECTORY=os.path.abspath(directory), RESULTS=False)
    assert notes() == ["hello from a migration"]


def test_a_migration_before_ours_can_enqueue_in_an_upgrade_and_in_tests():
    run(*MANAGE, "migrate", "stonelog", "0003")
    add_migration(before="0004_workers_in_other_directories")
    run(*MANAGE, "migrate")
    assert "Ran 22 tests" in run(*RUNNERS["django"])
    drain()
    assert notes() == ["hello from a migration"]


def test_a_project_without_a_database_pushes_at_once():
    variables = {"MORE_DATABASES": '{"default": {}}', "OPTIONS": '{"RESULTS": false}'}
    run(*MANAGE, "shell", "-c", "from store.tasks import greet; greet.enqueue('Ada')", **variables)
    run(*MANAGE, "stonelog_worker", "--until-idle", **variables)
    assert notes() == ["hello Ada"]


def test_only_the_first_of_the_projects_tests_syncs(watched):
    run(*MANAGE, "test", "store.many_tests")
    counts = [line for line in notes() if line.startswith("syncs")]
    assert len(counts) == 30 and len(set(counts)) == 1, counts


@pytest.mark.parametrize("flags", [[], ["--reload"]])
def test_no_process_outlives_a_killed_worker(flags):
    enqueue("wait")
    with worker("--processes=2", *flags) as process:
        [child] = noted(1)
        ids = [child, *children_of(process)]
        process.kill()
        until(lambda: all(map(is_dead, ids)))


def test_sigterm_to_the_group_lets_a_task_end_with_the_settings_of_manage_py():
    run(*MANAGE, "shell", "-c", "from store.tasks import wait; wait.enqueue()")
    with worker() as process:
        noted(1)
        os.killpg(process.pid, signal.SIGTERM)
        logged("A second signal")
        go()
        ends_well(process)
    assert "state=SUCCESSFUL" in text_of("output") and mails() == []


def test_admins_get_one_mail_for_each_task_that_fails_or_is_killed():
    reasons = {
        "missing": "state=FAILED: the task 'store.tasks.missing' is unknown",
        "greet": "state=FAILED",
        "wait": "attempt=1 was killed: it has exceeded its time limit of 2 s",
        "crash": "attempt=1 was killed: its process has ended with signal 9",
    }
    for name in reasons:
        enqueue(name)
    with stonelog.Queue("queues/default", shared=True) as queue:
        queue.push(b"no JSON", priority=1)
        with worker(TIME_LIMIT=2) as process:
            until(lambda: not queue.run_now([3]) and queue.stats().failed == 5)
            until(lambda: len(mails()) == 9)
            process.terminate()
            ends_well(process)
    for name, reason in reasons.items():
        assert sum(f"path=store.tasks.{name} {reason}" in mail for mail in mails()) == 1, mails()
        assert f"path=store.tasks.{name} {reason}" in text_of("output")
    assert sum("was killed" in mail for mail in mails()) == 1 + 5
    assert sum("is not JSON" in mail for mail in mails()) == 1
    assert (len(mails()), list(Path("queues").glob(".running-*"))) == (9, [])


def test_the_next_worker_reports_the_task_of_a_killed_one_but_not_of_a_living_one():
    enqueue("wait")
    with worker():
        [child] = noted(1)
        drain()
        assert mails() == []
    until(lambda: is_dead(child))
    go()
    drain()
    [mail] = mails()
    assert "store.tasks.wait attempt=1 was killed: its whole worker has ended" in mail


def test_reload_runs_new_code_kills_no_task_and_outlives_a_syntax_error():
    tasks = Path("code/store/tasks.py")
    package = Path("code/store/__init__.py")
    enqueue("wait")
    with worker("--reload") as process:
        noted(1)
        tasks.write_text(tasks.read_text().replace('"hello"', '"good day"'))
        logged("tasks.py has changed")
        logged("A second signal")
        enqueue("greet", "anna")
        go()
        assert noted(3)[1:] == ["done", "good day anna"]

        package.write_text("def")
        logged("SyntaxError")
        package.write_text("")
        os.remove("go")
        enqueue("wait")
        noted(4)
        before = text_of("output").count("A second signal")
        os.killpg(process.pid, signal.SIGINT)
        until(lambda: text_of("output").count("A second signal") > before)
        go()
        ends_well(process)
    assert (notes()[4:], mails()) == (["done"], [])
