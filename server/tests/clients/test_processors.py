"""Quix Streams and Faust. The first use installs them in cargo's target directory."""

import functools
import shutil
import subprocess
import sys

import jvm
from processing import Counting, Processing, only_full

HERE = jvm.HERE / "processors"


@functools.cache
@jvm.locked("processors")
def python():
    """They need other versions of the clients, so they have their own environment."""
    place, wanted = jvm.TARGET / "processors", HERE / "requirements.txt"
    if not (installed := place / wanted.name).exists() or installed.read_bytes() != wanted.read_bytes():
        subprocess.run([sys.executable, "-m", "venv", place], check=True)
        subprocess.run([place / "bin/python", "-m", "pip", "install", "--quiet", "-r", wanted], check=True)
        shutil.copy(wanted, installed)
    return place / "bin/python"


@only_full
class Quix(Counting, Processing):
    changelogs = {"changelog__count--words--default": "compact"}

    def start(self, directory):
        self.spawn(python(), HERE / "quix_count.py", self.cluster.servers, directory)


@only_full
class Faust(Counting, Processing):
    changelogs = {"count-total-changelog": "compact"}

    def start(self, directory):
        worker = "worker", "--without-web", "--loglevel", "info"
        starts = lambda: self.output.read_text().count("Worker ready")
        before = starts()
        self.spawn(python(), HERE / "faust_count.py", self.cluster.servers, directory, *worker)
        # After a recovery, Faust fetches before it seeks and clears its queues. So it can drop or
        # repeat a word that is waiting at that moment.
        self.until("Faust is ready", lambda: starts() > before)
