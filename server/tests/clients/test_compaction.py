"""Compacted topics, as clients and operators see them. differential/compacted.py asks Kafka too."""

import asyncio
import glob
import os
import re
import shutil
import signal
import subprocess
import time
from pathlib import Path

import aiokafka
import kafka
from confluent_kafka import TopicPartition

import jvm
import programs
from differential.records import batch
from differential.session import codes
from harness import PATIENCE, STONELOGD, run, until
from journals import also_without_journal, overwrite
from processing import only_full
from test_admin import DELETE, SET, AdminCase, new

SOON = {"cleanup.policy": "compact", "max.compaction.lag.ms": "1"}
# Each word is a batch, and each letter a key. The gaps come at the start, at the end and in the middle of
# a batch, and take whole batches.
BATCHES = b"xy xaybx xy yx cxd xy xye xy".split()
LEFT = [3, 5, 11, 13, 18, 19, 20]


class Compacted(AdminCase):
    def setUp(self):
        super().setUp()
        self.cluster.start(1)
        self.node = self.cluster.nodes[0]
        self.admin = self.connect(self.node)

    def fill(self, topic, **configs):
        self.assertEqual(self.admin.create(new(topic, **configs)), {topic: 0})
        self.append(topic)

    def append(self, topic):
        for number, keys in enumerate(BATCHES):
            records = [(number, b"%c" % key, b"<%c %d>" % (key, number), [(b"h", b"1")]) for key in keys]
            data = [{"Name": topic, "PartitionData": [{"Records": batch(records, number % 2)}]}]
            ask = lambda: self.admin.ask("Produce", 12, Acks=-1, TimeoutMs=60_000, TopicData=data)
            until("the partition takes records", lambda: codes(ask()) == {0})

    def offsets(self, topic):
        return [it.offset() for it in self.cluster.read(topic)]

    def wait_for(self, topic, offsets):
        until(f"{topic} has only {offsets}", lambda: self.offsets(topic) == offsets or time.sleep(0.2))

    def command(self, *words, code=0):
        done = run(STONELOGD, *words, "--data", self.node.data)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)

    def restart(self):
        self.admin.close(), self.node.start(), self.node.wait()

    def spoil(self, log, text):
        """Damages each entry that has the text."""
        stores = [Path(it) for it in glob.glob(f"{self.node.data}/logs/{log}/*.store")]
        stores = [it for it in stores if text in it.read_bytes()]
        self.assertTrue(stores)
        for store in stores:
            for found in re.finditer(re.escape(text), store.read_bytes()):
                overwrite(self.node.data, store, found.start(), b"#" * len(text))

    def test_each_client_goes_on_from_a_removed_offset(self):
        self.fill("t", **SOON), self.wait_for("t", LEFT)
        servers, own = self.node.address, kafka.TopicPartition("t", 0)

        def librdkafka(count):
            consumer = self.cluster.consumer("t")
            consumer.assign([TopicPartition("t", 0)])
            offsets = [consumer.poll(PATIENCE).offset() for _ in range(count)]
            return consumer.close() or offsets

        def kafka_python(count):
            options = {"group_id": "t", "consumer_timeout_ms": PATIENCE * 1000}
            consumer = kafka.KafkaConsumer(bootstrap_servers=servers, **options)
            consumer.assign([own])
            offsets = [next(consumer).offset for _ in range(count)]
            return consumer.close() or offsets

        async def aio(count):
            async with aiokafka.AIOKafkaConsumer(bootstrap_servers=servers, group_id="t") as consumer:
                consumer.assign([aiokafka.TopicPartition(*own)])
                return [(await asyncio.wait_for(consumer.getone(), PATIENCE)).offset for _ in range(count)]

        def program(call, *words):
            lines = lambda count: programs.lines(call(*words, servers, "t", str(count)))
            return lambda count: [int(line.split()[1]) for line in lines(count)]

        for name, consume in {
            "librdkafka": librdkafka,
            "kafka-python": kafka_python,
            "aiokafka": lambda count: asyncio.run(aio(count)),
            "kafkajs": program(run, "node", jvm.HERE / "kafkajs-consume.js"),
            "Java": program(programs.main, "Plain", "consume"),
            "franz-go": program(run, programs.go(), "franz-go", "consume"),
            "sarama": program(run, programs.go(), "sarama", "consume"),
        }.items():
            for start in 0, 4, 6:
                with self.subTest(name, start=start):
                    topics = [{"Name": "t", "Partitions": [{"CommittedOffset": start}]}]
                    commit = lambda: codes(self.admin.ask("OffsetCommit", 8, GroupId="t", Topics=topics))
                    until("the group is empty", lambda: commit() == {0})
                    expected = [offset for offset in LEFT if offset >= start]
                    self.assertEqual(consume(len(expected)), expected)

    def test_the_policy_and_the_lags_decide_what_goes(self):
        everything = list(range(LEFT[-1] + 1))
        self.fill("young", **{"cleanup.policy": "compact", "min.compaction.lag.ms": "86400000"})
        self.fill("plain", **{"cleanup.policy": "compact"})
        self.fill("whole", **{"cleanup.policy": "", "retention.ms": "1"})
        self.fill("back", **SOON), self.wait_for("back", LEFT)
        self.assertEqual(self.admin.alter("back", ("cleanup.policy", DELETE, None)), 0)
        self.append("back")
        self.fill("aged", **SOON, retention_ms="1"), self.fill("later")
        self.assertEqual(self.cluster.produce("later", [b"no key"]), [None])
        self.assertEqual(self.admin.alter("later", *((name, SET, value) for name, value in SOON.items())), 0)
        self.assertEqual(self.cluster.produce("later", [b"no key"]), ["INVALID_RECORD"])
        self.assertEqual(self.cluster.produce("later", [b"last"], key=b""), [None])
        self.wait_for("later", [*LEFT, 21, 22]), self.wait_for("aged", LEFT)

        status = run(STONELOGD, "status", "--server", self.node.address).stdout
        self.assertRegex(status, r"leads aged-0: .*\n +compacted below \d+ by pass \d+: \d+ records")
        self.assertRegex(status, r"leads young-0: .*\n +compaction waits: \w")
        passes = r'(?m)^stonelog_cluster_compaction_passes\S*aged-0"\S* [1-9]'
        until("the metrics count the pass", lambda: re.search(passes, self.node.get("/metrics")))

        self.assertEqual(self.admin.alter("aged", ("cleanup.policy", SET, "compact,delete")), 0)
        self.wait_for("aged", [])
        self.assertEqual([self.offsets(it) for it in ("young", "whole")], [everything] * 2)
        self.assertEqual(self.offsets("back"), LEFT + [21 + it for it in everything])

        waits = r"leads plain-0: .*\n +compaction waits: the new records wait for segment.ms"
        until("the newest records stay", lambda: re.search(waits, self.node.get("/status")))
        self.assertEqual(self.offsets("plain"), everything)
        self.assertEqual(self.admin.alter("plain", ("segment.ms", SET, "1000")), 0)
        self.wait_for("plain", LEFT)

    @also_without_journal
    @only_full
    def test_a_topic_stays_compacted_after_a_restore_and_after_repairs(self):
        def goes_on(start):
            self.assertEqual(self.admin.own("table"), SOON)
            self.append("table"), self.wait_for("table", [start + it for it in LEFT])

        backup = f"{self.cluster.home}/backup"
        self.fill("table", **SOON), self.wait_for("table", LEFT)
        before = self.cluster.values("table")
        self.command("backup", backup), self.node.stop(signal.SIGTERM)
        tool = os.path.join(os.path.dirname(STONELOGD), "stonelog-cluster")
        dumped = programs.lines(run(tool, "dump", self.node.data, "table-0"))
        self.assertEqual([int(line.split()[0]) for line in dumped], LEFT)
        shutil.rmtree(self.node.data), self.command("restore", backup), self.restart()
        self.assertEqual(self.cluster.values("table"), before)
        goes_on(21)

        # A repair turns the compaction of a partition off. The registry brings it back.
        self.node.rest(), self.node.stop(), self.spoil("table-0", b"<c 4>")
        accepted = ["--accept-loss", "--accept-old-values"]
        self.command("repair", "--apply", *accepted, "--next-offset", "table-0=42", code=1)
        self.restart(), goes_on(42)

    @also_without_journal
    def test_a_topic_that_the_registry_has_lost_comes_back_compacted(self):
        self.node.stop(), self.restart()
        self.admin = self.connect(self.node)
        self.fill("table", **SOON), self.wait_for("table", LEFT)
        self.node.stop(), self.spoil("stonelogd", b"topic/table")
        self.command("repair", "--apply", "--accept-loss", code=1), self.restart()
        self.assertIn("a lost topic is back", self.node.messages())
        self.assertEqual(self.admin.own("table"), SOON)
        self.append("table"), self.wait_for("table", [21 + it for it in LEFT])

    def test_status_shows_a_running_pass(self):
        self.fill("t", **SOON)
        for key in range(8):
            self.assertEqual(self.cluster.produce("t", [bytes(500_000)], key=b"%d" % key), [None])

        def runs():
            # Each new record starts a pass, which copies all survivors.
            self.append("t")
            pages = (time.sleep(0.005) or self.node.get("/status") for _ in range(50))
            return any(re.search(r"\n    compaction runs: \d\d? %\n", page) for page in pages)

        until("a pass runs", runs)


class Blocked(AdminCase):
    def start(self, values):
        """Each value has its own key. The last record replaces the first."""
        self.cluster.start(1, "--segment-bytes", str(4 << 20)), self.cluster.create("t")
        self.node = self.cluster.nodes[0]
        for number, value in enumerate([b"replaced", *values]):
            self.assertEqual(self.cluster.produce("t", [value], key=b"%d" % (number % len(values))), [None])

    def compact(self):
        edits = [(name, SET, value) for name, value in SOON.items()]
        until("the policy changes", lambda: self.connect(self.node).alter("t", *edits) == 0)

    def shows(self, line, gauge):
        status = lambda: run(STONELOGD, "status", "--server", self.node.address).stdout
        until(f"status has {line}", lambda: re.search(rf"leads t-0: .*\n    {line}", status()))
        metric = rf'(?m)^stonelog_cluster_compaction_blocked\S*"t-0"\S* {gauge}$'
        until(f"the metric is {gauge}", lambda: re.search(metric, self.node.get("/metrics")))

    def test_a_pass_waits_for_room_and_says_so(self):
        os.mkdir(data := f"{self.cluster.home}/n1")
        if run("mount", "-t", "tmpfs", "-o", "size=200m", "none", data).returncode != 0:
            self.assertIn("mounts", os.environ.get("STONELOG_MAY_SKIP", "mounts"), "run as root")
            self.skipTest("mounting a small disk needs root")
        self.addCleanup(subprocess.run, ["umount", "--lazy", data])
        values = [os.urandom(900_000) for _ in range(20)]
        self.start(values)
        # This leaves the reserve of 16 MiB free, and half of what the copy needs.
        (other := Path(data, "other")).write_bytes(bytes(shutil.disk_usage(data).free - (26 << 20)))
        self.compact()
        self.shows(r"COMPACTION IS BLOCKED: the disk has no room .* Free \d+ MiB\n", 1)
        self.assertEqual(self.cluster.produce("t", [b"last"], key=b"last"), [None])
        self.assertEqual(self.cluster.values("t"), [b"replaced", *values, b"last"])
        self.assertEqual(self.node.messages().count("compaction waits"), 1)
        other.unlink()
        self.shows("compacted below 22 by pass", 0)
        self.assertEqual(self.cluster.values("t"), [*values, b"last"])
