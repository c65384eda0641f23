"""Checks the arguments of callers, and turns them into what `_native` takes.

Invariant: `_native` gets only `bytes`, so no thread can change a record while it is written.
"""

from __future__ import annotations

import math
import operator
import os
import sys
from collections.abc import Buffer as Buffer
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, timedelta
from typing import cast

from ._errors import UsageError
from ._native import MAX_BATCH_BYTES

Directory = str | os.PathLike[str]
Duration = float | timedelta

_EPOCH = datetime.fromtimestamp(0, UTC)
_PRIORITIES = range(-128, 128)
_MICROSECOND = timedelta(microseconds=1)
_LONGEST_SHOWN_BITS = 128
_LEAST_HEADER_BYTES = 16
_PIECE_BYTES = 1 << 20


def _shown(value: object) -> str:
    """Python refuses to print a very long number."""
    if isinstance(value, int) and value.bit_length() > _LONGEST_SHOWN_BITS:
        return f"a {'negative ' if value < 0 else ''}number of {value.bit_length()} bits"
    return str(value)


def _size_of(data: Buffer) -> int:
    try:
        return len(data) if type(data) is bytes else memoryview(data).nbytes
    except TypeError:
        advice = "text.encode()" if isinstance(data, str) else "json.dumps(value).encode()"
        kind = type(data).__name__
        raise TypeError(f"Stonelog stores bytes, not {kind}. Pass {advice}") from None


def _too_large(size: int) -> UsageError:
    """The library has the exact limits, but sees only the copy, which may not fit into memory."""
    return UsageError(
        f"the data has at least {size} bytes, but no call takes more than {MAX_BATCH_BYTES}. "
        "Nothing was stored. Split it"
    )


def _frozen(data: Buffer) -> bytes:
    return data if type(data) is bytes else memoryview(data).tobytes()


def as_bytes(data: Buffer) -> bytes:
    if type(data) is bytes:
        return data
    size = _size_of(data)
    if size > MAX_BATCH_BYTES:
        raise _too_large(size)
    return _frozen(data)


def as_pieces(data: Buffer) -> Iterator[bytes]:
    """Like `as_bytes`, for data of any size."""
    if _size_of(data) <= _PIECE_BYTES or not memoryview(data).c_contiguous:
        yield _frozen(data)
        return
    with memoryview(data).cast("B") as view:
        for start in range(0, len(view), _PIECE_BYTES):
            yield view[start : start + _PIECE_BYTES].tobytes()


def as_batch(batch: Iterable[Buffer]) -> list[bytes]:
    if isinstance(batch, (str, bytes, bytearray, memoryview)):
        raise TypeError(f"a batch is a list of bytes, not {type(batch).__name__}. Pass [data]")
    if not isinstance(batch, (list, tuple)):
        return _collected(batch)
    records = list(batch)
    if set(map(type, records)) <= {bytes}:
        return cast("list[bytes]", records)
    size = sum(map(_size_of, records))
    if size > MAX_BATCH_BYTES:
        raise _too_large(size)
    return list(map(_frozen, records))


def _collected(batch: Iterable[Buffer]) -> list[bytes]:
    """A generator can be endless, and can fill the same buffer for each record."""
    records = []
    size = 0
    for data in batch:
        record = data if type(data) is bytes else as_bytes(data)
        size += len(record) + _LEAST_HEADER_BYTES
        if size > MAX_BATCH_BYTES:
            raise _too_large(size)
        records.append(record)
    return records


def as_text(name: str, text: str) -> str:
    if not isinstance(text, str):
        raise TypeError(f"{name} must be a str, not {type(text).__name__}")
    try:
        text.encode()
    except UnicodeEncodeError:
        raise UsageError(
            f"{name} is {text!r}, which UTF-8 cannot encode. Remove its lone surrogate"
        ) from None
    return text


def as_path(directory: Directory) -> str:
    path = os.fsdecode(directory)
    try:
        encoded = os.fsencode(path)
    except UnicodeEncodeError:
        raise UsageError(
            f"the path {path!r} has a character that the filesystem cannot encode. Choose another"
        ) from None
    if b"\0" in encoded:
        raise UsageError(f"the path {path!r} has a NUL character. Choose another")
    return path


def as_number(name: str, value: int, bits: int = 64) -> int:
    try:
        number = operator.index(value)
    except TypeError:
        raise TypeError(f"{name} must be an int, not {type(value).__name__}") from None
    if not 0 <= number < 1 << bits:
        raise UsageError(f"{name} is {_shown(number)}. Pass a number from 0 to {(1 << bits) - 1}")
    return number


def as_optional_number(name: str, value: int | None, bits: int = 64) -> int | None:
    return None if value is None else as_number(name, value, bits)


def as_priority(value: int) -> int:
    try:
        priority = operator.index(value)
    except TypeError:
        raise TypeError(f"priority must be an int, not {type(value).__name__}") from None
    if priority not in _PRIORITIES:
        raise UsageError(f"priority is {_shown(priority)}. Pass a number from -128 to 127")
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
            f"{name} is {_shown(value)}, but offsets do not count from the end. "
            f"Pass log.offsets.stop - {_shown(-value)}"
        )
    return as_number(name, value)


def as_optional_offset(name: str, value: int | None) -> int | None:
    return None if value is None else as_offset(name, value)


def as_seconds(name: str, value: Duration) -> float:
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    if not isinstance(seconds, (int, float)):
        raise TypeError(f"{name} must be a timedelta or seconds, not {type(value).__name__}")
    if not seconds >= 0:
        raise UsageError(f"{name} is {_shown(value)}. Pass a duration of 0 or more")
    return seconds if seconds <= sys.float_info.max else math.inf


def as_optional_seconds(name: str, value: Duration | None) -> float | None:
    return None if value is None else as_seconds(name, value)


def as_timeout(name: str, value: Duration | None) -> float:
    return math.inf if value is None else as_seconds(name, value)


def as_interval(durability: str | Duration) -> float | None:
    """The seconds between the syncs of a queue. `None` means that it syncs each call."""
    if durability == "always":
        return None
    shown = _shown(durability) if isinstance(durability, int) else repr(durability)
    advice = f'durability is {shown}. Pass "always", or a timedelta or seconds above 0'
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
    try:
        zoned = time if time.utcoffset() is not None else time.astimezone()
    except (OSError, OverflowError, ValueError):
        # The system knows no zone at the ends of its calendar, where some hours do not matter.
        zoned = time.replace(tzinfo=UTC)
    return max(0, (zoned - _EPOCH) // _MICROSECOND)


def time_of(micros: int) -> datetime:
    return _EPOCH + micros * _MICROSECOND
