"""The JSON of a job, which describes one call of a task, and the id of that call.

Invariant: jobs outlive releases. So a reader ignores unknown fields, and no field changes meaning.
"""

from __future__ import annotations

import hashlib
import json
import re
import secrets
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, NamedTuple

from django.conf import settings
from django.utils.module_loading import import_string

from .._jobs import Job, JobInfo
from ._compat import InvalidTask, Task, normalize_json

# In any time zone, `datetime` can show the times in between.
_EARLIEST = datetime(2, 1, 1, tzinfo=UTC).timestamp()
_LATEST = datetime(9999, 1, 1, tzinfo=UTC).timestamp()


def _is_time(value: object) -> bool:
    return isinstance(value, (int, float)) and _EARLIEST <= value <= _LATEST


_FIELDS: dict[str, Callable[[object], bool]] = {
    "task": lambda value: isinstance(value, str),
    "args": lambda value: isinstance(value, list),
    "kwargs": lambda value: isinstance(value, dict),
    "priority": lambda value: isinstance(value, int),
    "enqueued_at": _is_time,
    "run_after": lambda value: value is None or _is_time(value),
    "nonce": lambda value: isinstance(value, str),
    "id": lambda value: value is None or KeyedId.parse(value) is not None,
}


def time_of(timestamp: float | None) -> datetime | None:
    if timestamp is None:
        return None
    return datetime.fromtimestamp(timestamp, UTC if settings.USE_TZ else None)


@dataclass(frozen=True)
class Call:
    task: str
    args: list[Any]
    kwargs: dict[str, Any]
    priority: int
    enqueued_at: float
    run_after: float | None
    nonce: str
    """Makes the task's id unique, although a restored queue uses the ids of jobs again."""
    id: str | None = None
    """A `KeyedId`. Only a task that has waited for a commit, or may wait in the outbox, has one."""

    @classmethod
    def of(cls, task: Task, args: object, kwargs: object, task_id: KeyedId | None = None) -> Call:
        _refuse_script(task.module_path)
        return cls(
            task=task.module_path,
            args=normalize_json(args),
            kwargs=normalize_json(kwargs),
            priority=int(task.priority),
            enqueued_at=time.time(),
            run_after=task.run_after and max(_EARLIEST, task.run_after.timestamp()),
            nonce=secrets.token_urlsafe(12),
            id=None if task_id is None else str(task_id),
        )

    def task_id(self, queue_name: str, job: Job | JobInfo) -> TaskId | KeyedId:
        return KeyedId.parse(self.id) or TaskId.of(queue_name, job.id, job.data)

    def encode(self) -> bytes:
        fields = {name: value for name, value in vars(self).items() if name != "id" or value}
        return json.dumps(fields, separators=(",", ":")).encode()

    @classmethod
    def decode(cls, data: bytes) -> Call:
        try:
            fields = json.loads(data)
        except (ValueError, RecursionError) as error:
            raise InvalidTask(f"the job is not JSON: {error}") from error
        for name, is_valid in _FIELDS.items():
            if not isinstance(fields, dict) or not is_valid(fields.get(name)):
                raise InvalidTask(f"the job is no task: its field {name!r} is missing or wrong")
        return cls(**{name: fields.get(name) for name in _FIELDS})

    def import_task(self, backend: str, queue_name: str) -> Task:
        _refuse_script(self.task)
        try:
            task = import_string(self.task)
        except ImportError as error:
            raise InvalidTask(f"the task {self.task!r} is unknown: {error}") from error
        if not isinstance(task, Task):
            raise InvalidTask(f"{self.task!r} is not declared with @task")
        wanted = {
            "backend": backend,
            "queue_name": queue_name,
            "priority": self.priority,
            "run_after": time_of(self.run_after),
        }
        is_as_declared = all(getattr(task, name) == value for name, value in wanted.items())
        return task if is_as_declared else task.using(**wanted)


def _refuse_script(path: str) -> None:
    if "__main__" in path.split("."):
        raise InvalidTask(f"a worker cannot import {path!r} from a script. Move it to a module")


def hash_of_queue(name: str) -> str:
    return hashlib.blake2b(name.encode(errors="surrogatepass"), digest_size=6).hexdigest()


def _hash_of_database(alias: str) -> str:
    return hashlib.blake2b(alias.encode(), digest_size=4).hexdigest()


class TaskId(NamedTuple):
    """It leads to the job without an index. It has hashes, to stay below Django's 64 characters."""

    queue_hash: str
    job_id: int
    data_hash: str

    @classmethod
    def of(cls, queue_name: str, job_id: int, data: bytes) -> TaskId:
        data_hash = hashlib.blake2b(data, digest_size=12).hexdigest()
        return cls(hash_of_queue(queue_name), int(job_id), data_hash)

    @classmethod
    def parse(cls, text: object) -> TaskId | None:
        parts = re.fullmatch(r"([0-9a-f]{12})-(0|[1-9][0-9]{0,18})-([0-9a-f]{24})", str(text))
        return None if parts is None else cls(parts[1], int(parts[2]), parts[3])

    def __str__(self) -> str:
        return f"{self.queue_hash}-{self.job_id}-{self.data_hash}"


class KeyedId(NamedTuple):
    """The id of a task that has no job yet when `enqueue` returns. It becomes that job's key."""

    queue_hash: str
    random: str

    @classmethod
    def new(cls, queue_name: str, database: str | None) -> KeyedId:
        """`database` is the one whose outbox gets the task, if that is known already."""
        start = secrets.token_hex(4) if database is None else _hash_of_database(database)
        return cls(hash_of_queue(queue_name), start + secrets.token_hex(12))

    def names(self, database: str) -> bool:
        return self.random.startswith(_hash_of_database(database))

    @classmethod
    def parse(cls, text: object) -> KeyedId | None:
        parts = re.fullmatch(r"([0-9a-f]{12})-([0-9a-f]{32})", str(text))
        return None if parts is None else cls(parts[1], parts[2])

    def __str__(self) -> str:
        return f"{self.queue_hash}-{self.random}"

    def is_in(self, data: bytes) -> bool:
        """Whether this is the id of that job. Another job can have it as an argument."""
        try:
            return self.random.encode() in data and Call.decode(data).id == str(self)
        except InvalidTask:
            return False


def parse_id(text: object) -> TaskId | KeyedId | None:
    return TaskId.parse(text) or KeyedId.parse(text)
