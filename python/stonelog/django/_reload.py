"""Runs the worker as a subprocess, and starts it again when the code changes.

Django's own reloader needs the main thread, and misses the modules that only a child imports.
Invariants: a reload ends the worker with SIGTERM, and so kills no task. If this process is killed,
the worker dies too.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sysconfig
import threading
import time
from collections.abc import Callable, Iterator
from multiprocessing.connection import wait
from pathlib import Path

from django.apps import apps
from django.utils import autoreload

from .._worker.signals import STOPPING
from . import _project

_IS_WATCHED = "STONELOG_WORKER_IS_WATCHED"
# The descriptor of a pipe that carries nothing. It closes when the watching process dies.
_LIVENESS = "STONELOG_WATCHER_PIPE"
_SECONDS_BETWEEN_LOOKS = 0.5


def is_watched() -> bool:
    """Whether this process is such a subprocess. Those that it starts are not."""
    return os.environ.pop(_IS_WATCHED, None) is not None


def die_with_watcher() -> None:
    descriptor = os.environ.pop(_LIVENESS, None)
    if descriptor is None:
        return
    os.set_inheritable(int(descriptor), False)

    def watch() -> None:
        wait([int(descriptor)])
        signal.raise_signal(signal.SIGKILL)

    threading.Thread(target=watch, name="stonelog-watcher", daemon=True).start()


class Reloader:
    def __init__(self, say: Callable[[str], None]) -> None:
        self._say = say
        self._worker: subprocess.Popen[bytes] | None = None
        self._is_stopping = False

    def run(self) -> int:
        """Returns the exit status of the last worker."""
        for number in STOPPING:
            signal.signal(number, self._pass_on)
        # The other end stays open until this process ends.
        liveness, _ = os.pipe()
        variables = {**os.environ, _IS_WATCHED: "1", _LIVENESS: str(liveness)}
        while True:
            before = _times_of_change()
            command = autoreload.get_child_arguments()
            self._worker = subprocess.Popen(command, env=variables, pass_fds=[liveness])
            if self._is_stopping:
                # The signal has come while it was starting.
                self._worker.terminate()
            elif changed := self._await_change(before):
                self._say(f"{changed} has changed, so the worker starts again.")
                self._worker.terminate()
            status = self._worker.wait()
            if self._is_stopping:
                return status if status >= 0 else 128 - status

    def _pass_on(self, number: int, frame: object) -> None:
        self._is_stopping = True
        # At once, so that it counts as one signal with that of a terminal.
        if self._worker is not None:
            self._worker.send_signal(number)

    def _await_change(self, before: dict[Path, int]) -> Path | None:
        """A worker that has ended, as after a syntax error, also waits for that."""
        while not self._is_stopping:
            time.sleep(_SECONDS_BETWEEN_LOOKS)
            changes = before.items() ^ _times_of_change().items()
            if changes and not self._is_stopping:
                return min(changes)[0]
        return None


def _times_of_change() -> dict[Path, int]:
    files = set(autoreload.iter_all_python_module_files())
    for directory in _own_directories():
        files.update(_modules_in(directory))
    times = {}
    for file in files:
        # An editor may be replacing it.
        with contextlib.suppress(OSError):
            times[file] = file.stat().st_mtime_ns
    return times


def _own_directories() -> set[Path]:
    installed = Path(sysconfig.get_path("purelib")).resolve()
    directories = {Path(app.path).resolve() for app in apps.get_app_configs()}
    directories |= _project.code_directories()
    return {each for each in directories if not each.is_relative_to(installed)}


def _modules_in(directory: Path) -> Iterator[Path]:
    for parent, folders, files in os.walk(directory):
        is_foreign = "pyvenv.cfg" in files or os.path.basename(parent) == "node_modules"
        folders[:] = [] if is_foreign else filter(str.isidentifier, folders)
        yield from (Path(parent, name) for name in files if name.endswith(".py"))
