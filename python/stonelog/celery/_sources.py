"""Fetches the messages of one consumer, from a queue or a mailbox. No call here blocks.

Invariant: the wait for a job takes none. So a busy worker holds no more than its prefetch count,
however many queues it has.
"""

from __future__ import annotations

import math
import sys
import time
from collections import deque
from collections.abc import Callable

from .. import _native
from .._errors import Error
from .._jobs import Batch
from .._loops import _can_pass
from . import _worker
from ._broker import Broker
from ._deleting import ConsumerLock
from ._deliveries import Endings, FromMailbox, FromQueue
from ._errors import warn_rarely
from ._files import Descriptor
from ._mailboxes import Mailbox
from ._waiting import Waiter

# Nothing tells us that the cause of an error is gone.
_PAUSE_SECONDS = 0.5
_MOST_JOBS_OF_A_TAKE = 64
# A frozen owner delays a command by this much. `inspect` waits a second for its replies.
_LONGEST_HOLD_SECONDS = 0.25


class QueueSource:
    """It is waiting for a job, taking some, pausing after an error, or else ready to take."""

    def __init__(self, name: str, broker: Broker, waiter: Waiter, endings: Endings) -> None:
        self._name = name
        self._lock = ConsumerLock(broker.files, name)
        # This reference keeps it open.
        self._queue = broker.queues.open(name)
        self._internals = self._queue._internals
        # Otherwise, a task that ends while the owner is frozen would run again.
        self._internals.keep_endings()
        if _worker.is_main_process():
            self._internals.ask_to_serve()
        self._waiter = waiter
        self._endings = endings
        self._wait: _native.Pending[bool] | None = None
        self._take: _native.Pending[_native.Taken] | None = None
        self._paused_until: float | None = None
        self._wanted = 0
        self._arrived: deque[FromQueue] = deque()
        self._has_woken = False

    def is_fetching_first_job(self) -> bool:
        """Whether a job has ended its wait, and is on its way to the consumer."""
        return self._has_woken and self.reserved() > 0

    def reserved(self) -> int:
        """How much of the prefetch count it uses for jobs that it has not delivered yet."""
        return self._wanted + len(self._arrived)

    def ask(self, room: int) -> bool:
        """Starts a take if the queue may have jobs. Returns whether it has done so."""
        is_ready = self._wait is None and self._take is None and self._paused_until is None
        count = min(room, _MOST_JOBS_OF_A_TAKE - len(self._arrived))
        if not is_ready or count <= 0:
            return False
        if _worker.has_full_outbox():
            self._paused_until = self._waiter.wake_after(_PAUSE_SECONDS)
            return False
        self._wanted = count
        self._take = self._queue._queue.start_take((count, sys.maxsize, False), 0)
        self.collect()
        if self._take is None:
            self._waiter.wake()
        return True

    def collect(self) -> None:
        try:
            self._poll_calls()
        except Error as error:
            self._cancel_calls()
            if not _can_pass(error, is_shared=True):
                raise
            # A reconnect would give back the jobs that are running, and so run them twice.
            warn_rarely(f"this worker gets no task from {self._name!r}, and waits", error)
            self._paused_until = self._waiter.wake_after(_PAUSE_SECONDS)

    def _cancel_calls(self) -> None:
        for call in (self._wait, self._take):
            if call is not None:
                call.cancel()
        self._wait, self._take, self._wanted = None, None, 0

    def _poll_calls(self) -> None:
        if self._paused_until is not None and time.monotonic() >= self._paused_until:
            self._paused_until = None
            self._wait = self._internals.start_wait(math.inf)
        if self._take is not None and (result := self._waiter.poll(self._take)):
            jobs = Batch(self._queue._queue, result[0])
            self._arrived.extend(FromQueue(self._name, job, self._endings) for job in jobs)
            if len(jobs) < self._wanted:
                self._wait = self._internals.start_wait(math.inf)
            self._take, self._wanted = None, 0
        if self._wait is not None and self._waiter.poll(self._wait):
            self._wait = None
            self._has_woken = True

    def has_more(self) -> bool:
        return bool(self._arrived)

    def next(self) -> FromQueue | None:
        self._has_woken = False
        return self._arrived.popleft() if self._arrived else None

    def close(self) -> None:
        self._cancel_calls()
        while self._arrived:
            self._arrived.popleft().give_back()
        self._lock.release()


class MailboxSource:
    """A message stays in its file until it is delivered.

    A job needs one more call than a message here. So messages wait while `is_job_coming`, or
    `inspect` would miss a task that was sent to an idle worker before it.
    """

    def __init__(self, mailbox: Mailbox, waiter: Waiter, is_job_coming: Callable[[], bool]) -> None:
        self._mailbox = mailbox
        self._waiter = waiter
        self._is_job_coming = is_job_coming
        self._held_until: float | None = None
        self._pipe: Descriptor | None = None
        self._folder_of_pipe: str | None = None
        self._paused_until = -math.inf
        self._has_more = False
        mailbox.readers.add(self)
        self.collect()

    def _on_readable(self) -> None:
        self._has_more = True

    def collect(self) -> None:
        if self._pipe is not None and self._folder_of_pipe != self._mailbox.folder:
            self._waiter.unwatch(self._pipe)
            self._pipe = None
        if self._pipe is not None or time.monotonic() < self._paused_until:
            return
        self._pipe = self._mailbox.open_pipe()
        self._folder_of_pipe = self._mailbox.folder
        if self._pipe is None:
            self._paused_until = self._waiter.wake_after(_PAUSE_SECONDS)
        else:
            self._waiter.watch(self._pipe, self._on_readable)
            self._has_more = True

    def has_more(self) -> bool:
        return self._has_more and not self._is_held()

    def _is_held(self) -> bool:
        if not self._is_job_coming():
            self._held_until = None
            return False
        if self._held_until is None:
            self._held_until = self._waiter.wake_after(_LONGEST_HOLD_SECONDS)
        return time.monotonic() < self._held_until

    def next(self) -> FromMailbox | None:
        letter = self._mailbox.take()
        self._has_more = letter is not None
        return None if letter is None else FromMailbox(self._mailbox, letter)

    def close(self) -> None:
        self._mailbox.readers.discard(self)
        self._mailbox.used_at = time.monotonic()
        if self._pipe is not None:
            self._waiter.unwatch(self._pipe)


Source = QueueSource | MailboxSource
