"""The program under test. Its tasks leave lines in the file `notes` of the current directory."""

import json
import os
import signal
import time

import celery

import stonelog.celery  # noqa: F401


def write_note(text):
    with open("notes", "a") as notes:
        notes.write(f"{text}\n")


def note(task, text):
    write_note(text)
    return text


def add(task, left, right):
    return left + right


def total(task, numbers):
    return sum(numbers)


def hold(task, name):
    """Runs until the file with this name exists."""
    write_note(f"start {name}")
    while not os.path.exists(name):
        time.sleep(0.02)
    write_note(f"end {name}")


def stubborn(task, countdown):
    if task.request.retries < 3:
        raise task.retry(countdown=countdown)
    return task.request.retries


def poison(task):
    os.kill(os.getpid(), signal.SIGKILL)


def make_app(settings):
    app = celery.Celery("shop", set_as_current=False, fixups=[])
    app.conf.update(settings)
    for function in (note, add, total, hold, stubborn, poison):
        if function.__name__ != settings.get("missing_task"):
            app.task(function, name=function.__name__, bind=True, shared=False)
    return app


if "SHOP_SETTINGS" in os.environ:
    app = make_app(json.loads(os.environ["SHOP_SETTINGS"]))
