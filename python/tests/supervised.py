"""Runs workers as real processes. Their jobs say what they do in the file `notes`."""

import contextlib
import os
import shutil
import signal
import subprocess
import time
from pathlib import Path

# Only a hang takes this long. Jobs import this module, so it does not import conftest and pytest.
PATIENCE = 120


def note(*words):
    with open("notes", "a") as file:
        file.write(" ".join(map(str, words)) + "\n")


def text_of(name):
    return Path(name).read_text() if os.path.exists(name) else ""


def notes():
    return text_of("notes").split("\n")[:-1]


def until(condition):
    """Returns its first true value."""
    deadline = time.monotonic() + PATIENCE
    while not (value := condition()):
        assert time.monotonic() < deadline, f"{notes()}\n{text_of('output')}"
        time.sleep(0.02)
    return value


def noted(count):
    until(lambda: len(notes()) >= count)
    return notes()


def logged(text):
    until(lambda: text in text_of("output"))


def wait_for_go():
    until(lambda: os.path.exists("go"))


def go():
    Path("go").touch()


def delete(directory):
    """The owner of a queue can make a file meanwhile."""
    until(lambda: shutil.rmtree(directory, ignore_errors=True) or not os.path.exists(directory))


def state_of(process_id):
    """The letter that `ps` shows."""
    try:
        return Path(f"/proc/{process_id}/stat").read_text().rpartition(")")[2].split()[0]
    except (FileNotFoundError, ProcessLookupError):
        return "X"


def is_dead(process_id):
    return state_of(process_id) in "XZ"


def children_of(process):
    children = []
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            state, parent = stat.read_text().rpartition(")")[2].split()[:2]
            if int(parent) == process.pid and state != "Z":
                children.append(int(stat.parent.name))
    return children


@contextlib.contextmanager
def running(command, **options):
    """Runs it in a process group of its own, as a shell does. It prints to the file `output`."""
    with open("output", "ab") as output:
        process = subprocess.Popen(
            command, stdout=output, stderr=output, preexec_fn=os.setpgrp, **options
        )
    try:
        yield process
    finally:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def ends_well(process):
    assert process.wait(PATIENCE) == 0, text_of("output")


def environment(*paths, **variables):
    inherited = filter(None, [os.environ.get("PYTHONPATH")])
    path = os.pathsep.join(map(str, [*paths, Path(__file__).parent, *inherited]))
    return {**os.environ, "PYTHONPATH": path, **variables}
