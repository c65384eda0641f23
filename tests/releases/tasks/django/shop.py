"""The tasks of the project in settings.py. They fail only while `make-tasks` runs them."""

import os
import signal

from django.tasks import task

IS_WRITING = bool(os.environ.get("WRITES_GOLDEN_DATA"))


@task
def add(first, second):
    return {"sum": first + second}


@task
def fail():
    if IS_WRITING:
        raise KeyError("anna")
    return "mended"


@task
def crash():
    if IS_WRITING:
        os.kill(os.getppid(), signal.SIGKILL)
        os.kill(os.getpid(), signal.SIGKILL)
    return "survived"
