"""Which queues get the messages of an exchange. Each binding is a file that all processes read.

Invariant: a file's name follows from its content, so nothing is ever locked or changed in place.
"""

from __future__ import annotations

import contextlib
import functools
import json
import os
from collections.abc import Callable
from typing import NamedTuple

from .._errors import DamagedError
from . import _files
from ._files import Files


class Binding(NamedTuple):
    exchange: str
    type: str
    routing_key: str
    queue: str
    process: str | None = None
    """Whose mailbox this is. `None` means a durable queue."""

    def matches(self, routing_key: str) -> bool:
        if self.type == "topic":
            return _matches_topic(self.routing_key.split("."), routing_key.split("."))
        return self.type == "fanout" or self.routing_key == routing_key


def _matches_topic(pattern: list[str], words: list[str]) -> bool:
    # Each is a number of words that the pattern so far can match.
    counts = {0}
    for part in pattern:
        if part == "#" and counts:
            counts = set(range(min(counts), len(words) + 1))
        else:
            counts = {n + 1 for n in counts if n < len(words) and part in ("*", words[n])}
    return len(words) in counts


def _text(binding: Binding) -> str:
    return json.dumps(binding._asdict())


def _file_name(binding: Binding) -> str:
    return f"{_files.digest(_text(binding))}.{binding.process or 'json'}"


def _load(path: str) -> Binding:
    with contextlib.suppress(ValueError, TypeError, RecursionError):
        binding = Binding(**json.loads(_files.read(path)))
        if _file_name(binding) == os.path.basename(path):
            return binding
    raise DamagedError(f"the binding {path} is damaged. Delete it, and restart the workers")


_load_once: Callable[[str], Binding] = functools.lru_cache(maxsize=4096)(_load)


class Bindings:
    def __init__(self, files: Files) -> None:
        self._files = files
        self.folder = f"{files.directory}/.celery-1/bindings"
        self._durable: set[Binding] = set()
        # The worker's outbox writes them when the disk has room.
        self.unwritten: set[Binding] = set()

    def _folder_of(self, exchange: str) -> str:
        return f"{self.folder}/{_files.digest(exchange)}"

    def add(self, binding: Binding) -> None:
        folder, name = self._folder_of(binding.exchange), _file_name(binding)
        data = _text(binding).encode()
        if binding.process is None:
            self._durable.add(binding)
        with contextlib.suppress(FileNotFoundError):
            if _files.read(f"{folder}/{name}") == data:
                return
        self._files.make_folder(folder, is_durable=True)
        self._files.write(folder, name, data, is_durable=binding.process is None)

    def remove(self, binding: Binding) -> None:
        folder = self._folder_of(binding.exchange)
        self._durable.discard(binding)
        self.unwritten.discard(binding)
        _files.remove(f"{folder}/{_file_name(binding)}")
        if binding.process is None:
            _files.sync_folder(folder)

    def of(self, exchange: str) -> list[Binding]:
        stored = self._read_folder(self._folder_of(exchange))
        self.unwritten.difference_update(stored)
        return stored + [each for each in list(self.unwritten) if each.exchange == exchange]

    def restore(self, exchange: str) -> list[Binding]:
        """Adds those of this connection again, if the broker's directory was deleted.

        kombu declares a queue only once for each connection. An unbind leaves the folder.
        """
        if os.path.isdir(self._folder_of(exchange)):
            return []
        own = [binding for binding in list(self._durable) if binding.exchange == exchange]
        for binding in own:
            self.add(binding)
        return own

    def all(self) -> list[Binding]:
        folders = (f"{self.folder}/{name}" for name in _files.names_in(self.folder))
        return [binding for folder in folders for binding in self._read_folder(folder)]

    def _read_folder(self, folder: str) -> list[Binding]:
        found = []
        for name in _files.names_in(folder):
            try:
                found.append(_load_once(f"{folder}/{name}"))
            except FileNotFoundError:
                continue  # It has just been removed.
            except DamagedError:
                # That of a mailbox is not synced, so a power cut can leave it empty.
                if name.endswith(".json"):
                    raise
        return found
