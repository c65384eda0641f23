"""What the tests of placement share: where partitions are, by Metadata and on the disks."""

import collections
import glob
import os

from harness import STONELOGD, run, until
from test_admin import Admin, AdminCase


class Mover(Admin):
    def partitions(self, topic):
        """Empty while the node gives no answer."""
        answer = self.ask("Metadata", 13, Topics=[{"Name": topic}], AllowAutoTopicCreation=False)
        return answer["Topics"][0]["Partitions"] if "Topics" in answer else []

    def replicas(self, topic):
        return [it["ReplicaNodes"] for it in until(f"{topic} is listed", lambda: self.partitions(topic))]

    def move(self, topic, partition, replicas, **more):
        topics = [{"Name": topic, "Partitions": [{"PartitionIndex": partition, "Replicas": replicas}]}]
        answer = self.ask("AlterPartitionReassignments", 1, Topics=topics, **more)
        return answer["ErrorCode"] or answer["Responses"][0]["Partitions"][0]["ErrorCode"]

    def is_still(self):
        answer = self.ask("ListPartitionReassignments", 0, Topics=None)
        return answer.get("ErrorCode") == 0 and not answer["Topics"]


def on_disk(node, topic):
    paths = glob.glob(f"{node.data}/logs/{topic}-*")
    return {int(os.path.basename(path).split("~")[0].rsplit("-", 1)[1]) for path in paths}


class Placing(AdminCase):
    def connect(self, node):
        admin = Mover(node.address)
        self.addCleanup(admin.close)
        return admin

    def command(self, node, *words):
        return run(STONELOGD, *map(str, words), "--server", node.address)

    def join(self, *flags):
        """Starts one more node."""
        peers = ",".join(node.peer for node in self.cluster.nodes)
        node = self.cluster.add("--peers", peers, *flags)
        node.start()
        return node

    def is_in_place(self, admin, topic, nodes):
        """Whether all replicas are in sync, and these nodes have exactly their files."""
        partitions = admin.partitions(topic)
        listed = {(id, it["PartitionIndex"]) for it in partitions for id in it["ReplicaNodes"]}
        stored = {(node.id, partition) for node in nodes for partition in on_disk(node, topic)}
        is_whole = all(it["LeaderId"] > 0 and it["IsrNodes"] == it["ReplicaNodes"] for it in partitions)
        return partitions and is_whole and listed == stored

    def until_even(self, admin, topics, nodes):
        """Waits for three copies of each partition, and for shares that differ by at most two."""

        def is_even():
            lists = [it["ReplicaNodes"] for topic in topics for it in admin.partitions(topic)]
            shares = collections.Counter(id for ids in lists for id in ids)
            return (
                set(map(len, lists)) == {3}
                and set(shares) == {node.id for node in nodes}
                and max(shares.values()) - min(shares.values()) <= 2
                and admin.is_still()
                and all(self.is_in_place(admin, topic, nodes) for topic in topics)
                and shares
            )

        return until(f"{len(nodes)} nodes have even shares", is_even)
