"""What the programs in Python share. Their last arguments are the number and the size of records.

`c/bench/calls.c` and `benches/own/src/bin/calls.rs` use the same numbers and names.
"""

import contextlib
import resource
import subprocess
import sys
import time
from collections.abc import Iterator

COUNT, SIZE = map(int, sys.argv[-2:])
RECORD = (b"a line of plain text, " * SIZE)[:SIZE]
BATCH = [RECORD] * 50
BATCHES = COUNT // len(BATCH)
FILLED = BATCHES * len(BATCH)
# The repetitions of a call that syncs, of one that does not, and of a truncation.
WRITES, READS, CUTS = 100, 5000, 10
# The jobs of one operator's call, and the named values.
MANY = FILLED // 20
KEYS = [f"key {number}" for number in range(min(MANY, 10_000))]
SOME = [number * 7919 % FILLED for number in range(READS)]


def processor_time() -> float:
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + children.ru_utime + children.ru_stime


@contextlib.contextmanager
def step(*names: str) -> Iterator[None]:
    """Prints the time of the block. One step of a peer can stand for several of ours."""
    begun = processor_time()
    yield
    seconds = processor_time() - begun
    for name in names:
        print(f"{name}\t{seconds}")


def run(line: str, expected: int = 0) -> None:
    ended = subprocess.run(line, shell=True, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
    if ended.returncode != expected:
        sys.exit(f"`{line}` has exited with {ended.returncode}: {ended.stderr.decode()}")


def write_lines(name: str) -> None:
    with open(name, "wb") as lines:
        lines.writelines(RECORD + b"\n" for _ in range(FILLED))
