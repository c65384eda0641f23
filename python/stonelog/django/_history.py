"""What has happened to a task. All functions are pure.

A row has the attempts that a worker has finished. Only the queue knows the running attempt, and
those that a crash or the time limit has ended.
Invariant: SUCCESSFUL is final. For each other status, the queue is right as long as it has the job.
"""

from __future__ import annotations

import json
import traceback
from collections.abc import Sequence
from dataclasses import dataclass, fields, replace
from typing import Any

from .._jobs import JobInfo
from ._calls import Call, KeyedId, TaskId, time_of
from ._compat import Status, Task, TaskError, TaskResult

_UNKNOWN_WORKER = "unknown"
# The class of an error that no task has raised.
_OUR_ERROR = "stonelog.Error"


@dataclass(frozen=True)
class History:
    status: str = Status.READY
    started_at: float | None = None
    last_attempted_at: float | None = None
    ended_at: float | None = None
    """When the last attempt has ended."""
    worker_ids: Sequence[str] = ()
    errors: Sequence[Sequence[str]] = ()
    """Each has the path of a class, and a traceback."""
    return_value: Any = None
    job_attempts: int = 0
    """The queue's count at the last attempt. An operator's retry resets that count."""
    reason: str | None = None
    """What the worker has told the queue about the last attempt."""
    job_id: int | None = None
    """Leads to a failed job, which has lost its key."""

    def encode(self) -> str:
        return json.dumps(vars(self), separators=(",", ":"))

    @classmethod
    def decode(cls, text: str) -> History:
        stored = json.loads(text)
        return cls(**{field.name: stored.get(field.name, field.default) for field in fields(cls)})

    def _counted_to(self, job_attempts: int) -> History:
        """Django counts attempts by their workers, so those without a row need an entry too."""
        was_reset = self.status == Status.FAILED or job_attempts < self.job_attempts
        missing = job_attempts if was_reset else job_attempts - self.job_attempts
        return replace(self, worker_ids=[*self.worker_ids, *[_UNKNOWN_WORKER] * missing])

    def begun(self, job_attempts: int, process_id: int | None, now: float | None) -> History:
        earlier = self._counted_to(job_attempts - 1).worker_ids
        return replace(
            self,
            status=Status.RUNNING,
            started_at=self.started_at or now,
            last_attempted_at=now,
            worker_ids=[*earlier, str(process_id or _UNKNOWN_WORKER)],
            job_attempts=job_attempts,
        )

    def of_job(self, job_id: int) -> History:
        return replace(self, job_id=job_id)

    def succeeded(self, return_value: Any, now: float) -> History:
        return replace(self, status=Status.SUCCESSFUL, return_value=return_value, ended_at=now)

    def raised(self, error: BaseException, reason: str, status: str, now: float) -> History:
        path = f"{type(error).__module__}.{type(error).__qualname__}"
        errors = [*self.errors, (path, "".join(traceback.format_exception(error)))]
        return replace(self, status=status, errors=errors, reason=reason, ended_at=now)

    def updated_by(self, job: JobInfo | None) -> History:
        """Adds what the queue knows. The row was read after `job`, so it can be the newer one."""
        if self.status == Status.SUCCESSFUL:
            return self
        if job is None:
            return replace(self, status=Status.FAILED)
        if job.state == "failed":
            return self._set_aside(job)
        if job.state != "running":
            return replace(self._counted_to(job.attempts), status=Status.READY)
        taken_at = None if job.taken_at is None else job.taken_at.timestamp()
        if job.attempts == self.job_attempts and (taken_at or 0) <= (self.ended_at or 0):
            return replace(self, status=Status.RUNNING)
        return self.begun(job.attempts, job.process_id, taken_at)

    def _knows_end_of(self, job: JobInfo) -> bool:
        # The queue may have cut the reason, or had no room for it.
        has_same_reason = self.reason is not None and self.reason.startswith(job.reason or "")
        return has_same_reason and job.attempts == self.job_attempts

    def has_exception_of(self, job: JobInfo) -> bool:
        """Whether the job is set aside because its task has run, and has raised an exception."""
        has_raised = bool(self.errors) and self.errors[-1][0] != _OUR_ERROR
        return has_raised and job.state == "failed" and self._knows_end_of(job)

    def _set_aside(self, job: JobInfo) -> History:
        if self._knows_end_of(job):
            return replace(self, status=Status.FAILED)
        return replace(
            self._counted_to(job.attempts),
            status=Status.FAILED,
            errors=[*self.errors, (_OUR_ERROR, job.reason or "the task was set aside")],
            ended_at=(job.failed_at or job.pushed_at).timestamp(),
            # With these, a row that stores this history does not get the error again.
            job_attempts=job.attempts,
            reason=job.reason or "",
        )

    def as_result(self, task: Task, task_id: TaskId | KeyedId, call: Call) -> TaskResult:
        is_finished = self.status in (Status.SUCCESSFUL, Status.FAILED)
        result = TaskResult(
            task=task,
            id=str(task_id),
            status=Status(self.status),
            enqueued_at=time_of(call.enqueued_at),
            started_at=time_of(self.started_at),
            last_attempted_at=time_of(self.last_attempted_at),
            finished_at=time_of(self.ended_at) if is_finished else None,
            args=call.args,
            kwargs=call.kwargs,
            backend=task.backend,
            errors=[TaskError(exception_class_path=path, traceback=at) for path, at in self.errors],
            worker_ids=list(self.worker_ids),
        )
        # As Django's own back ends do.
        object.__setattr__(result, "_return_value", self.return_value)
        return result
