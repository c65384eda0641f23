"""The queues of a framework, which knows them by their names. Each is a folder of one directory.

Invariants: no name leads outside the directory, and two names never share a folder, even where
the filesystem ignores case. A folder that starts with a dot is no queue.
"""

from __future__ import annotations

import errno
import logging
import os
import re
import time
import weakref
from contextlib import AbstractContextManager, nullcontext
from typing import Any, NamedTuple
from urllib.parse import unquote

from ._arguments import Directory, as_interval, as_path
from ._errors import ClosedError, DiskError, Error, UsageError
from ._ownership import create_for_owner
from ._queue import Queue

MAX_TRACKED_JOBS = 2_000_000
_LONGEST_FOLDER = 255
_IDLE_SECONDS = 60
_SECONDS_BETWEEN_SWEEPS = 10
# The program itself can be short of descriptors. Opening a queue for each call would not help it.
_FEWEST_OPEN_QUEUES = 4
_UNSAFE_BYTE = re.compile(rb"\A\.|[^a-z0-9_.-]")

# The path, the interval and `auto_repair`. An app that wants each call synced, or accepts no loss,
# must not get another app's opening.
_Opening = tuple[str, "float | None", str]
_UNSTORED_OPTIONS = {"shared", "durability", "auto_repair", "lock_timeout", "file_mode"}


class _Use(NamedTuple):
    time: float
    process: int


# A framework makes many of its own objects, and each `Queue` costs a thread.
_open_queues: dict[_Opening, Queue] = {}
_last_uses: dict[_Opening, _Use] = {}
_swept_at = time.monotonic()
_real_directories: dict[str, str] = {}


def real_directory(directory: str) -> str:
    """Follows links. If a deployment has deleted one of them, it gives what that has led to."""
    if os.path.isdir(directory):
        _real_directories[directory] = os.path.realpath(directory)
    return _real_directories.get(directory) or os.path.realpath(directory)


def _open_queue(opening: _Opening) -> Queue | None:
    """Forgets a queue that is deleted or replaced."""
    queue = _open_queues.get(opening)
    if queue is None:
        return None
    try:
        queue._check_presence()
    except (ClosedError, DiskError):
        # It stays open for those who still have it, so that their calls name the cause.
        _open_queues.pop(opening, None)
        return None
    return queue


def _close_unless_used(opening: _Opening) -> None:
    """A queue closes with its last reference, and so never during another thread's call."""
    try:
        reference = weakref.ref(_open_queues.pop(opening))
    except KeyError:
        return
    if (queue := reference()) is not None:
        _open_queues.setdefault(opening, queue)


def _is_short_of_descriptors() -> bool:
    try:
        return len(os.listdir("/dev/fd")) > os.sysconf("SC_OPEN_MAX") * 3 // 4 > 0
    except OSError as error:
        return error.errno == errno.EMFILE


def _close_unneeded() -> None:
    """Closes the queues that are deleted or idle, and more if descriptors are short."""
    global _swept_at
    _swept_at = time.monotonic()
    is_crowded = True
    for opening, use in sorted(_last_uses.copy().items(), key=lambda item: item[1]):
        has_many = len(_open_queues) > _FEWEST_OPEN_QUEUES
        is_crowded = is_crowded and has_many and _is_short_of_descriptors()
        if is_crowded or _swept_at - use.time > _IDLE_SECONDS:
            _close_unless_used(opening)
        # In a forked child, this look would connect to the queue.
        elif use.process == os.getpid():
            _open_queue(opening)
        if opening not in _open_queues:
            _last_uses.pop(opening, None)


def close_all() -> None:
    """Also closes those that someone still has. A later `open` opens them again."""
    while _open_queues:
        _, queue = _open_queues.popitem()
        try:
            queue.close()
        except Error as error:
            logging.getLogger("stonelog").error("%r could not close: %s", queue, error)


def _note_use(opening: _Opening) -> None:
    now = time.monotonic()
    _last_uses[opening] = _Use(now, os.getpid())
    if now - _swept_at >= _SECONDS_BETWEEN_SWEEPS:
        _close_unneeded()


def _escaped(name: str) -> str:
    encoded = name.encode(errors="surrogatepass")
    return _UNSAFE_BYTE.sub(lambda byte: b"%%%02X" % ord(byte[0]), encoded).decode()


def folder_of(name: str) -> str:
    if not isinstance(name, str) or not name:
        raise UsageError(f"the name of a queue is {name!r}. Pass a text that is not empty")
    folder = _escaped(name)
    if len(folder) > _LONGEST_FOLDER:
        raise UsageError(f"the queue {name[:40]!r}... has too long a name for a folder. Shorten it")
    return folder


class NamedQueues:
    """Opens shared queues with `options`, each only once in a process.

    A queue stays open while someone has it. Otherwise, a later call can close it.
    """

    def __init__(self, directory: Directory, **options: Any) -> None:
        path = as_path(directory)
        if not os.path.isabs(path):
            raise UsageError(
                f"the directory {path!r} is relative. "
                "Pass an absolute path, so that all processes open the same queues"
            )
        self.directory = path
        self._options = {"shared": True, "max_tracked_jobs": MAX_TRACKED_JOBS, **options}
        self._interval = as_interval(options.get("durability", "always"))

    def path_of(self, name: str) -> str:
        return os.path.join(self.directory, folder_of(name))

    def _opening_of(self, name: str) -> _Opening:
        return self.path_of(name), self._interval, self._options.get("auto_repair", "lossless")

    def real_path_of(self, name: str) -> str:
        return os.path.join(real_directory(self.directory), folder_of(name))

    def open(self, name: str) -> Queue:
        """Creates the queue if it is missing."""
        opening = self._opening_of(name)
        queue = _open_queue(opening)
        if queue is None:
            _close_unneeded()
            # There is no lock, because a fork could leave it locked.
            new = self._new_opening(self.real_path_of(name))
            queue = _open_queues.setdefault(opening, new)
            if queue is not new:
                new.close()
        _note_use(opening)
        return queue

    def _new_opening(self, path: str) -> Queue:
        file_mode = self._options.get("file_mode")
        create_for_owner(path, file_mode, lambda draft: Queue(draft, **self._options).close())
        queue = Queue(path, **self._options)
        # The opening may have created the directory.
        real_directory(self.directory)
        return queue

    def find(self, name: str) -> Queue | None:
        """Like `open`, but creates no queue."""
        is_open = _open_queue(self._opening_of(name)) is not None
        return self.open(name) if is_open or self._exists(name) else None

    def open_briefly(self, name: str) -> AbstractContextManager[Queue]:
        """For a walk over all queues, which could run out of descriptors if they stayed open."""
        queue = _open_queue(self._opening_of(name))
        if queue is not None:
            return nullcontext(queue)
        unstored = self._options.keys() & _UNSTORED_OPTIONS
        options = {key: self._options[key] for key in unstored}
        return Queue(self.real_path_of(name), create=False, **options)

    def _exists(self, name: str) -> bool:
        try:
            files = os.listdir(self.real_path_of(name))
        except (FileNotFoundError, NotADirectoryError):
            return False
        # A queue that has lost its MANIFEST must cause an error, and not look empty.
        return any(file == "MANIFEST" or file.endswith(".store") for file in files)

    def names(self) -> list[str]:
        try:
            folders = os.listdir(real_directory(self.directory))
        except FileNotFoundError:
            return []
        names = (unquote(folder) for folder in folders if _escaped(unquote(folder)) == folder)
        return sorted(filter(self._exists, names))

    def close(self, name: str) -> None:
        queue = _open_queues.pop(self._opening_of(name), None)
        if queue is not None:
            queue.close()

    def close_unless_used(self, name: str) -> None:
        _close_unless_used(self._opening_of(name))
