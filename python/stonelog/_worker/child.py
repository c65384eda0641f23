"""The program of a child: it takes a job, runs it, and ends it.

Invariant: a child that has lost a job to the time limit takes no other. It may be killed next.
"""

from __future__ import annotations

import contextlib
import fcntl
import logging
import math
import multiprocessing
import os
import pickle
import select
import signal
import sys
import threading
import time
from multiprocessing.connection import Connection, wait
from typing import NamedTuple, NoReturn

from .. import _exiting
from .._errors import Error, JobExpiredError
from .._loops import _PAUSE_SECONDS, Loop
from . import signals, telemetry
from .handler import Attempt, reason_of
from .outage import Wait, Waits
from .plan import Plan
from .reports import Event, Exit
from .source import Source, Taken

logger = logging.getLogger("stonelog")

_SECONDS_BETWEEN_LOOKS = 0.25


class Pipes(NamedTuple):
    messages: Connection
    """Carries reports. The parent's only message asks to stop, and the child leaves it unread."""
    liveness: Connection
    """Carries nothing. It closes when the parent dies."""

    def close(self) -> None:
        self.messages.close()
        self.liveness.close()


def main(plan: Plan, token: int, pipes: Pipes) -> None:
    os.setpgrp()
    signals.restore_defaults()
    _die_with_parent(pipes.liveness)
    if multiprocessing.get_start_method() != "spawn":
        telemetry.resume_after_fork()
    waits = Waits()
    watched = (plan, pipes, waits)
    threading.Thread(target=_watch, args=watched, name="stonelog-parent", daemon=True).start()
    process_id = os.getpid()
    try:
        pipes.messages.send(_Child(plan, token, pipes.messages, waits).run())
    except Error as error:
        pipes.messages.send(error)
    finally:
        # After the last message, so that the parent kills a child that hangs here.
        if os.getpid() == process_id:
            telemetry.flush()


def main_from_pickle(pickled_plan: bytes, token: int, pipes: Pipes) -> None:
    """For a child that is not forked. It opens the queues again, and outlives what a take would."""
    loop = Loop(is_shared=True)
    while not pipes.messages.poll():
        try:
            plan = pickle.loads(pickled_plan)
        except Error as error:
            loop._warn_or_raise(error)
            time.sleep(_PAUSE_SECONDS)
        else:
            main(plan, token, pipes)
            return
    # The parent has asked it to stop, or has died.
    with contextlib.suppress(OSError):
        pipes.messages.send(Exit.REPLACEABLE)


def _die_with_parent(liveness: Connection) -> None:
    """Lets the kernel kill this group. `_watch` cannot do that while C code holds the GIL."""
    if sys.platform == "linux":
        fcntl.fcntl(liveness, fcntl.F_SETOWN, -os.getpid())
        fcntl.fcntl(liveness, fcntl.F_SETSIG, signal.SIGKILL)
        fcntl.fcntl(liveness, fcntl.F_SETFL, os.O_ASYNC)


def _watch(plan: Plan, pipes: Pipes, waits: Waits) -> None:
    wait([pipes.messages])
    stopped_at = time.monotonic()
    for queue in plan.queues:
        queue.stop()
    while not wait([pipes.liveness], _SECONDS_BETWEEN_LOOKS):
        if given_up := waits.give_up(stopped_at):
            _leave(given_up, pipes.messages)
    os.killpg(os.getpid(), signal.SIGKILL)


def _leave(given_up: Wait, messages: Connection) -> NoReturn:
    """Ends the process, although its main thread still waits."""
    try:
        messages.send(Exit.REPLACEABLE)
        if (job := given_up.job) is not None:
            # The end of this process gives it back too, but that counts as an attempt.
            with contextlib.suppress(Error):
                job._taken.put_back(job._end())
            message = "job %d runs again, because the worker stops while it waits for %s"
            logger.warning(message, job.id, given_up.service)
        _exiting.close_all()
        telemetry.flush()
        sys.stdout.flush()
    finally:
        os._exit(0)


class _Child:
    def __init__(self, plan: Plan, token: int, messages: Connection, waits: Waits) -> None:
        self._plan = plan
        self._waits = waits
        self._source = Source(plan.queues, token)
        self._report = messages.send
        self._stop_request = select.poll()
        self._stop_request.register(messages, select.POLLIN)
        self._process_id = os.getpid()
        self._jobs_begun = 0
        self._may_have_lost_job = False
        self._maintain_at = -math.inf

    def run(self) -> Exit:
        while self._may_take():
            if self._until_maintenance() == 0:
                pause = self._plan.handler.maintain(self._waits)
                self._maintain_at = time.monotonic() + pause
            taken = self._source.take(0 if self._plan.until_idle else self._until_maintenance())
            if taken is None and self._is_done():
                return Exit.IDLE
            while taken is not None:
                failure = self._run_job(taken)
                taken = self._end_job(taken, failure)
        return Exit.REPLACEABLE

    def _until_maintenance(self) -> float:
        return max(0, self._maintain_at - time.monotonic())

    def _may_take(self) -> bool:
        return not (
            self._may_have_lost_job
            or self._jobs_begun == self._plan.max_jobs_per_process
            or self._stop_request.poll(0)
            or any(queue.is_stopped for queue in self._plan.queues)
        )

    def _is_done(self) -> bool:
        """Whether a take without a job ends the work."""
        is_idle = self._source.is_healthy() and self._until_maintenance() > 0
        if not (self._plan.until_idle and is_idle and self._may_take()):
            return False
        return not self._plan.handler.find_more_jobs(self._waits)

    def _run_job(self, taken: Taken) -> str | None:
        """Returns the reason if it has failed."""
        index, job = taken
        self._jobs_begun += 1
        if self._jobs_begun == 1:
            self._report(Event.FIRST_JOB)
        attempt = Attempt(job, index, self._source.time_limit(index), self._report, self._waits)
        attempt.start_timer()
        failure = None
        try:
            self._plan.handler.run(attempt)
        except BaseException as error:
            if os.getpid() != self._process_id:
                # A process that the job has forked must not become a worker.
                raise
            queue = self._plan.queues[index]
            logger.exception("job %d of %r has failed in attempt %d", job.id, queue, job.attempts)
            self._may_have_lost_job = isinstance(error, JobExpiredError)
            failure = reason_of(error)
        if os.getpid() != self._process_id:
            sys.exit()
        attempt.stop_timer()
        return failure

    def _end_job(self, taken: Taken, failure: str | None) -> Taken | None:
        """Returns the next job, if the same round trip has brought one."""
        index, job = taken
        queue = self._plan.queues[index]
        if not job._is_running():
            return None
        try:
            if failure is not None:
                job.fail(failure)
            elif len(self._plan.queues) == 1 and self._may_take() and self._until_maintenance():
                next_job = job.ack_and_take()
                return None if next_job is None else Taken(index, next_job)
            else:
                job.ack()
        except Error as error:
            logger.warning("job %d of %r may run again: %s", job.id, queue, error)
            self._may_have_lost_job |= isinstance(error, JobExpiredError)
        return None
