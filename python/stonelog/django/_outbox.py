"""Reads and writes the outbox, a table of the tasks that may not be in their queues yet.

The statements that each request needs are plain SQL, which takes a third of the ORM's time.
Invariant: it uses the database that the option names, whatever a router says.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Sequence
from typing import Any, NamedTuple

from django.apps import apps
from django.db import connections
from django.db.models import Q
from django.db.models.functions import Length

from . import _table
from ._calls import Call
from ._compat import InvalidTask
from ._pushing import MOST_JOB_BYTES, Push

# SQLite may take only 999 parameters.
_STEP = 500


def model() -> Any:
    # Django imports the back end before it can load models.
    return apps.get_model("stonelog", "OutboxEntry")


class Outbox(NamedTuple):
    database: str
    backend: str

    @property
    def connection(self) -> Any:
        return connections[self.database]

    def rows(self) -> Any:
        return model().objects.using(self.database).filter(backend=self.backend)

    def insert(self, push: Push) -> None:
        values = {
            "task_id": push.task_id,
            "backend": self.backend,
            "queue_name": push.queue_name,
            "stored_at": time.time(),
            "call": push.data.decode(),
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

    def oldest(self, least_age: float, skipped_queues: Collection[str]) -> list[str]:
        """Returns the ids of as many tasks as one step should read."""
        now = time.time()
        # A row from the future shows that the clock has gone back.
        is_old = Q(stored_at__lte=now - least_age) | Q(stored_at__gte=now + least_age)
        rows = self.rows().filter(is_old).exclude(queue_name__in=skipped_queues).order_by("id")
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
