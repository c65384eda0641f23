"""Reads and writes the table of results.

The two statements that each task needs are plain SQL. Building them with the ORM would double the
worker's processor time.
Invariants: nothing replaces a SUCCESSFUL row. Reads go to the primary database, because a replica
may lack the row of a task that has already left the queue.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from django.apps import apps
from django.db import IntegrityError, connections, router
from django.tasks import TaskResultStatus

from ._calls import Call, TaskId, time_of
from ._history import History


class Row(NamedTuple):
    backend: str
    queue_name: str
    call: Call
    history: History


def _model() -> Any:
    # Django imports the back end before it can load models.
    return apps.get_model("stonelog", "Result")


def _connection() -> Any:
    return connections[router.db_for_write(_model())]


def rows() -> Any:
    return _model().objects.using(_connection().alias)


def read(task_id: TaskId) -> Row | None:
    connection = _connection()
    names = (_model()._meta.db_table, "id", *Row._fields)
    table, key, *columns = map(connection.ops.quote_name, names)
    with connection.cursor() as cursor:
        cursor.execute(f"SELECT {', '.join(columns)} FROM {table} WHERE {key} = %s", [str(task_id)])
        found = cursor.fetchone()
    if found is None:
        return None
    backend, queue_name, call, history = map(str, found)
    return Row(backend, queue_name, Call.decode(call.encode()), History.decode(history))


def write(task_id: TaskId, row: Row, is_new: bool) -> None:
    connection = _connection()
    values = {
        "backend": row.backend,
        "queue_name": row.queue_name,
        "task": row.call.task,
        "status": str(row.history.status),
        "finished_at": time_of(row.history.ended_at),
        "call": row.call.encode().decode(),
        "history": row.history.encode(),
    }
    try:
        if is_new or not _update(task_id, values):
            _insert(connection, task_id, values)
    except IntegrityError:
        # Another run of this task has ended meanwhile.
        connection.rollback()
        _update(task_id, values)
    _commit(connection)


def _insert(connection: Any, task_id: TaskId, values: dict[str, Any]) -> None:
    finished_at = connection.ops.adapt_datetimefield_value(values["finished_at"])
    values = {**values, "id": str(task_id), "finished_at": finished_at}
    table, *columns = map(connection.ops.quote_name, (_model()._meta.db_table, *values))
    places = ", ".join(["%s"] * len(columns))
    statement = f"INSERT INTO {table} ({', '.join(columns)}) VALUES ({places})"
    with connection.cursor() as cursor:
        cursor.execute(statement, list(values.values()))


def _update(task_id: TaskId, values: dict[str, Any]) -> bool:
    earlier = rows().filter(id=str(task_id)).exclude(status=TaskResultStatus.SUCCESSFUL)
    return bool(earlier.update(**values))


def delete_older(backend: str, timestamp: float, most: int) -> int:
    old = rows().filter(backend=backend, finished_at__lt=time_of(timestamp))
    ids = list(old.values_list("id", flat=True)[:most])
    if ids:
        old.filter(id__in=ids).delete()
        _commit(_connection())
    return len(ids)


def _commit(connection: Any) -> None:
    if not connection.get_autocommit():
        connection.commit()
