"""The example project under gunicorn, while its web workers and task workers are killed."""

import contextlib
import itertools
import json
import os
import random
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPException

import pytest
from supervised import PATIENCE, children_of, running, text_of, until
from trial import MANAGE, example_under_gunicorn

IS_FULL = bool(os.environ.get("STONELOG_FULL"))
ROUNDS = 20 if IS_FULL else 2
WORKER = [sys.executable, MANAGE, "stonelog_worker", "--processes=4"]


def ask(server, path, form=None):
    headers = {"Content-Type": "application/x-www-form-urlencoded"}
    with contextlib.closing(HTTPConnection(*server, PATIENCE)) as connection:
        connection.request("POST" if form else "GET", path, form, headers)
        response = connection.getresponse()
        assert response.status < 300, text_of("output")
        return json.loads(response.read())


def sign_up_until(has_ended, server):
    accepted = {}
    for number in itertools.count():
        if has_ended.wait(0.02):
            return accepted
        address = f"user{number}@example.org"
        # A killed web worker has accepted nothing.
        with contextlib.suppress(OSError, HTTPException, json.JSONDecodeError):
            accepted[ask(server, "/signup", f"address={address}")["id"]] = address


def after_more_tasks():
    before = text_of("output").count("state=RUNNING")
    until(lambda: text_of("output").count("state=RUNNING") > before + 8)


def kill_a_child(parent):
    with contextlib.suppress(ProcessLookupError):
        os.kill(random.choice(until(lambda: children_of(parent))), signal.SIGKILL)


@pytest.mark.parametrize("flags", [[], ["--preload"]] if IS_FULL else [[]])
def test_each_accepted_task_ends_with_its_result(flags):
    has_ended = threading.Event()
    gunicorn = example_under_gunicorn("--workers=2", *flags)
    with gunicorn as (web, server), ThreadPoolExecutor() as pool:
        signups = pool.submit(sign_up_until, has_ended, server)
        try:
            for _ in range(ROUNDS):
                with running(WORKER) as worker:
                    for parent in web, worker, web:
                        after_more_tasks()
                        kill_a_child(parent)
                    after_more_tasks()
        finally:
            has_ended.set()
        assert len(signups.result()) >= 10 * ROUNDS
        with running(WORKER) as worker:
            for task_id, address in signups.result().items():
                value = until(lambda path=f"/result/{task_id}": ask(server, path)["value"])
                assert value == f"welcome, {address}"
