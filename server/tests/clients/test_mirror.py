"""Follows docs/server/FROM-KAFKA.md: MirrorMaker 2 copies Apache Kafka to three nodes.

The config and the commands come from the page itself.
"""

import json
import re
import shlex
from pathlib import Path

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource

import jvm
import programs
from harness import PATIENCE, STONELOGD, Cluster, refusal, run
from processing import Processing, only_full
from real_kafka import RealKafka
from test_tools import CLASSES

PAGE = (jvm.HERE.parents[2] / "docs/server/FROM-KAFKA.md").read_text()
PARTITIONS = [("orders", 0), ("orders", 1), ("prices", 0), ("payments", 0), ("large", 0), ("refused", 0)]
RECORDS, TRIMMED, LAGGING = 1000, 300, 900
LONG_AGO = 1_600_000_000_000


def content(messages):
    return [(it.key(), it.value(), it.headers(), it.timestamp()[1]) for it in messages]


def own_configs(cluster, topic):
    admin = cluster.admin()
    (configs,) = admin.describe_configs([ConfigResource("topic", topic)]).values()
    return {name: it.value for name, it in configs.result(PATIENCE).items() if it.source == 1}


@only_full
class Mirror(Processing):
    def setUp(self):
        self.old, self.cluster = RealKafka(), Cluster()
        self.addCleanup(self.old.close), self.addCleanup(self.cluster.close)
        self.old.start(1)
        self.cluster.start(3, *re.search("Start `stonelogd` with `(.*?)`", PAGE)[1].split())
        self.admin, self.output = self.cluster.admin(), Path(self.cluster.home, "mirror.log")

    def addressed(self, text):
        return text.replace("OLD:9092", self.old.servers).replace("NEW:9092", self.cluster.servers)

    def command(self, program, group=""):
        """The lines that the page's command prints."""
        line = re.search(rf"^ +({program}\b.*)", PAGE, re.M)[1].replace("GROUP", group)
        name, *arguments = shlex.split(self.addressed(line.replace("NEW:9092", self.cluster.nodes[0].address)))
        if name == "stonelogd":
            return run(STONELOGD, *arguments).stdout.splitlines()
        tool = CLASSES[name.removeprefix("kafka-").removesuffix(".sh")]
        return programs.main(tool, *arguments).stdout.splitlines()

    def write_orders(self, cluster, numbers):
        producer = Producer(cluster.config({"enable.idempotence": True}))
        for number in numbers:
            fields = {"headers": {"trace": b"\0%d" % number}, "timestamp": LONG_AGO + number}
            for partition in 0, 1:
                producer.produce("orders", b"%d" % number, b"key %d" % partition, partition, **fields)
        self.assertEqual(producer.flush(PATIENCE), 0)

    def commit(self, group, offset):
        consumer = self.old.consumer(group)
        consumer.commit(offsets=[TopicPartition("orders", 0, offset)], asynchronous=False)
        consumer.close()

    def fill_kafka(self):
        old, admin = self.old, self.old.admin()
        old.create("orders", 2, **{"retention.ms": "-1"})
        self.write_orders(old, range(RECORDS))
        (trimmed,) = admin.delete_records([TopicPartition("orders", 0, TRIMMED)]).values()
        trimmed.result(PATIENCE)
        self.commit("billing", TRIMMED), self.commit("lagging", LAGGING)

        old.create("prices", **{"cleanup.policy": "compact", "min.compaction.lag.ms": "86400000"})
        old.produce("prices", [b"1", b"2", None], key=b"tea")
        unsent = {"message.timestamp.type": "LogAppendTime", "min.insync.replicas": "1"}
        old.create("large", **{"max.message.bytes": "5000000"}, **unsent)
        old.produce("large", [bytes(2 << 20)], {"message.max.bytes": 5_000_000})
        old.create("refused", **{"max.decompressed.message.bytes": "100000"})
        old.produce("refused", [b"small"])

        old.create("payments")
        producer = Producer(old.config({"transactional.id": "payer"}))
        producer.init_transactions(PATIENCE)
        for value, end in (b"aborted", producer.abort_transaction), (b"paid", producer.commit_transaction):
            producer.begin_transaction(), producer.produce("payments", value)
            producer.flush(PATIENCE), end(PATIENCE)

    def start(self):
        config = self.addressed(re.search(r"```properties\n(.*?)```", PAGE, re.S)[1])
        file = Path(self.cluster.home, "mirror.properties")
        # The test cannot wait ten minutes to see that a config is removed, or for a scan of all jars.
        config += "sync.topic.configs.interval.seconds = 5\n"
        config += "".join(f"{it}.plugin.discovery = service_load\n" for it in ("kafka", "stonelog"))
        file.write_text(config)
        flags = [*jvm.FLAGS, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
        jars = jvm.jars("mirror.xml", "mirror-jars") / "*"
        self.spawn("java", *flags, "-cp", jars, "org.apache.kafka.connect.mirror.MirrorMaker", file)

    def all_is_copied(self):
        ends = (line.split(":") for line in self.command("kafka-get-offsets"))
        ends, copied = {(topic, int(partition)): int(end) for topic, partition, end in ends}, {}
        for line in self.command("stonelogd consume"):
            (connector, place), position = map(json.loads, line.split(" "))
            if connector == "MirrorSourceConnector":
                copied[place["topic"], place["partition"]] = position["offset"]
        return all(copied.get(it) == ends[it] - (2 if it[0] == "payments" else 1) for it in PARTITIONS)

    def lag(self, group):
        rows = [line.split() for line in self.command("stonelogd group describe", group)]
        return next((row[4] for row in rows if row[:2] == ["orders", "0"]), None)

    def resume(self, group, last):
        """The numbers that a member of the group gets from partition 0, up to `last`."""
        consumer, numbers = self.cluster.consumer(group, {"auto.offset.reset": "error"}), []
        self.addCleanup(consumer.close)
        consumer.assign([TopicPartition("orders", 0)])
        while last not in numbers[-1:]:
            message = consumer.poll(PATIENCE)
            self.assertIsNone(message.error())
            numbers.append(int(message.value()))
        return numbers

    def check_configs(self):
        for topic in "orders", "prices":
            self.assertEqual(own_configs(self.cluster, topic), own_configs(self.old, topic))
        self.assertEqual(self.policy("prices"), "compact")
        self.assertEqual(own_configs(self.cluster, "large"), {"max.message.bytes": "5000000"})
        week = ConfigEntry("retention.ms", "604800000", incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource("topic", "payments", incremental_configs=[week])
        self.admin.incremental_alter_configs([resource])[resource].result(PATIENCE)
        self.until("the retention is removed", lambda: not own_configs(self.cluster, "payments"))

    def delete_the_topics_of_mirror_maker(self):
        users = {topic for topic, _ in PARTITIONS}
        others = set(self.admin.list_topics(timeout=PATIENCE).topics) - users
        named = {it for it in others if not it.startswith("mm2-")}
        self.assertEqual(named, {"heartbeats", "kafka.checkpoints.internal"})
        self.assertEqual(set(map(refusal, self.admin.delete_topics(list(others)).values())), {None})
        in_kafka = self.old.admin().list_topics(timeout=PATIENCE).topics
        self.assertEqual({it for it in in_kafka if not it.startswith("__")}, users)

    def test_the_page_moves_records_configs_and_groups(self):
        self.fill_kafka(), self.start()
        warning = "Could not create topic refused"
        self.until("MirrorMaker names the refused topic", lambda: warning in self.output.read_text())
        self.cluster.create("refused")
        self.until("the old records are copied", self.all_is_copied)

        end = 2 * RECORDS
        self.write_orders(self.old, range(RECORDS, end)), self.commit("billing", end)
        self.until("the new records are copied", self.all_is_copied)
        self.until("billing has no lag", lambda: self.lag("billing") == "0")
        self.until("the other group is listed", lambda: "lagging" in str(self.command("stonelogd group list")))
        self.check_configs(), self.stop()
        self.delete_the_topics_of_mirror_maker()

        for place in PARTITIONS:
            copy = self.cluster.read(*place)
            self.assertEqual(content(copy), content(self.old.read(*place)), place)
            self.assertEqual([it.offset() for it in copy], list(range(len(copy))))
        self.assertEqual(self.cluster.values("payments"), [b"paid"])

        self.write_orders(self.cluster, [end])
        self.assertEqual(self.resume("billing", end), [end])
        again = self.resume("lagging", end)
        self.assertEqual(again, list(range(min(again[0], LAGGING), end + 1)))
