"""The named values of a log, as a mapping.

Invariant: it never lists the log's own values. So `clear()` removes no consumer and no snapshot.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, MutableMapping

from . import _native
from ._arguments import Buffer, as_bytes


def as_changes(values: Mapping[str, Buffer | None] | None) -> list[tuple[str, bytes | None]]:
    items = (values or {}).items()
    return [(key, None if value is None else as_bytes(value)) for key, value in items]


class Values(MutableMapping[str, bytes]):
    def __init__(self, log: _native.Log) -> None:
        self._log = log

    def __getitem__(self, key: str) -> bytes:
        value = self._log.value(key)
        if value is None:
            raise KeyError(key)
        return value

    def __setitem__(self, key: str, value: Buffer) -> None:
        self._log.put_values([(key, as_bytes(value))])

    def __delitem__(self, key: str) -> None:
        if key not in self:
            raise KeyError(key)
        self._log.put_values([(key, None)])

    def __iter__(self) -> Iterator[str]:
        return iter(self._log.keys())

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def __repr__(self) -> str:
        return repr(dict(self))
