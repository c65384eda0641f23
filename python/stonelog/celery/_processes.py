"""Which processes with mailboxes are alive. Each locks a file with a random name.

Invariant: a name is never used again. So anyone may remove the files of a dead process, at any
time and without a lock that a frozen process could keep.
"""

from __future__ import annotations

import atexit
import contextlib
import fcntl
import os
import re
import shutil

from . import _files
from ._files import Files

_PROCESS_IN_NAME = re.compile(r"process-[0-9a-f]{16}\Z")

# By the directory: the name of this process, and the descriptor that has its lock.
_own: dict[str, tuple[str, int]] = {}


def _folder(directory: str) -> str:
    return f"{directory}/.celery-1/processes"


def _forget_if_deleted(directory: str) -> None:
    own = _own.get(directory)
    if own is None or os.path.exists(f"{_folder(directory)}/{own[0]}"):
        return
    if (removed := _own.pop(directory, None)) is not None:
        os.close(removed[1])


def own_name(files: Files) -> str:
    _forget_if_deleted(files.directory)
    while files.directory not in _own:
        for directory in list(_own):
            _forget_if_deleted(directory)
        remove_dead(files.directory)
        _try_to_join(files)
    name, _ = _own[files.directory]
    return name


def _try_to_join(files: Files) -> None:
    """It fails if another process takes the new file for that of a dead one."""
    folder, name = _folder(files.directory), f"process-{os.urandom(8).hex()}"
    files.make_folder(folder, is_durable=True)
    with files.created(f"{folder}/{name}") as descriptor, contextlib.suppress(BlockingIOError):
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if os.path.exists(f"{folder}/{name}"):
            kept = os.dup(descriptor)
            if _own.setdefault(files.directory, (name, kept)) != (name, kept):
                os.close(kept)  # Another thread was faster.


def is_alive(directory: str, process: str) -> bool:
    """Removes the lock file of a dead process, so that the answer stays true."""
    path = f"{_folder(directory)}/{process}"
    with contextlib.suppress(FileNotFoundError), _files.opened(path, os.O_RDONLY) as descriptor:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
        os.unlink(path)
    return False


def _paths_of_dead(directory: str, folder: str) -> list[str]:
    try:
        names = os.listdir(folder)
    except (FileNotFoundError, NotADirectoryError):
        return []
    matches = filter(None, map(_PROCESS_IN_NAME.search, names))
    return [f"{folder}/{each.string}" for each in matches if not is_alive(directory, each[0])]


def remove_dead(directory: str) -> None:
    """Removes all that dead processes have left. What it misses stays for the next call."""
    bindings, mailboxes = f"{directory}/.celery-1/bindings", f"{directory}/.celery-1/mailboxes"
    exchanges = [f"{bindings}/{name}" for name in _files.names_in(bindings)]
    for folder in [_folder(directory), *exchanges]:
        for path in _paths_of_dead(directory, folder):
            _files.remove(path)
    for name in _files.names_in(mailboxes):
        for path in _paths_of_dead(directory, f"{mailboxes}/{name}"):
            shutil.rmtree(path, ignore_errors=True)
        with contextlib.suppress(OSError):  # It is not empty.
            os.rmdir(f"{mailboxes}/{name}")


def _close_locks() -> None:
    for _, descriptor in _own.values():
        os.close(descriptor)
    _own.clear()


@atexit.register
def _leave() -> None:
    directories = list(_own)
    with contextlib.suppress(OSError):  # The next process removes the rest.
        _close_locks()
        for directory in directories:
            remove_dead(directory)


# Otherwise, the orphans of a killed worker would keep it alive.
os.register_at_fork(after_in_child=_close_locks)
