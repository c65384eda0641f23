"""Shares the cores among the searches, one short process after the other.

Invariant: a process counts as passed only if it has run a case. Otherwise, a misspelt name or a
skipped test would look like a search that has found nothing.
"""

import contextlib
import os
import secrets
import shutil
import signal
import subprocess
import tempfile
import time
from collections import Counter, defaultdict
from pathlib import Path

from .catalog import CANARY, CANARY_MUTANT, ROOT, Search
from .programs import Program
from .record import Record, Run

#: How long a process begins new cases.
TURN_SECONDS = 4
#: A case that takes longer is a hang.
HANG_SECONDS = 300
#: After this many failures, a search leaves its time to the others.
MOST_FAILURES = 3
#: See tests/support/search.rs. The upper limit lets a test add to its seed, or multiply it.
RANDOM_SEEDS = range(2**32, 2**48)


class Process:
    """One turn of a search."""

    def __init__(self, search: Search, program: Program, record: Record, mutant: str = "") -> None:
        self.search = search
        self.program = program
        self.seed = secrets.choice(RANDOM_SEEDS)
        self.place = record.directory / str(self.seed)
        self.place.mkdir()
        self.temporary = Path(tempfile.mkdtemp(prefix="search-"))
        command = program.search(search.test, self.seed, TURN_SECONDS, self.place)
        environment = command.environment | {"TMPDIR": str(self.temporary)}
        if mutant:
            environment["STONELOG_MUTANT"] = mutant
        self.started = time.monotonic()
        with (self.place / "output").open("wb") as output:
            self.child = subprocess.Popen(
                command.words,
                cwd=program.directory,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                # A session of its own would escape `nice` on Linux.
                preexec_fn=os.setpgrp,
            )

    def seconds(self) -> float:
        return time.monotonic() - self.started

    def kill_group(self) -> None:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(self.child.pid, signal.SIGKILL)

    def poll(self, is_time_over: bool = False) -> Run | None:
        """Returns the result if the process has ended, or if this call has ended it."""
        hangs = self.seconds() > HANG_SECONDS
        must_end = hangs or is_time_over
        if must_end:
            self.kill_group()
        ended, status, usage = os.wait4(self.child.pid, 0 if must_end else os.WNOHANG)
        if not ended:
            return None
        code = os.waitstatus_to_exitcode(status)
        self.child.returncode = code
        # A test that has failed can leave children behind.
        self.kill_group()
        progress = self.program.progress(self.seed, self.place)
        was_stopped = must_end and code == -signal.SIGKILL
        if was_stopped:
            problem = f"has not ended in {HANG_SECONDS} s" if hangs else None
        elif code != 0:
            problem = f"has failed with the exit code {code}"
        else:
            problem = "has run no case" if progress.cases == 0 else None
        failure = self.describe(problem, progress.last_case) if problem else None
        if not failure:
            self.remove_files()
        # A property test announces all its cases before the first one runs.
        cases = 0 if was_stopped else progress.cases
        return Run(self.search.name, cases, self.seconds(), usage.ru_utime + usage.ru_stime, failure)

    def describe(self, problem: str, case: str) -> str:
        return (
            f"{self.search.name} {problem}.\n"
            f"  output: {os.path.relpath(self.place / 'output', ROOT)}\n"
            f"  repeat: .ci/search --repeat {self.search.name} {case}"
        )

    def remove_files(self) -> None:
        shutil.rmtree(self.place)
        shutil.rmtree(self.temporary, ignore_errors=True)


def finds_canary(programs: dict[str, Program], record: Record) -> bool:
    process = Process(CANARY, programs[CANARY.binary], record, CANARY_MUTANT)
    while (run := process.poll()) is None:
        time.sleep(0.02)
    if not run.failure:
        return False
    # Only the judge of a world prints this.
    is_judged = b"replay: STONELOG_WORLD" in (process.place / "output").read_bytes()
    process.remove_files()
    return is_judged


def cores() -> int:
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


def run_until(
    searches: list[Search], programs: dict[str, Program], record: Record, seconds: float
) -> None:
    """Gives each free core the search that has had the least time for its weight."""
    deadline = time.monotonic() + seconds
    spent: dict[str, float] = defaultdict(float)
    for run in record.runs:
        spent[run.name] += run.seconds
    failures: Counter[str] = Counter()
    processes: list[Process] = []

    def share(search: Search) -> float:
        turns = sum(process.search == search for process in processes)
        return (spent[search.name] + turns * TURN_SECONDS) / search.weight

    def collect(is_time_over: bool) -> None:
        for process in list(processes):
            run = process.poll(is_time_over)
            if run is None:
                continue
            processes.remove(process)
            record.add(run)
            spent[run.name] += run.seconds
            if run.failure:
                failures[run.name] += 1
                print(run.failure, flush=True)

    try:
        while time.monotonic() < deadline:
            healthy = [search for search in searches if failures[search.name] < MOST_FAILURES]
            if not healthy and not processes:
                break
            while healthy and len(processes) < cores():
                search = min(healthy, key=lambda it: (share(it), -it.weight))
                processes.append(Process(search, programs[search.binary], record))
            time.sleep(0.02)
            collect(is_time_over=False)
    finally:
        collect(is_time_over=True)
