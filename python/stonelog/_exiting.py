"""Finishes what is still open when a process ends.

A forked child of `multiprocessing` ends with `os._exit`: it skips `atexit`, and drops no object.
Invariant: nothing is closed while a thread runs that the process would wait for.
"""

from __future__ import annotations

import atexit
import contextlib
import logging
import os
import sys
import threading
import weakref
from typing import Any

from . import _greenlets, _native
from ._errors import ClosedError, Error, ForkedError

# After the program's own finalizers, which may still append.
_LAST_PRIORITY = -sys.maxsize


class _LastCalls:
    """The objects that need a call of one method, if they still exist at the end."""

    def __init__(self, method: str) -> None:
        self._method = method
        # By their ids, because a subclass may have no hash.
        self._objects: weakref.WeakValueDictionary[int, Any] = weakref.WeakValueDictionary()

    def add(self, opened: object) -> None:
        self._objects[id(opened)] = opened

    def run(self) -> None:
        for reference in self._objects.valuerefs():
            if (opened := reference()) is not None:
                self._call(opened)

    def _call(self, opened: object) -> None:
        try:
            # The greenlets of a program that has ended must not run again.
            with _greenlets.without_switching(), contextlib.suppress(ClosedError, ForkedError):
                getattr(opened, self._method)()
        except Error as error:
            logger = logging.getLogger("stonelog")
            logger.error("%r could not %s at the exit: %s", opened, self._method, error)


unsynced_logs = _LastCalls("sync")
unsynced_queues = _LastCalls("sync")
appenders = _LastCalls("close")
queues = _LastCalls("close")


@atexit.register
def _finish_program() -> None:
    unsynced_logs.run()
    # The interpreter drops the queues later, which closes them, unless a daemon thread has one.
    unsynced_queues.run()
    appenders.run()
    _native.deliver_warnings()


def _awaited_threads() -> list[threading.Thread]:
    others = (each for each in threading.enumerate() if each is not threading.current_thread())
    return [each for each in others if not each.daemon and each.is_alive()]


def close_all() -> None:
    """For a process that ends with `os._exit`."""
    queues.run()
    _finish_program()


def _finish_child() -> None:
    while threads := _awaited_threads():
        threads[0].join()
    close_all()


class _ChildExit:
    """Lets `multiprocessing` call `_finish_child`, if the program uses that module."""

    def __init__(self) -> None:
        self._finalizer: Any = None

    def watch(self) -> None:
        util = sys.modules.get("multiprocessing.util")
        if util is not None and hasattr(util, "Finalize"):
            self._add_finalizer()
            # A child forgets all finalizers when it starts, which may be yet to come.
            util.register_after_fork(self, _ChildExit._add_finalizer)

    def _add_finalizer(self) -> None:
        if self._finalizer is not None:
            self._finalizer.cancel()
        util = sys.modules["multiprocessing.util"]
        self._finalizer = util.Finalize(None, self._finalize, exitpriority=_LAST_PRIORITY)

    def _finalize(self) -> None:
        multiprocessing = sys.modules["multiprocessing"]
        is_forked = multiprocessing.get_start_method(allow_none=True) in ("fork", "forkserver")
        if multiprocessing.parent_process() is None or not is_forked:
            return
        if _awaited_threads():
            # Those of an executor end only after the finalizers have returned.
            threading.Thread(target=_finish_child, name="stonelog-exit", daemon=False).start()
        else:
            _finish_child()


_child_exit = _ChildExit()
_child_exit.watch()
if sys.platform != "win32":
    os.register_at_fork(after_in_child=_child_exit.watch)
