"""Real processes of the last release share a queue and a log with ours, in both roles.

STONELOG_RELEASED names the directory with that release's package. `.ci/deep sharing` builds it.
"""

import ast
import importlib
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
import test_chaos
from conftest import command
from supervised import until
from syncing import syncs, watched_fixture  # noqa: F401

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


with_each_raise = pytest.mark.parametrize(
    "raising",
    [
        "shared.push(b'new', priority=1) and None",
        "shared.push(b'new', key='report') and None",
        "shared.push(b'new', delay=31 * 86400) and None",
        "stonelog.Queue('queue', shared=True, max_tracked_jobs=200_000).close()",
    ],
    ids=["priority", "key", "delay", "limit"],
)


def stored_files():
    files = (file for file in Path("queue").iterdir() if file.is_file() and file.name != "LOCK")
    return {file.name: file.read_bytes() for file in files}


@pytest.mark.parametrize("is_shared", [False, True])
@pytest.mark.parametrize("closes", [False, True])
def test_the_release_reads_a_queue_that_uses_nothing_new(start, is_shared, closes):
    opening = f"stonelog.Queue('queue', shared={is_shared}, max_bytes=1 << 20)"
    new = start("new", opening)
    assert new("len([shared.push(b'r', delay=30 * 86400, priority=0) for _ in range(200)])") == 200
    assert new("sum(shared.cancel([shared.push(bytes(9000))]) for _ in range(200))") == 200
    assert new("shared.run_now([7]), shared.job(7).state") == (1, "waiting")
    assert new("len(shared.push_batch([b'plain'] * 50))") == 50
    new.assign("jobs", "shared.take_batch(20)")
    assert new("shared.ack_batch(jobs[1:10])") is None
    if closes:
        assert new("shared.close()") is None
    new.kill()

    old = start("old", opening)
    expected = [(it, 2 if it < 419 else 1) for it in [7, *range(409, 450)]]
    assert old("[(job.id, job.attempts) for job in shared.take_batch(100)]") == expected
    assert old("[(it.delayed, it.lost) for it in [shared.stats()]]") == [(199, 0)]


@with_each_raise
def test_the_release_refuses_a_raised_queue_and_changes_nothing(start, raising):
    new, old = start("new"), start("old", "None")
    assert new(f"shared.push(b'plain'), {raising}") == (0, None)
    assert "upgrade" in old("stonelog.Queue('queue', shared=True)").lower()
    new.kill()
    before = stored_files()
    for opening in ["Queue('queue', shared=True)", "Queue('queue')", "Log('queue')"]:
        assert "version" in old(f"stonelog.{opening}")
    assert stored_files() == before


@with_each_raise
@in_both_roles
def test_the_format_stays_while_the_release_lives(start, releases, raising):
    programs = {release: start(release) for release in releases}
    old, new = programs["old"], programs["new"]
    assert "Upgrade" in new(raising)
    new.kill()
    assert old("shared.push(b'plain')") == 0
    new = start("new")
    old.kill()
    assert new(raising) is None


@with_each_raise
def test_a_frozen_process_of_the_release_counts_for_the_next_owner(start, raising):
    owner, old, new = start("new"), start("old"), start("new")
    old.process.send_signal(signal.SIGSTOP)
    os.waitpid(old.process.pid, os.WUNTRACED)
    owner.kill()
    assert "Upgrade" in new(raising)
    new.kill()
    first = start("new", "None")
    assert "Upgrade" in first("stonelog.Queue('queue', shared=True, max_tracked_jobs=200_000)")
    old.process.send_signal(signal.SIGCONT)
    assert old("shared.push(b'plain')") == 0


@in_both_roles
def test_no_push_succeeds_in_a_replaced_queue_if_either_side_is_new(start, releases):
    _owner, client = map(start, releases)
    assert client("shared.push(b'a')") == 0
    os.rename("queue", "moved")
    assert start("new")("shared.push(b'b')") == 0
    assert client("shared.push(b'c')").startswith(("DiskError", "UnansweredError"))


def opening_of(release):
    interval = ", durability=3600" if release == "new" else ""
    return f"stonelog.Queue('queue', shared=True{interval})"


@in_both_roles
def test_an_interval_works_beside_the_release_and_through_each_takeover(start, releases):
    programs = {release: start(release, opening_of(release)) for release in releases}
    assert programs["new"]("list(shared.push_batch([b'a', b'b', b'c']))") == [0, 1, 2]
    assert programs["new"]("shared.take().ack(), shared.sync()") == (None, None)
    assert programs["new"]("shared.push(b'd')") == 3
    assert programs["old"]("shared.take().ack(), shared.push(b'e')") == (None, 4)
    assert start("new")("shared.sync(), shared.close()") == (None, None)
    ids = [2, 3, 4]
    for release in releases:
        # After a kill, our owner skips the ids that were reserved.
        ids.append(programs["new"]("shared.push(b'unsynced')"))
        programs[release].kill()
        programs[release] = start(release, opening_of(release))
    assert programs["old"]("[job.id for job in shared.take_batch(9)]") == ids


@in_both_roles
def test_the_release_syncs_each_call_whoever_serves(start, releases, watched):
    def syncs_of(release):
        before = syncs()
        assert programs[release]("len([shared.push(b'job') for _ in range(100)])") == 100
        return syncs() - before

    programs = {release: start(release, opening_of(release)) for release in releases}
    assert syncs_of("new") in (range(10) if releases[0] == "new" else range(100, 200))
    assert syncs_of("old") >= 100


def test_after_a_failed_sync_a_late_acknowledgement_ends_no_job_of_the_release(start, watched):
    owner = start("new")
    successor = start("old")
    worker = start("new", opening_of("new"))
    assert worker("shared._step_back(True), shared.sync()") == (None, None)
    assert worker("shared.push(b'taken back')") == 0
    worker.assign("job", "shared.take()")
    Path("failing-sync").touch()
    assert "may be lost" in worker("shared.sync()")

    owner.kill()
    # Unless our owner has opened the queue again first, the release gives out the same id.
    has_same_id = successor("shared.push(b'news')") == 0
    successor.kill()
    owner = start("old")
    said = worker("job.ack()")
    assert not has_same_id or said.startswith("JobExpiredError")
    assert owner("shared.take(0).data") == b"news"


def test_the_release_reads_what_a_kill_has_left_unsynced(start):
    new = start("new", "stonelog.Queue('queue', durability=3600)")
    new.assign("log", "stonelog.Log('log', durability='manual', write_through=True)")
    assert new("len([(log.append(b'r'), shared.push(b'j')) for _ in range(500)])") == 500
    assert new("shared.take().ack()") is None
    new.kill()
    old = start("old", "stonelog.Queue('queue')")
    assert old("len(list(stonelog.Log('log'))), len(shared.take_batch(999))") == (500, 499)


def import_the_release():
    for name in [name for name in sys.modules if name.partition(".")[0] == "stonelog"]:
        del sys.modules[name]
    sys.path.insert(0, RELEASED)
    package = importlib.import_module("stonelog")
    assert package._native.__file__.startswith(RELEASED)
    return package


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.parametrize("durabilities", [["always"], [3600, 0.01, "always", 1]], ids=str)
def test_chaos_with_each_second_process_of_the_release(monkeypatch, durabilities):
    push_and_work = test_chaos.push_and_work

    def with_either_release(life, tell, push):
        if life % 2:
            test_chaos.stonelog = import_the_release()
        else:
            test_chaos.OPTIONS["durability"] = durabilities[life // 2 % len(durabilities)]
        push_and_work(life, tell, push)

    monkeypatch.setattr(test_chaos, "push_and_work", with_either_release)
    test_chaos.run_chaos(test_chaos.push_plain)


@in_both_roles
def test_a_worker_asks_for_the_queue_and_an_earlier_release_ignores_that(start, releases):
    def owner_process():
        return Path("queue/LOCK").read_text().strip()

    owner = start(releases[0])
    other = start(releases[1])
    owner("shared.push(b'held')")
    other.assign("job", "shared.take()")
    worker = start("new")
    assert worker("shared._internals.ask_to_serve()") is None
    if releases[0] == "new":
        # The earlier release does not give way, so it may be faster than the worker.
        until(lambda: owner_process() in (str(worker.process.pid), str(other.process.pid)))
    assert [each("shared.push(b'more')") for each in (worker, owner, other, worker)] == [1, 2, 3, 4]
    assert other("job.ack(), len(shared)") == (None, 4)
    assert (owner_process() == str(owner.process.pid)) == (releases[0] == "old")
