"""Followers, which wait for new records, and consumers, which store how far they have got.

Invariant: a consumer commits only from the position that it has last seen. So a second worker with
the same name gets an error, instead of moving the position back.
"""

from __future__ import annotations

import asyncio
from typing import Self

from . import _native
from ._arguments import Duration, as_text, as_timeout
from ._errors import ClosedError, Error
from ._records import Record
from ._tasks import finish, finish_within

# A follower that is behind never waits. So it lets other tasks and timeouts run after this many
# records, or as many pages. The library's own yields do not reach the event loop.
_WORK_IN_A_TURN = 256
_PAGE_BYTES = 4096


def _work_of(item: Record | list[Record]) -> int:
    if isinstance(item, list):
        return sum(map(_work_of, item))
    return 1 + len(item[1]) // _PAGE_BYTES


class Follower[T: Record | list[Record] = Record]:
    """Gives each durable record as a `Record`, with `for` or `async for`.

    The loop ends when the log is closed, or when no record comes within the timeout. A later loop
    goes on from there. A cancelled task loses no record.
    """

    def __init__(self, follower: _native.Follower[T], timeout: Duration | None) -> None:
        self._follower = follower
        self._timeout = as_timeout("timeout", timeout)
        self._work = 0

    @property
    def position(self) -> str:
        """Where the next record is. Pass it to `Log.follow` or `Consumer.commit`.

        Unlike an offset, it notices if the log was truncated or replaced meanwhile.
        """
        return self._follower.position()

    def batches(self) -> Follower[list[Record]]:
        """Returns a follower that gives whole batches. The two share their position.

        A batch moves the position to its end in one step. One that has an unreadable record, or
        inside which the follower stands, raises `IncompleteBatchError`. A later loop goes on
        after it.
        """
        return Follower(self._follower.batches(), self._timeout)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        try:
            item = self._follower.wait(self._timeout)
        except ClosedError:
            item = None
        if item is None:
            raise StopIteration
        return item

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        # This comes before the read, so that a cancellation loses nothing.
        if self._work >= _WORK_IN_A_TURN:
            self._work = 0
            await asyncio.sleep(0)
        try:
            item = self._follower.next_in_memory() or await self._wait_async()
        except ClosedError:
            item = None
        except Error:
            # Each offset of a long gap gives an error.
            self._work += 1
            raise
        if item is None:
            raise StopAsyncIteration
        self._work += _work_of(item)
        return item

    async def _wait_async(self) -> T | None:
        result = await finish_within(self._follower.start_wait(), self._timeout)
        # A short timeout can end while a record that exists is being read.
        return result[0] if result else self._follower.wait(0)


def _as_position(position: str) -> str:
    if not isinstance(position, str):
        kind = type(position).__name__
        raise TypeError(f"a position is a str, not {kind}. Pass follower.position")
    return as_text("the position", position)


class Consumer:
    """A named position that is stored in the log. Use one worker for each name.

    After a crash, the records since the last commit come again.
    """

    def __init__(self, log: _native.Log, consumer: _native.Consumer) -> None:
        self._log = log
        self._consumer = consumer
        self._seen = consumer.position()

    @property
    def position(self) -> str | None:
        """The committed position, or `None` before the first commit."""
        return self._consumer.position()

    @property
    def lag(self) -> int:
        """How many durable records are not committed yet."""
        return self._consumer.lag()

    def follow(self, *, timeout: Duration | None = None) -> Follower:
        """Follows the log from the committed position, or else from its first record."""
        position = self._consumer.position()
        self._seen = position
        follower = self._log.follow(None) if position is None else self._log.resume(position)
        return Follower(follower, timeout)

    def commit(self, position: str) -> None:
        """Durably stores a `Follower.position`.

        Raises `ConflictError` if another worker has committed since this one began.
        """
        self._consumer.commit(self._seen, _as_position(position))
        self._seen = position

    async def commit_async(self, position: str) -> None:
        """Like `commit`. If it is cancelled, the commit still goes on."""
        pending = self._consumer.start_commit(self._seen, _as_position(position))
        earlier = self._seen
        self._seen = position
        try:
            await finish(pending)
        except Error:
            self._seen = earlier
            raise

    def hold(self, holds: bool = True) -> None:
        """Sets whether the log keeps the records that this consumer has not committed."""
        self._consumer.hold(holds)

    def remove(self) -> None:
        """Removes the consumer, with its position and its hold."""
        self._consumer.remove()
        self._seen = None
