"""Programs that promise exactly-once results, on three nodes, while nodes and the programs are killed.

A Streams application moves money, and the balances must be exact. STONELOG_FULL=1 adds Flink's sink
and a Connect source.
"""

import collections
import os
import random
import shutil
from pathlib import Path

from confluent_kafka import Producer

import jvm
import programs
import test_connect
from harness import PATIENCE, address
from processing import Processing, only_full

ROUNDS = 6 if os.environ.get("STONELOG_FULL") == "1" else 2


class Killing:
    """A part of a `Processing`, which adds `start()`, `feed()` and `topic`, to which the program writes."""

    def progress(self):
        before = len(self.records(self.topic))
        self.until("the program goes on", lambda: self.feed() or len(self.records(self.topic)) > before)

    def kill_node(self, number):
        """Kills the coordinator or the leader of a partition, in turns."""
        node = self.cluster.coordinator() if number % 2 == 0 else self.leader(self.topic)
        self.feed()
        node.fail()
        self.progress()
        node.recover()
        node.wait()

    def kill_all_in_turn(self):
        self.start()
        for number in range(ROUNDS):
            self.progress()
            self.kill_node(number)
            self.kill_within_a_transaction()
            self.start()

    def kill_within_a_transaction(self):
        def is_open():
            return any(self.cluster.has_open_transaction() for _ in range(20))

        self.until("a transaction is open", lambda: self.feed() or is_open())
        self.process.kill()
        self.process.wait()

    def results(self, count):
        self.until("all results are there", lambda: len(self.records(self.topic)) >= count)
        return self.records(self.topic)


class Streams(Killing, Processing):
    topic = "balances"

    def start(self):
        self.spawn(*programs.java("Bank", self.cluster.servers, f"{self.cluster.home}/state"))

    def feed(self):
        for _ in range(20):
            (payer, payee), amount = self.dice.sample("abcdefgh", 2), self.dice.randrange(1, 10**6)
            self.producer.produce("transfers", f"{payer} {payee} {amount}", payer)
            self.balances.update({payer: -amount, payee: amount})
            self.bookings += 2
        self.assertEqual(self.producer.flush(PATIENCE), 0)

    def test_the_balances_are_exact(self):
        self.dice, self.balances, self.bookings = random.Random(1), collections.Counter(), 0
        for topic in "transfers", "balances":
            self.cluster.create(topic, 2)
        self.producer = Producer(self.cluster.config({"enable.idempotence": True}))
        self.kill_all_in_turn()
        self.feed()
        results = self.results(self.bookings)
        self.assertEqual({it.key().decode(): int(it.value()) for it in results}, dict(self.balances))
        self.assertEqual(len(results), self.bookings)


@only_full
class Flink(Killing, Processing):
    topic = "copies"

    def start(self):
        folder = Path(self.cluster.home, "checkpoints")
        saved = sorted(folder.glob("*/chk-*/_metadata"), key=lambda file: int(file.parent.name[4:]))
        self.assertEqual(bool(saved), bool(self.process), "each restart needs a checkpoint")
        flags = [
            *jvm.FLAGS,
            "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
            f"-Djava.io.tmpdir={self.cluster.home}",
        ]
        path = f"{self.cluster.home}:{self.jars}/*"
        self.spawn("java", *flags, "-cp", path, "Copy", self.cluster.servers, folder, *saved[-1:])

    def feed(self):
        self.count += 20
        values = [b"%d" % number for number in range(self.count - 20, self.count)]
        self.assertEqual(self.cluster.produce("numbers", values), [None] * 20)

    def test_each_record_is_copied_once(self):
        self.count, self.jars = 0, jvm.jars("flink/pom.xml", "flink-jars")
        source = shutil.copy(jvm.HERE / "java/flink/Copy.java", self.cluster.home)
        programs.lines(jvm.run("javac", "-proc:none", "-cp", f"{self.jars}/*", source))
        for topic in "numbers", "copies":
            self.cluster.create(topic, 2)
        self.kill_all_in_turn()
        self.feed()
        self.assertEqual(sorted(int(it.value()) for it in self.results(self.count)), list(range(self.count)))


@only_full
class Connect(Killing, test_connect.Worker):
    topic = "lines"

    def start(self):
        super().start({"exactly.once.source.support": "enabled", "scheduled.rebalance.max.delay.ms": 0})
        config = {"connector.class": "FileStreamSource", "file": str(self.source), "topic": "lines"}
        config |= {"exactly.once.support": "required", "transaction.boundary": "interval"}
        self.until("the source exists", lambda: self.ask("/connectors/source/config", config))

    def feed(self):
        self.write(20)

    def test_each_line_is_copied_once(self):
        self.home, self.rest, self.lines = Path(self.cluster.home), address(), []
        self.source = self.home / "source"
        self.cluster.create("lines")
        self.feed()
        self.kill_all_in_turn()
        self.feed()
        self.assertEqual([it.value().decode() for it in self.results(len(self.lines))], self.lines)
