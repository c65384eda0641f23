"""Real processes of the last release share a queue and a log with ours, in both roles.

STONELOG_RELEASED names the directory with that release's package. `.ci/deep sharing` builds it.
"""

import ast
import importlib
import os
import subprocess
import sys

import pytest
import test_chaos
from conftest import command

RELEASED = os.environ.get("STONELOG_RELEASED", "")
pytestmark = pytest.mark.skipif(not RELEASED, reason="needs STONELOG_RELEASED")
in_both_roles = pytest.mark.parametrize("releases", [("old", "new"), ("new", "old")], ids="-".join)

EVALUATE_LINES = """
import sys
for line in sys.stdin:
    try:
        print(repr(eval(line)))
    except stonelog.Error as error:
        print(repr(f"{type(error).__name__}: {error}"))
"""


class Program:
    def __init__(self, release):
        variables = {**os.environ, "PYTHONPATH": RELEASED} if release == "old" else None
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.process = subprocess.Popen(command(EVALUATE_LINES), env=variables, text=True, **pipes)
        assert self("stonelog.__file__").startswith(RELEASED) == (release == "old")

    def __call__(self, expression):
        print(expression, file=self.process.stdin, flush=True)
        return ast.literal_eval(self.process.stdout.readline())

    def assign(self, name, expression):
        assert self(f"globals().update({name}={expression})") is None

    def kill(self):
        with self.process:
            self.process.kill()


@pytest.fixture
def start():
    """Starts a program, which opens `shared`. The first one is the owner."""
    programs = []

    def start_one(release, opening="stonelog.Queue('queue', shared=True)"):
        program = Program(release)
        programs.append(program)
        program.assign("shared", opening)
        return program

    yield start_one
    for program in programs:
        program.kill()


@in_both_roles
def test_each_keeps_its_job_while_the_other_comes_and_goes(start, releases):
    owner = start(releases[0], "stonelog.Queue('queue', shared=True, max_attempts=2)")
    client = start(releases[1])
    assert client("list(shared.push_batch([b'a', b'b']))") == [0, 1]
    owner.assign("job", "shared.take()")
    client.assign("job", "shared.take()")
    assert owner("shared.stats().running") == 2

    owner.kill()
    assert client("shared.take().fail('down')") is None
    returned = start(releases[0])
    assert returned("[(job.data, job.reason) for job in shared.failed()]") == [(b"a", "down")]
    assert returned("shared.take(0)") is None
    assert client("job.data, job.ack(), shared.close()") == (b"b", None, None)
    assert returned("[job.id for job in shared.jobs()]") == [0]


@in_both_roles
def test_appenders_take_over_from_each_other(start, releases):
    owner, client = (start(release, "stonelog.Appender('log')") for release in releases)
    assert [client("shared.append(b'a')"), owner("shared.append(b'b')")] == [0, 1]
    assert owner("shared.close()") is None
    assert client("shared.append(b'c')") == 2


def test_a_new_call_asks_for_an_upgrade_only_while_the_release_serves(start):
    reset = "stonelog.Queue('queue', shared=True, max_attempts=None).close()"
    old, new = start("old"), start("new")
    assert new(reset) is None, "there is nothing to reset yet"
    assert old("stonelog.Queue('queue', shared=True, max_attempts=1).close()") is None
    assert "Upgrade" in new(reset)

    old.kill()
    assert new("shared.push(b'a')") == 0
    old = start("old")
    assert new(reset) is None
    assert old("shared.take().fail('once'), shared.take(0).attempts") == (None, 2)


def import_the_release():
    for name in [name for name in sys.modules if name.partition(".")[0] == "stonelog"]:
        del sys.modules[name]
    sys.path.insert(0, RELEASED)
    package = importlib.import_module("stonelog")
    assert package._native.__file__.startswith(RELEASED)
    return package


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_chaos_with_each_second_process_of_the_release(monkeypatch):
    push_and_work = test_chaos.push_and_work

    def with_either_release(life, tell):
        if life % 2:
            test_chaos.stonelog = import_the_release()
        push_and_work(life, tell)

    monkeypatch.setattr(test_chaos, "push_and_work", with_either_release)
    test_chaos.test_chaos_loses_and_repeats_nothing()
