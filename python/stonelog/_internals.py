"""The calls of a queue that only this package's worker and back ends make.

Invariant: nothing here is promised, so each name begins with an underscore.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from . import _arguments as check
from . import _jobs, _native
from ._arguments import Duration
from ._jobs import Job


class QueueInternals:
    _queue: _native.Queue
    _internals: _native.Internals

    def _id_of_key(self, key: str | bytes) -> int | None:
        """The job that a push with this key would find."""
        return self._internals.id_of_key(check.as_key(key))

    def _settings(self) -> dict[str, Any]:
        """The options that the queue follows now, with times in seconds."""
        return self._internals.settings()

    @staticmethod
    def _wait_any[Q: QueueInternals](queues: Sequence[Q], timeout: Duration | None = None) -> Q | None:
        """Waits until a take from one of the queues would get a job, but takes none.

        Returns `None` after `timeout`, or when one of them is stopped.
        """
        natives = [queue._queue for queue in queues]
        place = _native.Internals.wait_any(
            natives, check.as_timeout("timeout", timeout)
        )
        return None if place is None else queues[place]

    def _supervise(self, token: int) -> None:
        """Leaves the late jobs of this process to the supervisor that knows `token`, for 30 s."""
        self._internals.supervise(token)

    def _seize_late(self, token: int) -> Job | float:
        """Takes over the late job of a supervised process, or says how many seconds it has left.

        Zero means that it still works on a late job, whose attempt has already ended.
        """
        taken, left = self._internals.seize_late(token)
        return _jobs.only_job(taken) or left

    def _time_out(self, job: Job) -> None:
        """Lets a job fail as its time limit would."""
        self._internals.time_out(job._taken, job._end())

    def _check_presence(self) -> None:
        """Raises `DiskError` if a shared queue is deleted or replaced. It waits for no process."""
        self._internals.check_presence()

    def _step_back(self, steps_back: bool) -> None:
        """With `True`, this process hands the queue over, and does not serve it until `False`."""
        self._internals.step_back(steps_back)
