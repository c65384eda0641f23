"""A record with its time, and the iterators over a range of records. `src/records.rs` makes them.

Invariant: a program cannot assign to a record, because neighbours share their `__dict__`.
"""

from __future__ import annotations

import collections
import functools
import itertools
from collections.abc import Iterator
from datetime import datetime
from typing import NoReturn, cast

from . import _native
from ._arguments import time_of


class Record(tuple[int, bytes]):
    """The tuple `(offset, data)`, which also knows its time, and whether it ends its batch.

    It compares, hashes and prints like the plain tuple.
    """

    ends_batch: bool = True
    """Whether this is the last record of its batch. A single append is a batch of one."""
    _micros: int | None = None

    @property
    def offset(self) -> int:
        """The record's place in the log."""
        return self[0]

    @property
    def data(self) -> bytes:
        """The record's bytes."""
        return self[1]

    @functools.cached_property
    def time(self) -> datetime | None:
        """When the record was written, in UTC. `None` if that is not known."""
        return None if self._micros is None else time_of(self._micros)

    def __setattr__(self, name: str, value: object) -> NoReturn:
        raise AttributeError(f"a record cannot change, so keep {name!r} elsewhere")

    def __delattr__(self, name: str) -> NoReturn:
        raise AttributeError(f"a record cannot change, so {name!r} cannot be deleted")


# With this base, a loop runs no Python code for each record.
class Records(itertools.chain[Record]):
    """An iterator over a range of records. See `Log.records`."""

    _source: _native.Records

    def batches(self) -> Iterator[list[Record]]:
        """Gives the range in whole batches instead. Call it before you read a record.

        A batch that has an unreadable record, or that the range cuts, raises
        `IncompleteBatchError`. The iterator then goes on after that batch.
        """
        return _Batches(self._source.batches())


def records_of(source: _native.Records) -> Records:
    records = cast(Records, Records.from_iterable(iter(source.next_chunk, [])))
    records._source = source
    return records


class _Batches:
    """Unlike a generator or a chain, it outlives an error."""

    def __init__(self, source: _native.Batches) -> None:
        self._source = source
        self._ready: collections.deque[list[Record]] = collections.deque()

    def __iter__(self) -> _Batches:
        return self

    def __next__(self) -> list[Record]:
        if not self._ready:
            self._ready.extend(self._source.next_chunk())
        if not self._ready:
            raise StopIteration
        return self._ready.popleft()
