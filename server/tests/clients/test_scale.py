"""A cluster grows from three nodes to seven, and shrinks to four, while random nodes are killed.

It has the clients and the checks of the chaos test. CHAOS_SEED sets the order of the kills.

In the end, the nodes must hold even shares, and about three copies together.
"""

import os
import random
import subprocess
import threading
import time
from pathlib import Path
from unittest import mock

from confluent_kafka import TopicPartition

import test_chaos
from harness import STONELOGD, until
from placing import Placing
from processing import only_full
from test_chaos import TOPIC, History

PARTITIONS, BALLAST = 12, "ballast"
# The values in each partition of the ballast, which makes moves last.
VALUES = [os.urandom(50_000).replace(b"\0", b"1") for _ in range(60)]
FLAGS = ["--default-replication-factor", "3", "--segment-bytes", "262144", "--move-rate", "1000000"]
# The time limit of one change of the members, with its kills.
STAGE_SECONDS = 600


@only_full
@mock.patch.object(test_chaos, "PARTITIONS", PARTITIONS)
class Scale(Placing, test_chaos.Chaos):
    test_chaos = test_chaos_with_java = None

    def kill_until(self, what, is_done):
        """Kills and starts one node after the other. A leaving node is a victim too."""
        end = time.monotonic() + STAGE_SECONDS
        while True:
            time.sleep(self.dice.uniform(1, 4))
            victim = self.dice.choice(self.nodes)
            victim.fail()
            time.sleep(self.dice.uniform(0.2, 3))
            victim.recover()
            self.kills += 1
            # A node that has been removed never gets healthy.
            until(f"node {victim.id} is back", lambda: victim.get("/health") or not self.is_member(victim))
            if is_done():
                return print(f"\n{what}, after {self.kills} kills", end=" ", flush=True)
            self.assertLess(time.monotonic(), end, f"it never happened that {what}:\n{self.status()}")

    def status(self):
        return self.command(self.anchor, "status").stdout

    def is_member(self, node):
        members = self.anchor.get("/members")
        return not members or node.peer in members

    def has_share(self, node):
        partitions = [it for topic in (TOPIC, BALLAST) for it in self.admin.partitions(topic)]
        return (
            sum(node.id in it["IsrNodes"] for it in partitions) >= 2 * PARTITIONS * 3 // len(self.nodes) - 2
        )

    def grow(self, count):
        new = [self.join(*FLAGS) for _ in range(count)]
        [node.wait() for node in new]
        self.nodes += new
        self.kill_until(f"{len(self.nodes)} nodes have a share", lambda: all(map(self.has_share, new)))

    def shrink(self, node):
        def remove():
            command = [STONELOGD, "remove", str(node.id), "--server", self.anchor.address]
            self.removal = subprocess.Popen(
                command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
            )

        def is_removed():
            if self.removal.poll() is None:
                return False
            # A kill ends the command, so the operator repeats it.
            if self.removal.returncode and "no such member" not in self.removal.stdout.read():
                return remove()
            return True

        remove()
        self.addCleanup(lambda: (self.removal.kill(), self.removal.wait()))
        self.kill_until(f"node {node.id} is removed", is_removed)
        node.stop(), self.nodes.remove(node)

    def copies(self):
        """How often all disks have the ballast. Reserved space has only zeros, and the ballast has none."""
        files = [it for node in self.nodes for it in Path(node.data).glob(f"logs/{BALLAST}-*/*")]
        stored = sum(len(data) - data.count(0) for data in map(Path.read_bytes, files))
        return stored / PARTITIONS / sum(map(len, VALUES))

    def settle(self):
        shares, copies = self.until_even(self.admin, [TOPIC, BALLAST], self.nodes), self.copies()
        print(f"\nreplicas {dict(sorted(shares.items()))}, {copies:.2f} copies", end=" ", flush=True)
        self.assertAlmostEqual(copies, 3, delta=0.1)

    def prepare(self):
        self.cluster.start(3, *FLAGS)
        self.nodes, self.anchor = list(self.cluster.nodes), self.cluster.nodes[2]
        self.admin = self.connect(self.anchor)
        self.cluster.create(TOPIC, PARTITIONS), self.cluster.create(BALLAST, PARTITIONS)
        for partition in range(PARTITIONS):
            self.assertEqual(set(self.cluster.produce(BALLAST, VALUES, partition=partition)), {None})
        starter = self.cluster.consumer("chaos")
        starter.commit(offsets=[TopicPartition(TOPIC, it, 0) for it in range(PARTITIONS)], asynchronous=False)
        starter.close()
        self.settle()

    def test_three_nodes_grow_to_seven_and_shrink_to_four(self):
        seed = int(os.environ.get("CHAOS_SEED") or random.randrange(10**6))
        print(f"seed {seed}", end=" ", flush=True)
        self.dice, self.history, self.kills = random.Random(seed), History(), 0
        self.prepare()
        self.stop_producing, self.stop_consuming = threading.Event(), threading.Event()
        producers, consumers = self.start_librdkafka()
        try:
            self.grow(1), self.grow(3), self.settle()
            for id in 1, 5, 2:
                self.shrink(self.cluster.nodes[id - 1])
            self.settle()
            self.stop_producing.set()
            self.assertTrue(all(it.is_alive() for it in consumers), self.history.wrong[:10])
            [it.join() for it in producers]
            logs = [self.cluster.values(TOPIC, partition) for partition in range(PARTITIONS)]
            self.wait_for_group(list(map(len, logs)))
        finally:
            self.stop_producing.set(), self.stop_consuming.set()
            print(f"\n{len(self.history.acknowledged)} records", end=" ", flush=True)
        [it.join() for it in consumers]
        self.assertEqual(self.history.faults_against(logs)[:10], [])
        self.assertEqual(len(self.history.acknowledged), sum(map(len, logs)))
        self.assertTrue(all(self.cluster.values(BALLAST, it) == VALUES for it in range(PARTITIONS)))
