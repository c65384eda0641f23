"""Clients, groups, topics and restarts come and go. Threads, handles, memory and files must level off.

Two of the three nodes restart under load. The test runs for half an hour, or for SOAK_SECONDS.
"""

import contextlib
import itertools
import os
import re
import signal
import statistics
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic

from harness import PATIENCE, Case, refusal, until
from processing import only_full

SECONDS = int(os.environ.get("SOAK_SECONDS", "1800"))
STEADY = [f"steady-{number}" for number in range(60)]
# From the second quarter of the run to the last, a median may rise by a fifth, and by this much.
NOISE = {"threads": 20, "handles": 50, "MiB": 20, "files": 50}
MOST_THREADS = 200


def usage(node):
    process = Path(f"/proc/{node.process.pid}")
    status = dict(re.findall(r"(\w+):\s+(\d+)", (process / "status").read_text()))
    return {
        "threads": int(status["Threads"]),
        "handles": len(list((process / "fd").iterdir())),
        "MiB": int(status["RssAnon"]) // 1024,
        "files": sum(len(folders) + len(files) for _, folders, files in os.walk(node.data)),
    }


def growing(samples):
    """The earlier and the later median of each figure that has not levelled off."""
    quarter = len(samples) // 4
    parts = samples[quarter : 2 * quarter], samples[-quarter:]
    medians = {name: [statistics.median(it[name] for it in part) for part in parts] for name in NOISE}
    return {
        name: (early, late) for name, (early, late) in medians.items() if late > early * 1.2 + NOISE[name]
    }


class Soak(Case):
    def load(self, stop):
        producer, value = Producer(self.cluster.config({"enable.idempotence": True})), os.urandom(4000)
        while not stop.wait(0.1):
            with contextlib.suppress(BufferError):
                for topic in STEADY:
                    producer.produce(topic, value)
            producer.poll(0)

    def use_and_delete(self, name):
        admin, topics = self.cluster.admin(), [f"{name}-{number}" for number in range(20)]

        def must(call, arguments, *harmless):
            until(call, lambda: {refusal(it) for it in call(arguments).values()} <= {None, *harmless})

        must(admin.create_topics, [NewTopic(topic, 1) for topic in topics], "TOPIC_ALREADY_EXISTS")
        producer = Producer(self.cluster.config({"enable.idempotence": True}))
        for topic in topics:
            producer.produce(topic, topic)
        self.assertEqual(producer.flush(PATIENCE), 0)
        consumer, left = self.cluster.consumer(name), {topic.encode() for topic in topics}
        consumer.subscribe(topics)
        until(
            "all is read",
            lambda: left.difference_update(it.value() for it in consumer.consume(20, 1)) or not left,
        )
        consumer.close()
        must(admin.delete_topics, topics, "UNKNOWN_TOPIC_OR_PART")

    def churn(self):
        """Returns the samples of each node. The first node never restarts, so a leak adds up there."""
        nodes, end = self.cluster.nodes, time.monotonic() + SECONDS
        samples = {node.id: [] for node in nodes}
        for number in itertools.takewhile(lambda _: time.monotonic() < end, itertools.count(1)):
            self.use_and_delete(f"round-{number}")
            for node in nodes:
                samples[node.id].append(usage(node))
            if number % 10 == 0:
                print(f"round {number}:", *(it[-1] for it in samples.values()), sep="\n  ", flush=True)
                node = nodes[1 + number // 10 % 2]
                node.stop(signal.SIGKILL if number % 3 else signal.SIGTERM)
                time.sleep(10)
                node.start()
                node.wait()
        return samples

    @only_full
    def test_everything_levels_off(self):
        self.cluster.start(3, "--segment-bytes", "1000000")
        for topic in STEADY:
            self.cluster.create(topic, **{"retention.ms": "5000"})
        stop = threading.Event()
        with ThreadPoolExecutor() as pool:
            load = pool.submit(self.load, stop)
            try:
                samples = self.churn()
            finally:
                stop.set()
            load.result()
        for node, own in samples.items():
            self.assertEqual(growing(own), {}, f"node {node}")
            self.assertLess(statistics.median(it["threads"] for it in own), MOST_THREADS, f"node {node}")

    def test_a_steady_rise_is_noticed(self):
        samples = [dict.fromkeys(NOISE, 100) | {"MiB": 100 + number} for number in range(100)]
        self.assertEqual(growing(samples), {"MiB": (137, 187)})
