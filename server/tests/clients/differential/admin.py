"""Sequences about the cluster, its topics and their configs."""

from harness import until

from . import acls
from .logs import produce, some_records
from .records import batch
from .session import UNKNOWN_ID, codes
from .wire import NO_ID

TOPIC, BROKER, GROUP = 2, 4, 32
SET, DELETE, APPEND, SUBTRACT = range(4)
WAIT = {"TimeoutMs": 60_000}
BAD_NAMES = ["", ".", "..", "bad name!", "é", "x" * 250]
OUR_DEFAULTS = {
    "retention.ms": -1,
    "max.message.bytes": 16 << 20,
    "message.timestamp.after.max.ms": 2**63 - 1,
}
GOOD_CONFIGS = [
    ("retention.ms", "86400000"),
    ("retention.ms", "-1"),
    ("retention.bytes", "1000000000"),
    ("cleanup.policy", "delete"),
    ("min.insync.replicas", "1"),
    ("min.insync.replicas", "2"),
    ("max.message.bytes", "2000000"),
    ("segment.bytes", "104857600"),
    ("segment.ms", "3600000"),
    ("compression.type", "producer"),
    ("compression.type", "lz4"),
    ("flush.messages", "1"),
    ("flush.ms", "1000"),
    ("message.timestamp.type", "LogAppendTime"),
    ("message.timestamp.type", "CreateTime"),
    ("unclean.leader.election.enable", "false"),
    ("delete.retention.ms", "1000"),
    ("min.cleanable.dirty.ratio", "0.25"),
    ("index.interval.bytes", "8192"),
    ("preallocate", "TRUE"),
    ("retention.ms", " 7200000 "),
]
ODD_CONFIGS = [
    ("no.such.config", "1"),
    ("retention.ms", "soon"),
    ("retention.ms", ""),
    ("retention.ms", "-2"),
    ("retention.ms", None),
    ("segment.bytes", "1000"),
    ("segment.bytes", "3000000000"),
    ("segment.ms", "0"),
    ("min.insync.replicas", "0"),
    ("max.message.bytes", "-1"),
    ("compression.type", "zip"),
    ("message.timestamp.type", "createtime"),
    ("min.cleanable.dirty.ratio", "2"),
    ("preallocate", "yes"),
    ("cleanup.policy", "keep"),
    ("cleanup.policy", "compact"),
    ("cleanup.policy", "compact,delete"),
    ("cleanup.policy", ""),
    ("errors.deadletterqueue.group.enable", "true"),
    ("max.decompressed.message.bytes", "1000000"),
    ("remote.storage.enable", "true"),
    ("unclean.leader.election.enable", "true"),
]
BROKER_CONFIGS = ["num.partitions", "auto.create.topics.enable", "default.replication.factor", "node.id"]
BROKER_CONFIGS += ["advertised.listeners", "log.cleanup.policy", "compression.type"]
BROKER_CONFIGS += ["num.io.threads", "no.such.config"]


def cluster(s):
    software = {"ClientSoftwareName": "oracle", "ClientSoftwareVersion": "1.0"}
    for version in s.versions["ApiVersions"]:
        s.ask("ApiVersions", version, client=f"new-{version}", **software)
    s.ask("ApiVersions", 99, "a future version", **software)
    s.ask(
        "ApiVersions",
        s.version("ApiVersions", 3),
        "unknown tags",
        UnknownTags={70: b"new", 900: b""},
        **software,
    )
    s.ask(
        "ApiVersions", s.version("ApiVersions", 3), "a bad name", **{**software, "ClientSoftwareName": "a b"}
    )
    for note, target in {
        "this node": {"ClusterId": s.cluster_id, "NodeId": 1},
        "another node": {"ClusterId": s.cluster_id, "NodeId": 2},
        "another cluster": {"ClusterId": "other", "NodeId": 1},
        "only a node": {"NodeId": 1},
        "only a cluster": {"ClusterId": s.cluster_id},
    }.items():
        s.ask("ApiVersions", s.version("ApiVersions", 5), note, client=note, **software, **target)
    for version in s.versions["DescribeCluster"] * 2:
        flags = {"IncludeClusterAuthorizedOperations": s.deal("flag", [False, True])}
        s.ask("DescribeCluster", version, IncludeFencedBrokers=s.chance(0.5), **flags)
    for kind in 0, 2, 3:
        s.ask("DescribeCluster", s.version("DescribeCluster", 1), f"endpoint type {kind}", EndpointType=kind)
    for version in s.versions["FindCoordinator"]:
        s.ask("FindCoordinator", version, Key="g", CoordinatorKeys=["g", "h"])
    for keys, kind in ([""], 0), (["g", "g"], 0), ([], 0), (["g"], 1), (["g"], 2), (["g"], 9):
        for version in s.version("FindCoordinator", 1, 3), s.version("FindCoordinator", 4):
            s.ask(
                "FindCoordinator",
                version,
                f"type {kind}",
                Key="".join(keys),
                CoordinatorKeys=keys,
                KeyType=kind,
            )
    for api, request in (
        ("SaslHandshake", {"Mechanism": "PLAIN"}),
        ("SaslAuthenticate", {"AuthBytes": b"\0a\0b"}),
    ):
        for version in s.versions[api]:
            s.ask(api, version, client=f"{api}-{version}", **request)
            s.ask("Metadata", s.version("Metadata", 1), f"after {api}", f"{api}-{version}", Topics=[])
    acls.without_permissions(s)


def new_topic(name, partitions=1, factor=1, configs=(), replicas=None):
    topic = {"Name": name, "NumPartitions": partitions, "ReplicationFactor": factor}
    topic["Configs"] = [{"Name": key, "Value": value} for key, value in configs]
    topic["Assignments"] = [{"PartitionIndex": index, "BrokerIds": nodes} for index, nodes in replicas or []]
    return topic


class Topics:
    """Random requests about a few names, of which some exist."""

    def __init__(self, s):
        self.s, self.names = s, [s.name(ending) for ending in ("a", "b", "C_1", "d.e", "f" * 200)]

    def some(self):
        return self.s.sample(self.names, self.s.randint(1, 3))

    def create(self):
        s = self.s
        shapes = [(1, 1), (3, 1), (-1, -1), (2, -1), (-1, -1, (), [(0, [1]), (1, [1])])]
        topics = [new_topic(name, *s.deal("shape", shapes)) for name in self.some()]
        s.ask("CreateTopics", Topics=topics, validateOnly=s.chance(0.2))

    def delete(self):
        s, names = self.s, self.some()[:2]
        topics = [s.choice([{"Name": name}, {"TopicId": s.topic(name)["TopicId"]}]) for name in names]
        s.ask("DeleteTopics", TopicNames=names, Topics=topics, **WAIT)

    def grow(self):
        s = self.s
        topics = [{"Name": name, "Count": s.randint(0, 5), "Assignments": None} for name in self.some()]
        s.ask("CreatePartitions", Topics=topics, ValidateOnly=s.chance(0.2), **WAIT)

    def metadata(self):
        s, version = self.s, self.s.version("Metadata")
        # Before version 4, to ask for a topic is to create it.
        names = [name for name in self.some() if version >= 4 or name in s.topics]
        topics = [{"Name": name} for name in names] if version == 0 or s.chance(0.7) else None
        flags = {f"Include{what}AuthorizedOperations": s.chance(0.3) for what in ("Cluster", "Topic")}
        s.ask("Metadata", version, Topics=topics, AllowAutoTopicCreation=False, **flags)

    def metadata_by_id(self):
        topics = [{**self.s.topic(name), "Name": None} for name in self.some()]
        self.s.ask("Metadata", self.s.version("Metadata", 12), "by id", Topics=topics)

    def log_dirs(self):
        s = self.s
        topics = [{"Topic": name, "Partitions": s.sample(range(4), s.randint(0, 3))} for name in self.some()]
        s.ask("DescribeLogDirs", Topics=s.choice([None, topics, topics]))

    def reassignments(self):
        topics = [{"Name": name, "PartitionIndexes": [0, 9]} for name in self.some()]
        self.s.ask("ListPartitionReassignments", Topics=self.s.choice([None, topics]))


def topics(s):
    walk = Topics(s)
    actions = [walk.create, walk.delete, walk.grow, walk.metadata_by_id, walk.log_dirs, walk.reassignments]
    for _ in range(90):
        s.deal("action", actions + [walk.metadata] * 3)()
    # The walk may have missed a success in some version.
    for api in "DeleteTopics", "CreatePartitions":
        for version in s.versions[api]:
            name = s.create(f"{api}{version}", 1)
            if api == "DeleteTopics":
                s.ask(api, version, TopicNames=[name], Topics=[{"Name": name}], **WAIT)
            else:
                s.ask(
                    api,
                    version,
                    Topics=[{"Name": name, "Count": 2, "Assignments": [{"BrokerIds": [1]}]}],
                    **WAIT,
                )
    produce(s, [(name, 0, batch(some_records(s)))])
    for version in s.versions["DescribeLogDirs"]:
        s.ask("DescribeLogDirs", version, Topics=[{"Topic": name, "Partitions": [0]}])
    for version in s.versions["Metadata"]:
        s.ask("Metadata", version, Topics=[{"Name": name}])


def odd_creations(s):
    old = s.create("old.one", 2)
    for note, shape in {
        "no partitions": (0, 1),
        "negative partitions": (-2, 1),
        "no replicas": (1, 0),
        "negative replicas": (1, -2),
        "more replicas than nodes": (1, 3),
        "a list and a count": (1, 1, (), [(0, [1])]),
        "a list with an unknown node": (-1, -1, (), [(0, [7])]),
        "a list with a node twice": (-1, -1, (), [(0, [1, 1])]),
        "a list without nodes": (-1, -1, (), [(0, [])]),
        "a list with a gap": (-1, -1, (), [(0, [1]), (2, [1])]),
        "a list with a partition twice": (-1, -1, (), [(0, [1]), (0, [1])]),
        "a config twice": (1, 1, [("retention.ms", "100000"), ("retention.ms", "200000")]),
    }.items():
        s.ask("CreateTopics", note=note, Topics=[new_topic(s.scratch(), *shape)], validateOnly=s.chance(0.3))
    loose = new_topic(s.scratch(), configs=[("preallocate", "TRUE")])
    s.ask("CreateTopics", s.version("CreateTopics", 5), "a value in capitals", Topics=[loose])
    twice = s.scratch()
    for note, listed in {
        "no topics": [],
        "bad names": [new_topic(name) for name in BAD_NAMES],
        "a name twice": [new_topic(twice), new_topic(twice, 2), new_topic(s.scratch())],
        "it exists, with a bad config": [new_topic(old, configs=[("no.such.config", "1")])],
        "it exists, with a bad count": [new_topic(old, 0)],
        "a dot for an underscore": [new_topic(old.replace(".", "_"))],
        "the name of Kafka's metadata": [new_topic("__cluster_metadata")],
    }.items():
        s.ask("CreateTopics", note=note, Topics=listed, validateOnly=note == "a dot for an underscore")
    for note, listed in {
        "no topics": [],
        "a name twice": [(old, 3, None), (old, 4, None)],
        "a bad name": [("bad name!", 3, None)],
        "a list that is too short": [(old, 4, [[1]])],
        "a list with an unknown node": [(old, 3, [[7]])],
        "a list with a node twice": [(old, 3, [[1, 1]])],
        "a list without nodes": [(old, 3, [[]])],
    }.items():
        grown = [
            {"Name": name, "Count": count, "Assignments": lists and [{"BrokerIds": nodes} for nodes in lists]}
            for name, count, lists in listed
        ]
        s.ask("CreatePartitions", note=note, Topics=grown, ValidateOnly=True, **WAIT)


def reassignments(s):
    """On one node nothing can move, so this compares the checks."""
    by_factor, by_default, by_list = s.create("a", 2), s.name("b"), s.name("c")
    made = [new_topic(by_default, 2, -1), new_topic(by_list, -1, -1, (), [(0, [1]), (1, [1])])]
    s.ask("CreateTopics", Topics=made)
    for version in s.versions["AlterPartitionReassignments"]:
        for note, moves in {
            "no topics": {},
            "no partitions": {by_factor: []},
            "the same node": {name: [(1, [1])] for name in (by_factor, by_default, by_list)},
            "nothing to cancel": {name: [(0, None), (1, None)] for name in (by_factor, by_default, by_list)},
            "unknown topics": {s.name("none"): [(0, [1]), (1, None)], "bad name!": [(0, [7])]},
            "unknown partitions": {by_factor: [(2, [1]), (-1, [1]), (3, None), (0, [1])]},
            "unknown nodes": {by_factor: [(0, [7]), (1, [1, -1])]},
            "odd lists": {by_list: [(0, []), (1, [1, 1])]},
        }.items():
            listed = [
                {"Name": name, "Partitions": [{"PartitionIndex": it, "Replicas": ids} for it, ids in lists]}
                for name, lists in moves.items()
            ]
            may_change = s.deal("flag", [False, True, True])
            request = {"Topics": listed, "AllowReplicationFactorChange": may_change}
            s.ask("AlterPartitionReassignments", version, note, **request)
            s.ask("ListPartitionReassignments", note=note, Topics=None)
    s.ask("Metadata", Topics=[{"Name": name} for name in (by_factor, by_default, by_list)])


def odd_names(s):
    name = s.create("a", 1)
    for note, names in {"no topics": [], "bad names": BAD_NAMES}.items():
        s.ask("DeleteTopics", note=note, TopicNames=names, Topics=[{"Name": name} for name in names], **WAIT)
    for may_create in False, True:
        listed = [{"Name": name} for name in BAD_NAMES]
        s.ask(
            "Metadata",
            s.version("Metadata", 4),
            "bad names",
            Topics=listed,
            AllowAutoTopicCreation=may_create,
        )
    by_id = {"Name": None, "TopicId": s.topics[name].id}
    s.ask("Metadata", note="a name twice", Topics=[{"Name": name}] * 2)
    s.ask("Metadata", s.version("Metadata", 10, 11), "an id too early", Topics=[{**by_id, "Name": ""}])
    s.ask(
        "Metadata",
        s.version("Metadata", 12),
        "a name and an id",
        Topics=[{"Name": s.name("b"), "TopicId": by_id["TopicId"]}],
    )
    internal = [{"Name": "__consumer_offsets"}]
    s.ask("Metadata", s.version("Metadata", 1), "an internal topic", Topics=internal)
    for version in s.version("Metadata", most=3), s.version("Metadata", 4):
        listed = [{"Name": s.name(f"first-use-{version}")}]
        receive = s.send("Metadata", {"Topics": listed}, version, "the first use")
        until(
            "the topic exists",
            lambda: codes(s.peek("Metadata", 4, Topics=listed, AllowAutoTopicCreation=False)) == {0},
        )
        s.settle()
        receive()
        s.ask("Metadata", version, "the second use", Topics=listed)
    for note, listed in {
        "neither name nor id": [{"Name": None, "TopicId": NO_ID}],
        "both name and id": [{**by_id, "Name": name}],
        "an unknown id": [{"TopicId": UNKNOWN_ID}],
        "an id twice": [by_id, by_id],
        "once by name and once by id": [by_id, {"Name": name}],
    }.items():
        s.ask("DeleteTopics", s.version("DeleteTopics", 6), note, Topics=listed, **WAIT)
    s.ask("DeleteTopics", note="a name twice", TopicNames=[name] * 2, Topics=[{"Name": name}] * 2, **WAIT)
    s.ask("Metadata", s.version("Metadata", 1), Topics=None)


def resource(name, configs, kind=TOPIC):
    """A config is a name and a value, and for IncrementalAlterConfigs an operation."""
    fields = "Name", "Value", "ConfigOperation"
    return {
        "ResourceType": kind,
        "ResourceName": name,
        "Configs": [dict(zip(fields, config)) for config in configs],
    }


def describe(s, name, keys=None, kind=TOPIC, note="", **flags):
    asked = {"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": keys}
    s.ask("DescribeConfigs", note=note, Resources=[asked], **flags)


def configs(s):
    def some():
        return list(dict(s.deal("config", GOOD_CONFIGS) for _ in range(s.randint(1, 3))).items())

    name = s.create("a", 1, dict(some()))
    describe(s, name, IncludeSynonyms=True)
    for _ in range(20):
        api, changed = s.deal("api", ["AlterConfigs", "IncrementalAlterConfigs"]), some()
        if api == "IncrementalAlterConfigs":
            changed = [s.choice([(key, value, SET)] * 3 + [(key, None, DELETE)]) for key, value in changed]
        s.ask(api, Resources=[resource(name, changed)], ValidateOnly=s.chance(0.2))
        keys = s.choice([None, [key for key, *_ in changed] + ["no.such.config"]])
        describe(s, name, keys, IncludeSynonyms=s.chance(0.3), IncludeDocumentation=s.chance(0.2))
    describe(s, name, [], note="no keys")
    describe(s, "1", BROKER_CONFIGS, BROKER, "this node")
    for other, kind in (
        (s.name("none"), TOPIC),
        ("bad name!", TOPIC),
        ("", TOPIC),
        ("7", BROKER),
        ("x", BROKER),
    ):
        describe(s, other, ["retention.ms"], kind, f"resource {other!r}")
    describe(s, "", ["num.partitions"], BROKER, "the defaults of all nodes")
    describe(s, name, ["retention.ms"], 99, "an unknown type")
    describe(s, name, ["consumer.heartbeat.interval.ms", "share.isolation.level"], GROUP, "a group")
    # MirrorMaker copies all configs of a topic.
    (described,) = s.peek(
        "DescribeConfigs",
        1,
        Resources=[{"ResourceType": TOPIC, "ResourceName": name, "ConfigurationKeys": None}],
    )["Results"]
    describe(
        s,
        s.create(
            "copy",
            1,
            {
                config["Name"]: config["Value"]
                for config in described["Configs"]
                if config["Name"] not in OUR_DEFAULTS
            },
        ),
    )


def odd_configs(s):
    name, good = s.create("a", 1), [("retention.ms", "100000")]
    for config in ODD_CONFIGS:
        note = "%s=%s" % config
        s.ask("CreateTopics", note=note, Topics=[new_topic(s.scratch(), configs=[config])], validateOnly=True)
        api = s.deal("api", ["AlterConfigs", "IncrementalAlterConfigs"])
        s.ask(api, note=note, Resources=[resource(name, [config])], ValidateOnly=True)
    for api in "AlterConfigs", "IncrementalAlterConfigs":
        for note, resources in {
            "no resources": [],
            "an unknown topic": [resource(s.name("none"), good)],
            "no name": [resource("", good)],
            "a config twice": [resource(name, good * 2)],
            "one bad config": [resource(name, [*good, ("segment.ms", "x")])],
            "an unknown type": [resource(name, good, 99)],
            "another node": [resource("7", [("log.retention.ms", "100000")], BROKER)],
        }.items():
            s.ask(api, note=note, Resources=resources)
        s.ask(
            api,
            note="this node",
            Resources=[resource("1", [("log.retention.ms", "100000")], BROKER)],
            ValidateOnly=True,
        )
    describe(s, name, ["retention.ms"], note="after the refusals")
    for config in [
        ("retention.ms", "1", APPEND),
        ("retention.ms", "1", SUBTRACT),
        ("retention.ms", "1", 9),
        ("no.such.config", None, DELETE),
        ("cleanup.policy", "delete", APPEND),
        ("cleanup.policy", "compact", SUBTRACT),
    ]:
        s.ask(
            "IncrementalAlterConfigs",
            note="%s=%s by operation %d" % config,
            Resources=[resource(name, [config])],
        )
    describe(s, name, ["retention.ms", "cleanup.policy"])


SEQUENCES = [cluster, topics, odd_creations, reassignments, odd_names, configs, odd_configs]
