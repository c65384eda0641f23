"""Turns our errors into kombu's.

Invariant: kombu repeats no send after these errors, because an unanswered one may be stored.
"""

from __future__ import annotations

import contextlib
import errno
import logging
import math
import time
from collections.abc import Iterator

from kombu.exceptions import OperationalError

from .._errors import Error, LockedError, QueueFullError, UnansweredError

logger = logging.getLogger("stonelog.celery")

_SECONDS_BETWEEN_WARNINGS = 60
_warned_at: dict[str, float] = {}


class UnavailableError(OperationalError):  # type: ignore[misc, unused-ignore]
    """The cause can pass, so a starting worker tries again."""


def is_disk_full(error: Exception) -> bool:
    return isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT)


def can_pass(error: Exception) -> bool:
    return is_disk_full(error) or isinstance(error, (LockedError, QueueFullError, UnansweredError))


def _advice(error: OSError) -> str:
    if error.errno == errno.EMFILE:
        return "Raise the limit of open files (ulimit -n), or use fewer queues"
    return "Free some space" if is_disk_full(error) else "Check its path and its rights"


@contextlib.contextmanager
def as_kombu_errors(directory: str) -> Iterator[None]:
    try:
        yield
    except (Error, OSError) as error:
        text = str(error)
        if not isinstance(error, Error):
            text = f"the broker cannot use the directory {directory!r}: {error}. {_advice(error)}"
        if can_pass(error):
            raise UnavailableError(text) from error
        raise OperationalError(text) from error


def warn_rarely(what: str, cause: object) -> None:
    now = time.monotonic()
    if now - _warned_at.get(what, -math.inf) >= _SECONDS_BETWEEN_WARNINGS:
        _warned_at[what] = now
        logger.warning("%s: %s", what, cause)
