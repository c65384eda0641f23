"""The outbox, in a whole project. The cases are in `project/store/outbox_cases.py`.

They also run on PostgreSQL if POSTGRES_PROGRAMS is set, as by `STONELOG_FULL=1 .ci/python`.
STONELOG_SEED and STONELOG_SEARCH_SECONDS give the random kills another seed, and more time.
"""

import faulthandler
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from supervised import PATIENCE, environment, running, text_of

MANAGE = [sys.executable, Path(__file__).parent / "project/manage.py"]
IS_FULL = bool(os.environ.get("STONELOG_FULL"))
SQLITE = {
    "ENGINE": "django.db.backends.sqlite3",
    "NAME": "db.sqlite3",
    "OPTIONS": {
        "transaction_mode": "IMMEDIATE",
        "timeout": PATIENCE,
        "init_command": "pragma synchronous=off; pragma journal_mode=wal",
    },
}


def migrate(database, place):
    variables = environment(DATABASE=json.dumps(database))
    subprocess.run([*MANAGE, "migrate", "-v0"], cwd=place, env=variables, check=True)


def on_sqlite(place):
    migrate(SQLITE, place)

    def new_database():
        shutil.copy(place / "db.sqlite3", ".")
        return SQLITE

    yield new_database


def on_postgresql(place):
    from postgres import running_server

    with running_server() as server:
        database = {"ENGINE": "django.db.backends.postgresql", "USER": "shop"}
        database.update(HOST="127.0.0.1", PORT=server.port)
        server.run("postgres", "create database migrated")
        migrate({**database, "NAME": "migrated"}, place)

        def new_database():
            server.run("postgres", "drop database if exists shop with (force)")
            server.run("postgres", "create database shop template migrated")
            return {**database, "NAME": "shop"}

        yield new_database


DATABASES = [on_sqlite, *[on_postgresql] * ("POSTGRES_PROGRAMS" in os.environ)]


@pytest.fixture(scope="module", params=DATABASES)
def new_database(request, tmp_path_factory):
    yield from request.param(tmp_path_factory.mktemp("migrated"))


@pytest.fixture
def run_case(new_database, in_own_directory):
    def run(name, timeout=2 * PATIENCE, database=None, more_databases=None, **options):
        options = json.dumps(options)
        variables = environment(OPTIONS=options, DATABASE=json.dumps(database or new_database()))
        variables["MORE_DATABASES"] = json.dumps(more_databases or {})
        code = f"from store import outbox_cases; outbox_cases.{name}()"
        with running([*MANAGE, "shell", "-v0", "-c", code], env=variables) as process:
            assert process.wait(timeout) == 0, text_of("output")[-6000:]

    return run


@pytest.mark.parametrize(
    "case",
    [
        "rollbacks",
        "a_kill_at_each_step",
        "an_exit_right_after_a_large_commit",
        "workers_in_other_directories",
    ],
)
def test_a_task_runs_if_and_only_if_its_transaction_commits(run_case, case):
    run_case(case)


def test_a_frozen_owner_only_delays_the_tasks(run_case):
    run_case("a_frozen_owner", OUTBOX="default")


@pytest.mark.parametrize("options", [{}, {"OUTBOX": "default"}], ids=["default", "named"])
def test_each_database_has_its_own_outbox(run_case, options):
    more = {name: {**SQLITE, "NAME": f"{name}.sqlite3"} for name in ("never migrated", "other")}
    run_case("a_kill_after_the_commit_of_another_database", more_databases=more, **options)


@pytest.fixture
def small_disk(in_own_directory):
    os.mkdir("disk")
    mount = ["mount", "-t", "tmpfs", "-o", "size=24m", "tmpfs", "disk"]
    if subprocess.run(mount, capture_output=True).returncode != 0:
        assert "mounts" in os.environ.get("STONELOG_MAY_SKIP", "mounts")
        pytest.skip("this user cannot mount")
    yield os.path.abspath("disk")
    subprocess.run(["umount", "--lazy", "disk"], check=True)


def test_a_full_disk_only_delays_the_tasks(run_case, small_disk):
    run_case("a_full_disk", OUTBOX="default", DIRECTORY=f"{small_disk}/queues")


@pytest.mark.parametrize("new_database", [on_sqlite], indirect=True)
def test_a_full_disk_under_the_database_too_keeps_rows_and_tasks_together(
    new_database, run_case, small_disk
):
    database = {**new_database(), "NAME": shutil.move("db.sqlite3", small_disk)}
    run_case("a_full_disk_with_the_database", database=database, DIRECTORY=f"{small_disk}/queues")


OPTIONS = [{}, *[{"DURABILITY": 3600, "RESULTS": False}] * IS_FULL]


@pytest.mark.parametrize("options", OPTIONS, ids=lambda options: "-".join(options) or "usual")
def test_random_kills_and_freezes_cost_no_task_and_run_no_other(run_case, options):
    seconds = float(os.environ.get("STONELOG_SEARCH_SECONDS", 0))
    # The case has a timeout of its own, which can be longer.
    faulthandler.cancel_dump_traceback_later()
    run_case("random_kills", timeout=4 * PATIENCE + 3 * seconds, **options)
    print(text_of("output").splitlines()[-1])
