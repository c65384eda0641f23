"""Makes the test's own process a web process of a Django project. Workers are real processes."""

import contextlib
import functools
import importlib
import json
import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path
from unittest import mock

import django
from django.core.management import call_command
from django.db import connections
from django.tasks import task_backends
from django.test import override_settings
from supervised import PATIENCE, ends_well, environment, running, until

from stonelog import _named
from stonelog.django import _served

HERE = Path(__file__).parent
EXAMPLE = HERE.parents[1] / "examples/django_shop"
MANAGE = "release/manage.py"
OURS = "stonelog.django.StonelogBackend"
THEIRS = "django_tasks_db.DatabaseBackend"
VARIABLES = environment(HERE, EXAMPLE, DJANGO_SETTINGS_MODULE="trial_settings")

sys.path.append(str(EXAMPLE))
with mock.patch.dict(os.environ, DJANGO_SETTINGS_MODULE="trial_settings"):
    django.setup()
connections.settings["default"]["OPTIONS"]["timeout"] = PATIENCE
tasks = importlib.import_module("trial_tasks")


@functools.cache
def migrated_database():
    call_command("migrate", verbosity=0)
    connections.close_all()
    return Path("db.sqlite3").read_bytes()


def setting_of(backend=OURS, queues=("default", "mails"), **options):
    options = {"DIRECTORY": os.path.abspath("queues"), **options}
    return {"default": {"BACKEND": backend, "QUEUES": queues, "OPTIONS": options}}


@contextlib.contextmanager
def project(*arguments, is_served=True, **options):
    """With `is_served`, it is as if a worker were running."""
    setting = setting_of(*arguments, **options)
    Path("db.sqlite3").write_bytes(migrated_database())
    Path("tasks.json").write_text(json.dumps(setting))
    if is_served:
        os.makedirs("queues", exist_ok=True)
    names = ("default", "mails") if is_served else ()
    serving = _served.serving(_named.NamedQueues(os.path.abspath("queues")), names)
    try:
        with serving, override_settings(TASKS=setting, ALLOWED_HOSTS=["testserver"]):
            yield
    finally:
        connections.close_all()
        close_queues()


class NoOutbox:
    """A router."""

    def allow_migrate(self, db, app_label, model_name=None, **hints):
        return model_name != "outboxentry"


def close_queues():
    while _named._open_queues:
        _named._open_queues.popitem()[1].close()


def worker(*flags, until_idle=False, queue=None):
    if THEIRS in Path("tasks.json").read_text():
        command = ["db_worker", "--no-startup-delay", f"--queue-name={queue or '*'}"]
        command += ["--batch"] * until_idle
    else:
        command = ["stonelog_worker", *["--until-idle"] * until_idle]
        command += [f"--queue={queue}"] * bool(queue)
    return running([sys.executable, "-m", "django", *command, *flags], env=VARIABLES)


def drain(*results, **options):
    with worker(until_idle=True, **options) as process:
        ends_well(process)
    for result in results:
        result.refresh()


def status(result):
    result.refresh()
    return result.status


def default_queue():
    return task_backends["default"]._named.open("default")


def finish_without_pauses(*results):
    queue = default_queue()

    def have_finished():
        queue.run_now([job.id for job in queue.jobs("delayed")])
        return all(status(result) in ("SUCCESSFUL", "FAILED") for result in results)

    with worker():
        until(have_finished)


def manage(*arguments):
    """Runs a command of the example."""
    subprocess.run([sys.executable, MANAGE, *arguments], check=True, timeout=PATIENCE)


@contextlib.contextmanager
def example_under_gunicorn(*flags):
    """Copies the example to `release`, unchanged. Gives the master process, and the address."""
    shutil.copytree(EXAMPLE, "release")
    manage("migrate")
    # Newer versions of gunicorn put a socket of their own there.
    at_home = {**os.environ, "HOME": os.getcwd(), "XDG_RUNTIME_DIR": os.getcwd()}
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, "-m", "gunicorn", "shop.wsgi", f"--timeout={PATIENCE}", *flags]
        command += ["--pythonpath=release", f"--bind=fd://{listener.fileno()}"]
        with running(command, pass_fds=[listener.fileno()], env=at_home) as master:
            yield master, listener.getsockname()
