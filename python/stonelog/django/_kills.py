"""Finds out which task a dead child was running. The queue cannot say that afterwards.

Each child locks a file in the directory, and names its task there. That costs no sync.
Invariant: only who deletes such a file reports it, so each kill is reported once.
"""

from __future__ import annotations

import contextlib
import fcntl
import logging
import os
import secrets
from collections.abc import Iterator

logger = logging.getLogger("stonelog")

_PREFIX = ".running-"
_MOST_BYTES = 1000


class Note:
    """The file of this process. Without it, tasks still run, as they must on a full disk."""

    def __init__(self, directory: str) -> None:
        self._directory = directory
        self._descriptor: int | None = None
        self._has_warned = False

    @contextlib.contextmanager
    def saying(self, text: str) -> Iterator[None]:
        process_id = os.getpid()
        self._write(text)
        try:
            yield
        finally:
            # The task may have forked.
            if os.getpid() == process_id:
                self._write("")

    def _write(self, text: str) -> None:
        line = text.encode(errors="backslashreplace")[:_MOST_BYTES] + b"\n"
        try:
            while self._descriptor is None:
                self._descriptor = _create(self._directory)
            os.pwrite(self._descriptor, line, 0)
        except OSError as error:
            if not self._has_warned:
                self._has_warned = True
                logger.warning("the worker may not be able to name a killed task: %s", error)


def _create(directory: str) -> int | None:
    """Returns `None` if a worker has deleted it before it was locked."""
    path = os.path.join(directory, f"{_PREFIX}{os.getpid()}-{secrets.token_hex(8)}")
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
    with contextlib.ExitStack() as undo:
        undo.callback(os.close, descriptor)
        # Unlike `flock`, this lock does not pass to the processes that a task forks.
        fcntl.lockf(descriptor, fcntl.LOCK_EX)
        if not os.path.exists(path):
            return None
        undo.pop_all()
    return descriptor


def collect(directory: str, process_id: int | None) -> list[str]:
    """Deletes the file of that dead process, or those of all. Returns the tasks that they name."""
    prefix = _PREFIX if process_id is None else f"{_PREFIX}{process_id}-"
    try:
        names = [name for name in os.listdir(directory) if name.startswith(prefix)]
    except OSError:
        # The queues report what is wrong with their directory.
        return []
    return list(filter(None, (_take(os.path.join(directory, name)) for name in names)))


def _take(path: str) -> str | None:
    try:
        with open(path, "r+b") as file:
            fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            line = file.readline(_MOST_BYTES)
            os.remove(path)
    except OSError:
        # Its process lives, or it is another worker's business.
        return None
    return line.decode(errors="replace").strip("\0\n")
