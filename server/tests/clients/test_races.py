"""Requests that meet other work: a deletion, a move, or a slow disk.

A test that delays syncs needs `strace`, and is skipped without it.
"""

import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from differential.records import batch
from harness import until
from placing import Placing, on_disk
from test_admin import new


def delete(admin, name):
    answer = admin.ask("DeleteTopics", 5, TopicNames=[name], TimeoutMs=60_000)
    return answer["Responses"][0]["ErrorCode"]


class Races(Placing):
    def begin(self, count):
        self.cluster.start(count)
        admin = self.connect(self.cluster.nodes[0])
        self.wait_for_level(admin)
        return self.cluster.nodes[0], admin

    def test_a_topic_that_is_deleted_during_its_creation_leaves_no_log(self):
        node, admin = self.begin(1)
        with ThreadPoolExecutor() as pool:
            topics = [new("large", 60), new("small"), new("smaller", 2, 1)]
            made = pool.submit(self.connect(node).create, *topics)
            until("the creation has begun", lambda: on_disk(node, "large"))
            self.assertEqual([delete(admin, "small"), delete(admin, "smaller")], [0, 0])
            self.assertEqual(made.result()["large"], 0)
        until("no log is left", lambda: not on_disk(node, "small*"))
        self.assertEqual(admin.create(new("small")), {"small": 0})
        self.assertEqual(self.cluster.produce("small", [b"x"]), [None])

    def test_a_compacted_partition_moves_without_a_warning(self):
        _, admin = self.begin(2)
        lists = [(partition, [1]) for partition in range(3)]
        topic = new("t", lists=lists, cleanup_policy="compact", max_compaction_lag_ms="100")
        self.assertEqual(admin.create(topic), {"t": 0})
        # Only after a second pass does the snapshot make the new copy look for old entries.
        for _ in range(2):
            for partition in range(3):
                self.cluster.produce("t", [b"x"] * 5, key=b"k", partition=partition)
            until("a pass ends", lambda: all(len(self.cluster.values("t", it)) == 1 for it in range(3)))
        for replicas in [2], [1]:
            self.assertEqual([admin.move("t", partition, replicas) for partition in range(3)], [0] * 3)
            until("it has moved", lambda: admin.is_still() and self.is_in_place(admin, "t", self.cluster.nodes))
        self.assertEqual(self.cluster.values("t"), [b"x"])
        for node in self.cluster.nodes:
            self.assertEqual([line for line in node.messages().splitlines() if "could not be" in line], [])

    def hold_syncs(self, node):
        """No sync of the node ends before the returned process does."""
        if not shutil.which("strace"):
            self.skipTest("needs strace")
        calls = "fsync,fdatasync"
        command = f"strace -f -o /dev/null -e trace={calls} -e inject={calls}:delay_enter=13s -p"
        tracer = subprocess.Popen([*command.split(), str(node.process.pid)], stderr=subprocess.PIPE)
        self.addCleanup(tracer.kill)
        if b"attached" not in tracer.stderr.readline():
            self.skipTest("may not trace a process")
        return tracer

    def test_requests_wait_for_a_slow_sync_as_long_as_they_allow(self):
        node, admin = self.begin(1)
        admin.create(*map(new, ["written", "trimmed", "grown", "deleted"]))
        for topic in "written", "trimmed":
            self.cluster.produce(topic, [b"x"])

        def ask(*api, **fields):
            return pool.submit(self.connect(node).ask, *api, TimeoutMs=60_000, **fields)

        tracer = self.hold_syncs(node)
        with ThreadPoolExecutor(6) as pool:
            grown = ask("CreatePartitions", 3, Topics=[{"Name": "grown", "Count": 2, "Assignments": None}])
            records = batch([(1, None, b"y", [])])
            data = [{"Name": "written", "PartitionData": [{"Index": 0, "Records": records}]}]
            written = ask("Produce", 9, Acks=-1, TopicData=data)
            front = [{"Name": "trimmed", "Partitions": [{"PartitionIndex": 0, "Offset": 1}]}]
            trimmed = ask("DeleteRecords", 2, Topics=front)
            deleted = pool.submit(delete, self.connect(node), "deleted")
            created = pool.submit(admin.create, new("created"))
            moved = pool.submit(self.connect(node).move, "written", 0, [1])
            # Longer than the ten seconds that a request without a timeout gets.
            time.sleep(11)
            tracer.kill()
        codes = [
            written.result()["Responses"][0]["PartitionResponses"][0]["ErrorCode"],
            trimmed.result()["Topics"][0]["Partitions"][0]["ErrorCode"],
            grown.result()["Results"][0]["ErrorCode"],
            deleted.result(),
            created.result()["created"],
            moved.result(),
        ]
        self.assertEqual(codes, [0] * 6)
        self.assertEqual(self.cluster.values("written"), [b"x", b"y"])
