"""Reads the journal of a node as docs/FORMAT.md describes it, for tests that damage files after a kill."""

import contextlib
import os
import struct
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest import mock

FIRST_FRAME, FRAME_HEADER, WRITE_HEADER = 1024, 16, 33
JOIN, WRITE = 2, 3
MARK, TIMED = 3, (4, 5)


class also_without_journal:
    """Adds a twin of a test, whose nodes have no journal. Running nodes keep theirs."""

    def __init__(self, test: Callable[[Any], None]) -> None:
        self.test = test

    def __set_name__(self, case: type, name: str) -> None:
        setattr(case, name, self.test)
        twin = mock.patch.dict(os.environ, STONELOGD_JOURNAL="false")(self.test)
        setattr(case, f"{name}_without_journal", twin)


def records(data: str) -> Iterator[tuple[Path, int, bytes]]:
    """Each record, with its store and its position."""
    for store in sorted(Path(data, "journal").glob("*.store")):
        # A running node deletes stores.
        with contextlib.suppress(FileNotFoundError):
            content, position = store.read_bytes(), FIRST_FRAME
            while word := int.from_bytes(content[position + 4 : position + 8], "little"):
                (kind, length), start = divmod(word, 1 << 28), position + FRAME_HEADER
                if kind != MARK:
                    yield store, start, content[start : start + length - 8 * (kind in TIMED)]
                position = start + length + -length % 8


def is_summed_up(data: str) -> bool:
    """Whether a summary follows the last write. Unlike a log's first join, it has several joins."""
    tags = bytes(record[0] for _, _, record in records(data))
    return WRITE not in tags or tags.endswith(bytes([JOIN] * 3))


def overwrite(data: str, store: Path, position: int, new: bytes) -> None:
    """Damages a store, and also the journal's copy of those bytes, which would bring them back."""
    content, places = store.read_bytes(), [(store, position)]
    for path, start, record in records(data):
        if record[0] == WRITE:
            (target,), written = struct.unpack_from("<Q", record, WRITE_HEADER - 8), record[WRITE_HEADER:]
            if target <= position < target + len(written) and content.startswith(written, target):
                places.append((path, start + WRITE_HEADER + position - target))
    for path, place in places:
        with path.open("r+b") as file:
            file.seek(place)
            file.write(new)
