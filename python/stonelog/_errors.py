"""The exceptions. `src/errors.rs` finds them by their names."""

from __future__ import annotations

import queue


class Error(Exception):
    """The base of all errors of Stonelog. The message says what to do next."""


class DiskError(Error, OSError):
    """The disk is full, or has failed. After `errno.ENOSPC`, free some space and try again."""

    may_have_lost_calls: bool = False
    """Whether a queue with an interval may have lost the calls since its last sync."""
    _is_poisoned = False


class DamagedError(Error):
    """Stored data is damaged, or a repair has given it up. Run `log-repair check`."""

    offset: int | None = None
    """The first record that cannot be read, if it is known."""


class IncompleteBatchError(Error):
    """A reader of batches has passed records that do not certainly form a whole batch.

    The reader goes on after them. `__cause__` is the error of a record that cannot be read. It is
    `None` if the reader has begun inside the batch, or if its range ends there.
    """

    offsets: range = range(0)
    """The records that the reader has passed. `Log.read` still gives the intact ones."""


class OffsetError(Error, IndexError):
    """The log does not have this offset or position, or no longer has it."""

    offset: int | None = None
    """The offset that was wanted, if it is known."""


class LockedError(Error):
    """The log or queue is already open for writing."""


class ConflictError(Error):
    """The call does not fit the stored state, and has changed nothing."""


class UnexpectedVersionError(ConflictError):
    """A stream does not have the version that an append has expected. Nothing was appended."""

    stream: str = ""
    expected: int = 0
    version: int = 0
    """The version that the stream has."""


class QueueFullError(Error, queue.Full):
    """The queue has no room, so nothing was pushed."""


class JobExpiredError(Error):
    """The job has exceeded its time limit, so it no longer belongs to this worker."""


class UnansweredError(Error):
    """The owner (the process that serves the others) did not answer.

    The call may or may not have taken effect.
    """


class ClosedError(Error):
    """The log or queue is closed."""


class ForkedError(Error):
    """A forked child has used a log or a queue of its parent."""


class UsageError(Error, ValueError):
    """An argument is wrong, or the object cannot do this now."""


class InternalError(Error):
    """Stonelog has a bug."""
