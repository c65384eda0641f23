"""Removes old results, and with them the tasks whose exceptions they record.

Invariants: a task that has never run to its end stays until somebody discards it. A step is short,
because it runs between two tasks, and can lock the database.
"""

from __future__ import annotations

from .._jobs import JobInfo
from . import _table
from ._backend import StonelogBackend
from ._calls import KeyedId, TaskId, parse_id
from ._finding import Place
from ._history import History

_STEP = 500


def expire_some(backend: StonelogBackend, before: float) -> bool:
    """Returns whether more may be left."""
    task_ids = _table.ids_older(backend.alias, before, _STEP)
    if not task_ids:
        return False
    # The rows go last, because only they show that these tasks have run.
    _discard_raised(backend, _table.failures_among(task_ids))
    _table.delete_older(backend.alias, before, task_ids)
    return len(task_ids) == _STEP


def _discard_raised(backend: StonelogBackend, failures: dict[str, History]) -> None:
    by_queue: dict[str, dict[TaskId | KeyedId, History]] = {}
    for text, history in failures.items():
        if task_id := parse_id(text):
            by_queue.setdefault(task_id.queue_hash, {})[task_id] = history
    for histories in by_queue.values():
        place = backend._place_of(next(iter(histories)))
        if place is None:
            continue
        jobs = [_raised_job(place, task_id, history) for task_id, history in histories.items()]
        if ids := [job.id for job in jobs if job is not None]:
            place.queue.discard_failed(ids)


def _raised_job(place: Place, task_id: TaskId | KeyedId, history: History) -> JobInfo | None:
    if isinstance(task_id, KeyedId):
        job = place.keyed_job(task_id, history.job_id)
    else:
        job = place.job(task_id)
    return job if job is not None and history.has_exception_of(job) else None
