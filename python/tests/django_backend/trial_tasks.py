"""The tasks of the tests."""

import asyncio
import os
import signal
import sys

from django.db import OperationalError, connection, transaction
from django.dispatch import receiver
from django.tasks import task
from django.tasks.signals import task_enqueued, task_finished, task_started
from supervised import note, wait_for_go


@task
def echo(*args, **kwargs):
    return [args, kwargs]


@task
def say(word):
    note(word)


@task
async def double(number):
    await asyncio.sleep(0)
    return 2 * number


@task(takes_context=True)
def describe(context):
    stored = describe.get_result(context.task_result.id)
    return [context.attempt, context.task_result.id, stored.status, stored.attempts]


@task(takes_context=True)
def fail(context, times=1000):
    if context.attempt <= times:
        raise ValueError(f"attempt {context.attempt}")


@task
def leave():
    sys.exit(3)


@task
def return_no_json():
    return object()


@task
def wait():
    note(os.getpid())
    wait_for_go()
    return "done"


@task(takes_context=True)
def fail_and_then_hang(context):
    if context.attempt == 1:
        raise ValueError("attempt 1")
    wait_for_go()


@task
def crash():
    os.kill(os.getpid(), signal.SIGKILL)


@task
def leave_transaction_open():
    transaction.atomic().__enter__()


@task
def mark_connection():
    with connection.cursor() as cursor:
        cursor.execute("create temporary table mark (x)")


@task
def return_text(length):
    # As a server does that limits its packets. Django calls that an OperationalError there.
    connection.execute_wrappers[:] = [limit_packets]
    note("ran")
    return "x" * length


def limit_packets(execute, statement, values, many, context):
    if len(str(values)) > 100_000:
        raise OperationalError("the packet is too large")
    return execute(statement, values, many, context)


@task
def observed(then):
    if then == "fail":
        raise KeyError


def undeclared(*args):
    note("undeclared")


@receiver([task_enqueued, task_started, task_finished])
def observe(signal, task_result, **kwargs):
    if task_result.task.name == "observed":
        note(task_result.status, getattr(sys.exc_info()[0], "__name__", "-"))
        if task_result.status == "SUCCESSFUL" and task_result.args == ["crash in receiver"]:
            crash.call()
        if task_result.status == "SUCCESSFUL" and task_result.args == ["raise in receiver"]:
            raise OSError("of the receiver")
