"""The small files beside the queues: bindings and mailboxes.

Invariant: a file gets its name only when it is whole. Until then, its name starts with a dot.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import weakref
from collections.abc import Iterator

from .._ownership import folder_mode, owner_for


class Descriptor:
    """It closes with its last reference, and so never while another greenlet waits on it."""

    def __init__(self, number: int) -> None:
        self._number = number
        weakref.finalize(self, os.close, number).atexit = False

    def fileno(self) -> int:
        return self._number


def digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest()[:32]


def names_in(folder: str) -> list[str]:
    """The whole files and the folders."""
    try:
        return [name for name in os.listdir(folder) if not name.startswith(".")]
    except (FileNotFoundError, NotADirectoryError):
        return []


def read(path: str) -> bytes:
    with open(path, "rb", buffering=0) as file:
        return file.read()


def read_pipe(pipe: int, most_bytes: int) -> bytes:
    """Raises `BlockingIOError` if it is empty. eventlet replaces `os.read` with one that waits."""
    buffer = bytearray(most_bytes)
    count = os.readv(pipe, [buffer])
    return bytes(buffer[:count])


def write_pipe(pipe: int, data: bytes) -> None:
    """eventlet's `os.write` waits for a full pipe, and never notices that its reader has gone."""
    os.writev(pipe, [data])


def remove(path: str) -> None:
    with contextlib.suppress(FileNotFoundError):
        os.unlink(path)


@contextlib.contextmanager
def opened(path: str, flags: int, mode: int = 0) -> Iterator[int]:
    descriptor = os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK, mode)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def sync_folder(folder: str) -> None:
    with opened(f"{folder}/.", os.O_RDONLY) as descriptor:
        os.fsync(descriptor)


class Files:
    """Creates the broker's directory, and then files in it, with the rights of a queue's files."""

    def __init__(self, directory: str, file_mode: int | None) -> None:
        self.directory = directory
        self._file_mode = (file_mode or 0) & 0o666 | 0o600
        self._folder_mode = folder_mode(file_mode)
        # Otherwise, the workers could not answer `sudo celery inspect`.
        self.owner = owner_for(directory)
        self.make_folder(directory, is_durable=True)
        # It fails if that is no directory.
        os.stat(f"{directory}/.")

    def _give_away(self, descriptor: int) -> None:
        if self.owner is not None:
            os.fchown(descriptor, *self.owner)

    def make_folder(self, folder: str, *, is_durable: bool = False) -> None:
        if os.path.lexists(folder):
            return
        parent = os.path.dirname(folder)
        self.make_folder(parent, is_durable=is_durable)
        with contextlib.suppress(FileExistsError):
            os.mkdir(folder, self._folder_mode)
            with opened(folder, os.O_RDONLY | os.O_DIRECTORY) as descriptor:
                self._give_away(descriptor)
        if is_durable:
            sync_folder(parent)

    def make_pipe(self, path: str) -> None:
        with contextlib.suppress(FileExistsError):
            os.mkfifo(path, self._file_mode)
            with opened(path, os.O_RDWR) as descriptor:
                self._give_away(descriptor)

    @contextlib.contextmanager
    def created(self, path: str) -> Iterator[int]:
        with opened(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, self._file_mode) as descriptor:
            self._give_away(descriptor)
            yield descriptor

    def write(self, folder: str, name: str, data: bytes, *, is_durable: bool = False) -> None:
        draft = f"{folder}/.{os.urandom(8).hex()}.{name}"
        try:
            with self.created(draft) as descriptor:
                while data:
                    written = os.write(descriptor, data)
                    data = data[written:]
                if is_durable:
                    os.fsync(descriptor)
            os.rename(draft, f"{folder}/{name}")
        except BaseException:
            remove(draft)
            raise
        if is_durable:
            sync_folder(folder)
