"""How much disk space topics take. STONELOG_FULL=1 makes the sizes five times as large."""

import os
import subprocess

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource

from harness import PATIENCE, Case, until

SCALE = 5 if os.environ.get("STONELOG_FULL") == "1" else 1
MB = 1_000_000
RECORD = os.urandom(100_000)


class Space(Case):
    def used(self):
        """Includes the space that files have reserved. A file can vanish while du runs."""
        du = subprocess.run(["du", "-sB1", self.cluster.nodes[0].data + "/logs"], capture_output=True)
        return int(du.stdout.split()[0])

    def write(self, partitions, size, watch=lambda: None):
        producer, errors = Producer(self.cluster.config({"enable.idempotence": True})), []
        for number in range(size // len(RECORD)):
            done = lambda error, _: error and errors.append(error)
            producer.produce("orders", RECORD, partition=number % partitions, on_delivery=done)
            if number % 200 == 199:
                self.assertEqual(producer.flush(PATIENCE), 0)
                watch()
        self.assertEqual((producer.flush(PATIENCE), errors), (0, []))

    def kept(self):
        consumer = self.cluster.consumer("reader")
        first, end = consumer.get_watermark_offsets(TopicPartition("orders", 0), PATIENCE)
        consumer.close()
        return (end - first) * len(RECORD)

    def test_retention_bytes_is_the_least_that_stays(self):
        limit = 4 * SCALE * MB
        self.cluster.start(1)
        self.cluster.create("orders", **{"retention.bytes": str(limit)})
        self.write(1, 10 * limit)
        until("old records are deleted", lambda: self.kept() <= 1.5 * limit)
        self.assertGreaterEqual(self.kept(), limit)

    def test_partitions_with_a_limit_stay_small_under_load(self):
        partitions, seen = 2 * SCALE, []
        self.cluster.start(1)
        self.cluster.create("orders", partitions, **{"retention.bytes": str(10 * MB)})
        self.write(partitions, partitions * 70 * MB, lambda: seen.append(self.used()))
        self.assertLess(max(seen), partitions * 45 * MB)

    def test_expired_records_leave_the_disk(self):
        self.cluster.start(1)
        self.cluster.create("orders", 4, **{"retention.ms": "5000"})
        self.write(4, 30 * SCALE * MB)
        until("the space is free", lambda: self.used() < 6 * MB)

    def test_deleted_records_leave_the_active_segment(self):
        self.cluster.start(1)
        self.cluster.create("orders")
        self.write(1, 20 * MB)
        self.cluster.produce("orders", [b"stays"])
        admin = self.cluster.admin()
        (deleted,) = admin.delete_records([TopicPartition("orders", 0, 200)]).values()
        deleted.result(PATIENCE)
        until("the space is free", lambda: self.used() < 6 * MB)
        self.assertEqual(self.cluster.values("orders"), [b"stays"])

    def test_a_new_size_limit_frees_the_active_segment(self):
        self.cluster.start(1)
        self.cluster.create("orders")
        self.write(1, 40 * MB)
        limit = ConfigEntry("retention.bytes", str(2 * MB), incremental_operation=AlterConfigOpType.SET)
        admin, topic = self.cluster.admin(), ConfigResource("topic", "orders", incremental_configs=[limit])
        admin.incremental_alter_configs([topic])[topic].result(PATIENCE)
        until("the space is free", lambda: self.used() < 15 * MB)
        self.assertGreaterEqual(self.kept(), 2 * MB - len(RECORD))

    def test_many_partitions_take_little_more_than_their_records(self):
        partitions = 20 * SCALE
        size = partitions * 2 * SCALE * MB
        self.cluster.start(1)
        self.cluster.create("orders", partitions)
        self.write(partitions, size)
        until("idle logs return their space", lambda: self.used() < 1.4 * size + 5 * MB / SCALE)
