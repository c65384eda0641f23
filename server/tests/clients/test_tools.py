"""Apache Kafka's command-line tools. Each script in its folder bin/ only starts one of these classes."""

import contextlib
import json
import re

from confluent_kafka import TopicPartition

import programs
from differential.wire import Connection
from harness import PATIENCE, Case, until

CLASSES = {
    "topics": "org.apache.kafka.tools.TopicCommand",
    "configs": "org.apache.kafka.tools.ConfigCommand",
    "consumer-groups": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
    "get-offsets": "org.apache.kafka.tools.GetOffsetShell",
    "delete-records": "org.apache.kafka.tools.DeleteRecordsCommand",
    "log-dirs": "org.apache.kafka.tools.LogDirsCommand",
}


class Tools(Case):
    def attempt(self, command):
        tool, *arguments = command.split()
        return programs.main(CLASSES[tool], "--bootstrap-server", self.cluster.servers, *arguments)

    def kafka(self, command):
        """Some tools print their errors, and still exit with 0."""
        output = "\n".join(programs.lines(self.attempt(command)))
        self.assertNotRegex(output, "Error|Exception|error:", command)
        return output

    def table(self, command, *columns):
        """Some columns of the table that a command prints."""
        rows = [line.split() for line in self.kafka(command).splitlines() if line.strip()]
        head, *rows = rows[[row[0] for row in rows].index("GROUP") :]
        return sorted(tuple(row[head.index(it)] for it in columns) for row in rows)

    def topics(self):
        create = f"topics --create --topic t --partitions 2 --replication-factor {len(self.all)}"
        self.assertIn("Created topic t.", self.kafka(f"{create} --config retention.ms=86400000"))
        again = self.attempt(create)
        self.assertEqual((again.returncode, "already exists" in again.stdout), (1, True), again.stdout)
        self.kafka(f"{create} --if-not-exists"), self.kafka("topics --alter --topic t --partitions 3")
        self.assertEqual(self.kafka("topics --list"), "t")

        def is_settled():
            self.described = self.kafka("topics --describe --topic t")
            rows = re.findall(r"Leader: (\S+)\s+Replicas: (\S+)\s+Isr: (\S*)", self.described)
            rows = [[set(ids.split(",")) for ids in row] for row in rows]
            return [(leader <= self.live, *rest) for leader, *rest in rows] == [
                (True, self.all, self.live)
            ] * 3

        until("each partition has a leader, and the live nodes in sync", is_settled)
        head = rf"TopicId: (\S{{22}})\s+PartitionCount: 3\s+ReplicationFactor: {len(self.all)}\s+Configs: .*"
        self.assertRegex(self.described, head + "retention.ms=86400000")
        by_id = self.kafka(f"topics --describe --topic-id={re.search(head, self.described)[1]}")
        self.assertRegex(by_id, r"Topic: t\s+" + head)
        if self.live != self.all:
            self.assertEqual(
                self.kafka("topics --describe --under-replicated-partitions").count("Topic: t"), 3
            )

    def configs(self):
        topic = "configs --entity-type topics --entity-name t"
        changed = self.kafka(f"{topic} --alter --add-config retention.bytes=5000000,max.message.bytes=200000")
        self.assertIn("Completed updating config for topic t.", changed)
        self.kafka(f"{topic} --alter --delete-config retention.ms")
        own = re.findall(r"(?m)^\s+(\S+) sensitive", self.kafka(f"{topic} --describe"))
        self.assertCountEqual(own, ["retention.bytes=5000000", "max.message.bytes=200000"])
        self.assertIn(" cleanup.policy=delete ", self.kafka(f"{topic} --describe --all"))
        refused = self.attempt(f"{topic} --alter --add-config no.such.config=1")
        self.assertEqual((refused.returncode, "no.such.config" in refused.stderr), (1, True), refused.stderr)
        brokers = self.kafka("configs --entity-type brokers --describe --all")
        addresses = [node.address for node in self.cluster.nodes if str(node.id) in self.live]
        self.assertCountEqual(re.findall(r"\n\s+advertised.listeners=PLAINTEXT://(\S+)", brokers), addresses)
        self.assertNotIn("sensitive", self.kafka("configs --entity-type brokers --describe"))

    def records(self):
        for stamp in (1000, 5000, 3000, 2000):
            self.assertEqual(self.cluster.produce("t", [b"v" * 1000], partition=1, timestamp=stamp), [None])
        self.assertEqual(self.kafka("get-offsets --topic t").split(), ["t:0:0", "t:1:4", "t:2:0"])
        for time, offset in {"earliest": 0, "max-timestamp": 1, "4000": 1}.items():
            self.assertEqual(self.kafka(f"get-offsets --topic-partitions t:1 --time {time}"), f"t:1:{offset}")
        with open(path := f"{self.cluster.home}/delete.json", "w") as file:
            json.dump({"version": 1, "partitions": [{"topic": "t", "partition": 1, "offset": 1}]}, file)
        self.assertRegex(self.kafka(f"delete-records --offset-json-file {path}"), r"t-1\s+low_watermark: 1")
        self.assertEqual(self.kafka("get-offsets --topic-partitions t:1 --time earliest"), "t:1:1")

        def sizes():
            brokers = json.loads(self.kafka("log-dirs --describe --topic-list t").splitlines()[-1])["brokers"]
            self.assertEqual({str(it["broker"]) for it in brokers}, self.live)
            directories = [directory for it in brokers for directory in it["logDirs"]]
            self.assertEqual([it["error"] for it in directories], [None] * len(self.live))
            return [{it["partition"]: it["size"] for it in each["partitions"]} for each in directories]

        def has_records(node):
            return set(node) == {"t-0", "t-1", "t-2"} and node["t-1"] >= 3000

        until("each node shows the size of the records", lambda: all(map(has_records, sizes())))

    def groups(self):
        group, consumer = (
            "consumer-groups --group g",
            self.cluster.consumer("g", {"enable.auto.commit": False}),
        )
        self.addCleanup(consumer.close)
        consumer.subscribe(["t"])
        self.assertEqual(consumer.poll(PATIENCE).offset(), 1)
        consumer.commit(offsets=[TopicPartition("t", 1, 2)], asynchronous=False)
        self.assertEqual(self.kafka("consumer-groups --list"), "g")
        self.assertEqual(
            self.table("consumer-groups --list --state stable", "GROUP", "STATE"), [("g", "Stable")]
        )
        columns = "PARTITION", "CURRENT-OFFSET", "LOG-END-OFFSET", "LAG", "HOST", "CLIENT-ID"
        self.assertIn(
            ("1", "2", "4", "2", "/127.0.0.1", "rdkafka"), self.table(f"{group} --describe", *columns)
        )
        self.assertEqual(self.table(f"{group} --describe --members", "#PARTITIONS"), [("3",)])
        self.assertRegex(self.kafka(f"{group} --describe --state"), r"range\s+Stable\s+1")
        self.assertIn("GroupNotEmptyException", self.attempt(f"{group} --delete").stdout)
        self.assertIn("subscribed", self.attempt(f"{group} --delete-offsets --topic t:1").stdout)
        consumer.close()

        for how, offset in {"--to-earliest": "1", "--to-latest": "4", "--shift-by -1": "3"}.items():
            reset = f"{group} --reset-offsets --topic t:1 {how} --execute"
            self.assertEqual(self.table(reset, "PARTITION", "NEW-OFFSET"), [("1", offset)])
        self.kafka(f"{group} --reset-offsets --topic t:0 --to-earliest --execute")
        self.assertEqual(self.table(f"{group} --describe", *columns[:2]), [("0", "0"), ("1", "3")])
        self.assertIn("Successful", self.kafka(f"{group} --delete-offsets --topic t:1"))
        self.assertEqual(self.table(f"{group} --describe", *columns[:2]), [("0", "0")])
        self.assertIn("was successful", self.kafka(f"{group} --delete"))
        self.assertEqual(self.kafka("consumer-groups --list"), "")
        self.assertIn("GroupIdNotFoundException", self.attempt(f"{group} --describe").stdout)

    def use_all(self, dead=None):
        self.all = {str(node.id) for node in self.cluster.nodes}
        self.live = {str(node.id) for node in self.cluster.nodes if node is not dead}
        self.topics(), self.configs(), self.records(), self.groups()
        self.kafka("topics --delete --topic t")
        self.assertEqual(self.kafka("topics --list"), "")

    def test_one_node(self):
        self.cluster.start(1), self.use_all()

    def test_three_nodes(self):
        self.cluster.start(3), self.use_all()

    def test_three_nodes_without_their_controller(self):
        self.cluster.start(3), self.cluster.create("old", 3)
        for partition in range(3):
            self.assertEqual(self.cluster.produce("old", [b"v"], partition=partition), [None])
        self.kafka("consumer-groups --group old --reset-offsets --topic old --to-earliest --execute")
        admin = self.cluster.admin()
        dead = self.cluster.nodes[
            until("a node leads", lambda: max(admin.list_topics().controller_id, 0)) - 1
        ]
        dead.fail()
        # Metadata still lists the node. The tools must get by until it does not.
        self.assertEqual(self.kafka("get-offsets --topic old").split(), ["old:0:1", "old:1:1", "old:2:1"])
        self.assertEqual(self.table("consumer-groups --group old --describe", "LAG"), [("1",)] * 3)
        self.kafka("consumer-groups --group old --delete"), self.kafka("topics --delete --topic old")

        def has_forgotten(node):
            with contextlib.closing(Connection(node.address)) as connection:
                answer = connection.ask("DescribeCluster", 1)
            return answer["ErrorCode"] == 0 and dead.id not in [it["BrokerId"] for it in answer["Brokers"]]

        # Each node counts the silence by itself, and a tool can ask any of them.
        others = [node for node in self.cluster.nodes if node is not dead]
        until("both other nodes forget the node", lambda: all(map(has_forgotten, others)))
        self.use_all(dead)
