"""Runs members of the group `g` as processes, with three libraries, and reads what they report.

Each program takes SERVERS NAME TOPIC PROTOCOL ASSIGNOR INSTANCE. A topic that begins with ^ is a
pattern. It leaves when it can read from stdin. All append to one file, so that has the true order:

    NAME gets TOPIC:PARTITION...     after it has got them
    NAME gives TOPIC:PARTITION...    before it gives them up; `loses` if it was too late for that
    NAME read TOPIC:PARTITION OFFSET

This file is also the program for librdkafka.
"""

import collections
import os
import select
import subprocess
import sys

from confluent_kafka import Consumer

import programs
from harness import PATIENCE, QUIET, until

LIBRARIES = ["java", "librdkafka", "franz-go"]


def command(library):
    if library == "java":
        return programs.java("Member")
    return [programs.go(), "member"] if library == "franz-go" else [sys.executable, __file__]


class Members:
    def __init__(self, case):
        self.servers, self.processes, self.path = case.cluster.servers, {}, f"{case.cluster.home}/members"
        self.libraries = {}
        self.output = open(self.path, "ab", buffering=0)
        case.addCleanup(self.close)

    def close(self):
        for name in list(self.processes):
            self.kill(name)
        self.output.close()

    def start(self, name, library, topic="t", protocol="consumer", assignor="uniform", instance=""):
        words = [*command(library), self.servers, name, topic, protocol, assignor, instance]
        self.libraries[name] = library
        self.processes[name] = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=self.output)

    def stop(self, name):
        process = self.processes.pop(name)
        process.communicate(b"\n", PATIENCE)
        assert process.returncode == 0, name
        self.output.write(f"{name} ends\n".encode())

    def kill(self, name):
        process = self.processes.pop(name)
        process.kill()
        process.communicate()
        self.output.write(f"{name} ends\n".encode())

    def events(self):
        with open(self.path) as file:
            return [line.split() for line in file if line.endswith("\n")]

    def owners(self):
        """The owner of each partition. It fails if one has ever had two."""
        owners = {}
        for name, what, *partitions in self.events():
            if what == "gets":
                rivals = {owners.get(partition, name) for partition in partitions} - {name}
                assert not rivals, f"{name} gets {partitions} while {rivals} have some of them"
                owners |= dict.fromkeys(partitions, name)
            elif what != "read":
                gone = partitions if what != "ends" else list(owners)
                owners = {it: owner for it, owner in owners.items() if owner != name or it not in gone}
        return owners

    def await_rest(self, partitions):
        """Waits until the running members share this many partitions evenly."""

        def is_even():
            for name, process in self.processes.items():
                assert process.poll() is None, f"{name} has ended"
            counts = collections.Counter(self.owners().values())
            shares = [counts[name] for name in self.processes]
            return sum(shares) == partitions and max(shares) - min(shares) <= 1

        until(f"{list(self.processes)} share {partitions} partitions", is_even)
        return self.owners()

    def given_up(self, since=0):
        """The partitions that members have given up or lost, from this event on."""
        events = self.events()[since:]
        return [it for _, what, *partitions in events if what in ("gives", "loses") for it in partitions]

    def read(self):
        return {(event[2], int(event[3])) for event in self.events() if event[1] == "read"}


def main(servers, name, topic, protocol, assignor, instance):
    def say(*words):
        os.write(1, " ".join([name, *words]).encode() + b"\n")

    def tell(what):
        return lambda _, partitions: say(what, *(f"{it.topic}:{it.partition}" for it in partitions))

    config = {"bootstrap.servers": servers, "group.id": "g", "client.id": name, "group.protocol": protocol}
    config |= {"auto.offset.reset": "earliest", "auto.commit.interval.ms": 200, **QUIET}
    if protocol == "consumer":
        config["group.remote.assignor"] = assignor
    else:
        config |= {"partition.assignment.strategy": "cooperative-sticky", "heartbeat.interval.ms": 200}
    consumer = Consumer(config | ({"group.instance.id": instance} if instance else {}))
    consumer.subscribe([topic], on_assign=tell("gets"), on_revoke=tell("gives"), on_lost=tell("loses"))
    while not select.select([sys.stdin], [], [], 0)[0]:
        if (it := consumer.poll(0.1)) is None:
            continue
        if it.error():
            assert not it.error().fatal(), it.error()
        else:
            say("read", f"{it.topic()}:{it.partition()}", str(it.offset()))
    consumer.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
