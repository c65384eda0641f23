"""What the tests of stream processors share: three nodes, the death of one, and compacted state.

With REAL_KAFKA=1, they use three brokers of Apache Kafka instead. That checks the tests themselves.
"""

import collections
import os
import random
import shutil
import subprocess
import time
import unittest
from pathlib import Path

from confluent_kafka import KafkaException, Producer
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource

from harness import PATIENCE, Case, Cluster, until
from real_kafka import RealKafka

only_full = unittest.skipUnless(os.environ.get("STONELOG_FULL") == "1", "needs STONELOG_FULL=1")
HOUR = 3_600_000


class Processing(Case):
    def setUp(self):
        self.cluster = RealKafka() if os.environ.get("REAL_KAFKA") else Cluster()
        self.addCleanup(self.cluster.close)
        self.cluster.start(3)
        self.admin, self.process = self.cluster.admin(), None
        self.output = Path(self.cluster.home, "program.log")
        self.output.touch()

    def spawn(self, *command):
        with open(self.output, "a") as output:
            self.process = subprocess.Popen(command, cwd=self.cluster.home, stdout=output, stderr=output)
        self.addCleanup(lambda process: (process.kill(), process.wait()), self.process)

    def check(self):
        """Fails if the program has failed."""
        self.assertIsNone(self.process.poll(), "the program has ended")

    def stop(self):
        self.process.terminate(), self.process.wait(PATIENCE)

    def until(self, what, attempt):
        try:
            return until(what, lambda: self.check() or attempt() or time.sleep(0.2))
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.output.read_text()[-4000:]}") from None

    def partitions(self, topic):
        def listed():
            # librdkafka may choose a node that has just died, and then retries the request only there.
            has_dead_node = any(node.process.poll() is not None for node in self.cluster.nodes)
            try:
                return self.admin.list_topics(timeout=10 if has_dead_node else PATIENCE)
            except KafkaException as error:
                if has_dead_node and error.args[0].name() == "_TIMED_OUT":
                    return None
                # A node that is cut off gives no metadata, as the manual says.
                if not self.cluster.cut or error.args[0].name() != "_TRANSPORT":
                    raise

        return until("a node lists the topics", listed).topics[topic].partitions

    def records(self, topic):
        return [it for partition in self.partitions(topic) for it in self.cluster.read(topic, partition)]

    def policy(self, topic):
        (configs,) = self.admin.describe_configs([ConfigResource("topic", topic)]).values()
        return configs.result(PATIENCE)["cleanup.policy"].value

    def leader(self, topic):
        leader = until("a node leads", lambda: max(self.partitions(topic)[0].leader, 0))
        return self.cluster.nodes[leader - 1]

    def kill_leader(self, topic):
        self.leader(topic).fail()

    def compact_soon(self, topic):
        lag = ConfigEntry("max.compaction.lag.ms", "100", incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource("topic", topic, incremental_configs=[lag])
        self.admin.incremental_alter_configs([resource])[resource].result(PATIENCE)


class Counting:
    """A part of a `Processing`, which adds `start(directory)` and `changelogs`, with their policies.

    The program reads the topic `words`, and writes each word with its new count to `counts`.
    """

    def feed(self, words):
        for word in words:
            hour = self.dice.choice(self.hours)
            # Kafka begins a new segment only if the timestamps rise.
            self.producer.produce("words", word, word, timestamp=hour + 100 * self.expected["counts"].total())
            self.expected["counts"][word] += 1
            self.expected["hourly"][f"{word}@{hour}"] += 1

    def counted(self, topic):
        return {it.key().decode(): int(it.value()) for it in self.records(topic)}

    def expect(self, topic):
        def has_all():
            self.counts = self.counted(topic)
            return all(self.counts.get(key, 0) >= count for key, count in self.expected[topic].items())

        self.assertEqual(self.producer.flush(PATIENCE), 0)
        self.until(f"{topic} has all words", has_all)
        self.assertEqual(self.counts, dict(self.expected[topic]))

    def expect_all(self):
        self.expect("counts")

    def is_compacted(self, topic):
        """Kafka compacts a record only after a later one, so a few repeated keys may stay."""
        records = self.records(topic)
        keys, ends = {it.key() for it in records}, {it.partition(): it.offset() + 1 for it in records}
        return len(records) < min(2 * len(keys), sum(ends.values()))

    def test_the_counts_survive_the_loss_of_a_node_and_of_the_local_state(self):
        state, words = f"{self.cluster.home}/state", [f"w{number}" for number in range(20)]
        now = int(time.time() * 1000) // HOUR * HOUR
        self.dice, self.hours = random.Random(1), [now - 2 * HOUR, now - HOUR]
        self.expected = collections.defaultdict(collections.Counter)
        for topic in "words", "counts", "hourly":
            self.cluster.create(topic, 2)
        self.producer = Producer(self.cluster.config({"enable.idempotence": True}))
        self.start(state)
        self.feed(words * 10), self.expect_all()
        self.assertEqual({it: self.policy(it) for it in self.changelogs}, self.changelogs)

        self.feed(words * 10), self.producer.flush(PATIENCE)
        self.kill_leader(next(iter(self.changelogs)))
        self.feed(words * 10), self.expect_all()

        for topic in self.changelogs:
            self.compact_soon(topic)
        compacted = lambda: all(map(self.is_compacted, self.changelogs)) or self.feed(words[:6])
        self.until("the changelogs are compacted", compacted)
        self.expect_all(), self.stop()

        shutil.rmtree(state)
        self.start(state)
        self.feed(words), self.expect_all()
        self.check_rebuild()

    def check_rebuild(self):
        pass
