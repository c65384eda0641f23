"""Wagtail on PostgreSQL. `.ci/wagtail` runs this file, which pytest does not find by itself."""

import contextlib
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest
import requests
from postgres import running_server
from supervised import (
    PATIENCE,
    ends_well,
    environment,
    go,
    logged,
    noted,
    notes,
    running,
    text_of,
    until,
)

import stonelog
from stonelog._named import NamedQueues
from stonelog.django._served import serving

PAGES = 25
MANAGE = [sys.executable, "manage.py"]
VARIABLES = environment(Path(__file__).parents[1] / "django_backend")
CREATE_ADMIN = """
from django.contrib.auth.models import User
User.objects.create_superuser("admin", password="secret")
"""
SETTINGS = """
import json
from pathlib import Path
from .base import INSTALLED_APPS

_given = json.loads(Path("given.json").read_text())
DEBUG = False
WAGTAIL_ENABLE_UPDATE_CHECK = False
WAGTAIL_GRAVATAR_PROVIDER_URL = None
INSTALLED_APPS += ["django.contrib.postgres", "stonelog.django"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", **_given["database"]}}
TASKS = {"default": {"BACKEND": "stonelog.django.StonelogBackend", "OPTIONS": _given["options"]}}
"""


def configure(server, name="site", database=(), **options):
    address = {"HOST": "127.0.0.1", "PORT": server.port, "USER": "shop", "NAME": name}
    options["DIRECTORY"] = os.path.abspath("queues")
    given = {"database": {**address, **dict(database)}, "options": options}
    Path("given.json").write_text(json.dumps(given))


def manage(*arguments):
    done = subprocess.run([*MANAGE, *arguments], env=VARIABLES, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done


def shell(code):
    return manage("shell", "--no-imports", "-c", f"import trial_tasks as tasks\n{code}").stdout


@pytest.fixture(scope="module")
def new_site(tmp_path_factory):
    place = tmp_path_factory.mktemp("site")
    with running_server() as server, contextlib.chdir(place):
        start = [Path(sys.executable).with_name("wagtail"), "start", "blog", "."]
        subprocess.run(start, check=True, stdout=subprocess.DEVNULL)
        Path("blog/settings/local.py").write_text(SETTINGS)
        server.run("postgres", "create database migrated")
        configure(server, "migrated")
        manage("migrate")
        shell(CREATE_ADMIN)
        shutil.rmtree("queues", ignore_errors=True)
        yield server, place


@pytest.fixture
def server(new_site, in_own_directory):
    server, place = new_site
    shutil.copytree(place, ".", dirs_exist_ok=True)
    server.run("postgres", "drop database if exists site with (force)")
    server.run("postgres", "create database site template migrated")
    return server


def worker(*flags):
    return running([*MANAGE, "stonelog_worker", *flags], env=VARIABLES)


def drain():
    with worker("--until-idle") as process:
        ends_well(process)


def shared_queue():
    return stonelog.Queue("queues/default", shared=True, lock_timeout=PATIENCE)


class Editor:
    def __init__(self, session, url):
        self._session = session
        self._url = url
        self._post("/admin/login/", username="admin", password="secret")

    def _post(self, path, **form):
        self._session.get(self._url + path)
        form["csrfmiddlewaretoken"] = self._session.cookies["csrftoken"]
        answer = self._session.post(self._url + path, form, allow_redirects=False)
        assert answer.status_code == 302, answer.text + text_of("output")

    def publish(self, word):
        form = {"title": f"About {word}", "slug": word, "action-publish": "action-publish"}
        self._post("/admin/pages/add/home/homepage/3/", **form)

    def search(self, word):
        page = self._session.get(f"{self._url}/search/", params={"query": word}).text
        return re.findall(r">About (\w+)</a>", page)


@contextlib.contextmanager
def editor():
    at_home = {**VARIABLES, "HOME": os.getcwd(), "XDG_RUNTIME_DIR": os.getcwd()}
    with socket.create_server(("127.0.0.1", 0)) as listener, requests.Session() as session:
        session.trust_env = False
        command = [sys.executable, "-m", "gunicorn", "blog.wsgi", f"--timeout={PATIENCE}"]
        command.append(f"--bind=fd://{listener.fileno()}")
        with running(command, pass_fds=[listener.fileno()], env=at_home):
            yield Editor(session, "http://{}:{}".format(*listener.getsockname()))


def busy_child(queue):
    """Returns `None` if the tasks have ended too soon."""
    while jobs := [job for job in queue.jobs() if job.state != "failed" and job.attempts <= 1]:
        for job in jobs:
            if job.state == "running":
                return job.process_id
        time.sleep(0.005)
    return None


def publish_under_kills(anna, queue, words):
    """After each page it kills a busy child, and after the last one a whole busy worker."""
    with worker("--processes=2"):
        for word in words[:-1]:
            anna.publish(word)
            if child := busy_child(queue):
                os.kill(child, signal.SIGKILL)
    anna.publish(words[-1])
    with worker("--processes=2"):
        busy_child(queue)


@pytest.mark.parametrize("atomic_requests", [False, True])
def test_the_search_finds_each_page_that_was_published_under_kills(server, atomic_requests):
    configure(server, database={"ATOMIC_REQUESTS": atomic_requests})
    assert "stonelog" not in manage("check").stderr
    words = [f"zebra{number}x" for number in range(PAGES)]
    # The test watches the queue, so the tasks must go there also between two workers.
    marked = serving(NamedQueues(os.path.abspath("queues")), ["default"])
    with editor() as anna, shared_queue() as queue, marked:
        anna.publish(words[0])
        assert anna.search(words[0]) == []
        for start in range(1, PAGES, 6):
            publish_under_kills(anna, queue, words[start : start + 6])
        with worker("--processes=2"):
            until(lambda: all(job.state == "failed" for job in queue.jobs()))
        assert [job.reason for job in queue.jobs()] == []
        assert [anna.search(word) for word in words] == [[word] for word in words]
    statement = "select status, count(*) from stonelog_result group by status"
    [(status, count)] = server.run("site", statement)
    kills = [text_of("output").count(f"was killed: its {what}") for what in ("process", "whole")]
    assert status == "SUCCESSFUL" and count >= PAGES and all(kills)
    print(f"{PAGES} pages, {count} tasks; kills of a child, and of the worker, have hit {kills}")


def test_without_the_outbox_tasks_run_before_their_commit(server):
    configure(server, database={"ATOMIC_REQUESTS": True}, OUTBOX=False)
    with worker("--processes=2"), editor() as anna, shared_queue() as queue:
        logged("Running the tasks")
        for number in range(8):
            anna.publish(f"zebra{number}x")
        until(lambda: all(job.state == "failed" for job in queue.jobs()))
        assert any("DoesNotExist" in job.reason for job in queue.jobs())
        print(f"without the outbox, {queue.stats().failed} tasks of 8 pages have failed")


@pytest.mark.parametrize("level", ["read committed", "repeatable read", "serializable"])
def test_get_result_sees_past_an_older_snapshot(server, level):
    configure(server)
    said = shell(f"""if True:
        import subprocess
        from django.db import connection, transaction
        results = [tasks.echo.enqueue(), tasks.fail.enqueue()]
        with transaction.atomic():
            connection.cursor().execute("set transaction isolation level {level}")
            results[0].refresh()
            subprocess.run({[*MANAGE, "stonelog_worker", "--until-idle", "-v0"]}, check=True)
            for result in results:
                result.refresh()
                print(result.status, *[error.exception_class_path for error in result.errors])
    """)
    assert said.splitlines() == ["SUCCESSFUL", "FAILED builtins.ValueError"]


@pytest.mark.parametrize("outage", ["stopped", "frozen"])
def test_sigterm_ends_a_worker_whose_database_is_away(server, outage):
    configure(server)
    shell("tasks.wait.enqueue()")
    with worker() as process:
        noted(1)
        with getattr(server, outage)():
            go()
            process.terminate()
            ends_well(process)
    with shared_queue() as queue:
        assert [(job.state, job.attempts) for job in queue.jobs()] == [("waiting", 0)]
    drain()
    assert server.run("site", "select status from stonelog_result") == [("SUCCESSFUL",)]


def test_a_restart_of_the_database_costs_no_result_and_repeats_no_task(server):
    configure(server)
    shell("tasks.wait.enqueue()")
    with worker():
        noted(1)
        with server.stopped():
            go()
            logged("waits for the database")
        until(lambda: server.run("site", "select status from stonelog_result") == [("SUCCESSFUL",)])
    assert len(notes()) == 1


@pytest.mark.parametrize("code", ["raise_exception", "program_limit_exceeded", "check_violation"])
def test_a_result_that_the_database_always_refuses_fails_its_task(server, code):
    configure(server, RETRIES=3)
    server.run("site", f"""
        create function refuse() returns trigger language plpgsql as $$ begin raise {code}; end $$;
        create trigger refuse before insert or update on stonelog_result
        for each row when (length(new.history) > 5000) execute function refuse()
    """)
    shell("tasks.return_text.enqueue(9000), tasks.return_text.enqueue(9)")
    drain()
    rows = server.run("site", "select status, history from stonelog_result order by finished_at")
    assert [status for status, _ in rows] == ["FAILED", "SUCCESSFUL"]
    assert "refuses its result" in rows[0][1] and notes() == ["ran", "ran"]
