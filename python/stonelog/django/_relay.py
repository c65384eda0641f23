"""Pushes the tasks that their senders have left in the outbox. Workers do that between two tasks.

Invariant: a row leaves the outbox only when its job is durable, or its task has finished.
"""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import os
import socket
import time
from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from .._named import real_directory
from . import _table
from ._backend import StonelogBackend
from ._calls import Call
from ._compat import InvalidTask
from ._history import History
from ._outbox import Outbox
from ._pushing import Push, push_promptly

# A younger row is still the business of its sender.
LEAST_AGE_SECONDS = 5
_LOCK_SECONDS = 5
_LOCK_POLL_SECONDS = 0.02


class Step(NamedTuple):
    moved: int
    failures: dict[str, Exception]
    """By the name of the queue."""


def move_some(
    backend: StonelogBackend, outbox: Outbox, queue_names: Collection[str], least_age: float
) -> Step:
    """A queue that takes no task holds up no other."""
    directory = real_directory(backend._named.directory)
    claimant = _claimant_for(directory)
    failures: dict[str, Exception] = {}
    if not outbox.oldest(least_age, queue_names, claimant):
        return Step(0, failures)
    with _taking_turns(directory):
        while task_ids := outbox.oldest(least_age, {*queue_names} - {*failures}, claimant):
            step = move(backend, outbox, outbox.claim(task_ids, claimant))
            failures |= step.failures
            if step.moved:
                return Step(step.moved, failures)
    return Step(0, failures)


def _claimant_for(directory: str) -> str:
    """Within one directory, a task's key prevents a second job. So its workers share claims."""
    inode = None
    # The pushes report what is wrong with the directory.
    with contextlib.suppress(OSError):
        inode = os.stat(directory).st_ino
    place = ascii((socket.gethostname(), directory, inode))
    return hashlib.blake2b(place.encode(), digest_size=16).hexdigest()


def _show_as_ready(backend: str, pushes: Sequence[Push]) -> None:
    """Their senders may not see this directory, so `get_result` needs a row."""
    rows = {}
    for push in pushes:
        with contextlib.suppress(InvalidTask):
            call = Call.decode(push.data)
            # The row expires from this time on, and must outlast the task's delay.
            history = History(ended_at=max(time.time(), call.run_after or 0))
            rows[push.task_id] = _table.Row(backend, push.queue_name, call, history)
    _table.add_missing(rows)


def move(backend: StonelogBackend, outbox: Outbox, task_ids: Sequence[str]) -> Step:
    pushes = outbox.read(task_ids)
    # The key of a job prevents a second one only until the task has finished.
    finished = _table.finished_among(task_ids) if backend._options.stores_results else set()
    unfinished = [push for push in pushes if push.task_id not in finished]
    if backend._options.stores_results:
        left = outbox.left_among(task_ids)
        _show_as_ready(backend.alias, [push for push in unfinished if push.task_id in left])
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
            descriptor = os.open(directory, os.O_RDONLY)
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
