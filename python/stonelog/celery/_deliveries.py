"""A message that a consumer has, and the ways in which it ends.

Invariant: an ending leaves for the queue's owner at once, and the event loop never waits for it.
"""

from __future__ import annotations

import time
from collections import OrderedDict, deque
from collections.abc import Callable
from typing import Any, Union

from .. import _jobs, _native
from .._errors import Error
from .._jobs import Job
from ._errors import logger, warn_rarely
from ._mailboxes import Letter, Mailbox
from ._waiting import Waiter

_SECONDS_TO_CLOSE = 10
# The oldest job goes first. So without a pause, tasks that always come back would starve the rest.
_PAUSES = (0, 1, 4, 16, 64, 256, 600)
_MOST_REMEMBERED = 10_000

_JobName = tuple[str, int]


class Endings:
    """The calls that end the jobs of one connection."""

    def __init__(self, waiter: Waiter) -> None:
        self._waiter = waiter
        self._under_way: deque[_native.Pending[object]] = deque()
        self._requeues: OrderedDict[_JobName, int] = OrderedDict()

    def _warn(self, error: Error | str) -> None:
        warn_rarely("the end of a task is not confirmed, so it may come again", error)

    def _has_ended(self, call: _native.Pending[object]) -> bool:
        try:
            return self._waiter.poll(call) is not None
        except Error as error:
            self._warn(error)
            return True

    def end(
        self,
        blocking: Callable[..., None],
        start: Callable[..., _native.Pending[object]],
        *arguments: Any,
    ) -> None:
        """Makes one of two forms of a call. It raises nothing: a reconnect would repeat tasks."""
        try:
            if self._waiter.hub is None:
                blocking(*arguments)
            elif not self._has_ended(call := start(*arguments)):
                self._under_way.append(call)
        except Error as error:
            self._warn(error)

    def collect(self) -> None:
        for _ in range(len(self._under_way)):
            call = self._under_way.popleft()
            if not self._has_ended(call):
                self._under_way.append(call)

    def wait(self) -> None:
        deadline = time.monotonic() + _SECONDS_TO_CLOSE
        self.collect()
        while self._under_way and time.monotonic() < deadline:
            self._waiter.sleep(deadline)
            self.collect()
        while self._under_way:
            self._under_way.popleft().cancel()
            self._warn("the process that serves its queue gives no answer")

    def was_requeued(self, job: _JobName) -> bool:
        return job in self._requeues

    def count_requeue(self, job: _JobName) -> float:
        """Returns the job's pause."""
        before = self._requeues.pop(job, 0)
        self._requeues[job] = before + 1
        if len(self._requeues) > _MOST_REMEMBERED:
            self._requeues.popitem(last=False)
        return _PAUSES[min(before, len(_PAUSES) - 1)]


class FromQueue:
    """A borrowed job: neither a kill nor a requeue costs it an attempt."""

    def __init__(self, queue: str, job: Job, endings: Endings) -> None:
        self.data = job.data
        self._name = (queue, job.id)
        self._taken, self._place = job._taken, job._place
        self._endings = endings
        self.is_repeated = endings.was_requeued(self._name)

    def ack(self) -> None:
        self._endings.end(self._taken.ack, self._taken.start_ack, self._place)

    def give_back(self) -> None:
        self._taken.release(self._place, "")

    def requeue(self) -> None:
        taken = self._taken
        if pause := self._endings.count_requeue(self._name):
            self._endings.end(taken.retry_after, taken.start_retry_after, self._place, pause)
        else:
            self._endings.end(taken.fail, taken.start_fail, self._place, "")

    def set_aside(self, reason: str) -> None:
        taken = self._taken
        logger.warning("the queue %r sets job %d aside: %r", *self._name, reason)
        self._endings.end(taken.set_aside, taken.start_set_aside, self._place, _jobs._text(reason))


class FromMailbox:
    is_repeated = False

    def __init__(self, mailbox: Mailbox, letter: Letter) -> None:
        self.data = letter.data
        self._mailbox = mailbox
        self._letter = letter

    def ack(self) -> None:
        """Its file is already gone."""

    def give_back(self) -> None:
        try:
            self._mailbox.put_back(self._letter)
        except OSError as error:
            warn_rarely("a message cannot return to its mailbox", error)

    requeue = give_back

    def set_aside(self, reason: str) -> None:
        logger.warning("the mailbox %r drops a message: %r", self._mailbox.queue, reason)


Delivery = Union[FromQueue, FromMailbox]
