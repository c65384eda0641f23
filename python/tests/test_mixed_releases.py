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


@in_both_roles
def test_each_can_use_priorities_keys_and_long_delays(start, releases):
    owner, client = map(start, releases)
    assert client("shared.push(b'plain'), shared.push(b'urgent', priority=1)") == (0, 1)
    assert client("int(shared.push(b'reminder', key='report', delay=31 * 86400))") == 2
    assert owner("shared.push(b'again', key='report').is_new") is False
    assert client("stonelog.Queue('queue', shared=True, max_tracked_jobs=200_000).close()") is None
    owner.kill()
    assert client("[job.data for job in shared.take_batch(9)]") == [b"urgent", b"plain"]


def test_a_queue_of_the_release_rises_when_our_process_takes_over(start):
    def version():
        return Path("queue/MANIFEST").read_bytes()[8]

    owner, ours = start("old"), start("new")
    assert (ours("shared.push(b'a')"), version()) == (0, 4)
    owner.kill()
    assert (ours("shared.push(b'b')"), version()) == (1, 5)
    successor = start("old")
    ours.kill()
    assert successor("[job.data for job in shared.take_batch(9)]") == [b"a", b"b"]


def test_a_frozen_process_of_ours_does_not_keep_the_release_from_a_priority(start):
    first_owner, ours, old = start("old"), start("new"), start("old")
    ours.process.send_signal(signal.SIGSTOP)
    os.waitpid(ours.process.pid, os.WUNTRACED)
    first_owner.kill()
    assert old("shared.push(b'urgent', priority=1)") == 0


@in_both_roles
def test_each_opens_the_pickle_of_the_other(start, releases):
    sender, receiver = start(releases[0]), start(releases[1], "None")
    pickled = sender("__import__('pickle').dumps(shared)")
    assert receiver(f"__import__('pickle').loads({pickled!r}).push(b'a')") == 0


@pytest.mark.parametrize("is_shared", [False, True])
@pytest.mark.parametrize("closes", [False, True])
def test_the_release_reads_our_queue(start, is_shared, closes):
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


@in_both_roles
def test_no_push_succeeds_in_a_replaced_queue(start, releases):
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
def test_only_a_process_with_an_interval_is_spared_its_syncs(start, releases, watched):
    def syncs_of(release):
        before = syncs()
        assert programs[release]("len([shared.push(b'job') for _ in range(100)])") == 100
        return syncs() - before

    programs = {release: start(release, opening_of(release)) for release in releases}
    assert syncs_of("new") < 10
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
    # The release skips the ids that our owner has reserved.
    assert successor("shared.push(b'news')") > 0
    successor.kill()
    owner = start("old")
    worker("job.ack()")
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
def test_the_owner_hands_over_to_a_worker_that_asks(start, releases):
    owner, other, worker = map(start, [*releases, releases[1]])
    owner("shared.push(b'held')")
    other.assign("job", "shared.take()")
    assert worker("shared._internals.ask_to_serve()") is None
    until(lambda: Path("queue/LOCK").read_text().strip() == str(worker.process.pid))
    assert [each("shared.push(b'more')") for each in (worker, owner, other, worker)] == [1, 2, 3, 4]
    assert other("job.ack(), len(shared)") == (None, 4)
