"""Pushes the tasks that their senders have left in the outbox. Workers do that between two tasks.

Invariant: a row leaves the outbox only when its job is durable, or its task has finished.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import time
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from .._named import real_directory
from . import _table
from ._backend import StonelogBackend
from ._outbox import Outbox
from ._pushing import push_promptly

# A younger row is still the business of its sender.
LEAST_AGE_SECONDS = 5
_LOCK_SECONDS = 5
_LOCK_POLL_SECONDS = 0.02


class Step(NamedTuple):
    moved: int
    failures: dict[str, Exception]
    """By the name of the queue."""


def move_some(backend: StonelogBackend, outbox: Outbox, least_age: float) -> Step:
    """A queue that takes no task holds up no other."""
    failures: dict[str, Exception] = {}
    if not outbox.oldest(least_age, failures):
        return Step(0, failures)
    with _taking_turns(backend._named.directory):
        while task_ids := outbox.oldest(least_age, failures):
            step = move(backend, outbox, task_ids)
            failures |= step.failures
            if step.moved:
                return Step(step.moved, failures)
    return Step(0, failures)


def move(backend: StonelogBackend, outbox: Outbox, task_ids: Sequence[str]) -> Step:
    pushes = outbox.read(task_ids)
    # The key of a job prevents a second one only until the task has finished.
    finished = _table.finished_among(task_ids) if backend._options.stores_results else set()
    unfinished = [push for push in pushes if push.task_id not in finished]
    # On a slow disk, a worker that gave up early would push the same rows for ever.
    failures = push_promptly(backend._syncing_queues, unfinished, awaits_overdue=True)
    moved = [push.task_id for push in pushes if push.task_id not in failures]
    outbox.delete(moved)
    failed = (push for push in pushes if push.task_id in failures)
    return Step(len(moved), {push.queue_name: failures[push.task_id] for push in failed})


@contextlib.contextmanager
def _taking_turns(directory: str) -> Iterator[None]:
    """Two workers with the same rows could run a task twice. A frozen one must stop no other."""
    with contextlib.ExitStack() as stack:
        # The pushes report what is wrong with the directory.
        with contextlib.suppress(OSError):
            descriptor = os.open(real_directory(directory), os.O_RDONLY)
            stack.callback(os.close, descriptor)
            give_up_at = time.monotonic() + _LOCK_SECONDS
            while not _try_lock(descriptor) and time.monotonic() < give_up_at:
                time.sleep(_LOCK_POLL_SECONDS)
        yield


def _try_lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
