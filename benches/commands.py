#!/usr/bin/env python3
"""Compares `stonelogd forward` with `produce`, and `produce` and `consume` with kcat.

    pip install ./python
    benches/commands.py STONELOGD DIRECTORY

It starts its nodes on loopback, and needs kcat and GNU time. Each record has 200 bytes.
"""

from __future__ import annotations

import argparse
import contextlib
import socket
import subprocess
import tempfile
import time
from pathlib import Path

import stonelog

BATCH = [b"%09d:%s" % (number, b"x" * 190) for number in range(10_000)]


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


def measure(name: str, records: int, words: list[str], source: Path) -> None:
    with source.open() as lines:
        begun = time.monotonic()
        ended = subprocess.run(
            ["time", "--format=%M", *words],
            stdin=lines,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            check=True,
        )
    speed = records / (time.monotonic() - begun)
    memory = int(ended.stderr.split()[-1]) >> 10
    print(f"| {name} | {records:,} | {speed:,.0f} | {memory} |", flush=True)


def fill(home: Path, records: int) -> None:
    with stonelog.Queue(home / "queue", shared=True) as queue, (home / "lines").open("wb") as lines:
        for _ in range(records // len(BATCH)):
            queue.push_batch(BATCH)
            lines.write(b"\n".join(BATCH) + b"\n")


def compare(program: str, server: str, home: Path, records: int) -> None:
    def ours(line: str, *more: str) -> list[str]:
        return [program, *line.split(), *more, "--server", server]

    fill(home, records)
    rows = {
        "produce": ours("produce one"),
        "forward": ours("forward --until-empty --batch-bytes 1000000", str(home / "queue"), "one"),
    }
    if records <= 1_000_000:
        subprocess.run(ours("topic create many --partitions 100"), check=True, capture_output=True)
        kcat = ["kcat", "-b", server, "-t", "many", "-q"]
        rows["kcat to 100 partitions"] = [*kcat, "-P", "-K:", "-Xenable.idempotence=true"]
        rows["produce to 100 partitions"] = ours("produce many --key-separator :")
        rows["kcat from 100 partitions"] = [*kcat, "-C", f"-c{records}"]
        rows["consume --follow"] = ours(f"consume many --follow --count {records}")
    for name, words in rows.items():
        measure(name, records, words, home / "lines")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("stonelogd")
    parser.add_argument("directory")
    parser.add_argument("--millions", type=int, nargs="+", default=[1, 10])
    parser.add_argument("--nodes", type=int, default=1)
    flags = parser.parse_args()
    print("| command | records | a second | MiB |\n|---|---|---|---|")
    for millions in flags.millions:
        with tempfile.TemporaryDirectory(dir=flags.directory) as home, contextlib.ExitStack() as nodes:
            servers = [free_address() for _ in range(flags.nodes)]
            peers = [free_address() for _ in servers]
            for number, (server, peer) in enumerate(zip(servers, peers), 1):
                words = [flags.stonelogd, "--id", str(number), "--data", f"{home}/{number}"]
                words += ["--listen", server, "--peer-listen", peer, "--peers", ",".join(peers)]
                node = nodes.enter_context(subprocess.Popen([*words, "--log-level", "error"]))
                nodes.callback(node.kill)
            compare(flags.stonelogd, servers[0], Path(home), millions * 1_000_000)


if __name__ == "__main__":
    main()
