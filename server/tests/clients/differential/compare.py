"""Finds the differences between two records of the same sequence.

First, each value that is random by nature becomes a name that says where it came from. A value
that came from nowhere keeps its number, and so it differs. The order of topics, partitions,
groups and members means nothing, so they are matched by their keys.
"""

import collections
import dataclasses
import uuid

from .records import CONTROL, unpack
from .session import UNKNOWN_ID, Step

MISSING = "<missing>"
FOR_PEOPLE = {"ErrorMessage", "BatchIndexErrorMessage", "Documentation"}
PARTITION_KEYS = ("PartitionIndex", "PartitionId", "Partition", "Index")
KEYS = (
    "Offset",
    "BatchIndex",
    "ApiKey",
    "Name",
    "Topic",
    "TopicId",
    "ResourceName",
    "GroupId",
    "Key",
    "MemberId",
    "TransactionalId",
    "FirstOffset",
    "ProducerId",
)
ORDERED = {"Synonyms"}
# The lists whose items have no single key.
SETS = {("DescribeAcls", "Resources"), ("DescribeAcls", "Acls"), ("DeleteAcls", "MatchingAcls")}
SETS |= {("DescribeTransactions", "Partitions"), ("ListConfigResources", "ConfigResources")}
SETS |= {("ConsumerGroupHeartbeat", "Partitions"), ("ConsumerGroupDescribe", "Partitions")}
SETS |= {("ConsumerGroupDescribe", "SubscribedTopicNames")}
# The lists in which a server may name what belongs to other sequences.
LISTINGS = {
    ("Metadata", "Topics"): "Name",
    ("DescribeTopicPartitions", "Topics"): "Name",
    ("ElectLeaders", "ReplicaElectionResults"): "Topic",
    ("ListGroups", "Groups"): "GroupId",
    ("ListTransactions", "TransactionStates"): "TransactionalId",
    ("DescribeLogDirs", "Topics"): "Name",
}


def merged(topics):
    """Kafka names a topic a second time for its unknown partitions."""
    found = {}
    for topic in topics:
        first = found.setdefault(topic.get("Topic", topic.get("TopicId")), {**topic, "Partitions": []})
        first["Partitions"] += topic["Partitions"]
    return list(found.values())


class Names:
    """Replaces the random values in the answers of one session."""

    def __init__(self, session):
        self.session, self.names, self.counts = session, {}, collections.Counter()
        self.learn("ClusterId", session.cluster_id, "cluster")
        for step in session.steps:
            for name, topic in (step.topics or {}).items():
                if topic.id != UNKNOWN_ID:
                    self.learn("TopicId", topic.id, f"id of {name}")
            answer = step.answer or {}
            if step.api in ("JoinGroup", "ConsumerGroupHeartbeat") and answer.get("MemberId") not in (
                "",
                None,
                step.request.get("MemberId"),
            ):
                self.learn("MemberId", answer["MemberId"], f"member {step.client}")
            if step.api == "InitProducerId" and answer.get("ProducerId", -1) >= 0:
                self.learn("ProducerId", answer["ProducerId"], "producer")
            if step.api == "Fetch" and answer.get("SessionId"):
                self.learn("SessionId", answer["SessionId"], "session")
            for topic in answer.get("Responses", []) if step.api == "Produce" else []:
                for part in topic["PartitionResponses"]:
                    if session.now <= part["LogAppendTimeMs"] <= session.ended:
                        self.learn("Timestamp", part["LogAppendTimeMs"], "time of append")

    def learn(self, kind, value, name):
        if (kind, value) not in self.names:
            self.counts[name] += 1
            self.names[kind, value] = f"<{name} #{self.counts[name]}>"

    def answer(self, step):
        return self.walk(step, "", step.answer, None, None)

    def walk(self, step, key, value, topic, partition):
        if key == "Records" and value is not None:
            value = [{**it, "Timestamp": "<time>"} if it["Flags"] & CONTROL else it for it in unpack(value)]
        if (step.api, key) == ("Fetch", "Responses"):
            value = merged(value)
        if key == "ConfigResources":
            value = [it for it in value if it["ResourceName"].startswith((self.session.prefix, "1"))]
        if isinstance(value, list):
            names_topics = step.request.get("Topics") or step.request.get("TopicPartitions")
            if (name := LISTINGS.get((step.api, key))) and not names_topics:
                value = [item for item in value if item[name].startswith(self.session.prefix)]
            items = [self.walk(step, key + "[]", item, topic, partition) for item in value]
            return sorted(items, key=str) if (step.api, key) in SETS else items
        if isinstance(value, dict):
            for name, known in step.topics.items():
                if name in (value.get("Name"), value.get("Topic")) or known.id == value.get("TopicId"):
                    topic = known
            partition = next((value[name] for name in PARTITION_KEYS if name in value), partition)
            return {name: self.walk(step, name, inner, topic, partition) for name, inner in value.items()}
        if key in ("LeaderEpoch", "Epoch") and value >= 0 and topic and partition in topic.epochs:
            return f"<epoch {value - topic.epochs[partition]:+}>"
        return self.leaf(step, key, value)

    def leaf(self, step, key, value):
        if key in FOR_PEOPLE:
            return None if value in (None, "", "NONE") else "<text>"
        if key == "Port" and self.session.address.endswith(f":{value}"):
            return "<port>"
        if key == "LogDir" and value.startswith("/"):
            return "<directory>"
        if key in ("TotalBytes", "UsableBytes", "PartitionSize") and value > 0:
            return "<some bytes>"
        if key in ("TransactionStartTimeMs", "LastTimestamp") and self.session.now <= value <= self.session.ended:
            return "<time>"
        if key == "Value" and isinstance(value, str):
            return value.replace(self.session.address, "<address>")
        kind = {"Leader": "MemberId", "LogAppendTimeMs": "Timestamp"}.get(key, key)
        if (kind, value) in self.names:
            return self.names[kind, value]
        # A trial creates nothing, so no other answer has this id.
        is_trial = step.request.get("validateOnly") and isinstance(value, uuid.UUID) and value.int
        return "<some id>" if is_trial else value


@dataclasses.dataclass
class Difference:
    step: Step  # As it was sent to stonelogd.
    path: tuple  # Field names, and the keys of list items in brackets.
    kafka: object
    ours: object
    around: tuple  # For each struct on the path: Kafka's, and ours.

    @property
    def field(self):
        """The API and the path, without keys. For example: Fetch.Responses.Topic"""
        return ".".join([self.step.api, *(part for part in self.path if part[0] != "[")])

    def near(self, name, side=0):
        """The value of a field in the nearest struct that has it. Side 0 is Kafka."""
        return next((pair[side][name] for pair in reversed(self.around) if name in pair[side]), None)


def keyed(items):
    found, seen = {}, collections.Counter()
    for item in items:
        keys = [str(item[name]) for name in PARTITION_KEYS if name in item]
        keys = keys or [str(item[name]) for name in KEYS if item.get(name) is not None][:1]
        key = "".join(keys)
        seen[key] += 1
        found[f"[{key}]" if seen[key] == 1 else f"[{key} again {seen[key] - 1}]"] = item
    return found


def differences(step, kafka, ours, path=(), around=()):
    if kafka == ours:
        return
    if isinstance(kafka, dict) and isinstance(ours, dict) and kafka.keys() == ours.keys():
        # Different outcomes are one difference, not one for each field.
        names = ["ErrorCode"] if kafka.get("ErrorCode") != ours.get("ErrorCode") else kafka
        for name in names:
            yield from differences(step, kafka[name], ours[name], (*path, name), (*around, (kafka, ours)))
    elif isinstance(kafka, list) and isinstance(ours, list) and isinstance((kafka + ours)[0], dict):
        left, right = keyed(kafka), keyed(ours)
        if path[-1] in ORDERED and left.keys() == right.keys() and list(left) != list(right):
            yield Difference(step, path, kafka, ours, around)
        for key in left | right:
            yield from differences(
                step, left.get(key, MISSING), right.get(key, MISSING), (*path, key), around
            )
    else:
        yield Difference(step, path or ("the answer",), kafka, ours, around)


def compare(kafka, ours):
    """Yields the number of the step, and the difference."""
    names = Names(kafka), Names(ours)
    for number, (left, right) in enumerate(zip(kafka.steps, ours.steps)):
        if (left.api, left.version, left.note) != (right.api, right.version, right.note):
            yield (
                number,
                Difference(right, ("the request",), (left.api, left.note), (right.api, right.note), ()),
            )
            return
        if right.topics is not None:
            for difference in differences(right, names[0].answer(left), names[1].answer(right)):
                yield number, difference
    if ours.failure or len(kafka.steps) != len(ours.steps):
        last = len(ours.steps) - 1
        yield last, Difference(ours.steps[last], ("the end",), f"{len(kafka.steps)} steps", ours.failure, ())
