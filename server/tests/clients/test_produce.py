"""Real producers whose topic changes under them, or decides how their batches are stored."""

import time

from confluent_kafka import TIMESTAMP_LOG_APPEND_TIME, Producer, TopicPartition
from harness import PATIENCE, Case, refusal, until


class Produce(Case):
    def test_a_running_producer_follows_its_topic_from_6_to_2_partitions(self):
        self.cluster.start(3)
        self.cluster.create("orders", 6)
        options = {"enable.idempotence": True, "message.timeout.ms": PATIENCE * 500}
        options["allow.auto.create.topics"] = False
        producer, admin = Producer(self.cluster.config(options)), self.cluster.admin()
        values = [b"%02d" % number for number in range(60)]

        def send_all():
            errors = []
            for value in values:
                producer.produce("orders", value, value, on_delivery=lambda error, _: errors.append(error))
            producer.flush(PATIENCE)
            self.assertEqual([error and error.name() for error in errors], [None] * len(values))

        send_all()
        self.assertIsNone(refusal(admin.delete_topics(["orders"])["orders"]))
        self.cluster.create("orders", 2)
        # As with Kafka, the producer must have heard of the change. Until then it picks old partitions.
        until("it has heard", lambda: len(producer.list_topics("orders").topics["orders"].partitions) == 2)
        send_all()
        found = [self.cluster.values("orders", partition) for partition in (0, 1)]
        self.assertEqual(sorted(found[0] + found[1]), values)

    def test_consumers_read_what_the_server_has_compressed_and_stamped(self):
        self.cluster.start(1)
        values, codecs = [b"paid " * 30_000, b"", None], ["gzip", "snappy", "lz4", "zstd"]
        for target, source in zip(["uncompressed", *codecs], [*codecs, "none"]):
            configs = {"compression.type": target, "message.timestamp.type": "LogAppendTime"}
            self.cluster.create(target, **configs)
            before = int(time.time() * 1000)
            errors = self.cluster.produce(target, values, {"compression.type": source}, timestamp=5)
            self.assertEqual(errors, [None] * 3)
            messages = self.cluster.read(target)
            self.assertEqual([message.value() for message in messages], values)
            for kind, millis in (message.timestamp() for message in messages):
                self.assertEqual(kind, TIMESTAMP_LOG_APPEND_TIME)
                self.assertTrue(before <= millis <= time.time() * 1000)
            consumer = self.cluster.consumer("reader")
            found = consumer.offsets_for_times([TopicPartition(target, 0, before)], PATIENCE)
            consumer.close()
            self.assertEqual(found[0].offset, 0)
