"""Finds the job of a task in the queues.

Invariant: a job counts only if its bytes give the task's id. A restored queue uses ids again.
"""

from __future__ import annotations

from typing import NamedTuple

from .._jobs import JobInfo
from .._queue import Queue
from ._calls import KeyedId, TaskId


class Place(NamedTuple):
    """An existing queue."""

    name: str
    queue: Queue

    def job(self, task_id: TaskId | KeyedId) -> JobInfo | None:
        """It misses a failed job with a `KeyedId`, because that has lost its key."""
        if isinstance(task_id, KeyedId):
            job_id = self.queue._id_of_key(str(task_id))
            return None if job_id is None else self.keyed_job(task_id, job_id)
        job = self.queue.job(task_id.job_id)
        return job if job and TaskId.of(self.name, job.id, job.data) == task_id else None

    def keyed_job(self, task_id: KeyedId, job_id: int | None) -> JobInfo | None:
        """Only a row knows `job_id`. Without it, this reads all failed jobs."""
        if job_id is not None:
            job = self.queue.job(job_id)
            return job if job and task_id.is_in(job.data) else None
        failed = (job for job in self.queue.jobs("failed") if task_id.is_in(job.data))
        # An operator may have retried it meanwhile.
        return next(failed, None) or self.job(task_id)
