"""Reads and writes the outbox, a table of the tasks that may not be in their queues yet.

The statements that each request needs are plain SQL, which takes a third of the ORM's time.
Invariant: it uses its own database, wherever a router would send the model's queries.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Sequence
from functools import partial
from typing import Any, NamedTuple

from django.apps import apps
from django.db import DEFAULT_DB_ALIAS, connections
from django.db.models import Q
from django.db.models.functions import Length

from .._errors import UsageError
from . import _migrating, _table
from ._calls import Call
from ._compat import InvalidTask
from ._pushing import MOST_JOB_BYTES, Push

# SQLite may take only 999 parameters.
_STEP = 500
# After this, the worker that has claimed a row counts as dead, or as unable to push it.
_CLAIM_SECONDS = 60


def model() -> Any:
    # Django imports the back end before it can load models.
    return apps.get_model("stonelog", "OutboxEntry")


def has_table(connection: Any) -> bool:
    return model()._meta.db_table in connection.introspection.table_names()


def _has_all_columns(connection: Any) -> bool:
    if not has_table(connection):
        return False
    with connection.cursor() as cursor:
        found = connection.introspection.get_table_description(cursor, model()._meta.db_table)
    return {column.name for column in found} >= {field.column for field in model()._meta.fields}


def is_migrated(connection: Any) -> bool:
    """It asks first, because a failed statement would end a transaction of PostgreSQL."""
    return _migrating.is_migrated(connection.alias, partial(_has_all_columns, connection))


def advice_to_migrate(database: str) -> str:
    flag = f" --database {database}" * (database != DEFAULT_DB_ALIAS)
    return f"Run `manage.py migrate{flag}`"


def _is_older(column: str, seconds: float) -> Any:
    now = time.time()
    # A time in the future shows that the clock has gone back.
    return Q(**{f"{column}__lte": now - seconds}) | Q(**{f"{column}__gte": now + seconds})


class Outbox(NamedTuple):
    database: str
    backend: str

    @property
    def connection(self) -> Any:
        return connections[self.database]

    def rows(self) -> Any:
        return model().objects.using(self.database).filter(backend=self.backend)

    def is_migrated(self) -> bool:
        return is_migrated(self.connection)

    def awaits_migration(self) -> bool:
        return _migrating.is_running() and not self.is_migrated()

    def require_table(self) -> None:
        if not self.is_migrated():
            raise UsageError(
                f"the table of the outbox is missing or outdated in the database "
                f"{self.database!r}. {advice_to_migrate(self.database)}"
            )

    def insert(self, push: Push, *, is_left: bool) -> None:
        """With `is_left`, the sender will not push the task, so no worker waits for that."""
        self.require_table()
        values = {
            "task_id": push.task_id,
            "backend": self.backend,
            "queue_name": push.queue_name,
            "stored_at": time.time(),
            "call": push.data.decode(),
            "is_left": is_left,
        }
        connection = self.connection
        table, *columns = map(connection.ops.quote_name, (model()._meta.db_table, *values))
        places = ", ".join(["%s"] * len(columns))
        statement = f"INSERT INTO {table} ({', '.join(columns)}) VALUES ({places})"
        with connection.cursor() as cursor:
            cursor.execute(statement, list(values.values()))

    def existing(self, task_ids: Sequence[str]) -> set[str]:
        found: set[str] = set()
        with self.connection.cursor() as cursor:
            for statement, step in self._statements("SELECT {key}", task_ids):
                cursor.execute(statement, step)
                found.update(task_id for [task_id] in cursor.fetchall())
        return found

    def delete(self, task_ids: Sequence[str]) -> None:
        connection = self.connection
        for statement, step in self._statements("DELETE", task_ids):
            with connection.cursor() as cursor:
                cursor.execute(statement, step)
        _table.commit_if_manual(connection)

    def _statements(self, verb: str, ids: Sequence[str]) -> Iterator[tuple[str, Sequence[str]]]:
        table, key = map(self.connection.ops.quote_name, (model()._meta.db_table, "task_id"))
        for start in range(0, len(ids), _STEP):
            step = ids[start : start + _STEP]
            places = ", ".join(["%s"] * len(step))
            yield f"{verb.format(key=key)} FROM {table} WHERE {key} IN ({places})", step

    def read(self, task_ids: Sequence[str]) -> list[Push]:
        rows = self.rows().filter(task_id__in=task_ids).order_by("id")
        return [_push_of(*row) for row in rows.values_list("task_id", "queue_name", "call")]

    def left_among(self, task_ids: Sequence[str]) -> set[str]:
        left = self.rows().filter(task_id__in=task_ids, is_left=True)
        return set(left.values_list("task_id", flat=True))

    def _open_to(self, claimant: str) -> Any:
        has_expired = _is_older("claimed_at", _CLAIM_SECONDS)
        return self.rows().filter(Q(claimed_by=None) | Q(claimed_by=claimant) | has_expired)

    def claim(self, task_ids: Sequence[str], claimant: str) -> list[str]:
        """Returns those that are the claimant's now. It renews no claim, so that each can end."""
        wanted = self._open_to(claimant).filter(task_id__in=task_ids)
        wanted.exclude(claimed_by=claimant).update(claimed_by=claimant, claimed_at=time.time())
        _table.commit_if_manual(self.connection)
        own = self.rows().filter(task_id__in=task_ids, claimed_by=claimant)
        return list(own.values_list("task_id", flat=True))

    def oldest(self, least_age: float, queue_names: Collection[str], claimant: str) -> list[str]:
        """Returns the ids of as many tasks as one step should read."""
        is_due = _is_older("stored_at", least_age) | Q(is_left=True)
        rows = self._open_to(claimant).filter(is_due, queue_name__in=queue_names).order_by("id")
        task_ids: list[str] = []
        size = 0
        for task_id, length in rows.values_list("task_id", Length("call"))[:_STEP]:
            if size < MOST_JOB_BYTES:
                task_ids.append(task_id)
                size += length
        return task_ids

    def queue_names(self) -> list[str]:
        return list(self.rows().values_list("queue_name", flat=True).distinct())


def _push_of(task_id: str, queue_name: str, text: str) -> Push:
    data = text.encode()
    try:
        call = Call.decode(data)
    except InvalidTask:
        # A worker sets it aside, and reports it.
        return Push(task_id, queue_name, data, priority=0, run_after=None)
    return Push(task_id, queue_name, data, call.priority, call.run_after)
