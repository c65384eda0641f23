"""A message that a consumer has, and the ways in which it ends.

Invariant: an ending leaves for the queue's owner at once, and the event loop never waits for it.
"""

from __future__ import annotations

import random
import time
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any

from .. import _jobs, _native
from .._errors import Error
from .._jobs import Job
from ._errors import logger, warn_rarely
from ._mailboxes import Letter, Mailbox
from ._waiting import Waiter

_SECONDS_TO_CLOSE = 10
# The oldest job goes first. So without a pause, tasks that always come back would starve the rest.
_PAUSES = (1, 4, 16, 64, 256, 400)
_FIRST_PAUSED_ATTEMPT = 3
# It is below the last pauses, so a long task gets this far.
_LONG_SECONDS = 120

# The program may seed the usual generator.
_random = random.SystemRandom()


def _warn_unconfirmed(error: Error | str) -> None:
    warn_rarely("the end of a task is not confirmed, so it may come again", error)


class Endings:
    """The calls that end the jobs of one connection."""

    def __init__(self, waiter: Waiter) -> None:
        self._waiter = waiter
        self._under_way: deque[_native.Pending[object]] = deque()

    def _has_ended(self, call: _native.Pending[object]) -> bool:
        try:
            return self._waiter.poll(call) is not None
        except Error as error:
            _warn_unconfirmed(error)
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
            _warn_unconfirmed(error)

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
            _warn_unconfirmed("the process that serves its queue gives no answer")


class FromQueue:
    """A job. Its attempts count its kills, its requeues and its pauses.

    The first two attempts run. From then on, each odd one is a pause, and each even one runs.
    """

    def __init__(self, queue: str, job: Job, endings: Endings) -> None:
        self.data = job.data
        self._name = (queue, job.id)
        self._taken, self._place = job._taken, job._place
        self._endings = endings
        self._attempts = job.attempts
        self._taken_at = time.monotonic()
        self.is_repeated = job.attempts > 1

    def _is_suspect(self) -> bool:
        return self._attempts >= _FIRST_PAUSED_ATTEMPT

    def _is_long_suspect(self) -> bool:
        return self._is_suspect() and time.monotonic() - self._taken_at >= _LONG_SECONDS

    def is_postponed(self, title: str, others: Iterable[Delivery]) -> bool:
        """Returns the job to its queue, if it must not run now. The worker already has `others`."""
        if not self._is_suspect():
            return False
        pauses, is_rested = divmod(self._attempts - _FIRST_PAUSED_ATTEMPT, 2)
        if not is_rested:
            self._pause(title, _PAUSES[min(pauses, len(_PAUSES) - 1)])
            return True
        # Otherwise, a task that outlasts this one's pauses could be killed by it for ever.
        if any(isinstance(each, FromQueue) and each._is_long_suspect() for each in others):
            self.requeue()
            return True
        return False

    def _pause(self, title: str, usual_seconds: float) -> None:
        # A kill hits all tasks of a worker. They must not come again together with its cause.
        seconds = usual_seconds * _random.uniform(0.5, 1.5)
        text = "%s pauses for %.1f s as job %d of %r: it is requeued, or its workers die, too often"
        logger.warning(text, title, seconds, *reversed(self._name))
        taken = self._taken
        self._endings.end(taken.retry_after, taken.start_retry_after, self._place, seconds)

    def ack(self) -> None:
        self._endings.end(self._taken.ack, self._taken.start_ack, self._place)

    def ack_on_any_thread(self) -> None:
        try:
            self._taken.ack(self._place)
        except Error as error:
            _warn_unconfirmed(error)

    def give_back(self) -> None:
        self._taken.put_back(self._place)

    def interrupt(self) -> None:
        """Like a kill: the task may have begun, so its next worker must see `redelivered`."""
        self._taken.release(self._place, "")

    def requeue(self) -> None:
        self._endings.end(self._taken.fail, self._taken.start_fail, self._place, "")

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

    def is_postponed(self, title: str, others: Iterable[Delivery]) -> bool:
        return False

    def ack(self) -> None:
        """Its file is already gone."""

    ack_on_any_thread = ack

    def give_back(self) -> None:
        try:
            self._mailbox.put_back(self._letter)
        except OSError as error:
            warn_rarely("a message cannot return to its mailbox", error)

    requeue = give_back
    interrupt = give_back

    def set_aside(self, reason: str) -> None:
        logger.warning("the mailbox %r drops a message: %r", self._mailbox.queue, reason)


Delivery = FromQueue | FromMailbox
