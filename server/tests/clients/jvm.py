"""Runs Apache Kafka's own programs: its client, its tools and its broker. Needs java and mvn.

The first use copies the jars of java/pom.xml into cargo's target directory.
"""

import contextlib
import fcntl
import functools
import os
import shutil
import socket
import subprocess
import tempfile
from pathlib import Path

from harness import address, run, until

HERE = Path(__file__).resolve().parent
TARGET = HERE.parents[2] / os.environ.get("CARGO_TARGET_DIR", "target")
# These programs run for seconds, so a quick start matters more than fast code.
FLAGS = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xshare:auto", "-XX:-UsePerfData", "-Xmx512m"]


@contextlib.contextmanager
def locked(name):
    """Only one process at a time builds `name`."""
    TARGET.mkdir(parents=True, exist_ok=True)
    with open(TARGET / f"{name}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


@functools.cache
def jars(pom="pom.xml", folder="jars"):
    """The directory that has all jars."""
    pom, place = HERE / "java" / pom, TARGET / folder
    with locked("jars"):
        fetched = place / "pom.xml"
        if not fetched.exists() or fetched.read_bytes() != pom.read_bytes():
            shutil.rmtree(place, ignore_errors=True)
            goal = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
            subprocess.run(["mvn", "-q", "-B", "-f", pom, goal, f"-DoutputDirectory={place}"], check=True)
            shutil.copy(pom, fetched)
    return place


def class_path(*more):
    return os.pathsep.join([*map(str, more), f"{jars()}/*"])


def java(main, *arguments, classes=(), log="warn"):
    """The command that runs a class. It logs to stderr, from the level `log`."""
    level = f"-Dorg.slf4j.simpleLogger.defaultLogLevel={log}"
    return ["java", *FLAGS, level, "-cp", class_path(*classes), main, *map(str, arguments)]


class Kafka:
    """A real broker of one node, on loopback. `config` adds to its server.properties."""

    def __init__(self, config=None, protocol="PLAINTEXT"):
        self.home, self.address, self.process = Path(tempfile.mkdtemp(prefix="kafka-")), address(), None
        controller = self.controller = address()
        self.config = {
            "process.roles": "broker,controller",
            "node.id": 1,
            "listeners": f"{protocol}://{self.address},CONTROLLER://{controller}",
            "advertised.listeners": f"{protocol}://{self.address}",
            "inter.broker.listener.name": protocol,
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": f"1@{controller}",
            "log.dirs": self.home / "data",
            "offsets.topic.replication.factor": 1,
            "offsets.topic.num.partitions": 1,
            "transaction.state.log.replication.factor": 1,
            "transaction.state.log.min.isr": 1,
            "share.coordinator.state.topic.replication.factor": 1,
            "share.coordinator.state.topic.min.isr": 1,
            "log.cleaner.dedupe.buffer.size": 2 << 20,
            # On a busy machine the node must neither give up its start, nor declare itself dead.
            "initial.broker.registration.timeout.ms": 600_000,
            "broker.session.timeout.ms": 600_000,
            **(config or {}),
        }

    def start(self):
        """Does not wait: the start takes seconds, which the caller can use."""
        file = self.home / "server.properties"
        file.write_text("".join(f"{key}={value}\n" for key, value in self.config.items()))
        done = run(*java("kafka.tools.StorageTool", "format", "-g", "-t", "c3RvbmVsb2ctb3JhY2xlIQ", "-c", file))
        assert done.returncode == 0, done.stdout + done.stderr
        with open(self.home / "output", "w") as output:
            self.process = subprocess.Popen(java("kafka.Kafka", file), stdout=output, stderr=output)

    def messages(self):
        return (self.home / "output").read_text()

    def wait(self):
        def listens():
            assert self.process.poll() is None, self.messages()[-3000:]
            with socket.socket() as probe:
                host, port = self.address.split(":")
                return probe.connect_ex((host, int(port))) == 0

        until("Kafka listens", listens)

    def close(self):
        if self.process:
            self.process.kill()
            self.process.wait()
        shutil.rmtree(self.home, ignore_errors=True)
