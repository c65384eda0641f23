"""Topics, configs and metadata, request by request. The codes are those of Apache Kafka."""

import os
import signal
import uuid

from differential.wire import Connection
from harness import Case, until

TOPIC, BROKER = 2, 4
SET, DELETE, APPEND, SUBTRACT = range(4)


def new(name, partitions=1, factor=-1, lists=None, **configs):
    topic = {"Name": name, "NumPartitions": -1 if lists else partitions, "ReplicationFactor": factor}
    topic["Assignments"] = [{"PartitionIndex": it, "BrokerIds": ids} for it, ids in lists or []]
    topic["Configs"] = [{"Name": key.replace("_", "."), "Value": it} for key, it in configs.items()]
    return topic


class Admin(Connection):
    def create(self, *topics, **more):
        made = self.ask("CreateTopics", 7, Topics=list(topics), **more)["Topics"]
        return {topic["Name"]: topic["ErrorCode"] for topic in made}

    def grow(self, name, count, lists=None):
        lists = lists and [{"BrokerIds": ids} for ids in lists]
        topic = {"Name": name, "Count": count, "Assignments": lists}
        return self.ask("CreatePartitions", 3, Topics=[topic])["Results"][0]["ErrorCode"]

    def describe(self, name, kind=TOPIC, version=4):
        resources = [{"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": None}]
        (found,) = self.ask("DescribeConfigs", version, Resources=resources, IncludeSynonyms=True)["Results"]
        return found["ErrorCode"] or {config["Name"]: config for config in found["Configs"]}

    def own(self, name):
        return {key: it["Value"] for key, it in self.describe(name).items() if it["ConfigSource"] == 1}

    def alter(self, name, *edits, kind=TOPIC, **more):
        configs = [dict(zip(["Name", "ConfigOperation", "Value"], edit)) for edit in edits]
        resources = [{"ResourceType": kind, "ResourceName": name, "Configs": configs}]
        return self.ask("IncrementalAlterConfigs", 1, Resources=resources, **more)["Responses"][0]["ErrorCode"]

    def topics(self, *names, **more):
        wanted = [{"Name": name} for name in names] or None
        return {it["Name"]: it for it in self.ask("Metadata", 13, Topics=wanted, **more)["Topics"]}


class AdminCase(Case):
    def connect(self, node):
        admin = Admin(node.address)
        self.addCleanup(admin.close)
        return admin

    def wait_for_level(self, admin):
        trial = new("trial", flush_ms="1")
        until("all members store configs", lambda: admin.create(trial, validateOnly=True) == {"trial": 0})


class OneNode(AdminCase):
    def setUp(self):
        super().setUp()
        self.cluster.start(1, "--retention-bytes", "5000000")
        self.node = self.cluster.nodes[0]
        self.admin = self.connect(self.node)

    def test_new_topics_are_checked_in_kafkas_order(self):
        self.assertEqual(self.admin.create(new("old"), new("a.b")), {"old": 0, "a.b": 0})
        wishes = [
            (36, new("old", 0, 9, cleanup_policy="compact")),
            (17, new("a_b", odd="1")),
            (17, new("a b", odd="1")),
            (40, new("config", 0, 9, odd="1")),
            (40, new("null", retention_ms=None)),
            (38, new("factor", 0, 0)),
            (37, new("partitions", 0, 9)),
            (38, new("copies", 1, 2)),
            (42, new("twice")),
            (42, new("twice", 2)),
            (42, new("__consumer_offsets")),
            (42, new("__cluster_metadata")),
            (42, new("both", 1, 1, [(0, [1])])),
            (39, new("stranger", lists=[(0, [2])])),
            (39, new("repeated", lists=[(0, [1, 1])])),
            (39, new("empty", lists=[(0, [])])),
            (39, new("gap", lists=[(0, [1]), (2, [1])])),
            (0, new("placed", lists=[(1, [1]), (0, [1])])),
        ]
        made = self.admin.create(*[topic for _, topic in wishes])
        self.assertEqual(made, {topic["Name"]: code for code, topic in wishes})
        sizes = {name: len(it["Partitions"]) for name, it in self.admin.topics().items()}
        self.assertEqual(sizes, {"old": 1, "a.b": 1, "placed": 2})
        grown = [("no", 2), ("old", 1), ("old", 3, [[1]]), ("old", 2, [[7]]), ("old", 3, [[1], [1]])]
        self.assertEqual([self.admin.grow(*it) for it in grown], [3, 37, 39, 39, 0])

    def test_the_topics_of_one_request_share_the_limit_on_partitions(self):
        def fits(*sizes):
            topics = [new(f"t{index}", size) for index, size in enumerate(sizes)]
            return list(self.admin.create(*topics, validateOnly=True).values())

        most = next(size for size in range(4095, 0, -1) if fits(size) == [0])
        self.assertEqual(fits(most - 1, 2, 1), [0, 37, 0])

    def test_first_use_creates_no_internal_topic(self):
        names = ["__consumer_offsets", "__transaction_state", "__share_group_state", "__cluster_metadata"]
        found = self.admin.topics(*names)
        self.assertEqual([(found[it]["ErrorCode"], found[it]["IsInternal"]) for it in names[2:]], [(3, 1), (3, 0)])
        until("first use creates a topic", lambda: self.admin.topics("__mine")["__mine"]["ErrorCode"] == 0)
        self.assertEqual(list(self.admin.topics()), ["__mine"])

    def test_a_topic_is_found_and_deleted_by_its_id(self):
        def by_id(api, version, field, id):
            (found,) = self.admin.ask(api, version, Topics=[{"Name": None, "TopicId": id}])[field]
            return found["ErrorCode"], found["Name"]

        (made,) = self.admin.ask("CreateTopics", 7, Topics=[new("t", 2, segment_ms="9")])["Topics"]
        id = made["TopicId"]
        self.assertEqual((made["NumPartitions"], made["ReplicationFactor"]), (2, 1))
        self.assertEqual([it["Name"] for it in made["Configs"] if it["ConfigSource"] == 1], ["segment.ms"])
        listed = self.admin.topics("t", IncludeTopicAuthorizedOperations=True)["t"]
        self.assertEqual((listed["TopicId"], listed["TopicAuthorizedOperations"]), (id, 3576))
        self.assertEqual([by_id("Metadata", it, "Topics", id) for it in (11, 12)], [(42, ""), (0, "t")])
        self.assertEqual(by_id("Metadata", 12, "Topics", uuid.uuid4()), (100, None))
        both = self.admin.ask("DeleteTopics", 6, Topics=[{"Name": "t"}, {"Name": None, "TopicId": id}])
        self.assertEqual([it["ErrorCode"] for it in both["Responses"]], [42])
        self.assertEqual(by_id("DeleteTopics", 6, "Responses", id), (0, "t"))
        self.assertEqual(self.admin.create(new("t")), {"t": 0})
        self.assertEqual(by_id("DeleteTopics", 6, "Responses", id), (100, None))
        self.assertEqual(self.admin.own("t"), {})

    def test_configs_are_stored_changed_and_described(self):
        admin, throttled = self.admin, "leader.replication.throttled.replicas"
        own = {"min.insync.replicas": "2", "retention.bytes": "5000000", "flush.messages": "1"}
        self.assertEqual(admin.create(new("t", **own)), {"t": 0})
        self.assertEqual(admin.alter("t", (throttled, APPEND, "0:1,0:2"), ("flush.messages", DELETE, None)), 0)
        self.assertEqual(admin.alter("t", (throttled, SUBTRACT, "0:1"), ("retention.ms", SET, " 07")), 0)
        refused = [
            admin.alter("t", ("segment.ms", SET, "1"), ("cleanup.policy", APPEND, "keep")),
            admin.alter("t", ("segment.ms", SET, "1"), ("segment.ms", SET, "2")),
            admin.alter("t", ("segment.ms", SET, None)),
            admin.alter("t", ("segment.ms", SET, "1"), ValidateOnly=True),
            admin.alter("no", ("segment.ms", SET, "0")),
            admin.alter("no", ("segment.ms", SET, "1")),
            admin.alter("1", ("log.retention.ms", SET, "1"), kind=BROKER),
        ]
        self.assertEqual(refused, [40, 42, 42, 0, 40, 3, 42])
        self.assertEqual(admin.grow("t", 2), 0)

        admin.close()
        self.node.stop()
        self.node.start()
        self.node.wait()
        del own["flush.messages"]
        self.assertEqual(admin.own("t"), {**own, throttled: "0:2", "retention.ms": "7"})
        age = admin.describe("t")["retention.ms"]
        synonyms = [tuple(it.values()) for it in age["Synonyms"]]
        self.assertEqual((age["ConfigType"], synonyms), (5, [("retention.ms", "7", 1), ("log.retention.ms", "-1", 5)]))
        only = [{"ResourceType": TOPIC, "ResourceName": "t", "Configs": [{"Name": "flush.ms", "Value": "1"}]}]
        self.assertEqual(admin.ask("AlterConfigs", 2, Resources=only)["Responses"][0]["ErrorCode"], 0)
        self.assertEqual(admin.own("t"), {"flush.ms": "1"})

    def test_a_broker_describes_its_flags(self):
        expected = {
            "advertised.listeners": f"PLAINTEXT://{self.node.address}",
            "broker.id": "1",
            "default.replication.factor": "1",
            "log.dirs": self.node.data,
            "log.retention.bytes": "5000000",
            "log.retention.hours": "-1",
            "message.max.bytes": "16777216",
            "offsets.retention.minutes": "43200",
        }
        found = self.admin.describe("1", BROKER)
        self.assertEqual({name: found[name]["Value"] for name in expected}, expected)
        self.assertEqual([self.admin.describe(name, BROKER) for name in ("2", "")], [42, {}])
        many = [{"ResourceType": BROKER, "ResourceName": "1", "ConfigurationKeys": None}] * 8200
        results = self.admin.ask("DescribeConfigs", 4, Resources=many)["Results"]
        self.assertEqual([it["ErrorCode"] for it in results], [0] * 8190 + [42] * 10)

    def test_records_have_a_size_until_they_are_deleted(self):
        def trim(*offsets):
            partitions = [{"PartitionIndex": 1, "Offset": offset} for offset in offsets]
            (topic,) = self.admin.ask("DeleteRecords", 2, Topics=[{"Name": "t", "Partitions": partitions}])["Topics"]
            return [(it["ErrorCode"], it["LowWatermark"]) for it in topic["Partitions"]]

        self.admin.create(new("t", 2), new("other"))
        self.assertEqual(self.cluster.produce("t", [os.urandom(50_000)] * 4, partition=1), [None] * 4)
        wanted = [{"Topic": "t", "Partitions": [0, 1, 1, 7]}]
        (disk,) = self.admin.ask("DescribeLogDirs", 4, Topics=wanted)["Results"]
        ((empty, filled),) = [[it["PartitionSize"] for it in topic["Partitions"]] for topic in disk["Topics"]]
        self.assertTrue(empty < 50_000 and 200_000 < filled < 250_000, (empty, filled))
        self.assertTrue(disk["LogDir"] == self.node.data and 0 < disk["UsableBytes"] <= disk["TotalBytes"], disk)
        self.assertEqual([trim(3, 1), trim(5), trim(-2), trim(-1)], [[(0, 1)], [(1, -1)], [(1, -1)], [(0, 4)]])


class ThreeNodes(AdminCase):
    def test_a_dead_node_leaves_only_the_brokers_and_the_in_sync_replicas(self):
        self.cluster.start(3)
        first, second, third = self.cluster.nodes
        admin, other = self.connect(first), self.connect(second)
        self.wait_for_level(admin)
        wishes = [new("all", min_insync_replicas="3"), new("uneven", lists=[(0, [1]), (1, [1, 2])])]
        self.assertEqual(admin.create(*wishes), {"all": 40, "uneven": 39})
        self.cluster.create("t", 4, **{"min.insync.replicas": "2"})

        def shows(admin, live, dead):
            answer = admin.ask("Metadata", 13, Topics=None)
            partitions = [it for topic in answer.get("Topics", []) for it in topic["Partitions"]]
            keys = "ReplicaNodes", "IsrNodes", "OfflineReplicas"
            lists = [tuple(sorted(it[key]) for key in keys) for it in partitions]
            is_led = all(it["LeaderId"] in live and it["LeaderEpoch"] >= 0 for it in partitions)
            self.assertTrue(all(it["LeaderId"] in (-1, it["ReplicaNodes"][0]) for it in partitions))
            brokers = [it["NodeId"] for it in answer.get("Brokers", [])]
            return is_led and (brokers, lists) == (live, [([1, 2, 3], live, dead)] * 4)

        def fenced(**request):
            brokers = admin.ask("DescribeCluster", 2, **request)["Brokers"]
            return {it["BrokerId"]: it["IsFenced"] for it in brokers}

        until("all are in sync", lambda: shows(other, [1, 2, 3], []))
        third.process.send_signal(signal.SIGSTOP)
        until("node 3 is left out", lambda: all(shows(it, [1, 2], [3]) for it in (admin, other)))
        until("node 3 is not described", lambda: fenced() == {1: False, 2: False})
        until("node 3 is fenced", lambda: fenced(IncludeFencedBrokers=True) == {1: False, 2: False, 3: True})
        self.assertIn(third.address, first.get("/members"))
        third.process.send_signal(signal.SIGCONT)
        until("node 3 is back", lambda: all(shows(it, [1, 2, 3], []) for it in (admin, other)))
