"""The named values of a log, as a mapping.

Invariant: it never lists the log's own values. So `clear()` removes no consumer and no snapshot.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, MutableMapping
from typing import Any

from . import _native
from ._arguments import Buffer, as_batch, as_bytes, as_text


def as_changes(values: Mapping[str, Buffer | None] | None) -> list[tuple[str, bytes | None]]:
    given = {as_text("a key", key): value for key, value in (values or {}).items()}
    copies = iter(as_batch([value for value in given.values() if value is not None]))
    return [(key, None if value is None else next(copies)) for key, value in given.items()]


class Values(MutableMapping[str, bytes]):
    def __init__(self, log: _native.Log) -> None:
        self._log = log

    def __getitem__(self, key: str) -> bytes:
        try:
            value = self._log.value(key)
        except UnicodeEncodeError:
            value = None
        if value is None:
            raise KeyError(key)
        return value

    def __setitem__(self, key: str, value: Buffer) -> None:
        self._log.put_values([(as_text("a key", key), as_bytes(value))])

    def __delitem__(self, key: str) -> None:
        if key not in self:
            raise KeyError(key)
        self._log.put_values([(key, None)])

    def update(self, other: Any = (), /, **more: Buffer) -> None:
        values = dict(other, **more)
        if values:
            keys = [as_text("a key", key) for key in values]
            self._log.put_values(list(zip(keys, as_batch(list(values.values())), strict=True)))

    def clear(self) -> None:
        if keys := self._log.keys():
            self._log.put_values([(key, None) for key in keys])

    def __iter__(self) -> Iterator[str]:
        return iter(self._log.keys())

    def __len__(self) -> int:
        return len(self._log.keys())

    def __repr__(self) -> str:
        return repr(dict(self))
