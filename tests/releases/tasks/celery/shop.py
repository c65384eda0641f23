"""A program with Celery. `make-tasks` stores it beside its broker's directory, and tests run that copy."""

import os
import signal
from pathlib import Path

import celery
import kombu

app = celery.Celery("shop", broker=f"stonelog://{Path('broker').absolute()}")
app.conf.task_acks_late = True
app.conf.task_reject_on_worker_lost = True
app.conf.broker_transport_options = {"lock_timeout": 120, "file_mode": 0o600, "max_tracked_jobs": 5000}
app.conf.broker_transport_options["durability"] = 3600
app.conf.task_queues = [
    kombu.Queue("celery"),
    kombu.Queue("Eu Mails", kombu.Exchange("mails", "topic"), "eu.*"),
]


@app.task
def note(text):
    with open("notes", "a") as notes:
        print(text, file=notes)


@app.task
def stop():
    os.kill(os.getpid(), signal.SIGTERM)


@app.task
def crash():
    if os.environ.get("WRITES_GOLDEN_DATA"):
        os.kill(os.getpid(), signal.SIGKILL)
    note("crashed")
