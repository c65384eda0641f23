"""Sequences about what admin tools need around a move."""

from .admin import APPEND, BAD_NAMES, BROKER, DELETE, SET, describe, new_topic, resource

RATES = [f"{side}.replication.throttled.rate" for side in ("leader", "follower")]
RATES += ["replica.alter.log.dirs.io.max.bytes.per.second"]


def pages(s):
    def ask(names, limit=2000, cursor=None):
        request = {"Topics": [{"Name": name} for name in names], "ResponsePartitionLimit": limit}
        return s.ask("DescribeTopicPartitions", Cursor=cursor, **request)["NextCursor"]

    names = [s.create("d", 1), s.create("a", 3), s.name("b"), s.create("c", 2), s.name("e")]
    for limit in -1, 0, 1, 2, 3, 4, 6, 2**31 - 1:
        cursor = ask(names, limit)
        while cursor:
            cursor = ask(names, limit, cursor)
    for listed in [], names * 2, names[1:2], BAD_NAMES[1:]:
        ask(listed)
        for name in names[1:4]:
            for index in -1, 1, 9:
                ask(listed, cursor={"TopicName": name, "PartitionIndex": index})


def throttles(s):
    def alter(node, *configs, api="IncrementalAlterConfigs", **more):
        s.ask(api, note="a throttle", Resources=[resource(node, configs, BROKER)], **more)
        for name in "1", "":
            describe(s, name, RATES, BROKER, "a throttle", IncludeSynonyms=True)

    for value in "1000", "-1", "fast", "", str(2**63), "0":
        alter("1", (RATES[0], "5", SET), (s.choice(RATES[1:]), value, SET))
    alter("1", (RATES[0], "6", SET), ValidateOnly=True)
    alter("1", (RATES[0], "6", APPEND))
    alter("7", (RATES[0], "7", SET))
    alter("", (RATES[0], "8", SET), (RATES[2], "9", SET))
    alter("1", (RATES[1], "10"), api="AlterConfigs")
    for node in "1", "":
        alter(node, *((name, None, DELETE) for name in RATES))

    topic, key = s.create("a", 1), "leader.replication.throttled.replicas"
    for value in ",".join(f"{partition}:1" for partition in range(3000)), "*", "":
        s.ask("IncrementalAlterConfigs", Resources=[resource(topic, [(key, value, SET)])])
        describe(s, topic, [key])


def elections(s):
    """On one node no leader can change, so this compares the checks."""
    placed, everywhere = s.create("a", 2), s.name("b")
    s.ask("CreateTopics", Topics=[new_topic(everywhere, 2, -1)])
    for version in s.versions["ElectLeaders"]:
        for note, named in {
            "all partitions": None,
            "no topics": [],
            "no partitions": [(placed, [])],
            "they have their leaders": [(placed, [0, 1, 1]), (everywhere, [1])],
            "unknown partitions": [(placed, [-1, 2]), (s.name("none"), [0]), ("bad name!", [0])],
        }.items():
            listed = named and [{"Topic": name, "Partitions": indexes} for name, indexes in named]
            for kind in 0, 1, 2:
                s.ask("ElectLeaders", version, note, ElectionType=kind, TopicPartitions=listed)


SEQUENCES = [elections, pages, throttles]
