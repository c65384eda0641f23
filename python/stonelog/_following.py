"""Followers, which wait for new records, and consumers, which store how far they have got.

Invariant: a consumer commits only from the position that it has last seen. So a second worker with
the same name gets an error, instead of moving the position back.
"""

from __future__ import annotations

import asyncio

from . import _native
from ._arguments import Duration, as_text, as_timeout
from ._errors import ClosedError, Error
from ._tasks import finish, finish_within

# A follower that is behind never waits, so it must let other tasks and timeouts run.
_STEPS_IN_A_TURN = 256


class Follower:
    """Gives `(offset, data)` of each durable record, with `for` or `async for`.

    The loop ends when the log is closed, or when no record comes within the timeout. A later loop
    goes on from there. A cancelled task loses no record.
    """

    def __init__(self, follower: _native.Follower, timeout: Duration | None) -> None:
        self._follower = follower
        self._timeout = as_timeout("timeout", timeout)
        self._steps = 0

    @property
    def position(self) -> str:
        """Where the next record is. Pass it to `Log.follow` or `Consumer.commit`.

        Unlike an offset, it notices if the log was truncated or replaced meanwhile.
        """
        return self._follower.position()

    def __iter__(self) -> Follower:
        return self

    def __next__(self) -> tuple[int, bytes]:
        try:
            record = self._follower.wait(self._timeout)
        except ClosedError:
            record = None
        if record is None:
            raise StopIteration
        return record

    def __aiter__(self) -> Follower:
        return self

    async def __anext__(self) -> tuple[int, bytes]:
        self._steps += 1
        if self._steps % _STEPS_IN_A_TURN == 0:
            await asyncio.sleep(0)
        try:
            record = self._follower.next_in_memory() or await self._wait_async()
        except ClosedError:
            record = None
        if record is None:
            raise StopAsyncIteration
        return record

    async def _wait_async(self) -> tuple[int, bytes] | None:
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
