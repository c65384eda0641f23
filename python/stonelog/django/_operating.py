"""What the admin does with the jobs of a queue: it lists, retries and removes them.

Invariant: a row goes only after its job, and never if it says SUCCESSFUL.
"""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Iterable
from typing import Literal, NamedTuple

from django import db
from django.db import transaction

from .._errors import Error
from .._jobs import JobInfo
from .._queue import Queue
from . import _table
from ._backend import StonelogBackend
from ._calls import Call, KeyedId, TaskId, parse_id
from ._compat import InvalidTask, Status
from ._finding import Place

State = Literal["waiting", "delayed", "running", "failed"]

# A queue lists its jobs only from the oldest on, and a request must end.
_MOST_LISTED = 200_000
_RETRY_STEP = 10_000
_MOST_ROWS_CHECKED = 500


class Page(NamedTuple):
    jobs: list[JobInfo]
    total: int
    is_cut: bool
    """Whether newer jobs were left out."""


def newest(queue: Queue, state: State, skipped: int, count: int) -> Page:
    """Failed jobs are ordered by their failure, and others by their push."""
    jobs = queue.jobs(state)
    order = [_rank(job) for job in itertools.islice(jobs, _MOST_LISTED)]
    order.sort(reverse=True)
    wanted = (queue.job(job_id) for _, job_id in order[skipped : skipped + count])
    still_there = [job for job in wanted if job is not None and job.state == state]
    return Page(still_there, len(order), is_cut=next(jobs, None) is not None)


def _rank(job: JobInfo) -> tuple[float, int]:
    failed_at = (job.failed_at or job.pushed_at).timestamp() if job.state == "failed" else 0
    return failed_at, job.id


def record_failures(backend: StonelogBackend) -> None:
    """Corrects the rows that promise a retry, although the task has failed for good.

    No worker writes the row if the last attempt is killed, or if the queue gives the task up.
    """
    rows = _table.rows().filter(backend=backend.alias, status=Status.READY)
    # Each retry renews a row, so the wrong ones become the oldest.
    oldest = rows.order_by("finished_at").values_list("id", "history")[:_MOST_ROWS_CHECKED]
    # The page reports a queue that does not answer. It needs no database that it can write.
    with contextlib.suppress(Error, OSError, db.Error):
        for row_id, text in oldest:
            task_id = parse_id(row_id)
            state = None if task_id is None else backend._state_of(task_id)
            if state is not None and state.history.status == Status.FAILED:
                with transaction.atomic(rows.db):
                    _table.replace_history(row_id, text, state.history)


def task_id_of(queue_name: str, job: JobInfo) -> TaskId | KeyedId:
    try:
        return Call.decode(job.data).task_id(queue_name, job)
    except InvalidTask:
        return TaskId.of(queue_name, job.id, job.data)


def chosen(place: Place, choices: Iterable[str]) -> list[JobInfo]:
    return list(filter(None, map(place.job, filter(None, map(TaskId.parse, choices)))))


def retry(queue: Queue, jobs: Iterable[JobInfo]) -> int:
    ids = [job.id for job in jobs]
    starts = range(0, len(ids), _RETRY_STEP)
    return sum(queue.retry_failed(ids[start : start + _RETRY_STEP]) for start in starts)


def remove(place: Place, jobs: Iterable[JobInfo], are_failed: bool) -> int:
    """Spares a job that has begun to run, has failed, or was retried since the page was shown."""
    remove_jobs = place.queue.discard_failed if are_failed else place.queue.cancel
    count = 0
    for job in jobs:
        if (job.state == "failed") == are_failed and remove_jobs([job.id]):
            row = _table.rows().filter(id=str(task_id_of(place.name, job)))
            row.exclude(status=Status.SUCCESSFUL).delete()
            count += 1
    return count
