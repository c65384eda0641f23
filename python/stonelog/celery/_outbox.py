"""The messages that a worker cannot store for now, as on a full disk. Its main process keeps them.

An error would end a chain for good. A task that waited would keep others from freeing the disk.
Invariant: a task is not acknowledged while a message of it is here, so a kill repeats that task.
"""

from __future__ import annotations

import contextlib
import mmap
import os
import pickle
import select
import selectors
import struct
import threading
import time
from collections import Counter, deque
from collections.abc import Callable
from typing import NamedTuple

from .. import _native
from .._errors import Error, UsageError
from ._errors import logger, warn_rarely
from ._files import read_pipe, write_pipe
from ._waiting import read_away

# Above this, the worker takes no more tasks. Above twice this, the sends of its tasks wait.
MOST_BYTES = 64 << 20
# Nothing tells us that the cause of an error is gone.
_PAUSE_SECONDS = 0.25
# The message's token, its length, and a part of it. A pipe never mixes writes of this size.
_FRAME = struct.Struct(f"=8sQ{select.PIPE_BUF - 16}s")
_PART_BYTES = select.PIPE_BUF - 16
_SIZE = struct.Struct("Q")


class Causes(NamedTuple):
    ids: frozenset[str] = frozenset()
    """The tasks that would send a message again. Without any, it may be lost."""
    is_guess: bool = False
    """A thread without a task has sent it. So a repetition of these may not send it again."""


class Unsent(NamedTuple):
    line: str
    """The messages of one line wait for the same thing, and leave in order."""
    title: str
    causes: Causes
    pickled_call: bytes


class Outbox:
    """Children inherit it, and call only `add`."""

    def __init__(self) -> None:
        self.process = os.getpid()
        self._reader, self._writer = os.pipe()
        os.set_blocking(self._reader, False)
        self._bell = _native.Bell()
        self._shared_size = mmap.mmap(-1, _SIZE.size)
        self._lock = threading.Lock()
        self._parts: dict[bytes, bytearray] = {}
        self._lines: dict[str, deque[Unsent]] = {}
        self._causes: Counter[str] = Counter()
        self._held_acks: dict[str, list[Callable[[], None]]] = {}
        os.register_at_fork(after_in_child=self._close_reader)
        threading.Thread(target=self._run, name="stonelog-outbox", daemon=True).start()

    def _close_reader(self) -> None:
        """So a write fails when the main process has died."""
        if os.getppid() == self.process:
            os.close(self._reader)

    def is_within_reach(self) -> bool:
        return self.process in (os.getpid(), os.getppid())

    def _size(self) -> int:
        size: int = _SIZE.unpack_from(self._shared_size)[0]
        return size

    def _grow(self, bytes_: int) -> None:
        # `pack_into` would first write zeros, which a child could read.
        self._shared_size[:] = _SIZE.pack(self._size() + bytes_)

    def is_full(self) -> bool:
        return self._size() > MOST_BYTES

    def wait_for_room(self) -> None:
        while self._size() > 2 * MOST_BYTES and self.is_within_reach():
            time.sleep(_PAUSE_SECONDS)

    def add(self, unsent: Unsent) -> None:
        if self.process == os.getpid():
            with self._lock:
                self._keep(unsent)
            return
        token = os.urandom(8)
        data = pickle.dumps(unsent)
        for start in range(0, len(data), _PART_BYTES):
            part = data[start : start + _PART_BYTES]
            write_pipe(self._writer, _FRAME.pack(token, len(data), part))

    def _keep(self, unsent: Unsent) -> None:
        if unsent.line not in self._lines:
            self._bell.ring()
        self._lines.setdefault(unsent.line, deque()).append(unsent)
        self._causes.update(unsent.causes.ids)
        self._grow(len(unsent.pickled_call))

    def _receive(self) -> None:
        with contextlib.suppress(BlockingIOError):
            while True:
                token, length, part = _FRAME.unpack(read_pipe(self._reader, _FRAME.size))
                data = self._parts.setdefault(token, bytearray())
                data += part
                if len(data) >= length:
                    self._keep(pickle.loads(self._parts.pop(token)))

    def hold(self, task_id: str, ack: Callable[[], None]) -> bool:
        """Returns whether the task has unsent messages. `ack` then runs after the last."""
        with self._lock:
            # A child has written them before it has reported the task's end.
            self._receive()
            if task_id not in self._causes:
                return False
            self._held_acks.setdefault(task_id, []).append(ack)
            return True

    def _remove_first(self, line: str) -> list[Callable[[], None]]:
        """Returns the acknowledgements that have waited only for this message."""
        with self._lock:
            self._receive()
            unsent = self._lines[line].popleft()
            if not self._lines[line]:
                del self._lines[line]
            self._grow(-len(unsent.pickled_call))
            self._causes.subtract(unsent.causes.ids)
            done = [task_id for task_id in unsent.causes.ids if self._causes[task_id] == 0]
            for task_id in done:
                del self._causes[task_id]
            return [ack for task_id in done for ack in self._held_acks.pop(task_id, [])]

    def _send_line(self, line: str) -> None:
        while line in self._lines and _is_done_with(self._lines[line][0]):
            for ack in self._remove_first(line):
                ack()

    def _run(self) -> None:
        # gevent replaces this class, so that other greenlets run meanwhile.
        with selectors.DefaultSelector() as selector:
            selector.register(self._reader, selectors.EVENT_READ)
            selector.register(self._bell, selectors.EVENT_READ)
            next_try_at = time.monotonic()
            while True:
                selector.select(max(0, next_try_at - time.monotonic()) if self._lines else None)
                read_away(self._bell)
                with self._lock:
                    self._receive()
                    lines = list(self._lines)
                if time.monotonic() >= next_try_at:
                    for line in lines:
                        self._send_line(line)
                    next_try_at = time.monotonic() + _PAUSE_SECONDS

    def _is_only_copy(self, causes: Causes) -> bool:
        return causes.is_guess or (bool(causes.ids) and causes.ids.isdisjoint(self._held_acks))

    def _would_lose(self) -> list[str]:
        with self._lock:
            self._receive()
            kept = (each for line in self._lines.values() for each in line)
            return [each.title for each in kept if self._is_only_copy(each.causes)]

    def finish(self) -> None:
        """Waits for the messages that no task would send again."""
        while titles := self._would_lose():
            cause = f"{len(titles)} messages are not stored yet, such as {titles[0]}"
            warn_rarely("this worker cannot stop", cause)
            time.sleep(_PAUSE_SECONDS)


def _try_call(call: Callable[[], None]) -> bool:
    """Returns `False` if a later try may succeed, also after an operator's help."""
    try:
        call()
    except UsageError:
        raise
    except (Error, OSError) as error:
        warn_rarely("this worker keeps the messages that it cannot store yet", error)
        return False
    return True


def _is_done_with(unsent: Unsent) -> bool:
    try:
        return _try_call(pickle.loads(unsent.pickled_call))
    except Exception:
        logger.exception("%s is lost, because it can never be stored", unsent.title)
        return True


def send_here(call: Callable[[], None]) -> None:
    """For a task that has no outbox."""
    while not _try_call(call):
        time.sleep(_PAUSE_SECONDS)
