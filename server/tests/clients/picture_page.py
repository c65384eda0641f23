"""Makes the picture of the page for docs/server/GUIDE.md, from three real nodes:

    server/tests/clients/run picture_page

It has no `test` in its name, so that the other tests run without it.
"""

import json
import math
import pathlib
import random
import time

from confluent_kafka import Producer, TopicPartition

from harness import PATIENCE
from viewing import Viewing, commit

PICTURE = pathlib.Path(__file__).resolve().parents[3] / "docs/server/page.png"
# The partitions of each topic, and the records that each gets in a second.
TOPICS = {"clicks": (18, 40), "orders": (12, 9), "payments": (6, 7), "stock": (4, 3)}
# The topic of each group, and for how many seconds it is behind as time goes by.
GROUPS = {
    "analytics": ("clicks", lambda second: second / 5),
    "billing": ("payments", lambda second: 2 + math.sin(second / 4) * 1.5),
    "search": ("stock", lambda second: max(0, min(second, 25 - second / 2))),
    "shipping": ("orders", lambda second: 0),
}
SECONDS = 60


class Picture(Viewing):
    def test_three_nodes_under_load(self):
        self.cluster.start(3)
        for topic, (partitions, _) in TOPICS.items():
            self.cluster.create(topic, partitions)
        for group, (topic, _) in GROUPS.items():
            commit(self.cluster, group, topic, [0] * TOPICS[topic][0])
        producer, members = Producer(self.cluster.config()), {}
        for group, (topic, _) in GROUPS.items():
            members[group] = self.cluster.consumer(group, {"enable.auto.commit": False})
            self.addCleanup(members[group].close)
            members[group].subscribe([topic])
            while not members[group].assignment():
                members[group].poll(0.1)
        self.visit(self.cluster.nodes[0])
        for second in range(1, SECONDS + 1):
            next_second = time.monotonic() + 1
            for topic, (partitions, rate) in TOPICS.items():
                for number in range(partitions * rate):
                    value = json.dumps({"id": number, "trace": random.randbytes(100).hex()})
                    producer.produce(topic, value, partition=number % partitions)
            producer.flush(PATIENCE)
            for group, (topic, behind) in GROUPS.items():
                partitions, rate = TOPICS[topic]
                offset = max(0, int((second - behind(second)) * rate))
                members[group].commit(offsets=[TopicPartition(topic, it, offset) for it in range(partitions)])
            time.sleep(max(0, next_second - time.monotonic()))
        self.tab.until("#headline", ["Nothing is wrong"])
        self.tab.photograph(PICTURE)
