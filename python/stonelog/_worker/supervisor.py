"""The parent: it starts, replaces and stops the children, and runs no job itself.

Calls to a queue can wait for a frozen owner, so those for late jobs run in threads.
Invariant: a late job fails only after its child is dead. So it never runs twice at a time.
"""

from __future__ import annotations

import contextlib
import logging
import math
import signal
import threading
import time
from collections import deque
from collections.abc import Callable
from multiprocessing.connection import wait

from .. import _exiting, _loops
from .._errors import ClosedError, Error
from .._jobs import Job
from .._queue import Queue
from . import signals
from .handler import Death
from .plan import Plan
from .process import EXIT_SECONDS, Process, check_start_method
from .reports import Exit, Timed
from .source import Taken

logger = logging.getLogger("stonelog")

# A child that dies sooner than this, and before its first job, has failed to start.
_START_SECONDS = 60
_PAUSES_AFTER_FAILED_STARTS = (0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 5)
_MOST_FAILED_STARTS_UNTIL_IDLE = 5
# `poll` takes 31 bits of milliseconds.
_LONGEST_SLEEP = 86_400
# GNU `timeout` signals the process, and then its group. Wrappers pass on what the group also gets.
_ONE_SIGNAL_SECONDS = 0.5
# A child must not inherit the locks of a thread that sends a report. But a mail server can hang.
_REPORT_SECONDS = 10


def supervise(plan: Plan) -> None:
    check_start_method(plan)
    with signals.listening() as wakeups:
        # This process may be the owner, and makes no calls that would deliver its warnings.
        _loops._start_warning_thread()
        _Supervisor(plan, wakeups).run()


def _check_late(queue: Queue, child: Process, timed: Timed) -> Job | float | None:
    """Returns the seized job, or the seconds that it has left, or `None` if the child lacks it."""

    def ask() -> Job | float | None:
        answer = queue._seize_late(child.token)
        if isinstance(answer, Job):
            return answer
        # The function may have ended its job, and hang afterwards.
        job = queue.job(timed.job_id)
        has_job = job is not None and job.process_id == child.id
        return answer if has_job and answer > 0 else None

    try:
        return ask()
    except Error as error:
        logger.warning("job %d of %r may be late: %s", timed.job_id, queue, error)
    # The child itself may be the frozen owner. After this time, each earlier `extend` has run out.
    give_up_at = time.monotonic() + timed.time_limit
    while child.timed is timed and time.monotonic() < give_up_at:
        time.sleep(_loops._PAUSE_SECONDS)
        with contextlib.suppress(Error):
            return ask()
    return None


def _step_back(is_stepping_back: bool) -> None:
    """For all queues, because this process can also own those that its jobs only push to."""
    for queue in list(_exiting.queues._objects.values()):
        try:
            if queue._shared_path is not None:
                queue._step_back(is_stepping_back)
        except ClosedError:
            pass
        except Error as error:
            logger.warning("%r may not answer while this worker is suspended: %s", queue, error)


def _cause_of_death(child: Process, ending: str) -> str | None:
    if child.exit is not None and child.seized is None:
        return None
    if child.is_killed and child.timed is not None:
        return f"it has exceeded its time limit of {child.timed.time_limit:g} s"
    return f"its process has ended with {ending}"


class _Supervisor:
    def __init__(self, plan: Plan, wakeups: signals.Wakeups) -> None:
        self._plan = plan
        self._wakeups = wakeups
        self._children: list[Process] = []
        self._vacancies = plan.processes
        self._failed_starts = 0
        self._start_at = -math.inf
        self._report_deadlines: list[float] = []
        self._is_stopping = False
        self._first_signal_ends_at: float | None = None
        self._is_next_signal_fatal = False
        self._error: Error | None = None
        self._running_calls = 0
        self._callbacks: deque[Callable[[], None]] = deque()

    def run(self) -> None:
        try:
            self._report_killed_jobs(None)
            while self._children or self._running_calls or self._wants_child():
                self._sleep()
                self._step()
        finally:
            for child in self._children:
                child.kill()
            for child in self._children:
                child.close()
        if self._error is not None:
            raise self._error

    def _wants_child(self) -> bool:
        return self._vacancies > 0 and not self._is_stopping

    def _next_start(self) -> float:
        return max([self._start_at, *self._report_deadlines]) if self._wants_child() else math.inf

    def _sleep(self) -> None:
        checks = [child.next_check() for child in self._children]
        wake_at = min([self._next_start(), self._first_signal_ends_at or math.inf, *checks])
        readables = [each for child in self._children for each in child.readables()]
        seconds = min(max(0, wake_at - time.monotonic()), _LONGEST_SLEEP)
        wait([self._wakeups.reader, *readables], seconds)

    def _step(self) -> None:
        for number in self._wakeups.take_signals():
            self._hear(number)
        if time.monotonic() >= (self._first_signal_ends_at or math.inf):
            self._first_signal_ends_at = None
            self._is_next_signal_fatal = True
            logger.warning("the worker stops after its running jobs. A second signal kills them")
        while self._callbacks:
            self._running_calls -= 1
            self._callbacks.popleft()()
        for child in list(self._children):
            child.read_reports()
            if not child.is_being_checked and child.has_ended():
                self._remove(child)
            elif time.monotonic() >= child.next_check():
                self._check(child)
        if time.monotonic() >= self._next_start():
            self._start_child()

    def _hear(self, number: int) -> None:
        if number in signals.STOPPING and self._is_next_signal_fatal:
            logger.warning("the worker kills its running jobs, which come again")
            raise SystemExit(128 + number)
        if number in signals.STOPPING and self._first_signal_ends_at is None:
            self._stop()
            self._first_signal_ends_at = time.monotonic() + _ONE_SIGNAL_SECONDS
        elif number == signal.SIGTSTP:
            for child in self._children:
                child.ask_to_stop()
            _step_back(True)
            signals.suspend()
            _step_back(False)

    def _stop(self, error: Error | None = None) -> None:
        self._is_stopping = True
        self._error = self._error or error
        for child in self._children:
            child.ask_to_stop()

    def _start_child(self) -> None:
        try:
            # A new child would open the queue that has replaced it, which this process cannot use.
            for queue in self._plan.queues:
                queue._check_presence()
        except Error as error:
            self._stop(error)
            return
        try:
            self._children.append(Process(self._plan))
            self._vacancies -= 1
        except OSError as error:
            self._note_failed_start(f"the worker cannot start a child: {error}")

    def _note_failed_start(self, message: str) -> None:
        logger.error("%s", message)
        now = time.monotonic()
        if now - self._start_at > _START_SECONDS:
            self._failed_starts = 0
        pauses = _PAUSES_AFTER_FAILED_STARTS
        self._start_at = now + pauses[min(self._failed_starts, len(pauses) - 1)]
        self._failed_starts += 1
        if self._plan.until_idle and self._failed_starts >= _MOST_FAILED_STARTS_UNTIL_IDLE:
            self._stop(Error(f"{message}. The worker gives up: look for the cause in its output"))

    def _remove(self, child: Process) -> None:
        self._children.remove(child)
        ending = child.close()
        self._report_killed_jobs(Death(child.id, _cause_of_death(child, ending)))
        if child.has_taken_job:
            self._failed_starts = 0
        if child.seized is not None:
            self._end_late_job(child.seized)
        elif isinstance(child.exit, Error):
            self._stop(child.exit)
        elif child.exit is not Exit.IDLE:
            self._add_vacancy()
        if child.exit is None and not child.is_killed:
            message = f"the worker's child {child.id} has ended with {ending}"
            if child.has_taken_job or time.monotonic() - child.started_at > _START_SECONDS:
                logger.error("%s", message)
            else:
                self._note_failed_start(f"{message} before its first job")

    def _report_killed_jobs(self, death: Death | None) -> None:
        handler = self._plan.handler
        if found := handler.find_killed_jobs(death):
            deadline = time.monotonic() + _REPORT_SECONDS
            self._report_deadlines.append(deadline)
            self._call(
                lambda: handler.report_killed_jobs(found),
                lambda _: self._report_deadlines.remove(deadline),
            )

    def _add_vacancy(self) -> None:
        self._vacancies += 1

    def _check(self, child: Process) -> None:
        timed = child.timed
        if timed is None:
            message = "the worker kills its child %d, which has not ended %d s after its last job"
            logger.warning(message, child.id, EXIT_SECONDS)
            child.kill()
            return
        child.is_being_checked = True
        self._call(
            lambda: _check_late(self._plan.queues[timed.queue_index], child, timed),
            lambda answer: self._kill_if_late(child, timed, answer),
        )

    def _kill_if_late(self, child: Process, timed: Timed, answer: Job | float | None) -> None:
        child.is_being_checked = False
        if answer is None:
            # In this order: see `reports`.
            child.ask_to_stop()
            child.read_reports()
        if isinstance(answer, Job):
            child.seized = Taken(timed.queue_index, answer)
        elif child.timed is not timed:
            return
        elif answer is not None:
            child.deadline = time.monotonic() + answer
            return
        child.kill()
        message = "job %d of %r has exceeded its time limit of %g s, so the worker has killed it"
        logger.error(message, timed.job_id, self._plan.queues[timed.queue_index], timed.time_limit)

    def _end_late_job(self, seized: Taken) -> None:
        queue = self._plan.queues[seized.queue_index]
        # The next child starts afterwards, or `until_idle` could miss the job's next attempt.
        self._call(
            lambda: self._plan.handler.end_late_job(queue, seized.job),
            lambda _: self._add_vacancy(),
        )

    def _call[T](self, call: Callable[[], T], then: Callable[[T | None], None]) -> None:
        """Runs `call` in a thread, and later `then` in the loop, with `None` after an error."""

        def run() -> None:
            result = None
            try:
                result = call()
            except Error as error:
                logger.warning("the worker could not end a late job, which comes again: %s", error)
            finally:
                self._callbacks.append(lambda: then(result))
                self._wakeups.wake()

        self._running_calls += 1
        try:
            threading.Thread(target=run, name="stonelog-late-job", daemon=True).start()
        except RuntimeError:
            # The late job itself may have used up the threads.
            run()
