"""Checks the arguments of callers, and turns them into what `_native` takes.

Invariant: `_native` gets only `bytes`, so no thread can change a record while it is written.
"""

from __future__ import annotations

import math
import operator
import os
from collections.abc import Buffer as Buffer
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta

from ._errors import UsageError

Directory = str | os.PathLike[str]
Duration = float | timedelta

_EPOCH = datetime.fromtimestamp(0, UTC)
_PRIORITIES = range(-128, 128)
_MICROSECOND = timedelta(microseconds=1)


def as_bytes(data: Buffer) -> bytes:
    if type(data) is bytes:
        return data
    try:
        return memoryview(data).tobytes()
    except TypeError:
        advice = "text.encode()" if isinstance(data, str) else "json.dumps(value).encode()"
        kind = type(data).__name__
        raise TypeError(f"Stonelog stores bytes, not {kind}. Pass {advice}") from None


def as_batch(batch: Iterable[Buffer]) -> list[bytes]:
    if isinstance(batch, (str, bytes, bytearray, memoryview)):
        raise TypeError(f"a batch is a list of bytes, not {type(batch).__name__}. Pass [data]")
    return [data if type(data) is bytes else as_bytes(data) for data in batch]


def as_number(name: str, value: int, bits: int = 64) -> int:
    try:
        number = operator.index(value)
    except TypeError:
        raise TypeError(f"{name} must be an int, not {type(value).__name__}") from None
    if not 0 <= number < 1 << bits:
        raise UsageError(f"{name} is {number}. Pass a number from 0 to {(1 << bits) - 1}")
    return number


def as_optional_number(name: str, value: int | None, bits: int = 64) -> int | None:
    return None if value is None else as_number(name, value, bits)


def as_priority(value: int) -> int:
    try:
        priority = operator.index(value)
    except TypeError:
        raise TypeError(f"priority must be an int, not {type(value).__name__}") from None
    if priority not in _PRIORITIES:
        raise UsageError(f"priority is {priority}. Pass a number from -128 to 127")
    return priority


def as_key(key: str | Buffer) -> bytes:
    try:
        return key.encode() if isinstance(key, str) else as_bytes(key)
    except UnicodeEncodeError:
        raise UsageError(f"key is {key!r}, which UTF-8 cannot encode. Pass bytes") from None
    except TypeError:
        kind = type(key).__name__
        raise TypeError(f"key must be str or bytes, not {kind}. Pass str(key)") from None


def as_offset(name: str, value: int) -> int:
    if isinstance(value, int) and value < 0:
        raise UsageError(
            f"{name} is {value}, but offsets do not count from the end. "
            f"Pass log.offsets.stop - {-value}"
        )
    return as_number(name, value)


def as_optional_offset(name: str, value: int | None) -> int | None:
    return None if value is None else as_offset(name, value)


def as_seconds(name: str, value: Duration) -> float:
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    if not isinstance(seconds, (int, float)):
        raise TypeError(f"{name} must be a timedelta or seconds, not {type(value).__name__}")
    if seconds < 0 or math.isnan(seconds):
        raise UsageError(f"{name} is {value}. Pass a duration of 0 or more")
    return seconds


def as_optional_seconds(name: str, value: Duration | None) -> float | None:
    return None if value is None else as_seconds(name, value)


def as_timeout(name: str, value: Duration | None) -> float:
    return math.inf if value is None else as_seconds(name, value)


def as_interval(durability: str | Duration) -> float | None:
    """The seconds between the syncs of a queue. `None` means that it syncs each call."""
    if durability == "always":
        return None
    advice = f'durability is {durability!r}. Pass "always", or a timedelta or seconds above 0'
    seconds = durability.total_seconds() if isinstance(durability, timedelta) else durability
    if isinstance(seconds, str):
        raise UsageError(advice)
    if isinstance(seconds, bool) or not isinstance(seconds, (int, float)):
        raise TypeError(advice)
    if not 0 < seconds <= timedelta.max.total_seconds():
        raise UsageError(advice)
    return seconds


def as_micros(time: datetime) -> int:
    """A time without a zone is local, as everywhere in Python."""
    if not isinstance(time, datetime):
        raise TypeError(f"a time must be a datetime, not {type(time).__name__}")
    if time.year < _EPOCH.year:
        return 0
    zoned = time if time.utcoffset() is not None else time.astimezone()
    return max(0, (zoned - _EPOCH) // _MICROSECOND)


def time_of(micros: int) -> datetime:
    return _EPOCH + micros * _MICROSECOND
