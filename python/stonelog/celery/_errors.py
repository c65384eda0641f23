"""Turns our errors into kombu's.

Invariant: kombu repeats no send after these errors, because an unanswered one may be stored.
"""

from __future__ import annotations

import contextlib
import errno
import logging
import math
import time
from collections.abc import Callable, Iterator
from typing import TypeVar

from kombu.exceptions import OperationalError

from .._errors import DiskError, Error, LockedError, QueueFullError, UnansweredError

T = TypeVar("T")
logger = logging.getLogger("stonelog.celery")

_SECONDS_BETWEEN_WARNINGS = 60
_warned_at: dict[str, float] = {}
# A push whose error has these words has not run.
_EARLIER_LOSS = "since the last sync may be lost"
_is_in_worker = False


class UnavailableError(OperationalError):  # type: ignore[misc, unused-ignore]
    """The cause can pass, so a starting worker tries again."""


def is_disk_full(error: Exception) -> bool:
    return isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT)


@contextlib.contextmanager
def as_kombu_errors(directory: str) -> Iterator[None]:
    try:
        yield
    except (Error, OSError) as error:
        text = str(error)
        if not isinstance(error, Error):
            advice = "Free some space" if is_disk_full(error) else "Check its path and its rights"
            text = f"the broker cannot use the directory {directory!r}: {error}. {advice}"
        if is_disk_full(error) or isinstance(error, (LockedError, QueueFullError, UnansweredError)):
            raise UnavailableError(text) from error
        raise OperationalError(text) from error


def enter_worker(**_: object) -> None:
    """It holds for the worker's children too."""
    global _is_in_worker
    _is_in_worker = True


def despite_earlier_loss(push: Callable[[], T]) -> T:
    """A worker logs the loss of earlier calls. Raising it would also cost the rest of a chain."""
    try:
        return push()
    except DiskError as error:
        if not (_is_in_worker and _EARLIER_LOSS in str(error)):
            raise
        logger.error("%s", error)
    return push()


def warn_rarely(what: str, cause: object) -> None:
    now = time.monotonic()
    if now - _warned_at.get(what, -math.inf) >= _SECONDS_BETWEEN_WARNINGS:
        _warned_at[what] = now
        logger.warning("%s: %s", what, cause)
