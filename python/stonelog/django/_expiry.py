"""Removes old results and failed tasks.

Invariant: a step is short, because it runs between two tasks, and can lock the database.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator

from .._queue import Queue
from . import _table
from ._backend import StonelogBackend

_STEP = 500


def expire_some(backend: StonelogBackend, queue_names: Iterable[str], before: float) -> bool:
    """Returns whether more may be left."""
    counts = [_discard_some(backend._named.open(name), before) for name in queue_names]
    if backend._options.stores_results:
        counts.append(_table.delete_older(backend.alias, before, _STEP))
    return _STEP in counts


def _discard_some(queue: Queue, before: float) -> int:
    ids = list(itertools.islice(_failed_before(queue, before), _STEP))
    if ids:
        queue.discard_failed(ids)
    return len(ids)


def _failed_before(queue: Queue, before: float) -> Iterator[int]:
    for job in queue.jobs("failed"):
        if job.pushed_at.timestamp() >= before:
            # The later jobs are younger still.
            return
        if (job.failed_at or job.pushed_at).timestamp() < before:
            yield job.id
