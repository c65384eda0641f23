"""Removes revoked tasks from the queues, because workers forget a revoke after three hours.

A task with an `eta` has its id as its key. A retry is sent while the first message still has that
key, so each id has several keys. Invariant: a key that is in use never drops a message.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator
from typing import Any

from kombu import serialization
from kombu.utils.functional import maybe_list

from .._errors import Error
from .._jobs import JobInfo
from .._named import NamedQueues
from .._queue import Queue
from . import _messages
from ._errors import warn_rarely
from ._messages import Message, UnreadableError

_KEYS_OF_A_TASK = 8
_LONGEST_PLAIN_ID = 200
_LONG_AGO = "1971-01-01T00:00:00+00:00"


def _keys(task_id: object) -> list[bytes]:
    name = str(task_id).encode(errors="surrogatepass")
    if len(name) > _LONGEST_PLAIN_ID:
        name = hashlib.sha256(name).hexdigest().encode()
    return [b"%s/%d" % (name, number) for number in range(_KEYS_OF_A_TASK)]


def push_revocable(queue: Queue, message: Message, delay: float) -> None:
    data, priority = _messages.encode_job(message), _messages.priority(message)
    for key in _keys(message["headers"]["id"]):
        if queue.push(data, delay=delay, priority=priority, key=key, timeout=0).is_new:
            return
    queue.push(data, delay=delay, priority=priority, timeout=0)
    what = f"over {_KEYS_OF_A_TASK} delayed tasks have one id, and a revoke removes only that many"
    warn_rarely(what, _messages.title(message))


def command_in(message: Message, exchange: str) -> dict[str, Any] | None:
    """The command of `app.control`, if it is one. This process has just serialized the message."""
    if not exchange.endswith(".pidbox") or exchange.startswith("reply."):
        return None
    kind = message["content-type"]
    body = serialization.loads(message["body"], kind, message["content-encoding"], accept=[kind])
    return body if isinstance(body, dict) else None


def _readable(jobs: Iterable[JobInfo]) -> Iterator[tuple[int, Message]]:
    for job in jobs:
        try:
            yield job.id, _messages.decode(job.data)
        except UnreadableError:
            continue  # The worker that gets it sets it aside.


def _with_ids(queue: Queue, task_ids: Iterable[object]) -> Iterator[JobInfo]:
    for key in (key for task_id in task_ids for key in _keys(task_id)):
        job_id = queue._id_of_key(key)
        if job_id is not None and (job := queue.job(job_id)) is not None:
            yield job


def _has_stamp(message: Message, wanted: dict[str, Any] | list[str]) -> bool:
    if isinstance(wanted, list):  # from the command line
        wanted = dict(each.partition("=")[::2] for each in wanted)
    stamps = message["headers"].get("stamps") or {}
    return any(
        value in (maybe_list(stamps.get(name)) or [])
        for name, values in wanted.items()
        for value in maybe_list(values) or []
    )


def _revoked(queue: Queue, command: dict[str, Any]) -> Iterator[tuple[int, Message]]:
    arguments = command.get("arguments") or {}
    if command["method"] == "revoke":
        return _readable(_with_ids(queue, maybe_list(arguments.get("task_id")) or []))
    delayed = _readable(queue.jobs("delayed"))
    wanted = arguments.get("headers") or {}
    return ((job_id, message) for job_id, message in delayed if _has_stamp(message, wanted))


def _push_expired_copy(queue: Queue, message: Message) -> None:
    """A worker discards it as revoked, and tells the task's result, its chord and the monitors."""
    copy = {**message, "headers": {**message["headers"], "eta": None, "expires": _LONG_AGO}}
    try:
        queue.push(_messages.encode(copy), timeout=0)
    except Error as error:
        warn_rarely("a revoked task is removed, but its result may not say so", error)


def _keeps_its_id(queue: Queue, job_id: int, message: Message) -> bool:
    """A failed sync can give the id of a job that is not durable to another task."""
    queue.sync()
    job = queue.job(job_id)
    found = _readable([] if job is None else [job])
    return any(each["headers"].get("id") == message["headers"].get("id") for _, each in found)


def _remove_from(queue: Queue, command: dict[str, Any]) -> None:
    if queue.stats().waiting == 0:
        return
    for job_id, message in _revoked(queue, command):
        if _keeps_its_id(queue, job_id, message) and queue.cancel([job_id]):
            _push_expired_copy(queue, message)


def remove_revoked(queues: NamedQueues, command: dict[str, Any]) -> None:
    if command.get("method") not in ("revoke", "revoke_by_stamped_headers"):
        return
    for name in queues.names():
        with queues.open_briefly(name) as queue:
            _remove_from(queue, command)
