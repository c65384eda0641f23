"""Pushes many tasks so that they share their syncs, and spares callers the wait for a frozen owner.

Invariant: a task that is not among the returned failures is in its queue. One that is may be too.
"""

from __future__ import annotations

import contextlib
import math
import os
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from django.utils import timezone

from .. import _native
from .._errors import Error, UnansweredError, UsageError
from .._named import NamedQueues
from .._queue import Queue, _how
from . import _testing
from ._calls import Call

Failures = dict[str, Exception]
"""By the id of the task."""
if TYPE_CHECKING:
    _Started = _native.Pending[tuple[int, bool]]

# The limits of a queue. A held task must meet them while `enqueue` can still raise.
MOST_JOB_BYTES = 16 << 20
_LONGEST_DELAY_SECONDS = 3653 * 86_400
# The queue rounds both its clock and a delay to milliseconds, and no task may run early.
_ROUNDING_SECONDS = 0.002
# Longer than any test.
_SHORTEST_DELAY_IN_TESTS = 86_400
# A queue that works stores that many tasks in a small part of the patience.
_STEP = 500
_PATIENCE_SECONDS = 2.0
_POLL_SECONDS = 0.001
_PROBE_SECONDS = 0.25


class Push(NamedTuple):
    task_id: str
    queue_name: str
    data: bytes
    priority: int
    run_after: float | None


def _seconds_until(run_after: float | None) -> float:
    if run_after is None:
        return 0
    now = timezone.now().timestamp() if _testing.is_testing() else time.time()
    return run_after - now + _ROUNDING_SECONDS if run_after > now else 0


def delay_in(queues: NamedQueues, run_after: float | None) -> float:
    seconds = _seconds_until(run_after)
    if seconds and isinstance(queues, _testing.StandIn):
        # The test's clock may stand still, so only its worker ends the delay.
        return max(seconds, _SHORTEST_DELAY_IN_TESTS)
    return seconds


def check_limits(call: Call, data: bytes) -> None:
    if len(data) > MOST_JOB_BYTES:
        raise UsageError(f"the task has {len(data)} bytes, but the limit is 16 MiB. Pass less")
    if _seconds_until(call.run_after) > _LONGEST_DELAY_SECONDS:
        raise UsageError("run_after is more than ten years away. Pass an earlier time")


def push_all(queues: NamedQueues, pushes: Iterable[Push]) -> Failures:
    """Waits for a frozen owner as long as any call does, but only once for each queue."""
    failures: Failures = {}
    for of_queue in _by_queue(pushes).values():
        try:
            failures |= _push_together(queues, of_queue)
        except Exception as error:
            failures |= dict.fromkeys((push.task_id for push in of_queue), error)
    return failures


def push_promptly(
    queues: NamedQueues, pushes: Iterable[Push], *, awaits_overdue: bool = False
) -> Failures:
    """For tasks that can wait in the outbox. See `promptly`."""
    failures: Failures = {}
    for name, of_queue in _by_queue(pushes).items():
        for step in _steps(of_queue):
            push_step = partial(_push_together, queues, step)
            try:
                failures |= promptly(queues, name, push_step, awaits_overdue=awaits_overdue)
            except Exception as error:
                failures |= dict.fromkeys((push.task_id for push in step), error)
    return failures


def _by_queue(pushes: Iterable[Push]) -> dict[str, list[Push]]:
    groups: dict[str, list[Push]] = {}
    for push in pushes:
        groups.setdefault(push.queue_name, []).append(push)
    return groups


def _steps(pushes: Sequence[Push]) -> Iterator[list[Push]]:
    step: list[Push] = []
    size = 0
    for push in pushes:
        step.append(push)
        size += len(push.data)
        if len(step) == _STEP or size >= MOST_JOB_BYTES:
            yield step
            step, size = [], 0
    if step:
        yield step


def _push_together(queues: NamedQueues, pushes: Sequence[Push]) -> Failures:
    """All are for one queue. A batch cannot have keys, so all pushes start before the first waits.

    The queue answers them in order. So only the last one needs a wait that something wakes.
    """
    queue = queues.open(pushes[0].queue_name)
    *earlier, last = pushes
    failures: Failures = {}
    unread_wakes = _native.Wakes()

    def unanswered(started: dict[str, _Started]) -> dict[str, _Started]:
        left = {}
        for task_id, pending in started.items():
            try:
                if pending.poll(unread_wakes, 0) is None:
                    left[task_id] = pending
            except Error as error:
                failures[task_id] = error
        return left

    # The first poll sends a call.
    left = unanswered({push.task_id: _start(queues, queue, push) for push in earlier})
    try:
        delay = _delay_of(queues, last)
        queue.push(last.data, delay=delay, priority=last.priority, key=last.task_id)
    except Error as error:
        failures[last.task_id] = error
    while left := unanswered(left):
        _native.pause(_POLL_SECONDS)
    return failures


def _start(queues: NamedQueues, queue: Queue, push: Push) -> _Started:
    how = _how(_delay_of(queues, push), push.priority, push.task_id)
    return queue._queue.start_push([push.data], how, math.inf)


def _delay_of(queues: NamedQueues, push: Push) -> float:
    # It has met the limit, but the clock may have gone back since.
    return min(delay_in(queues, push.run_after), _LONGEST_DELAY_SECONDS)


# By the id of the process, because a forked child lacks the threads. Then by the queue's path.
_overdue: dict[tuple[int, str], threading.Thread] = {}


def promptly[T](
    queues: NamedQueues, name: str, call: Callable[[], T], *, awaits_overdue: bool = False
) -> T:
    """Makes a call to that queue in a thread, because even an opening waits for a frozen owner.

    After a call that is overdue, all fail at once, until the owner answers again. That call itself
    fails too, unless `awaits_overdue` is set.
    """
    if isinstance(queues, _testing.StandIn):
        return call()
    key = os.getpid(), queues.path_of(name)
    if (earlier := _overdue.get(key)) is None or not earlier.is_alive():
        background = _BackgroundCall(call, partial(_await_owner, queues, name))
        if background.wait(_PATIENCE_SECONDS):
            return background.result()
        _overdue[key] = background.thread
        if awaits_overdue:
            background.wait_for_end()
            return background.result()
    raise UnansweredError(
        f"the queue {key[1]} has not answered within {_PATIENCE_SECONDS:g} s. "
        "If the process that serves it is frozen, resume or kill it"
    )


def _await_owner(queues: NamedQueues, name: str) -> None:
    # The next call reports any other error.
    with contextlib.suppress(Error, OSError):
        while not _answers(queues, name):
            _native.pause(_PROBE_SECONDS)


def _answers(queues: NamedQueues, name: str) -> bool:
    try:
        ping(queues, name)
    except UnansweredError:
        return False
    return True


def ping(queues: NamedQueues, name: str) -> None:
    if (queue := queues.find(name)) is not None:
        queue.stats()


class _BackgroundCall[T]:
    def __init__(self, call: Callable[[], T], if_overdue: Callable[[], None]) -> None:
        self._call = call
        self._if_overdue = if_overdue
        self._has_ended = threading.Event()
        self._is_overdue = False
        self._error: BaseException | None = None
        self.thread = threading.Thread(target=self._run, name="stonelog-push", daemon=True)

    def _run(self) -> None:
        try:
            self._value = self._call()
        except BaseException as error:
            self._error = error
        self._has_ended.set()
        if self._is_overdue:
            self._if_overdue()

    def wait(self, seconds: float) -> bool:
        """Starts the call. Returns whether it has ended in time."""
        try:
            self.thread.start()
        except RuntimeError:
            # The process is ending, or has too many threads.
            self._run()
        self._is_overdue = not self._has_ended.wait(seconds)
        return not self._is_overdue

    def wait_for_end(self) -> None:
        self._has_ended.wait()
        # If the owner was only slow, the next call must find the thread gone.
        self.thread.join(_PATIENCE_SECONDS)

    def result(self) -> T:
        if self._error is not None:
            raise self._error
        return self._value
