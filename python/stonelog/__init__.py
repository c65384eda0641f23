"""A durable queue and an append-only log. What they acknowledge survives any crash.

    with stonelog.Queue("outbox", backoff=True) as queue:
        queue.push(b"order 42")
        with queue.take() as job:
            send(job.data)

Records and jobs are bytes. A duration is a `timedelta`, or a number of seconds.
"""

from . import _native
from ._appender import Appender
from ._backups import Backup, BackupInfo, Backups
from ._errors import (
    ClosedError,
    ConflictError,
    DamagedError,
    DiskError,
    Error,
    ForkedError,
    InternalError,
    JobExpiredError,
    LockedError,
    OffsetError,
    QueueFullError,
    UnansweredError,
    UsageError,
)
from ._following import Consumer, Follower
from ._jobs import Batch, Job, JobInfo, Pushed
from ._log import Log, Repaired
from ._queue import Queue, QueueStats
from ._snapshots import Snapshot
from ._worker import work

__version__: str = _native.VERSION

__all__ = [
    "Appender",
    "Backup",
    "BackupInfo",
    "Backups",
    "Batch",
    "ClosedError",
    "ConflictError",
    "Consumer",
    "DamagedError",
    "DiskError",
    "Error",
    "Follower",
    "ForkedError",
    "InternalError",
    "Job",
    "JobExpiredError",
    "JobInfo",
    "LockedError",
    "Log",
    "OffsetError",
    "Pushed",
    "Queue",
    "QueueFullError",
    "QueueStats",
    "Repaired",
    "Snapshot",
    "UnansweredError",
    "UsageError",
    "work",
]

# Tracebacks then name no private module.
for _error in (Error, *Error.__subclasses__()):
    _error.__module__ = __name__
del _error
