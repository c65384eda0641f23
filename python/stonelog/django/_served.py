"""Knows which queues a worker is serving in this directory. A task in any other might never run.

Each queue has an empty file, and each of its workers holds a POSIX lock on one byte of that.
Invariant: nothing that outlives a worker makes a queue count as served.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import secrets
from collections.abc import Iterable, Iterator
from functools import partial

from .._errors import Error
from .._named import NamedQueues, real_directory
from . import _testing
from ._calls import hash_of_queue
from ._pushing import promptly

# A process does not see its own lock, and would lose it by closing any descriptor of the file.
# A forked child inherits no lock, so each path comes with the id of the process.
_own_marks: set[tuple[int, str]] = set()


def _path_of_mark(queues: NamedQueues, name: str) -> str:
    return os.path.join(real_directory(queues.directory), f".served-{hash_of_queue(name)}")


@contextlib.contextmanager
def serving(queues: NamedQueues, names: Iterable[str]) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        for name in names:
            # A worker must start on a full disk too. Senders then ask the queue instead.
            with contextlib.suppress(OSError):
                _hold_mark(stack, _path_of_mark(queues, name))
        yield


def _hold_mark(stack: contextlib.ExitStack, path: str) -> None:
    mark = os.getpid(), path
    if mark in _own_marks:
        return
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT, 0o600)
    stack.callback(os.close, descriptor)
    # Workers in different containers can have the same process id.
    own_byte = secrets.randbits(31)
    fcntl.lockf(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, own_byte)
    _own_marks.add(mark)
    stack.callback(_own_marks.discard, mark)


def is_marked(queues: NamedQueues, name: str) -> bool:
    if _testing.is_testing():
        return True
    path = _path_of_mark(queues, name)
    return (os.getpid(), path) in _own_marks or _is_locked(path)


def _is_locked(path: str) -> bool:
    """It takes no lock, because another sender would mistake that for a worker's."""
    try:
        descriptor = os.open(path, os.O_WRONLY)
    except OSError:
        return False
    try:
        os.lockf(descriptor, os.F_TEST, 0)
    except OSError as error:
        return error.errno in (errno.EACCES, errno.EAGAIN)
    finally:
        os.close(descriptor)
    return False


def is_served(queues: NamedQueues, name: str) -> bool:
    # A worker of the previous release holds no mark, and may not read the outbox.
    return is_marked(queues, name) or _has_taker(queues, name)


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
