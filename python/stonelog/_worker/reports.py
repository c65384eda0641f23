"""What a child tells its parent.

Invariant: a child reports `UNTIMED` before it looks for a request to stop. So if the parent asks
first, and then finds no such report, a kill can hit no later job.
"""

from __future__ import annotations

import enum
from typing import NamedTuple

from .._errors import Error


class Timed(NamedTuple):
    """The user's code runs now, for a job with a time limit."""

    queue_index: int
    job_id: int
    time_limit: float


class Event(enum.Enum):
    FIRST_JOB = "first_job"
    UNTIMED = "untimed"


class Exit(enum.Enum):
    """Why the child ends."""

    IDLE = "idle"
    REPLACEABLE = "replaceable"


# An error is one that a new child would get too.
Report = Timed | Event | Exit | Error
