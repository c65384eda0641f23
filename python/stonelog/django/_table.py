"""Reads and writes the table of results.

The two statements that each task needs are plain SQL. Building them with the ORM would double the
worker's processor time.
Invariants: nothing replaces a SUCCESSFUL row. Reads go to the primary database, because a replica
may lack the row of a task that has already left the queue.
"""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from django.apps import apps
from django.db import Error, IntegrityError, connections, router, transaction

from ._calls import Call, KeyedId, TaskId, time_of
from ._compat import Status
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


def read(task_id: TaskId | KeyedId) -> Row | None:
    return _read(_connection(), task_id)


def read_newest(task_id: TaskId | KeyedId) -> Row | None:
    """Also sees what a worker has stored since the caller's transaction began."""
    row = read(task_id)
    connection = _connection()
    if (row is not None and row.history.status == Status.SUCCESSFUL) or not _may_lag(connection):
        return row
    with contextlib.closing(connections.create_connection(connection.alias)) as other:
        # A test's transaction has rows that no other connection sees.
        return _read(other, task_id) or row


def _may_lag(connection: Any) -> bool:
    if connection.vendor == "sqlite":
        # Even an open cursor has a snapshot. In the other modes, a reader keeps writers out, and a
        # second connection could wait for the first.
        return _answer(connection, "PRAGMA journal_mode") == "wal"
    if connection.get_autocommit():
        return False
    if connection.vendor == "postgresql":
        return _answer(connection, "SHOW transaction_isolation") != "read committed"
    return True


def _answer(connection: Any, statement: str) -> str:
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return str(cursor.fetchone()[0])


def _read(connection: Any, task_id: TaskId | KeyedId) -> Row | None:
    names = (_model()._meta.db_table, "id", *Row._fields)
    table, key, *columns = map(connection.ops.quote_name, names)
    with connection.cursor() as cursor:
        cursor.execute(f"SELECT {', '.join(columns)} FROM {table} WHERE {key} = %s", [str(task_id)])
        found = cursor.fetchone()
    if found is None:
        return None
    backend, queue_name, call, history = map(str, found)
    return Row(backend, queue_name, Call.decode(call.encode()), History.decode(history))


def _values_of(row: Row) -> dict[str, Any]:
    return {
        "backend": row.backend,
        "queue_name": row.queue_name,
        "task": row.call.task,
        "status": str(row.history.status),
        "finished_at": time_of(row.history.ended_at),
        "call": row.call.encode().decode(),
        "history": row.history.encode(),
    }


def write(task_id: TaskId | KeyedId, row: Row, is_new: bool) -> None:
    connection = _connection()
    values = _values_of(row)
    try:
        if is_new or not _update(task_id, values):
            _insert(connection, str(task_id), values)
    except IntegrityError:
        connection.rollback()
        if read(task_id) is None:
            raise
        # Another run of this task has ended meanwhile.
        _update(task_id, values)
    commit_if_manual(connection)


def add_missing(new: Mapping[str, Row]) -> None:
    """The keys are the ids of the tasks."""
    if new:
        objects = [_model()(id=task_id, **_values_of(row)) for task_id, row in new.items()]
        rows().bulk_create(objects, ignore_conflicts=True)
        commit_if_manual(_connection())


def refuses(task_id: TaskId | KeyedId, row: Row) -> bool:
    """Whether one transaction can write a small row, but not this one. It stores neither."""
    connection = _connection()
    values = _values_of(row)
    small = {**values, "task": "-", "status": str(Status.FAILED), "call": "{}", "history": "{}"}
    takes_others = False
    try:
        with transaction.atomic(connection.alias):
            _insert(connection, secrets.token_hex(16), small)
            takes_others = True
            if not _update(task_id, values):
                _insert(connection, str(task_id), values)
            connection.set_rollback(True)
    except Error:
        return takes_others
    return False


def _insert(connection: Any, row_id: str, values: dict[str, Any]) -> None:
    finished_at = connection.ops.adapt_datetimefield_value(values["finished_at"])
    values = {**values, "id": row_id, "finished_at": finished_at}
    table, *columns = map(connection.ops.quote_name, (_model()._meta.db_table, *values))
    places = ", ".join(["%s"] * len(columns))
    statement = f"INSERT INTO {table} ({', '.join(columns)}) VALUES ({places})"
    with connection.cursor() as cursor:
        cursor.execute(statement, list(values.values()))


def _update(task_id: TaskId | KeyedId, values: dict[str, Any]) -> bool:
    earlier = rows().filter(id=str(task_id)).exclude(status=Status.SUCCESSFUL)
    return bool(earlier.update(**values))


def finished_among(task_ids: Sequence[str]) -> set[str]:
    finished = rows().filter(id__in=task_ids).exclude(status=Status.READY)
    return set(finished.values_list("id", flat=True))


def replace_history(task_id: str, old_text: str, history: History) -> None:
    """Leaves the row alone if a worker has written it since `old_text` was read."""
    status, finished_at = str(history.status), time_of(history.ended_at)
    unchanged = rows().filter(id=task_id, history=old_text)
    unchanged.update(status=status, finished_at=finished_at, history=history.encode())


def _older(backend: str, timestamp: float) -> Any:
    return rows().filter(backend=backend, finished_at__lt=time_of(timestamp))


def ids_older(backend: str, timestamp: float, most: int) -> list[str]:
    return list(_older(backend, timestamp).values_list("id", flat=True)[:most])


def failures_among(task_ids: Sequence[str]) -> dict[str, History]:
    failed = rows().filter(id__in=task_ids, status=Status.FAILED)
    return {task_id: History.decode(text) for task_id, text in failed.values_list("id", "history")}


def delete_older(backend: str, timestamp: float, task_ids: Sequence[str]) -> None:
    """Spares a row that a retry has renewed."""
    _older(backend, timestamp).filter(id__in=task_ids).delete()
    commit_if_manual(_connection())


def commit_if_manual(connection: Any) -> None:
    if not connection.get_autocommit() and not connection.in_atomic_block:
        connection.commit()
