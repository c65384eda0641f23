"""What all tests share. They run against the installed wheel: see .ci/python."""

import faulthandler
import subprocess
import sys
import sysconfig
import textwrap
from pathlib import Path

import pytest

import stonelog

# Only a hang takes this long.
PATIENCE = 120


@pytest.fixture(autouse=True)
def in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    faulthandler.dump_traceback_later(2 * PATIENCE, exit=True, file=sys.__stderr__)
    yield
    faulthandler.cancel_dump_traceback_later()


@pytest.fixture
def log():
    with stonelog.Log("log") as opened:
        yield opened


@pytest.fixture
def queue():
    with stonelog.Queue("queue") as opened:
        yield opened


def command(code):
    return [sys.executable, "-u", "-c", "import stonelog\n" + textwrap.dedent(code)]


def run(code):
    """Runs a program, which must end well and without a word on standard error."""
    done = subprocess.run(command(code), capture_output=True, text=True, timeout=PATIENCE)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


def start(code):
    return subprocess.Popen(command(code), stdout=subprocess.PIPE, text=True)


def log_repair(*arguments):
    program = Path(sysconfig.get_path("scripts"), "log-repair")
    return subprocess.run([program, *arguments], capture_output=True, text=True, timeout=PATIENCE)


def damage(directory, text):
    """Changes the first byte of the record that has `text`."""
    for store in Path(directory).glob("*.store"):
        content = store.read_bytes()
        if text in content:
            store.write_bytes(content.replace(text, b"\xff" + text[1:]))
            return
    raise AssertionError(f"no store has {text}")
