"""The broker's directory, and the way of a message into its queues and mailboxes.

Invariant: a task for a durable queue is stored when `publish` returns, or the call fails.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from functools import partial
from typing import Any
from urllib.parse import unquote

from kombu.exceptions import OperationalError

from .._named import NamedQueues, real_directory
from . import _mailboxes, _messages, _revoking
from ._bindings import Bindings
from ._errors import despite_earlier_loss, is_disk_full, warn_rarely
from ._files import Files
from ._messages import Message

_QUEUE_OPTIONS = ("durability", "file_mode", "lock_timeout", "max_tracked_jobs")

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


class Broker:
    def __init__(self, directory: str, options: Mapping[str, Any]) -> None:
        self.directory = directory
        self.files = Files(directory, options.get("file_mode"))
        self.bindings = Bindings(self.files)
        # The options of a former broker may stay in the settings.
        ours = {name: options[name] for name in _QUEUE_OPTIONS if name in options}
        self.queues = NamedQueues(directory, **ours)
        self.declared_queues: set[str] = set()

    def _targets_named(self, name: str, message: Message) -> set[_Target]:
        if name in self.declared_queues:
            return {(name, None)}
        if processes := _mailboxes.processes_with(self.files, name):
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
        if targets or not _messages.is_task(message):
            return targets
        if bindings:
            raise OperationalError(
                f"the exchange {exchange!r} has no queue for the routing key {routing_key!r}, so "
                f"{_messages.title(message)} is not stored. Check task_routes and task_queues"
            )
        # That is no error for a broadcast while no worker runs.
        what = f"the exchange {exchange!r} has no queue, and drops its tasks"
        warn_rarely(what, _messages.title(message))
        return targets

    def _push(self, name: str, message: Message) -> None:
        queue = self.queues.open(name)
        delay = _messages.delay(message, time.time())
        if delay is None:
            queue.push(_messages.encode(message), priority=_messages.priority(message), timeout=0)
        else:
            _revoking.push_revocable(queue, message, delay)

    def _send(self, name: str, process: str, message: Message, may_drop: bool) -> None:
        data, priority = _messages.encode(message), _messages.priority(message)
        try:
            _mailboxes.send(self.files, name, process, data, priority)
        except OSError as error:
            if not (may_drop and is_disk_full(error)):
                raise
            warn_rarely("events, questions to workers and their answers are dropped", error)

    def publish(self, message: Message, exchange: str, routing_key: str) -> None:
        command = _revoking.command_in(message, exchange)
        # A worker must go on when the disk is full. Whoever waits for an answer notices the loss.
        is_unconfirmed = command is not None and "reply_to" not in command
        may_drop = bool(exchange) and not is_unconfirmed and not _messages.is_task(message)
        for name, process in self._targets(message, exchange, routing_key):
            if process is None:
                despite_earlier_loss(partial(self._push, name, message))
            else:
                self._send(name, process, message, may_drop)
        if command is not None:
            _revoking.remove_revoked(self.queues, command)
