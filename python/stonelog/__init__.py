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
    IncompleteBatchError,
    InternalError,
    JobExpiredError,
    LockedError,
    OffsetError,
    QueueFullError,
    UnansweredError,
    UnexpectedVersionError,
    UsageError,
)
from ._following import Consumer, Follower
from ._jobs import Batch, Job, JobInfo, Pushed
from ._log import Log, Repaired
from ._queue import Queue, QueueStats
from ._records import Record, Records
from ._snapshots import Snapshot
from ._streams import Event, EventFollower, StreamIterator, Streams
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
    "Event",
    "EventFollower",
    "Follower",
    "ForkedError",
    "IncompleteBatchError",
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
    "Record",
    "Records",
    "Repaired",
    "Snapshot",
    "StreamIterator",
    "Streams",
    "UnansweredError",
    "UnexpectedVersionError",
    "UsageError",
    "work",
]

# Tracebacks and pickles then name no private module.
for _class in (Record, Event, Error, UnexpectedVersionError, *Error.__subclasses__()):
    _class.__module__ = __name__
del _class
