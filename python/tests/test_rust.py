"""Rust and Python use the same files."""

import os
import re
import subprocess
from pathlib import Path

from conftest import PATIENCE, log_repair

import stonelog
from stonelog import Log, Queue


def test_each_reads_what_the_other_has_written():
    with Log("log") as log, Queue("queue") as queue:
        log.append(b"a record from Python")
        queue.push(b"a job from Python")
    subprocess.run([os.environ["STONELOG_RUST_SIDE"]], check=True, timeout=PATIENCE)
    with Log("log") as log, Queue("queue") as queue:
        assert list(log.records(1)) == [(1, b"a job from Python")]
        assert (len(queue), queue.take().data) == (1, b"a record from Python")


def test_the_package_has_the_version_of_the_library():
    manifest = (Path(__file__).parents[2] / "Cargo.toml").read_text()
    assert stonelog.__version__ == re.search(r'^version = "(.*)"', manifest, re.MULTILINE)[1]
    assert stonelog.__version__ in log_repair("--version").stdout
