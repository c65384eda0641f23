"""What the coordinator keeps across restarts, and how a group finds new partitions."""

import signal
import time

from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewPartitions
from kafka import KafkaConsumer

from differential.wire import Connection
from harness import Case, refusal, run, until, STONELOGD


class Groups(Case):
    def ask(self, api, version, **request):
        connection = Connection(self.cluster.nodes[0].address)
        try:
            return connection.ask(api, version, **request)
        finally:
            connection.close()

    def committed(self):
        def attempt():
            (group,) = self.ask("OffsetFetch", 9, Groups=[{"GroupId": "g", "Topics": None}])["Groups"]
            return not group["ErrorCode"] and group["Topics"][0]["Partitions"][0]

        found = until("the coordinator answers", attempt)
        return found["CommittedOffset"], found["CommittedLeaderEpoch"]

    def test_a_commit_keeps_its_leader_epoch_until_a_recovery(self):
        self.cluster.start(1)
        self.cluster.create("t")
        self.cluster.produce("t", [b"a", b"b"])
        (node,) = self.cluster.nodes
        topics = [{"Name": "t", "Partitions": [{"CommittedOffset": 1, "CommittedLeaderEpoch": 7}]}]
        commit = lambda: self.ask("OffsetCommit", 9, GroupId="g", Topics=topics)["Topics"][0]["Partitions"][0]
        until("the commit succeeds", lambda: not commit()["ErrorCode"])
        node.stop(), node.start(), node.wait()
        self.assertEqual(self.committed(), (1, 7))

        node.stop(signal.SIGTERM)
        alone = run(STONELOGD, "start-alone", "--data", node.data)
        self.assertEqual(alone.returncode, 0, alone.stderr)
        node.start(), node.wait()
        self.assertEqual(self.committed(), (1, -1))

    def test_librdkafka_reads_a_partition_whose_offset_it_asks_of_a_deposed_coordinator(self):
        self.cluster.start(3)
        self.cluster.create("t")
        self.cluster.produce("t", [b"read", b"unread"])
        consumer = self.cluster.consumer("g", {"enable.auto.commit": False})
        self.addCleanup(consumer.close)
        consumer.commit(offsets=[TopicPartition("t", 0, 1)], asynchronous=False)

        def coordinators(nodes):
            return [node for node in nodes if "leads stonelogd:" in node.get("/status")]

        old = until("a node coordinates", lambda: coordinators(self.cluster.nodes))[0]
        old.process.send_signal(signal.SIGSTOP)
        until("another one does", lambda: coordinators(node for node in self.cluster.nodes if node is not old))
        consumer.assign([TopicPartition("t", 0)])
        # The request goes out in the background.
        time.sleep(0.5)
        old.process.send_signal(signal.SIGCONT)
        self.assertEqual(until("it reads", lambda: consumer.poll(0.1)).value(), b"unread")

    def test_a_topic_grows_after_its_static_leader_has_restarted(self):
        self.cluster.start(1)
        self.cluster.create("t")
        # This client looks for new partitions only if it is told that it leads.
        options = {"group_id": "g", "group_instance_id": "one", "auto_offset_reset": "earliest"}
        options |= {"bootstrap_servers": self.cluster.servers, "metadata_max_age_ms": 500}
        for api_version in [(2, 3), None]:
            first = KafkaConsumer("t", api_version=api_version, **options)
            until("it leads", lambda: first.poll(100) is not None and first.assignment())
            first.close()
            second = KafkaConsumer("t", api_version=api_version, **options)
            self.addCleanup(second.close)
            count = len(until("it is back", lambda: second.poll(100) is not None and second.assignment()))
            admin = self.cluster.admin()
            self.assertIsNone(refusal(admin.create_partitions([NewPartitions("t", count + 1)])["t"]))
            self.cluster.produce("t", [b"new"], partition=count)
            # This client can lose a join that ends between two polls.
            until("it reads on", lambda: any(it.partition == count for it in second.poll(30_000)))
            second.close()
