"""Eight processes push and work, while one is killed or frozen every 100 ms.

CHAOS_SECONDS sets the time. All of them append to one file, which so has the order of the events.
"""

import collections
import faulthandler
import itertools
import os
import random
import signal
import sys
import time
import traceback
from pathlib import Path

import pytest
from conftest import PATIENCE

import stonelog

SECONDS = float(os.environ.get("CHAOS_SECONDS", "8"))
OPTIONS = {"max_attempts": 2**32 - 1, "time_limit": 3600, "max_bytes": 4 << 20}
KEYS = 3
MONTHS = 90 * 86_400


def push_plain(queue, dice, life, tag, tell):
    tell("pushed", life, queue.push(tag.encode().ljust(dice.randrange(3000))), tag)


def push_with_options(queue, dice, life, tag, tell):
    """The tag ends with the priority and the key."""
    priority, key = dice.randint(-1, 1), dice.choice(["", str(dice.randrange(KEYS))])
    tag = f"{tag}/{priority}/{key}"
    delay = dice.choice([0, 0, 0, MONTHS])
    data = tag.encode().ljust(dice.randrange(3000))
    pushed = queue.push(data, priority=priority, key=key or None, delay=delay)
    is_new = not key or pushed.is_new
    tell("pushed" if is_new else "found", life, int(pushed), tag)
    if not is_new:
        queue.run_now([pushed])  # Its own process may have died before it did that.
    elif delay:
        assert queue.run_now([pushed]) == 1 or key
    if job := queue.job(pushed):
        assert job.data.strip().endswith(b"/%d/%s" % (job.priority, job.key or b""))


def push_and_work(life, tell, push):
    dice = random.Random(life)
    queue = stonelog.Queue("queue", shared=True, lock_timeout=None, **OPTIONS)
    for number in itertools.count():
        push(queue, dice, life, f"{life}-{number}", tell)
        jobs = dice.choice([queue.take_batch, queue.borrow_batch])(3, timeout=0.01)
        for job in jobs:
            tell("took", life, job.id, job.data.decode().strip())
        time.sleep(dice.choice([0, 0, 0.02]))
        ending = dice.choice(["acknowledging"] * 4 + ["returning"])
        for job in jobs:
            tell(ending, life, job.id)
        if ending == "returning":
            jobs.fail("on purpose")
            continue
        queue.ack_batch(jobs)
        for job in jobs:
            tell("acknowledged", life, job.id)


def spawn(life, tell, push):
    if pid := os.fork():
        return pid
    try:
        push_and_work(life, tell, push)
    except BaseException:
        traceback.print_exc()
        tell("error", life)
    finally:
        os._exit(1)


def disturb(tell, push):
    dice = random.Random(1)
    lives = itertools.count()
    processes = {}
    thaws = collections.defaultdict(list)
    tick = 0
    try:
        # A slow machine takes longer, so that the run still has enough events.
        while tick < SECONDS * 10 or os.path.getsize("events") < 50_000:
            for life in itertools.islice(lives, 8 - len(processes)):
                processes[spawn(life, tell, push)] = life
            time.sleep(0.1)
            tick += 1
            for pid in processes.keys() & thaws.pop(tick, []):
                os.kill(pid, signal.SIGCONT)
            owner = Path("queue/LOCK").read_text().split()[:1]
            victim = dice.choice([*processes, *[it for it in processes if [str(it)] == owner] * 2])
            if dice.random() < 0.5:
                os.kill(victim, signal.SIGSTOP)
                thaws[tick + dice.randint(1, 3)].append(victim)
                continue
            tell("killed", processes.pop(victim), "owner" if [str(victim)] == owner else "client")
            os.kill(victim, signal.SIGKILL)
            os.waitpid(victim, 0)
    finally:
        for pid, life in processes.items():
            tell("killed", life)
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)


def judge(lines):
    ids, tags, holders = {}, {}, {}
    dead, ending, ended = set(), set(), set()
    counts = collections.Counter()
    for line in lines:
        event, life, job, tag = line.split()
        assert event != "error", line
        counts[f"killed {job}" if event == "killed" else event] += 1
        if event in ("pushed", "took"):
            assert ids.setdefault(tag, job) == job, f"stored twice: {line}"
            assert tags.setdefault(job, tag) == tag, f"one id for two jobs: {line}"
        if event == "took":
            assert job not in ended, f"acknowledged before: {line}"
            assert job not in holders or holders[job] in dead, f"{holders[job]} has it: {line}"
            holders[job] = life
        elif event == "returning":
            del holders[job]
        elif event == "acknowledging":
            ending.add(job)
        elif event == "acknowledged":
            ended.add(job)
        elif event == "killed":
            dead.add(life)
    assert tags.keys() - ending == set(), "these jobs are lost"
    return counts


def judge_keys(lines):
    newest, keys, found, stored = {}, {}, {}, set()
    for line in lines:
        event, _, job, tag = line.split()
        key = "".join(tag.split("/")[2:])
        if not key:
            continue
        newest[key] = max(newest.get(key, 0), int(job))
        if event == "found":
            found[tag] = (job, key)
            continue
        keys[job] = key
        stored.add(tag)
        assert event != "took" or int(job) == newest[key], f"{newest[key]} has its key: {line}"
    assert not stored & found.keys(), "these were stored, although their pushes said no"
    assert set(found.values()) <= keys.items(), "a push has found a job without its key"


def run_chaos(push):
    faulthandler.dump_traceback_later(2 * (PATIENCE + SECONDS), exit=True, file=sys.__stderr__)
    with stonelog.Queue("queue", shared=True, **OPTIONS) as queue:
        # These move all the time, and give each checkpoint several parts.
        count = 500 if push is push_with_options else 0
        reminders = [queue.push(b"", delay=MONTHS, key=f"r{it}") for it in range(count)]
    with open("events", "ab", buffering=0) as events:

        def tell(event, life, job="-", tag="-"):
            # A kill can tear a write that crosses a page, so all lines have the same length.
            events.write(f"{event} {life} {job} {tag}".ljust(63).encode() + b"\n")

        disturb(tell, push)
        with stonelog.Queue("queue", shared=True) as queue:
            assert [queue.push(b"", key=f"r{it}") for it in range(count)] == reminders
            assert queue.cancel(reminders) == count
            queue.run_now([job.id for job in queue.jobs("delayed")])
            for job in queue.jobs("waiting"):
                tell("took", "last", job.id, job.data.decode().strip())
                tell("acknowledging", "last", job.id)
            queue.ack_batch(queue.take_batch(100_000, timeout=0))
            assert queue.stats() == stonelog.QueueStats(0, 0, 0, 0, 0, 0, 0, None)
    with open("events") as lines:
        counts = judge(lines)
        lines.seek(0)
        judge_keys(lines)
    print(dict(counts))
    assert counts["acknowledged"] > 50 and counts["killed owner"] > 0
    assert all(name.startswith("spare-") for name in os.listdir("queue/sharing"))
    return counts


@pytest.mark.skipif(sys.platform == "win32", reason="Windows has only one process")
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_chaos_loses_and_repeats_nothing():
    assert run_chaos(push_with_options)["found"] > 0
