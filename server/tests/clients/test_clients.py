"""Each client against one node and against three, with its default settings."""

import asyncio
import os
import unittest

import aiokafka
import kafka
from confluent_kafka import ConsumerGroupTopicPartitions, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import (
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewPartitions,
    NewTopic,
    ResourcePatternType,
    ResourceType,
)

from harness import PATIENCE, Cluster, refusal, run, until

CODECS = ["gzip", "snappy", "lz4", "zstd"]
TEXT = b"paid 42 " * 200


class Clients:
    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster()
        cls.addClassCleanup(cls.cluster.close)
        cls.cluster.start(cls.NODES)

    def test_kcat(self):
        kcat = ["kcat", "-b", self.cluster.servers]
        for codec in ["none", *CODECS]:
            sent = run(*kcat, "-P", "-t", "kcat", "-z", codec, "-K:", "-Ha=1", input=f"{codec}:{'x' * 500}\n")
            self.assertEqual(sent.returncode, 0, sent.stderr)
        read = run(*kcat, "-G", "billing", "kcat", "-o", "beginning", "-e", "-f", "%o %k %h %S\n").stdout
        self.assertEqual(read.splitlines(), [f"{n} {it} a=1 500" for n, it in enumerate(["none", *CODECS])])

    def test_librdkafka_keeps_every_part_of_a_record(self):
        headers = [("a", b"1"), ("a", b"2"), ("null", None), ("", b"")]
        for number, codec in enumerate(["none", *CODECS]):
            fields = {"key": b"k", "headers": headers, "timestamp": [50, 10, 70, 60, 90][number]}
            errors = self.cluster.produce("parts", [TEXT, None, b""], {"compression.type": codec}, **fields)
            self.assertEqual(errors, [None] * 3)
        read = self.cluster.read("parts")
        expected = [(b"k", value, headers) for value in [TEXT, None, b""] * 5]
        self.assertEqual([(it.key(), it.value(), it.headers()) for it in read], expected)
        self.assertEqual([it.timestamp()[1] for it in read[::3]], [50, 10, 70, 60, 90])
        consumer = self.cluster.consumer("times")
        at = lambda time: consumer.offsets_for_times([TopicPartition("parts", 0, time)], PATIENCE)[0].offset
        self.assertEqual([at(time) for time in [0, 51, 71, 91]], [0, 6, 12, -1])
        consumer.close()

    def test_librdkafka_administers_topics_and_groups(self):
        admin, topic = self.cluster.admin(), ConfigResource("topic", "managed")
        one = lambda futures: next(iter(futures.values()))
        configs = lambda: {
            name: it.value for name, it in one(admin.describe_configs([topic])).result().items()
        }
        self.cluster.create("managed", 2, **{"retention.bytes": "1000000"})
        self.assertIsNone(refusal(one(admin.create_partitions([NewPartitions("managed", 3)]))))
        self.assertEqual(self.cluster.produce("managed", [b"a", b"b", b"c"], partition=2), [None] * 3)
        self.assertEqual(
            one(admin.delete_records([TopicPartition("managed", 2, 1)])).result().low_watermark, 1
        )
        self.assertEqual(self.cluster.values("managed", 2), [b"b", b"c"])

        offsets = [ConsumerGroupTopicPartitions("audit", [TopicPartition("managed", 2, 2, "note")])]
        one(admin.alter_consumer_group_offsets(offsets)).result()
        listed = one(admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions("audit")])).result()
        self.assertEqual(
            [(it.partition, it.offset, it.metadata) for it in listed.topic_partitions], [(2, 2, "note")]
        )
        self.assertIn("audit", [group.group_id for group in admin.list_consumer_groups().result().valid])
        deleted = [refusal(one(admin.delete_consumer_groups(["audit"]))) for _ in range(2)]
        self.assertEqual(deleted, [None, "GROUP_ID_NOT_FOUND"])

        entry = ConfigEntry("retention.ms", "1", incremental_operation=AlterConfigOpType.SET)
        changed = ConfigResource("topic", "managed", incremental_configs=[entry])
        self.assertIsNone(refusal(one(admin.incremental_alter_configs([changed]))))
        self.assertEqual((configs()["retention.ms"], configs()["retention.bytes"]), ("1", "1000000"))
        until("retention has run", lambda: self.cluster.values("managed", 2) == [])
        self.assertIsNone(refusal(one(admin.delete_topics(["managed"]))))
        self.assertNotIn("managed", admin.list_topics().topics)
        is_left = lambda node: any("managed" in name for name in os.listdir(f"{node.data}/logs"))
        until("the files are gone", lambda: not any(map(is_left, self.cluster.nodes)))

    def test_librdkafka_is_told_what_is_left_out(self):
        admin = self.cluster.admin()
        wrong = {
            "INVALID_CONFIG": NewTopic("tiered", 1, config={"remote.storage.enable": "true"}),
            "INVALID_PARTITIONS": NewTopic("wide", 5000),
            "INVALID_REPLICATION_FACTOR": NewTopic("safe", 1, 4),
            "TOPIC_EXCEPTION": NewTopic("../up", 1),
        }
        for name, topic in wrong.items():
            self.assertEqual(refusal(admin.create_topics([topic])[topic.topic]), name)
        self.assertIsNone(refusal(admin.create_topics([NewTopic("trial", 1)], validate_only=True)["trial"]))
        self.assertFalse({"tiered", "wide", "safe", "trial"} & set(admin.list_topics().topics))
        everything = AclBindingFilter(
            ResourceType.ANY,
            None,
            ResourcePatternType.ANY,
            None,
            None,
            AclOperation.ANY,
            AclPermissionType.ANY,
        )
        # librdkafka ignores the error in the answer to DescribeAcls.
        self.assertEqual(refusal(admin.delete_acls([everything])[everything]), "SECURITY_DISABLED")
        self.assertEqual(refusal(admin.describe_user_scram_credentials()), "_UNSUPPORTED_FEATURE")

    def share(self, consumers, sizes):
        def is_shared():
            for consumer in consumers:
                consumer.poll(0.01)
            owned = [[it.partition for it in consumer.assignment()] for consumer in consumers]
            return sorted(map(len, owned)) == sizes and sorted(sum(owned, [])) == list(range(sum(sizes)))

        until(f"the consumers have {sizes} partitions", is_shared)

    def test_librdkafka_rebalances(self):
        for strategy in ["range", "cooperative-sticky"]:
            self.cluster.create(strategy, 6)
            revoked, consumers = [], []
            for sizes in [[6], [3, 3], [2, 2, 2]]:
                options = {"partition.assignment.strategy": strategy, "heartbeat.interval.ms": 200}
                consumers.append(self.cluster.consumer(strategy, options))
                consumers[-1].subscribe([strategy], on_revoke=lambda _, lost: revoked.extend(lost))
                self.share(consumers, sizes)
            self.assertEqual(len(revoked) >= 12, strategy == "range", revoked)
            admin = self.cluster.admin()
            self.assertEqual(len(admin.describe_consumer_groups([strategy])[strategy].result().members), 3)
            self.assertEqual(refusal(admin.delete_consumer_groups([strategy])[strategy]), "NON_EMPTY_GROUP")
            consumers.pop().close()
            self.share(consumers, [3, 3])
            for consumer in consumers:
                consumer.close()

    def test_librdkafka_restarts_a_static_member_without_a_rebalance(self):
        self.cluster.create("static", 2)
        revoked = []

        def member(name):
            consumer = self.cluster.consumer(
                "static", {"group.instance.id": name, "heartbeat.interval.ms": 200}
            )
            consumer.subscribe(["static"], on_revoke=lambda *_: revoked.append(name))
            return consumer

        members = {name: member(name) for name in "ab"}
        self.share(members.values(), [1, 1])
        for name, other in ["ab", "ba"]:
            revoked.clear()
            members.pop(name).close()
            members[name] = member(name)
            self.share(members.values(), [1, 1])
            self.assertNotIn(other, revoked)
        for consumer in members.values():
            consumer.close()

    def test_kafka_python(self):
        servers = {"bootstrap_servers": self.cluster.servers.split(",")}
        admin = kafka.KafkaAdminClient(**servers)
        admin.create_topics([kafka.admin.NewTopic("python", 1, 1)])
        for offset, codec in enumerate([None, *CODECS]):
            producer = kafka.KafkaProducer(**servers, compression_type=codec)
            self.assertEqual(producer.send("python", TEXT, b"k", [("a", b"1")]).get(PATIENCE).offset, offset)
            producer.close()
        for offsets in [range(3), range(3, 5)]:
            consumer = kafka.KafkaConsumer(
                "python",
                **servers,
                group_id="python",
                auto_offset_reset="earliest",
                consumer_timeout_ms=PATIENCE * 1000,
            )
            read = [(it.offset, it.key, it.value, it.headers) for _, it in zip(offsets, consumer)]
            self.assertEqual(read, [(offset, b"k", TEXT, [("a", b"1")]) for offset in offsets])
            consumer.commit()
            consumer.close()
        self.assertIn("python", admin.list_topics())
        admin.delete_topics(["python"])
        admin.close()

    def test_aiokafka(self):
        async def exchange():
            servers = {"bootstrap_servers": self.cluster.servers}
            for codec in [None, *CODECS]:
                options = {"compression_type": codec, "enable_idempotence": codec is not None}
                async with aiokafka.AIOKafkaProducer(**servers, **options) as producer:
                    await producer.send_and_wait("aio", TEXT)
            async with aiokafka.AIOKafkaConsumer(
                "aio", **servers, group_id="aio", auto_offset_reset="earliest"
            ) as it:
                read = [(await it.getone()).value for _ in range(5)]
                await it.commit()
                return read, await it.committed(aiokafka.TopicPartition("aio", 0))

        self.assertEqual(asyncio.run(asyncio.wait_for(exchange(), PATIENCE)), ([TEXT] * 5, 5))

    def test_kafkajs(self):
        script = os.path.join(os.path.dirname(__file__), "kafkajs.js")
        ended = run("node", script, self.cluster.servers)
        self.assertEqual(ended.returncode, 0, ended.stderr)


class OneNode(Clients, unittest.TestCase):
    NODES = 1


class ThreeNodes(Clients, unittest.TestCase):
    NODES = 3
