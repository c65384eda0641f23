"""Removes the folder of a deleted queue. Each consumer of a queue has a shared lock on one file.

Invariant: the folder stays while the queue has a consumer, because that would end with an error.
A sender just creates the queue again.
"""

from __future__ import annotations

import contextlib
import fcntl
import glob
import os
import shutil

from . import _files
from ._errors import is_disk_full
from ._files import Descriptor, Files

_DELETED = ".deleted-"


def _path_of_lock(files: Files, queue: str) -> str:
    return f"{files.directory}/.celery-1/consumers/{_files.digest(queue)}"


def _lock(files: Files, queue: str, how: int) -> Descriptor | None:
    """`None` if the disk is too full for an empty file. A worker must start there too."""
    path = _path_of_lock(files, queue)
    while True:
        try:
            files.make_folder(os.path.dirname(path))
            with contextlib.suppress(FileExistsError), files.created(path):
                pass
            descriptor = Descriptor(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK))
        except FileNotFoundError:
            if os.path.isdir(os.path.dirname(path)):
                continue  # A deletion has just removed it.
            raise
        except OSError as error:
            if is_disk_full(error):
                return None
            raise
        fcntl.flock(descriptor, how)
        if os.fstat(descriptor.fileno()).st_nlink > 0:
            return descriptor


class ConsumerLock:
    """Take it before you open the queue."""

    def __init__(self, files: Files, queue: str) -> None:
        self._process = os.getpid()
        self._descriptor = _lock(files, queue, fcntl.LOCK_SH)

    def release(self) -> None:
        # Closing is not enough, because forked children share the lock.
        if self._descriptor is not None and self._process == os.getpid():
            fcntl.flock(self._descriptor, fcntl.LOCK_UN)
        self._descriptor = None


def remove_unless_consumed(files: Files, queue: str, folder: str) -> None:
    """The queue must be empty. So a crash may undo the removal, and nothing needs a sync."""
    try:
        lock = _lock(files, queue, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return
    try:
        # No process may open a part of the queue. Another deletion can have been faster.
        with contextlib.suppress(FileNotFoundError):
            os.rename(folder, f"{files.directory}/{_DELETED}{os.urandom(8).hex()}")
        _files.remove(_path_of_lock(files, queue))
    finally:
        if lock is not None:
            fcntl.flock(lock, fcntl.LOCK_UN)
    # This also finishes the deletions that were killed.
    for hidden in glob.glob(f"{glob.escape(files.directory)}/{_DELETED}*"):
        shutil.rmtree(hidden, ignore_errors=True)
