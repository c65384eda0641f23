"""The program under test. Its tasks leave lines in the file `notes` of the current directory."""

import json
import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import celery
import kombu

import stonelog.celery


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


def devour(task):
    """Like a service's limit of memory, it kills all processes of the worker."""
    write_note(f"redelivered: {task.request.delivery_info['redelivered']}")
    os.killpg(0, signal.SIGKILL)


def step(task, _previous, name, result_bytes=0):
    write_note(name)
    return "x" * result_bytes


def swell(task, text, size):
    if not text:
        raise task.retry(("x" * size, size), countdown=0.01)
    return len(text)


def scatter(task, size):
    """Sends from a thread that Celery does not know."""
    with ThreadPoolExecutor() as threads:
        sending = threads.submit(task.app.send_task, "add", ["x" * size, ""], queue="mails")
        sending.result()
    write_note("scattered")


def forward(task):
    task.app.send_task("note", ["forwarded"], queue="mails", countdown=3600)
    write_note("sent")


def make_app(settings):
    app = celery.Celery("shop", set_as_current=False, fixups=[])
    app.conf.update(settings)
    if settings.get("has_topic_queue"):
        mails = kombu.Queue("mails", kombu.Exchange("shop", "topic"), "mail.#")
        app.conf.task_queues = [kombu.Queue("celery"), mails]
    if "outbox_bytes" in settings:
        stonelog.celery._outbox.MOST_BYTES = settings["outbox_bytes"]
    tasks = note, add, total, hold, stubborn, poison, devour, step, swell, scatter, forward
    for function in tasks:
        if function.__name__ != settings.get("missing_task"):
            app.task(function, name=function.__name__, bind=True, shared=False)
    return app


if "SHOP_SETTINGS" in os.environ:
    app = make_app(json.loads(os.environ["SHOP_SETTINGS"]))
