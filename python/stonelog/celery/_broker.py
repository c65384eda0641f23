"""The broker's directory, and the way of a message into its queues and mailboxes.

Invariant: a task for a durable queue is stored when `publish` returns, or the call fails. Only in
a worker can it be in the outbox instead, and then also in the spool unless its sender runs again.
"""

from __future__ import annotations

import errno
import os
import time
from collections.abc import Mapping
from functools import partial
from typing import Any
from urllib.parse import unquote

from kombu.exceptions import OperationalError

from .._errors import DiskError, Error
from .._named import NamedQueues, real_directory
from .._queue import Queue
from . import _deleting, _mailboxes, _messages, _processes, _revoking, _running, _worker
from ._bindings import Binding, Bindings
from ._errors import is_disk_full, warn_rarely
from ._files import Files
from ._messages import Message
from ._outbox import Causes, send_here
from ._spool import Spool

_QUEUE_OPTIONS = ("auto_repair", "durability", "file_mode", "lock_timeout", "max_tracked_jobs")
# Attempts count the kills of a task, and never set it aside. Nothing takes it from a living worker.
_FIXED_OPTIONS = {"max_attempts": (1 << 32) - 1, "backoff": None, "time_limit": None}
# A queue frees whole segments, which have up to 16 MiB, and up to a 32nd of its backlog.
_MOST_SPARE_BYTES = 64 << 20
_SPARE_SHARE = 8

Options = Mapping[str, Any]
# The name of a queue, and for a mailbox also its process.
_Target = tuple[str, "str | None"]


def directory_in(url: str | None) -> str:
    scheme, _, path = (url or "").partition("://")
    directory = unquote(path, errors="surrogateescape")
    if scheme != "stonelog" or not path.startswith("/") or "\0" in directory:
        raise OperationalError(
            f"the broker {url!r} has no absolute path, so processes could open different queues. "
            "Write three slashes, as in stonelog:///var/lib/shop/tasks"
        )
    if "?" in path:
        raise OperationalError(
            f"the broker {url!r} takes no options in its URL. "
            "Use broker_transport_options, or write %3F for a question mark in the path"
        )
    return real_directory(directory)


def _check_spare_room(files: Files) -> None:
    """If chains filled the whole disk, none could store its next task, and so none could end."""
    try:
        status = os.statvfs(files.directory)
    except FileNotFoundError:
        return  # The push creates it again.
    are_workers_root = os.geteuid() == 0 and files.owner is None
    free = status.f_frsize * (status.f_bfree if are_workers_root else status.f_bavail)
    spare = min(_MOST_SPARE_BYTES, status.f_frsize * status.f_blocks // _SPARE_SHARE)
    if free < spare:
        why = f"Only {free >> 10} KiB of space are left, and workers need {spare >> 10} KiB"
        raise OSError(errno.ENOSPC, why)


def count_due(queue: Queue) -> int:
    stats = queue.stats()
    return stats.waiting - stats.delayed


def _push_to(queue: Queue, message: Message) -> None:
    delay = _messages.delay(message, time.time())
    if delay is None:
        queue.push(_messages.encode_job(message), priority=_messages.priority(message), timeout=0)
    else:
        _revoking.push_revocable(queue, message, delay)


class Broker:
    def __init__(self, directory: str, options: Options) -> None:
        self.directory = directory
        self.files = Files(directory, options.get("file_mode"))
        self.bindings = Bindings(self.files)
        self.spool = Spool(self.files)
        # The options of a former broker may stay in the settings.
        self._options = {name: options[name] for name in _QUEUE_OPTIONS if name in options}
        self.queues = NamedQueues(directory, **self._options, **_FIXED_OPTIONS)
        self._declared_queues: set[str] = set()

    def declare_queue(self, name: str) -> int:
        """Returns the number of its due tasks."""
        try:
            due = count_due(self.queues.open(name))
        except Error as error:
            # The push that follows creates it too.
            if not _worker.outlasts(error):
                raise
            due = 0
        self._declared_queues.add(name)
        return due

    def delete_queue(self, name: str) -> None:
        for binding in self.bindings.all():
            if binding.queue == name and binding.process is None:
                self.bindings.remove(binding)
        self._declared_queues.discard(name)
        is_empty = self._clear(name)
        self.queues.close_unless_used(name)
        if is_empty:
            _deleting.remove_unless_consumed(self.files, name, self.queues.real_path_of(name))

    def _clear(self, name: str) -> bool:
        """Returns whether the queue exists, and has no task left."""
        queue = self.queues.find(name)
        if queue is None:
            return False
        queue.clear()
        stats = queue.stats()
        return stats.waiting + stats.running == 0

    def bind(self, binding: Binding) -> None:
        try:
            self.bindings.add(binding)
        except OSError as error:
            if not _worker.outlasts(error):
                raise
            if binding not in self.bindings.unwritten:
                self.bindings.unwritten.add(binding)
                call = partial(_bind_later, self.directory, self._options, binding)
                title = f"a binding of {binding.queue!r}"
                _worker.send_later(call, self.bindings.folder, title, Causes())

    def _readers_of_task(self, name: str, processes: list[str], message: Message) -> list[str]:
        living = [each for each in processes if _processes.is_alive(self.directory, each)]
        own = _mailboxes.find(self.files, name)
        # A sender declares its queue, and so has a mailbox too.
        if own is not None and not own.readers and len(living) <= 1:
            raise OperationalError(
                f"no other process has the temporary queue {name!r}, so {_messages.title(message)} "
                "is not stored. Start its worker first, or remove `auto_delete` and `exclusive`"
            )
        return living

    def _targets_named(self, name: str, message: Message) -> set[_Target]:
        if name in self._declared_queues:
            return {(name, None)}
        processes = _mailboxes.processes_with(self.files, name)
        if _messages.is_task(message):
            processes = self._readers_of_task(name, processes, message)
        if processes:
            return {(name, process) for process in processes}
        is_reply = _mailboxes.has_generated_name(name) and not _messages.is_task(message)
        if is_reply and self.queues.find(name) is None:
            return set()  # Its reader has ended.
        return {(name, None)}

    def _targets(self, message: Message, exchange: str, routing_key: str) -> set[_Target]:
        if not exchange:
            return self._targets_named(routing_key, message)
        bindings = self.bindings.of(exchange) or self.bindings.restore(exchange)
        targets = {(each.queue, each.process) for each in bindings if each.matches(routing_key)}
        if _messages.is_task(message) and not any(map(self._exists, targets)):
            raise OperationalError(
                f"the exchange {exchange!r} has no queue for the routing key {routing_key!r}, so "
                f"{_messages.title(message)} is not stored. Start a worker that declares such a "
                "queue, or check task_routes and task_queues"
            )
        return targets

    def _exists(self, target: _Target) -> bool:
        _, process = target
        return process is None or _processes.is_alive(self.directory, process)

    def _push(self, name: str, message: Message) -> None:
        queue = self.queues.open(name)
        try:
            _push_to(queue, message)
        except DiskError:
            # Another process may have deleted the queue during the push.
            successor = self.queues.open(name)
            if successor is queue:
                raise
            _push_to(successor, message)

    def _store(self, target: _Target, message: Message) -> None:
        name, process = target
        if process is None:
            _worker.despite_earlier_loss(partial(self._push, name, message))
        else:
            data, priority = _messages.encode(message), _messages.priority(message)
            _mailboxes.send(self.files, name, process, data, priority)

    def _send(self, target: _Target, message: Message, may_drop: bool) -> None:
        name, process = target
        is_durable = process is None
        if is_durable and not _worker.is_calling():
            _check_spare_room(self.files)
        try:
            self._store(target, message)
        except (Error, OSError) as error:
            if may_drop and not is_durable and is_disk_full(error):
                warn_rarely("events, questions to workers and their answers are dropped", error)
                return
            if not _worker.outlasts(error):
                raise
            self._send_later(target, message)

    def _send_later(self, target: _Target, message: Message) -> None:
        name, process = target
        if process is None:
            # Later, nobody could tell the sender that it is too large.
            _messages.encode_job(message)
        call = partial(_store_later, self.directory, self._options, target, message)
        if process is None and not _running.would_send_again():
            try:
                file = self.spool.add(name, message)
                call = partial(_move_later, self.directory, self._options, file)
            except OSError as error:
                if not is_disk_full(error):
                    raise
                if not _worker.may_be_consumer():
                    # The only copy would be in memory, so the task must not end.
                    send_here(call)
                    return
        # A task that waited for its result could not free the disk.
        is_result = process is not None and not _messages.is_task(message)
        causes = Causes() if is_result else _worker.causes_of(message["headers"])
        _worker.send_later(call, f"{self.directory}/{name}", _messages.title(message), causes)

    def move_from_spool(self, file: str) -> None:
        self.spool.move(file, lambda name, message: self._store((name, None), message))

    def adopt_spool(self) -> None:
        """Lets this worker push what a killed one has left."""
        for file in self.spool.names():
            if (name := self.spool.queue_of(file)) is not None:
                call = partial(_move_later, self.directory, self._options, file)
                title = f"the task in {self.spool.folder}/{file}"
                _worker.send_later(call, f"{self.directory}/{name}", title, Causes())

    def publish(self, message: Message, exchange: str, routing_key: str) -> None:
        command = _revoking.command_in(message, exchange)
        # A worker must go on when the disk is full. Whoever waits for an answer notices the loss.
        is_unconfirmed = command is not None and "reply_to" not in command
        may_drop = bool(exchange) and not is_unconfirmed and not _messages.is_task(message)
        for target in self._targets(message, exchange, routing_key):
            self._send(target, message, may_drop)
        if command is not None:
            _revoking.remove_revoked(self.queues, command)


def _store_later(directory: str, options: Options, target: _Target, message: Message) -> None:
    Broker(directory, options)._store(target, message)


def _move_later(directory: str, options: Options, file: str) -> None:
    Broker(directory, options).move_from_spool(file)


def _bind_later(directory: str, options: Options, binding: Binding) -> None:
    Broker(directory, options).bindings.add(binding)
