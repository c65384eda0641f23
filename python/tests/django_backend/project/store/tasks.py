"""Only a child imports this module. It uses the backport's `@task`, as Wagtail does."""

import os
import signal

from django.contrib.auth.models import User
from django.db import transaction
from django_tasks import task
from supervised import note, wait_for_go


@task()
def greet(name):
    note("hello", name)


@task()
def welcome(name, padding):
    note(name, User.objects.filter(username=name).exists())


@task()
def wait():
    note(os.getpid())
    wait_for_go()
    note("done")


@task()
def crash():
    os.kill(os.getpid(), signal.SIGKILL)


@task()
def sign_up(name):
    with transaction.atomic(durable=True):
        greet.enqueue(name)
    User.objects.create(username=name)
    return [os.getpid(), User.objects.count()]
