"""The commands of log-repair whose work depends on their input. The first argument is the program."""

import shlex
import sys
from pathlib import Path

from steps import BATCH, BATCHES, FILLED, MANY, run, step, write_lines

import stonelog

REPAIRED, DAMAGED = 1, 4


def command(name: str, line: str, expected: int = 0) -> None:
    with step(name):
        run(f"{shlex.quote(sys.argv[1])} {line}", expected)


def damage(store: Path) -> None:
    """Overwrites one place in each 100 KB."""
    with store.open("r+b") as file:
        for position in range(5000, store.stat().st_size // 2, 100_000):
            file.seek(position)
            file.write(b"damage" * 4)


def set_aside(queue: stonelog.Queue) -> None:
    for _ in range(MANY):
        queue.take_batch(1)[0].set_aside("failed")


write_lines("lines")
command("import", "import lines log --format lines")
for name in "stat", "check", "plan", "map":
    command(name, f"{name} log")
command("explain", f"explain log {FILLED // 2}")
for form in "text", "lines", "raw", "hex", "json":
    command(f"dump as {form}", f"dump log --format {form}")
command("salvage", "salvage log --out salvaged")
command("backup", "backup log backups")
command("backup again", "backup log backups")
command("history", "history backups")
command("verify", "verify backups")
command("prune", "prune backups --older-than 1d --apply")
command("restore", "restore backups restored")
damage(min(Path("log").glob("*.store")))
command("check a damaged log", "check log", DAMAGED)
command("repair from a backup", "repair log --search backups --apply", REPAIRED)
command("undo", "undo log --apply", REPAIRED)

with stonelog.Queue("queue") as queue:
    ids = [queue.push_batch(BATCH) for _ in range(BATCHES)]
command("queue list", "queue list queue")
command("queue show", f"queue show queue {ids[-1].start}")
command("queue health", "queue health queue --allow-no-worker --max-wait 1h")
command("queue push", "queue push queue job")
command("queue cancel", f"queue cancel queue {ids[-1].start} --apply")
for verb, flags in ("retry", "--all"), ("discard", "--all --apply"):
    with stonelog.Queue("queue", durability=1.0) as queue:
        set_aside(queue)
    command(f"queue {verb} all", f"queue {verb} queue {flags}")
command("queue clear", "queue clear queue --apply")
