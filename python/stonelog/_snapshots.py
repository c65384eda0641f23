"""Snapshots as binary files.

Invariant: only a `with` block that ends without an exception publishes a snapshot.
"""

from __future__ import annotations

import contextlib
import io
from collections.abc import Iterator

from . import _native
from ._arguments import Buffer, as_pieces


class _Writer(io.BufferedIOBase):
    def __init__(self, writer: _native.SnapshotWriter) -> None:
        self._writer = writer

    def writable(self) -> bool:
        return True

    def write(self, data: Buffer, /) -> int:
        size = 0
        for piece in as_pieces(data):
            self._writer.write(piece)
            size += len(piece)
        return size


@contextlib.contextmanager
def writing(log: _native.Log, offset: int, truncate: bool) -> Iterator[io.BufferedIOBase]:
    writer = log.save_snapshot(offset)
    try:
        yield _Writer(writer)
        writer.commit(truncate)
    finally:
        writer.close()


class _Reader(io.RawIOBase):
    def __init__(self, snapshot: _native.Snapshot) -> None:
        self._snapshot = snapshot

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Buffer, /) -> int:
        target = memoryview(buffer).cast("B")
        data = self._snapshot.read(len(target))
        target[: len(data)] = data
        return len(data)

    def close(self) -> None:
        self._snapshot.close()
        super().close()


class Snapshot(io.BufferedReader):
    """A saved state, as a binary file. Damage raises `DamagedError`."""

    def __init__(self, snapshot: _native.Snapshot) -> None:
        super().__init__(_Reader(snapshot), 64 << 10)
        self._offset = snapshot.offset

    @property
    def offset(self) -> int:
        """The first record that the state does not include."""
        return self._offset
