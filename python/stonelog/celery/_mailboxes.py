"""The short-lived queues: commands, their replies, events, broadcasts and the results of `rpc`.

A mailbox is a folder with a file for each message, and a named pipe that wakes its reader. It ends
with the process that has declared it. Invariant: a sender never waits for the reader.
"""

from __future__ import annotations

import contextlib
import math
import os
import re
import shutil
import time
import weakref
from collections import deque
from typing import Any, NamedTuple

from celery._state import _get_active_apps

from . import _files, _processes
from ._bindings import Binding, Bindings
from ._errors import is_disk_full, warn_rarely
from ._files import Descriptor, Files

MOST_MESSAGES = 10_000
_PIPE = ".pipe"
# Only a mailbox that may drop messages has this file. Its time is that of the last trim.
_TRIMMED = ".trimmed"
_SECONDS_BETWEEN_TRIMS = 1
_SECONDS_BETWEEN_EXPIRIES = 60
_UUID_AT_END = re.compile(r"(\A|\.|amq\.gen-)[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\Z")


def has_generated_name(queue: str) -> bool:
    return queue.endswith(".pidbox") or _UUID_AT_END.search(queue) is not None


def is_for_events(queue: str) -> bool:
    """A receiver can have any name after its app's prefix."""
    apps = [app for app in list(_get_active_apps()) if app.configured]
    prefixes = {"celeryev", *(app.conf.event_queue_prefix for app in apps)}
    return any(queue.startswith(f"{prefix}.") for prefix in prefixes)


def is_mailbox(queue: str, options: dict[str, Any]) -> bool:
    """Whether only the process that declares this queue reads it. A sender declares it too."""
    if options.get("exclusive"):
        return True
    if options.get("auto_delete"):
        return has_generated_name(queue) or is_for_events(queue)
    if "x-expires" not in (options.get("arguments") or {}):
        return False
    # Celery's settings can take `auto_delete` from its own queues.
    is_broadcast = queue.startswith("bcast.") and has_generated_name(queue)
    return is_broadcast or queue.endswith(".pidbox") or is_for_events(queue)


def _folder_of(files: Files, queue: str) -> str:
    return f"{files.directory}/.celery-1/mailboxes/{_files.digest(queue)}"


def processes_with(files: Files, queue: str) -> list[str]:
    return _files.names_in(_folder_of(files, queue))


def _stamp(seconds_ago: float = 0) -> str:
    """A time, as names have it. All processes share this clock, and nobody can set it."""
    return f"{max(0, time.clock_gettime_ns(time.CLOCK_MONOTONIC) - int(seconds_ago * 1e9)):020}"


def _new_name(priority: int) -> str:
    """Names sort in the order of delivery."""
    return f"{127 - priority:03}-{_stamp()}-{os.urandom(4).hex()}"


def _sent_at(name: str) -> str:
    return name.partition("-")[2]


def _store(files: Files, folder: str, name: str, data: bytes) -> None:
    # The reader may be removing its mailbox. A pipe that is full wakes it anyway.
    with contextlib.suppress(FileNotFoundError, BlockingIOError):
        files.write(folder, name, data)
        with _files.opened(f"{folder}/{_PIPE}", os.O_RDWR) as pipe:
            _files.write_pipe(pipe, b"!")


def _trim(folder: str, queue: str) -> None:
    try:
        if abs(time.time() - os.stat(f"{folder}/{_TRIMMED}").st_mtime) < _SECONDS_BETWEEN_TRIMS:
            return
        os.utime(f"{folder}/{_TRIMMED}")
    except FileNotFoundError:
        return
    for name in sorted(_files.names_in(folder), key=_sent_at)[:-MOST_MESSAGES]:
        warn_rarely("a subscriber does not read its messages, and loses the oldest", queue)
        _files.remove(f"{folder}/{name}")


def send(files: Files, queue: str, process: str, data: bytes, priority: int) -> None:
    if not _processes.is_alive(files.directory, process):
        _processes.remove_dead(files.directory)
        return
    folder = f"{_folder_of(files, queue)}/{process}"
    _trim(folder, queue)
    _store(files, folder, _new_name(priority), data)


class Letter(NamedTuple):
    """A message that has left its mailbox."""

    name: str
    data: bytes


class Mailbox:
    """The reader's side. On a full disk it has no files yet, so that a worker can still start."""

    def __init__(self, files: Files, queue: str, may_drop: bool, expires: float) -> None:
        self.queue = queue
        self.may_drop = may_drop
        self.readers: weakref.WeakSet[object] = weakref.WeakSet()
        self.used_at = time.monotonic()
        self._files = files
        self._expires = expires
        self._folder: str | None = None
        self._bindings: set[Binding] = set()
        self._is_complete = False
        self._listed: deque[str] = deque()

    def _own(self, binding: Binding) -> Binding:
        return binding._replace(process=_processes.own_name(self._files))

    def _make_folder(self) -> str:
        folder = f"{_folder_of(self._files, self.queue)}/{_processes.own_name(self._files)}"
        while not os.path.lexists(folder):
            # Another process can remove the parent while that is still empty.
            self._files.make_folder(os.path.dirname(os.path.dirname(folder)))
            with contextlib.suppress(FileNotFoundError):
                self._files.make_folder(folder)
        self._files.make_pipe(f"{folder}/{_PIPE}")
        if self.may_drop:
            self._files.write(folder, _TRIMMED, b"")
        return folder

    def complete(self) -> None:
        """Creates the files that are missing, if the disk has room."""
        if self._folder is not None and not os.path.lexists(self._folder):
            # Somebody has deleted the broker's directory.
            self._folder, self._is_complete = None, False
        if self._is_complete:
            return
        try:
            self._folder = self._folder or self._make_folder()
            for binding in list(self._bindings):
                Bindings(self._files).add(self._own(binding))
            self._is_complete = True
        except OSError as error:
            if not is_disk_full(error):
                raise
            warn_rarely("this process gets no commands, events or replies for now", error)

    def bind(self, binding: Binding) -> None:
        if binding not in self._bindings:
            self._bindings.add(binding)
            self._is_complete = False
        self.complete()

    def unbind(self, binding: Binding) -> None:
        self._bindings.discard(binding)
        if self._folder is not None:
            Bindings(self._files).remove(self._own(binding))

    def open_pipe(self) -> Descriptor | None:
        self.complete()
        if not self._is_complete:
            return None
        # As a writer too, so that the pipe never reports its end.
        return Descriptor(os.open(f"{self._folder}/{_PIPE}", os.O_RDWR | os.O_NONBLOCK))

    @property
    def folder(self) -> str | None:
        """It changes when the files are made again. An earlier pipe then stays silent."""
        return self._folder

    def names(self) -> list[str]:
        return [] if self._folder is None else _files.names_in(self._folder)

    def _next_name(self) -> str | None:
        if not self._listed and (newest := max(map(_sent_at, self.names()), default=None)):
            # A listing can miss a new file, and still show a later one. The second has both.
            self._listed.extend(sorted(name for name in self.names() if _sent_at(name) <= newest))
        try:
            return self._listed.popleft()
        except IndexError:
            return None

    def take(self) -> Letter | None:
        while name := self._next_name():
            # A sender has dropped it, or another thread has taken it.
            with contextlib.suppress(FileNotFoundError):
                data = _files.read(f"{self._folder}/{name}")
                os.unlink(f"{self._folder}/{name}")
                return Letter(name, data)
        return None

    def put_back(self, letter: Letter) -> None:
        assert self._folder is not None, "the letter has come from there"
        _store(self._files, self._folder, letter.name, letter.data)

    def expire(self) -> None:
        if not self.readers and time.monotonic() - self.used_at > self._expires:
            self.delete()
        elif not self.may_drop and self._expires != math.inf:
            oldest = _stamp(seconds_ago=self._expires)
            for name in self.names():
                if _sent_at(name) < oldest:
                    _files.remove(f"{self._folder}/{name}")

    def delete(self) -> None:
        if find(self._files, self.queue) is not self:
            return
        for binding in list(self._bindings):
            self.unbind(binding)
        if self._folder is not None:
            # Under another name, no sender can add a file while the others are removed.
            parent, process = os.path.split(self._folder)
            hidden = f"{parent}/.{os.urandom(8).hex()}.{process}"
            with contextlib.suppress(OSError):  # What stays goes when this process has ended.
                os.rename(self._folder, hidden)
                shutil.rmtree(hidden)
                os.rmdir(parent)
        _declared.pop((self._files.directory, self.queue), None)


# The mailboxes of this process, by the directory and the name. They outlive a connection.
_declared: dict[tuple[str, str], Mailbox] = {}
_expired_at = time.monotonic()
os.register_at_fork(after_in_child=_declared.clear)


def find(files: Files, queue: str) -> Mailbox | None:
    return _declared.get((files.directory, queue))


def declare(files: Files, queue: str, *, may_drop: bool, expires: float) -> Mailbox:
    """After `expires` seconds, an unused mailbox goes, and so does an unread result."""
    global _expired_at
    mailbox = find(files, queue)
    if mailbox is None:
        new = Mailbox(files, queue, may_drop, expires)
        mailbox = _declared.setdefault((files.directory, queue), new)
    mailbox.used_at = time.monotonic()
    if mailbox.used_at - _expired_at >= _SECONDS_BETWEEN_EXPIRIES:
        _expired_at = mailbox.used_at
        for each in list(_declared.values()):
            each.expire()
    mailbox.complete()
    return mailbox
