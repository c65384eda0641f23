"""A request for each API, about given topics and groups. It suits every version of the API.

The tests of permissions fail if the server offers an API that has no request here.
"""

from . import acls
from .admin import BROKER, GROUP, WAIT, new_topic, resource
from .groups import TIMEOUTS
from .logs import LARGE, by_topic, produce_request, some_records
from .records import batch
from .transactions import add_partitions

OPERATIONS = {"IncludeClusterAuthorizedOperations": True, "IncludeTopicAuthorizedOperations": True}
# These change what the others would find, so they come last.
DESTRUCTIVE = ["DeleteRecords", "OffsetDelete", "DeleteGroups", "DeleteTopics"]


def partitions(s, topics, item, key="Partitions", name_key="Name", has_ids=False):
    return by_topic(s, [(name, item) for name in topics], key, name_key, has_ids)


def about_records(s, topics):
    fetched, first = {"PartitionMaxBytes": LARGE}, {"PartitionIndex": 0}
    epochs = [{"Topic": name, "Partitions": [{"LeaderEpoch": s.epoch(name, 0)}]} for name in topics]
    return {
        "Produce": produce_request(s, [(name, 0, batch(some_records(s, 1))) for name in topics]),
        "Fetch": {"Topics": partitions(s, topics, fetched, name_key="Topic", has_ids=True)},
        "ListOffsets": {"ReplicaId": -1, "Topics": partitions(s, topics, {"Timestamp": -1}), **WAIT},
        "OffsetForLeaderEpoch": {"ReplicaId": -1, "Topics": epochs},
        "DeleteRecords": {"Topics": partitions(s, topics, {**first, "Offset": 1}), **WAIT},
        "InitProducerId": {"TransactionalId": None},
    }


def about_topics(s, topics):
    named = [{"Name": name} for name in topics]
    changed = [resource(name, [("retention.ms", str(10**9 + s.randrange(99)))]) for name in topics]
    keys = {"ResourceType": acls.TOPIC, "ConfigurationKeys": ["retention.ms"]}
    return {
        "Metadata": {"Topics": named, "AllowAutoTopicCreation": s.chance(0.5), **OPERATIONS},
        "DescribeTopicPartitions": {"Topics": named},
        "CreateTopics": {"Topics": [new_topic(name) for name in topics], "validateOnly": s.chance(0.3)},
        "DeleteTopics": {"TopicNames": topics, "Topics": named, **WAIT},
        "CreatePartitions": {"Topics": [{**it, "Count": 2, "Assignments": None} for it in named], **WAIT},
        "DescribeConfigs": {"Resources": [{**keys, "ResourceName": name} for name in topics]},
        "AlterConfigs": {"Resources": changed},
        "IncrementalAlterConfigs": {"Resources": changed},
        "DescribeLogDirs": {"Topics": partitions(s, topics, 0, name_key="Topic")},
        "ElectLeaders": {"TopicPartitions": partitions(s, topics, 0, name_key="Topic")},
        "AlterPartitionReassignments": {"Topics": partitions(s, topics, {"Replicas": [1]})},
        "ListPartitionReassignments": {"Topics": partitions(s, topics, 0, "PartitionIndexes")},
    }


def about_groups(s, topics, groups):
    """The member is unknown, so no rebalance begins."""
    group = {"GroupId": groups[0]}
    member = {**group, "MemberId": "nobody"}
    offset = {"CommittedOffset": s.randrange(99)}
    old, new = (partitions(s, topics, 0, "PartitionIndexes", has_ids=has_ids) for has_ids in (False, True))
    return {
        "FindCoordinator": {"Key": groups[0], "CoordinatorKeys": groups},
        "JoinGroup": {**member, **TIMEOUTS, "ProtocolType": "consumer", "Protocols": [{"Name": "range"}]},
        "SyncGroup": {**member, "ProtocolType": "consumer", "ProtocolName": "range"},
        "Heartbeat": member,
        "LeaveGroup": {**member, "Members": [{"MemberId": "nobody"}]},
        "OffsetCommit": {**group, "Topics": partitions(s, topics, offset, has_ids=True)},
        "OffsetFetch": {**group, "Topics": old, "Groups": [{"GroupId": it, "Topics": new} for it in groups]},
        "OffsetDelete": {**group, "Topics": partitions(s, topics, {})},
        "DescribeGroups": {"Groups": groups, "IncludeAuthorizedOperations": True},
        "ConsumerGroupHeartbeat": {**member, "MemberEpoch": -1, "SubscribedTopicNames": topics},
        "ConsumerGroupDescribe": {"GroupIds": groups, "IncludeAuthorizedOperations": True},
        "ListGroups": {},
        "DeleteGroups": {"GroupsNames": groups},
    }


def about_transactions(s, topics, groups):
    """The transactional ids have the names of the groups. The producer is unknown, so nothing begins."""
    producer = {"TransactionalId": groups[0], "ProducerId": 4242, "ProducerEpoch": 0}
    group = {**producer, "GroupId": groups[0]}
    return {
        "AddPartitionsToTxn": add_partitions(*producer.values(), partitions(s, topics, 0)),
        "AddOffsetsToTxn": group,
        "TxnOffsetCommit": {**group, "Topics": partitions(s, topics, {}, has_ids=True)},
        "EndTxn": producer,
        "DescribeProducers": {"Topics": partitions(s, topics, 0, "PartitionIndexes")},
        "DescribeTransactions": {"TransactionalIds": groups},
        "ListTransactions": {},
    }


def about_the_cluster():
    rule = acls.rule("nobody", acls.READ, acls.TOPIC, "nothing")
    return {
        "ApiVersions": {"ClientSoftwareName": "oracle", "ClientSoftwareVersion": "1.0"},
        "SaslHandshake": {"Mechanism": "PLAIN"},
        "SaslAuthenticate": {"AuthBytes": b"\0a\0b"},
        "DescribeCluster": {"IncludeClusterAuthorizedOperations": True},
        "ListConfigResources": {"ResourceTypes": [BROKER]},
        "CreateAcls": {"Creations": [rule]},
        "DescribeAcls": acls.EVERY_RULE,
        "DeleteAcls": {"Filters": [acls.only(rule)]},
    }


def request(s, api, topics, groups):
    table = about_records(s, topics) | about_topics(s, topics) | about_groups(s, topics, groups)
    table |= about_transactions(s, topics, groups) | about_the_cluster()
    assert api in table, f"add a request for {api} to {__file__}"
    return table[api]


def unnamed(s, topics, groups):
    """The requests that name no topic, or only its id. Each has a note, an API and its first version."""
    ids = [{**s.topic(name), "Name": None} for name in topics]
    offsets = {"GroupId": groups[0], "Topics": None}
    return [
        ("all topics", "Metadata", 1, {"Topics": None, **OPERATIONS}),
        ("all topics", "DescribeTopicPartitions", 0, {}),
        ("all topics", "ElectLeaders", 0, {"TopicPartitions": None}),
        ("all topics", "DescribeLogDirs", 0, {"Topics": None}),
        ("all topics", "ListPartitionReassignments", 0, {"Topics": None}),
        (
            "all topics",
            "OffsetFetch",
            2,
            {**offsets, "Groups": [{**offsets, "GroupId": it} for it in groups]},
        ),
        ("by id", "Metadata", 12, {"Topics": ids, **OPERATIONS}),
        ("by id", "DeleteTopics", 6, {"Topics": ids, **WAIT}),
    ]


def other_configs(groups):
    """The configs of a node and of a group, in the form of `unnamed`."""
    for note, kind, name, key in [
        ("a node", BROKER, "1", "log.cleanup.policy"),
        ("a group", GROUP, groups[0], "consumer.session.timeout.ms"),
    ]:
        asked = {"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": [key]}
        yield note, "DescribeConfigs", 0, {"Resources": [asked]}
        changed = [resource(name, [(key, "delete" if kind == BROKER else "50000")], kind)]
        for api in "AlterConfigs", "IncrementalAlterConfigs":
            yield note, api, 0, {"Resources": changed, "ValidateOnly": True}
