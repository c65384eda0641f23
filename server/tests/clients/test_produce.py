"""Real producers whose topic changes under them, or decides how their batches are stored."""

import json
import socket
import subprocess
import threading
import time
from pathlib import Path

from confluent_kafka import TIMESTAMP_LOG_APPEND_TIME, Producer, TopicPartition

import jvm
from harness import PATIENCE, Case, address, refusal, until


class Mute:
    """Stands between the clients and one node. When it is on, clients get no answer and no hang-up."""

    def __init__(self, node):
        self.node, self.address, self.is_on, self.sockets = node, address(), False, []
        self.start(self.accept, socket.create_server(("127.0.0.1", int(self.address.split(":")[1]))))

    def start(self, work, *arguments):
        def quietly():
            try:
                work(*arguments)
            except OSError:
                pass

        threading.Thread(target=quietly, daemon=True).start()

    def accept(self, listener):
        while near := listener.accept()[0]:
            self.sockets.append(near)
            far = socket.create_connection(("127.0.0.1", int(self.node.address.split(":")[1])))
            self.start(self.copy, near, far, lambda: True)
            self.start(self.copy, far, near, lambda: not self.is_on)

    def copy(self, source, sink, passes):
        while data := source.recv(1 << 16):
            if passes():
                sink.sendall(data)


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

    def test_the_java_producer_repeats_a_batch_that_many_others_have_overtaken(self):
        mutes = [Mute(self.cluster.add()) for _ in range(3)]
        for mute in mutes:
            peers = ",".join(node.peer for node in self.cluster.nodes)
            mute.node.flags += ["--advertise", mute.address, "--peers", peers]
            mute.node.start()
        [node.wait() for node in self.cluster.nodes]
        self.cluster.create("orders")
        config = Path(self.cluster.home, "producer.properties")
        config.write_text(
            "enable.idempotence=true\nretries=99999\nmetadata.max.age.ms=200\n"
            f"request.timeout.ms=6000\ndelivery.timeout.ms={PATIENCE * 500}\n"
        )
        flags = ["--bootstrap-server", ",".join(it.address for it in mutes), "--command-config", config]
        flags += ["--topic", "orders", "--throughput", 50, "--max-messages", 400]
        command = jvm.java("org.apache.kafka.tools.VerifiableProducer", *flags, log="error")
        producer = subprocess.Popen(command, stdout=subprocess.PIPE)
        self.addCleanup(lambda: (producer.kill(), producer.wait()))
        events = (it for it in map(json.loads, producer.stdout) if it["name"].startswith("producer_send"))
        first, admin = [next(events) for _ in range(10)], self.cluster.admin()
        leader = mutes[admin.list_topics("orders").topics["orders"].partitions[0].leader - 1]
        leader.is_on = True
        time.sleep(0.5)
        leader.node.fail()
        offsets = {it["value"]: it.get("offset") for it in [*first, *events]}
        self.assertEqual(offsets, {str(number): number for number in range(400)})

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
