"""One child, as its parent sees it.

Invariant: only the parent holds its own ends of the pipes, or no child would notice its death.
"""

from __future__ import annotations

import contextlib
import math
import multiprocessing
import os
import pickle
import secrets
import signal
import time
from multiprocessing.connection import Connection
from typing import Any

from .._errors import Error, UsageError
from . import child, signals
from .child import Pipes
from .plan import Plan
from .reports import Event, Exit, Report, Timed
from .source import Taken

# A thread that a job has left behind can keep a child from ending.
EXIT_SECONDS = 15
# What `multiprocessing` says of each child whose fork server has died.
_UNKNOWN_EXIT_CODE = 255

_ends_of_parent: set[Pipes] = set()


def _close_ends_of_parent() -> None:
    while _ends_of_parent:
        _ends_of_parent.pop().close()


# For each fork, because another thread of the program can start a process too.
os.register_at_fork(after_in_child=_close_ends_of_parent)


def _start_method(plan: Plan) -> str:
    return plan.handler.start_method(multiprocessing.get_start_method())


def check_start_method(plan: Plan) -> None:
    method = _start_method(plan)
    try:
        if method != "fork":
            pickle.dumps(plan.handler)
    except (pickle.PicklingError, AttributeError, TypeError) as error:
        raise UsageError(
            f"the start method {method!r} cannot pass the function to a child: {error}. "
            "Define it at the top of a module"
        ) from error


class Process:
    def __init__(self, plan: Plan) -> None:
        # Names the child to the queue's owner. Containers can have equal process ids.
        self.token = secrets.randbits(64)
        self.started_at = time.monotonic()
        self.has_taken_job = False
        self.is_asked_to_stop = False
        self.is_killed = False
        self.timed: Timed | None = None
        self.exit: Exit | Error | None = None
        self.deadline = math.inf
        """For `timed`, or for `exit`."""
        self.is_being_checked = False
        self.seized: Taken | None = None
        self._is_silent = False
        self._method = _start_method(plan)
        messages, messages_of_child = multiprocessing.Pipe()
        liveness_of_child, liveness = multiprocessing.Pipe(duplex=False)
        self._pipes = Pipes(messages, liveness)
        _ends_of_parent.add(self._pipes)
        try:
            self._start(plan, Pipes(messages_of_child, liveness_of_child))
        except BaseException:
            self._close_pipes()
            raise

    def _close_pipes(self) -> None:
        _ends_of_parent.discard(self._pipes)
        self._pipes.close()

    def _start(self, plan: Plan, of_child: Pipes) -> None:
        forks = self._method == "fork"
        context: Any = multiprocessing.get_context(self._method)
        main, given = (child.main, plan) if forks else (child.main_from_pickle, pickle.dumps(plan))
        self._process: multiprocessing.Process = context.Process(
            target=main, args=(given, self.token, of_child), name="stonelog-worker"
        )
        with contextlib.closing(of_child), signals.blocked() if forks else contextlib.nullcontext():
            self._process.start()
        assert self._process.pid is not None, "it has started"
        self.id = self._process.pid

    def readables(self) -> list[Connection | int]:
        """What wakes the parent, besides SIGCHLD."""
        readables: list[Connection | int] = [] if self._is_silent else [self._pipes.messages]
        if self._method == "forkserver" and not self.is_being_checked and not self._is_orphan():
            readables.append(self._process.sentinel)
        return readables

    def read_reports(self) -> None:
        try:
            while not self._is_silent and self._pipes.messages.poll():
                self._note(self._pipes.messages.recv())
        except (EOFError, OSError):
            self._is_silent = True

    def _note(self, report: Report) -> None:
        if isinstance(report, Timed):
            self.timed = report
            self.deadline = time.monotonic() + report.time_limit
        elif report is Event.UNTIMED:
            self.timed = None
            self.deadline = math.inf
        elif report is Event.FIRST_JOB:
            self.has_taken_job = True
        else:
            self.exit = report
            self.deadline = time.monotonic() + EXIT_SECONDS

    def next_check(self) -> float:
        return math.inf if self.is_being_checked or self.is_killed else self.deadline

    def ask_to_stop(self) -> None:
        if not self.is_asked_to_stop:
            self.is_asked_to_stop = True
            # It may have died.
            with contextlib.suppress(OSError):
                self._pipes.messages.send_bytes(b"stop")

    def kill(self) -> None:
        self.is_killed = True
        # A child that is still starting has no group yet.
        self._process.kill()
        self._kill_group()

    def _kill_group(self) -> None:
        # macOS refuses if only zombies are left.
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(self.id, signal.SIGKILL)

    def has_ended(self) -> bool:
        return self._process.exitcode is not None and not self._is_orphan()

    def _is_orphan(self) -> bool:
        """Whether it has outlived its fork server, which a signal to the parent's group kills.

        Only the end of its pipe then tells of its own end.
        """
        if self._method != "forkserver" or self._process.exitcode != _UNKNOWN_EXIT_CODE:
            return False
        try:
            os.kill(self.id, 0)
        except (ProcessLookupError, PermissionError):
            return False
        return not self._is_silent and not self.is_killed

    def close(self) -> str:
        """Waits for its end, kills what its jobs have left behind, and says how it has ended."""
        self._process.join()
        code = self._process.exitcode or 0
        self._kill_group()
        self.read_reports()
        self._close_pipes()
        self._process.close()
        return f"signal {-code} ({signal.strsignal(-code)})" if code < 0 else f"exit status {code}"
