"""Knows which queues a worker has served in this directory. A task in any other might never run.

A worker leaves an empty file for each of its queues. It needs no sync: without it, tasks only take
the way through the outbox.
Invariant: a queue counts as served only after some process has come to take its jobs.
"""

from __future__ import annotations

import contextlib
import os
from functools import partial

from .._errors import Error
from .._named import NamedQueues, real_directory
from . import _testing
from ._calls import hash_of_queue
from ._pushing import promptly


def _path_of_mark(queues: NamedQueues, name: str) -> str:
    return os.path.join(real_directory(queues.directory), f".served-{hash_of_queue(name)}")


def mark(queues: NamedQueues, name: str) -> None:
    # A worker must start on a full disk too.
    with contextlib.suppress(OSError):
        os.close(os.open(_path_of_mark(queues, name), os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600))


def is_marked(queues: NamedQueues, name: str) -> bool:
    return _testing.is_testing() or os.path.exists(_path_of_mark(queues, name))


def is_served(queues: NamedQueues, name: str) -> bool:
    if is_marked(queues, name):
        return True
    # A worker of the previous release leaves no mark, and may not read the outbox.
    if not _has_taker(queues, name):
        return False
    mark(queues, name)
    return True


def _has_taker(queues: NamedQueues, name: str) -> bool:
    if not os.path.isdir(queues.real_path_of(name)):
        return False
    try:
        return promptly(queues, name, partial(_ask_for_takers, queues, name))
    except (Error, OSError):
        return False


def _ask_for_takers(queues: NamedQueues, name: str) -> bool:
    queue = queues.find(name)
    return queue is not None and bool(queue.stats().taking_processes)
