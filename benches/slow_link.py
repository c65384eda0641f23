#!/usr/bin/env python3
"""Forwards readings in JSON over a link of 16 kbit/s, once with each codec.

    pip install ./python
    benches/slow_link.py STONELOGD

Each run has a network namespace of its own, and `tc` slows its loopback. Both directions share
that rate, and the bytes include the headers of TCP. It needs `ip`, `tc` and user namespaces.
"""

from __future__ import annotations

import argparse
import json
import random
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import stonelog

CODECS = ("none", "snappy", "lz4", "gzip", "zstd")
READINGS = 3000


def fill(directory: Path) -> None:
    dice = random.Random(0)
    with stonelog.Queue(directory, shared=True, durability=60) as queue:
        for number in range(READINGS):
            reading = {
                "device": "pump-station-7",
                "sensor": f"probe-{number % 8}",
                "time": 1_800_000_000_000 + 1000 * number + dice.randrange(20),
                "temperature": round(dice.gauss(21, 2), 2),
                "humidity": round(dice.gauss(50, 5), 1),
                "status": "ok",
            }
            queue.push(json.dumps(reading).encode())
            # Each record has the time of its push, and equal times would compress too well.
            time.sleep(dice.uniform(0, 0.02))


def bytes_so_far() -> int:
    lines = Path("/proc/net/dev").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.split()[0] == "lo:")


def measure(stonelogd: str, codec: str, home: Path) -> None:
    creation = [stonelogd, "topic", "create", "readings"]
    deadline = time.monotonic() + 120
    while subprocess.run(creation, capture_output=True, check=False).returncode != 0:
        if time.monotonic() > deadline:
            sys.exit("the node does not start")
        time.sleep(0.5)
    fill(home / "queue")
    rate = ["rate", "16kbit", "burst", "1600", "latency", "60s"]
    subprocess.run(["tc", "qdisc", "add", "dev", "lo", "root", "tbf", *rate], check=True)
    before, begun = bytes_so_far(), time.monotonic()
    flags = ["--until-empty", "--compression", codec]
    subprocess.run([stonelogd, "forward", home / "queue", "readings", *flags], check=True)
    speed = READINGS / (time.monotonic() - begun)
    print(f"| {codec} | {(bytes_so_far() - before) / READINGS:.0f} | {speed:.0f} |")


def run_inside(stonelogd: str, codec: str) -> None:
    subprocess.run(["ip", "link", "set", "lo", "mtu", "1500", "up"], check=True)
    with tempfile.TemporaryDirectory() as home:
        node = subprocess.Popen([stonelogd, "--data", f"{home}/node"], stderr=subprocess.DEVNULL)
        try:
            measure(stonelogd, codec, Path(home))
        finally:
            node.kill()
            node.wait()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("stonelogd")
    parser.add_argument("--inside", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.inside:
        run_inside(arguments.stonelogd, arguments.inside)
        return
    print("| codec | bytes for a reading | readings a second |", flush=True)
    words = ["unshare", "--map-root-user", "--net", sys.executable, __file__, arguments.stonelogd]
    runs = [subprocess.Popen([*words, "--inside", codec]) for codec in CODECS]
    sys.exit(max(run.wait() for run in runs))


if __name__ == "__main__":
    main()
