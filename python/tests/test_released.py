"""Unpacks and runs the stored tasks of the releases."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import PATIENCE

import stonelog

RELEASES = Path(__file__).parents[2] / "tests/releases"
STORED_TASKS = sorted(file.name for file in RELEASES.glob("*-tasks.files"))
only_linux = pytest.mark.skipif(sys.platform != "linux", reason="the workers need Linux")


def unpack(name, program):
    """Fills the current directory with a program of a release, and its data. See data.rs."""
    file = None
    for line in (RELEASES / name).read_text().splitlines():
        path, _, rest = line.partition(" ")
        if not path and file:
            position, digits = rest.split()
            with file.open("r+b") as opened:
                opened.seek(int(position))
                opened.write(bytes.fromhex(digits))
        elif not path.startswith(f"{program}/"):
            file = None
        elif path.endswith("/"):
            Path(path).relative_to(program).mkdir(exist_ok=True)
        else:
            file = Path(path).relative_to(program)
            file.touch()
            os.truncate(file, int(rest))


def python(*arguments):
    """Runs a program, which must end well. Returns its output."""
    command = [sys.executable, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)
    assert done.returncode == 0, done.stderr
    return done.stdout


def end_delays(directory):
    """What is still delayed depends on today's date."""
    with stonelog.Queue(directory, shared=True, create=False) as queue:
        queue.run_now([job.id for job in queue.jobs("delayed")])


def test_there_are_stored_tasks():
    assert STORED_TASKS
