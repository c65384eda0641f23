"""The files of tasks that a worker cannot push for now, and that no other task would send again.

The worker that has written a file pushes it as soon as it can. After a kill, the next one does.
Invariant: a file is durable when `add` returns, and goes only after its push has been confirmed.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import time
from collections.abc import Callable
from urllib.parse import unquote

from .._errors import LockedError
from .._named import folder_of
from . import _files, _messages
from ._files import Files
from ._messages import Message


class Spool:
    def __init__(self, files: Files) -> None:
        self._files = files
        self.folder = f"{files.directory}/.celery-1/unsent"

    def add(self, queue: str, message: Message) -> str:
        """Returns the name of the file."""
        name = f"{time.time_ns():020}-{os.urandom(4).hex()}"
        data = folder_of(queue).encode() + b"\n" + _messages.encode_job(message)
        self._files.make_folder(self.folder, is_durable=True)
        self._files.write(self.folder, name, data, is_durable=True)
        return name

    def names(self) -> list[str]:
        """The oldest comes first."""
        return sorted(_files.names_in(self.folder))

    def queue_of(self, name: str) -> str | None:
        """`None` if the file has gone."""
        with contextlib.suppress(FileNotFoundError), open(f"{self.folder}/{name}", "rb") as file:
            return _queue_in(file.readline())
        return None

    def move(self, name: str, push: Callable[[str, Message], None]) -> None:
        """Does nothing if another process has moved that file."""
        path = f"{self.folder}/{name}"
        with contextlib.ExitStack() as stack:
            try:
                file = stack.enter_context(open(path, "rb"))
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except FileNotFoundError:
                return
            except BlockingIOError:
                raise LockedError(f"another process is pushing {path}. Try again later") from None
            # Closing is not enough, because a child that is forked meanwhile shares the lock.
            stack.callback(fcntl.flock, file, fcntl.LOCK_UN)
            if os.path.exists(path):
                push(_queue_in(file.readline()), _messages.decode(file.read()))
                os.unlink(path)
                _files.sync_folder(self.folder)


def _queue_in(line: bytes) -> str:
    return unquote(line.rstrip(b"\n"))
