"""Lets root create files in a service's directory, which then belong to the service's user.

Invariant: a queue gets its name only after that user has all its files. No step follows a link.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import sys
from collections.abc import Callable
from typing import NamedTuple


class Owner(NamedTuple):
    user: int
    group: int


def _existing_part(path: str) -> str:
    while not os.path.lexists(path):
        path = os.path.dirname(path)
    return path


def owner_for(path: str) -> Owner | None:
    """Who gets what this process creates at an absolute path. `None` means its own user."""
    if sys.platform == "win32" or os.geteuid() != 0:
        return None
    status = os.stat(_existing_part(path))
    return None if status.st_uid == 0 else Owner(status.st_uid, status.st_gid)


def _give_away(folder: int, owner: Owner) -> None:
    """The folder itself comes last. Until then, its new owner can change nothing in it."""
    for entry in list(os.scandir(folder)):
        inner = os.open(entry.name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=folder)
        try:
            if entry.is_dir(follow_symlinks=False):
                _give_away(inner, owner)
            else:
                os.fchown(inner, *owner)
                os.fsync(inner)
        finally:
            os.close(inner)
    os.fchown(folder, *owner)
    os.fsync(folder)


def _create_as_draft(path: str, owner: Owner, mode: int, create: Callable[[str], object]) -> None:
    parent = _existing_part(os.path.dirname(path))
    first, *rest = os.path.relpath(path, parent).split(os.sep)
    draft = os.path.join(parent, f".new-{os.urandom(8).hex()}")
    try:
        os.mkdir(draft, mode)
    except OSError:
        return  # The usual opening names the cause.
    folder = os.open(draft, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        if os.fstat(folder).st_uid != 0 or os.listdir(folder):
            return  # The filesystem hides that this is root, or the folder is not ours.
        create(os.path.join(draft, *rest))
        # Another process was faster, or root may not give files away. The usual opening decides.
        with contextlib.suppress(OSError):
            _give_away(folder, owner)
            os.rename(draft, os.path.join(parent, first))
        _sync(parent)
    finally:
        os.close(folder)
        shutil.rmtree(draft, ignore_errors=True)


def _sync(folder: str) -> None:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def folder_mode(file_mode: int | None) -> int:
    mode = (file_mode or 0) & 0o666 | 0o600
    return mode | (mode & 0o444) >> 2


def create_for_owner(path: str, file_mode: int | None, create: Callable[[str], object]) -> None:
    """If root is about to create a queue in another user's directory, creates it for that user."""
    owner = owner_for(path)
    # Another process can create the queue's parent during the first try.
    for _ in range(2):
        if owner is not None and not os.path.exists(os.path.join(path, "MANIFEST")):
            _create_as_draft(path, owner, folder_mode(file_mode), create)
