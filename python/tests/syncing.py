"""Counts the syncs of real processes, and lets one fail. `syncs.c` is the other half."""

import contextlib
import os
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import PATIENCE, start

import stonelog

# Longer than any test, so each sync has another cause.
HOUR = 3600
MAY_BE_LOST = "may be lost"
# The library logs this in each process that a failed sync concerns.
WARNING = "may have lost the calls of this process"


@pytest.fixture(name="watched")
def watched_fixture(tmp_path_factory, monkeypatch):
    """It watches the programs that start from now on, but not the test's own process."""
    if sys.platform != "linux":
        pytest.skip("it needs LD_PRELOAD")
    library = tmp_path_factory.getbasetemp() / "syncs.so"
    if not library.exists():
        source = Path(__file__).with_name("syncs.c")
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source], check=True)
    Path("syncs").touch()
    monkeypatch.setenv("LD_PRELOAD", str(library))


def syncs():
    return os.path.getsize("syncs")


@contextlib.contextmanager
def serving(directory):
    """An owner that makes no calls. Enter it before any other process opens the queue."""
    opening = f"stonelog.Queue({str(directory)!r}, shared=True)"
    # Otherwise, a worker of Django would take the queue over.
    keeping = "queue._internals.ask_to_serve()"
    with start(f"import signal; queue = {opening}; {keeping}; print(); signal.pause()") as owner:
        try:
            assert owner.stdout.readline()
            yield owner
        finally:
            owner.kill()


def fail_a_sync(directory):
    """The owner must be watched. Returns when the queue works again."""
    options = {"shared": True, "durability": HOUR, "lock_timeout": PATIENCE}
    with stonelog.Queue(directory, **options) as queue:
        queue._step_back(True)
        # Now no other sync is due.
        queue.sync()
        Path("failing-sync").touch()
        lost = queue.push(b"taken back", delay=HOUR)
        with pytest.raises(stonelog.DiskError, match=MAY_BE_LOST):
            queue.sync()
        queue.sync()
        assert queue.job(lost) is None
