"""Named streams of events, for any number of threads and processes.

Invariant: an iterator keeps what it has fetched until it hands that out. So an error or a
cancellation loses no item.
"""

from __future__ import annotations

import asyncio
import collections
from collections.abc import Iterable
from datetime import datetime
from typing import Literal, NamedTuple, Self

from . import _arguments as check
from . import _exiting, _native
from ._arguments import Buffer, Directory, Duration
from ._errors import Error, UsageError
from ._tasks import finish

type Expected = int | Literal["any"]
type Part = tuple[str, Expected, Iterable[Buffer]]

_NO_END = (1 << 64) - 1
_LEAST_EVENT_BYTES = 32


class Event(NamedTuple):
    """One event of a stream."""

    stream: str
    version: int
    """Its number in the stream. The first event has version 1."""
    offset: int
    """Its place in the order of all events."""
    data: bytes
    ends_batch: bool
    """Whether it is the last event of its append, over all streams."""
    time_ns: int
    """Its `time`, in nanoseconds since the Unix epoch."""

    @property
    def time(self) -> datetime:
        """What the machine's clock showed when the append was accepted, in UTC."""
        return check.time_of(self.time_ns // 1000)


class _Fetching[T]:
    """The items that have arrived from the serving process."""

    def __init__(self, pages: _native.Pages[T]) -> None:
        self._pages = pages
        self._ready: collections.deque[T] = collections.deque()
        self._has_more = True
        self._next_page = 1

    def _keep(self, items: list[T], has_more: bool) -> None:
        ready = collections.deque(items)
        # No call lies between these assignments, so no signal handler runs there.
        self._ready = ready
        self._has_more = has_more
        self._next_page += 1

    def _fetch(self) -> None:
        if self._has_more:
            self._keep(*self._pages.page(self._next_page))

    async def _fetch_async(self) -> None:
        if self._has_more:
            # The answer can be there at once, and other tasks must run all the same.
            await asyncio.sleep(0)
            self._keep(*await finish(self._pages.start_page(self._next_page)))

    def __iter__(self) -> Self:
        return self

    def __aiter__(self) -> Self:
        return self


def _unless_error[T](item: T | Error) -> T:
    if isinstance(item, Error):
        raise item
    return item


class StreamIterator[T](_Fetching[T | Error]):
    """Gives events or names, with `for` or `async for`.

    After a `DamagedError` for single events, a later loop goes on behind them.
    """

    def __next__(self) -> T:
        if not self._ready:
            self._fetch()
            if not self._ready:
                raise StopIteration
        return _unless_error(self._ready.popleft())

    async def __anext__(self) -> T:
        if not self._ready:
            await self._fetch_async()
            if not self._ready:
                raise StopAsyncIteration
        return _unless_error(self._ready.popleft())


class EventFollower(_Fetching[tuple[Event | Error, str]]):
    """Gives each durable event in the global order, with `for` or `async for`.

    The loop ends when the streams are closed, or when no event comes within the timeout. A later
    loop goes on from there. A cancelled task loses no event.
    """

    def __init__(self, pages: _native.Pages[tuple[Event | Error, str]], position: str) -> None:
        super().__init__(pages)
        self._position = position

    @property
    def position(self) -> str:
        """Where the next event is. Save it, and later pass it to `Streams.follow`."""
        return self._position

    def _take(self) -> Event:
        item, self._position = self._ready.popleft()
        return _unless_error(item)

    def __next__(self) -> Event:
        if not self._ready:
            self._fetch()
            if not self._ready:
                raise StopIteration
        return self._take()

    async def __anext__(self) -> Event:
        if not self._ready:
            await self._fetch_async()
            if not self._ready:
                raise StopAsyncIteration
        return self._take()


def _as_expected(expected: Expected) -> int | None:
    if expected == "any":
        return None
    if expected is None or isinstance(expected, str):
        raise TypeError(f'expected is {expected!r}. Pass a version, 0 for a new stream, or "any"')
    return check.as_number("expected", expected)


def _as_parts(parts: Iterable[Part]) -> list[tuple[str, int | None, list[bytes]]]:
    checked = []
    size = 0
    for stream, expected, events in parts:
        batch = check.as_batch(events)
        # A generator can be endless.
        size += sum(map(len, batch)) + _LEAST_EVENT_BYTES
        if size > _native.MAX_BATCH_BYTES:
            raise UsageError(
                f"the append has more than {_native.MAX_BATCH_BYTES} bytes. Nothing was stored. "
                "Divide the events among several appends"
            )
        checked.append((check.as_text("stream", stream), _as_expected(expected), batch))
    return checked


def _as_range(start: int, stop: int | None) -> tuple[int, int]:
    end = _NO_END if stop is None else check.as_number("stop", stop)
    return check.as_number("start", start), end


class Streams:
    """Named streams of events in a directory. Each append is durable when it returns.

    Any number of threads, tasks and processes on this machine can use them, also after a fork.
    The arguments are those of `Log`, and `max_record_bytes` limits one event. The log has those of
    whichever process serves it, so give all of them the same.
    """

    def __init__(
        self,
        directory: Directory,
        *,
        create: bool = True,
        lock_timeout: Duration | None = 0,
        segment_bytes: int | None = None,
        max_record_bytes: int | None = None,
        file_mode: int | None = None,
    ) -> None:
        settings = {
            "create": bool(create),
            "lock_timeout": check.as_timeout("lock_timeout", lock_timeout),
            "segment_bytes": check.as_optional_number("segment_bytes", segment_bytes),
            "max_record_bytes": check.as_optional_number("max_record_bytes", max_record_bytes, 32),
            "file_mode": check.as_optional_number("file_mode", file_mode, 32),
        }
        self._directory = check.as_path(directory)
        self._streams = _native.Streams(self._directory, settings)
        _exiting.appenders.add(self)

    def __repr__(self) -> str:
        return f"Streams({self._directory!r})"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the streams. The other processes see no error. A second call does nothing."""
        self._streams.close()

    def append(self, stream: str, expected: Expected, events: Iterable[Buffer]) -> range:
        """Appends events if the stream has the `expected` version, and returns their offsets.

        A stream without events has version 0. Pass "any" to append at any version. A name has from
        1 to 255 bytes in UTF-8.

        Raises `UnexpectedVersionError` if the version differs. After `UnansweredError`, the events
        may be stored or not. You get that if the serving process is frozen, and with "any" also if
        it is killed meanwhile.
        """
        return self.append_all([(stream, expected, events)])

    def append_all(self, parts: Iterable[Part]) -> range:
        """Appends to several streams in one atomic step. Each part has the arguments of `append`.

        A part without events is only a condition. A stream can have several parts, and the later
        ones then expect the version that the earlier ones leave.
        """
        return range(*self._streams.append(_as_parts(parts)))

    async def append_async(
        self, stream: str, expected: Expected, events: Iterable[Buffer]
    ) -> range:
        """Like `append`. If the task is cancelled, the events may still be appended."""
        return await self.append_all_async([(stream, expected, events)])

    async def append_all_async(self, parts: Iterable[Part]) -> range:
        """Like `append_all`. If the task is cancelled, the events may still be appended."""
        return range(*await finish(self._streams.start_append(_as_parts(parts))))

    def version(self, stream: str) -> int:
        """Returns the version of the stream's last event, or 0 if it has none."""
        return self._streams.version(check.as_text("stream", stream))

    async def version_async(self, stream: str) -> int:
        """Like `version`."""
        return await finish(self._streams.start_version(check.as_text("stream", stream)))

    def read(
        self, stream: str, start: int = 1, stop: int | None = None, *, reverse: bool = False
    ) -> StreamIterator[Event]:
        """Gives the events of a stream, from the version `start` to just before `stop`.

        Events that are appended after the first step do not appear.
        """
        name = check.as_text("stream", stream)
        return StreamIterator(self._streams.read(name, _as_range(start, stop), bool(reverse)))

    def read_all(
        self, start: int = 0, stop: int | None = None, *, reverse: bool = False
    ) -> StreamIterator[Event]:
        """Like `read`, for the events of all streams. `start` and `stop` are offsets."""
        return StreamIterator(self._streams.read(None, _as_range(start, stop), bool(reverse)))

    def names(self, prefix: str = "") -> StreamIterator[str]:
        """Gives the names that begin with `prefix`, sorted."""
        return StreamIterator(self._streams.names(check.as_text("prefix", prefix)))

    def follow(self, start: int | str = 0, *, timeout: Duration | None = None) -> EventFollower:
        """Reads all events from `start` on, and then waits for new ones.

        `start` is an offset, or an `EventFollower.position`. The first read raises `OffsetError`
        if it does not belong to these events, for example after a restore.
        """
        if isinstance(start, str):
            position = check.as_text("start", start)
        else:
            position = self._streams.position(check.as_number("start", start))
        pages = self._streams.resume(position, check.as_timeout("timeout", timeout))
        return EventFollower(pages, position)
