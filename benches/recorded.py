#!/usr/bin/env python3
"""Measures `log-repair crash-test` on a short recording, and on one that is ten times as long.

    cargo build --release -p log-repair
    benches/recorded.py target/release/log-repair

The program commits rows to SQLite. The check `true` shows what the command itself costs.
"""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

SECONDS = 8
PROGRAM = """
import sqlite3, sys
db = sqlite3.connect("orders.db", isolation_level=None)
if len(sys.argv) == 1:
    promised = sys.stdin.read().split()
    sys.exit(bool(promised) and db.execute("SELECT count(*) FROM orders").fetchone()[0] < len(promised))
db.execute("PRAGMA synchronous=EXTRA")
db.execute("CREATE TABLE orders (text)")
for order in range(int(sys.argv[1])):
    db.execute("INSERT INTO orders VALUES (?)", ["x" * 100])
    print(order, flush=True)
"""
CHECKS = {"true": "true", "Python": f"{shlex.quote(sys.executable)} orders.py"}


def measure(tool: Path, commits: int, check: str) -> None:
    command = [str(tool), "crash-test", "--json", "--budget", str(SECONDS), "--check", CHECKS[check]]
    command += ["--allow-untested-promises", "--", sys.executable, "orders.py", str(commits)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout
        report = json.load(process.stdout)
        # Until it is reaped, a process has the processor time of itself and of its children.
        os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
        fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
        _, _, usage = os.wait4(process.pid, 0)
    assert report["passed"], report
    states = report["states"]
    milliseconds = [1000 * int(ticks) / os.sysconf("SC_CLK_TCK") / states for ticks in fields[11:15]]
    print(
        f"| {commits} | {report['coverage']['crash_points']} | {check} | {states / report['seconds']:.0f} "
        f"| {sum(milliseconds[:2]):.1f} | {sum(milliseconds[2:]):.1f} | {usage.ru_maxrss / 1024:.0f} |"
    )


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    tool = Path(sys.argv[1]).resolve()
    print("| commits | crash points | check | states/s | own ms/state | children's ms/state | MiB |")
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        Path("orders.py").write_text(PROGRAM)
        for commits in 100, 1000:
            for check in CHECKS:
                measure(tool, commits, check)


if __name__ == "__main__":
    main()
