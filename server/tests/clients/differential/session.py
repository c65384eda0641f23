"""One seeded sequence of requests to one server, and the record of its answers.

A sequence runs once against each server. So it must take its choices only from the session's
seed and from answers, and no answer that it records may depend on timing.
"""

import dataclasses
import itertools
import random
import time
import traceback
import uuid

from harness import until

from .acls import EVERY_RULE
from .wire import CLOSED, Connection, api_names, schema, span

CHANGES = {"CreateTopics", "DeleteTopics", "CreatePartitions", "AlterConfigs", "IncrementalAlterConfigs"}
CHANGES |= {"CreateAcls", "DeleteAcls"}
UNKNOWN_ID = uuid.UUID(int=0xDEAD << 64)
MARKER = "marker"
# Kafka answers so while it loads, or writes markers.
WAITING = 14, 51
_marks = itertools.count(10**9)


@dataclasses.dataclass
class Topic:
    id: uuid.UUID
    epochs: dict  # The leader epoch of each partition.


@dataclasses.dataclass
class Step:
    api: str
    version: int
    note: str
    client: str
    request: dict
    context: str = ""  # What else helps to understand a difference.
    answer: dict = None
    topics: dict = None  # The topics that existed afterwards.


def codes(value):
    """All error codes in an answer."""
    if isinstance(value, list):
        return {code for item in value for code in codes(item)}
    if isinstance(value, dict):
        own = {value[key] for key in ("ErrorCode", "PartitionErrorCode") if key in value}
        return own | codes(list(value.values()))
    return set()


def offered(address):
    connection = Connection(address)
    listed = connection.ask("ApiVersions", 0)["ApiKeys"]
    connection.close()
    return {api_names()[api["ApiKey"]]: range(api["MinVersion"], api["MaxVersion"] + 1) for api in listed}


def with_schemas(apis):
    """Kafka lists Produce 0 to 2 for the sake of old clients, but has no schema for them."""
    return {
        api: [version for version in versions if version in span(schema(api + "Request")["validVersions"])]
        for api, versions in apis.items()
    }


def commit_marker(connection):
    topics = [{"Name": MARKER, "Partitions": [{}]}]
    return codes(connection.ask("OffsetCommit", 8, GroupId=MARKER, Topics=topics)) == {0}


def warm_up(address, login=None):
    """Kafka creates its internal topic, and takes a block of producer ids, at the first use."""
    connection = Connection(address, login=login)
    topics = [{"Name": MARKER, "NumPartitions": 1, "ReplicationFactor": 1}]
    until("a topic can be created", lambda: codes(connection.ask("CreateTopics", 4, Topics=topics)) & {0, 36})
    until("groups have a coordinator", lambda: codes(connection.ask("FindCoordinator", 2, Key=MARKER)) == {0})
    until("a commit works", lambda: commit_marker(connection))
    for api, request in [
        ("FindCoordinator", {"Key": MARKER, "KeyType": 1}),
        ("InitProducerId", {"TransactionalId": MARKER, "TransactionTimeoutMs": 1000}),
    ]:
        until("transactions have a coordinator", lambda: codes(connection.ask(api, 1, **request)) == {0})
    connection.close()


def catch_up(connection):
    """Returns when Kafka has applied all changes that it has acknowledged.

    Kafka applies changes in order, but shows one before it acts on it. So a first mark proves
    that it has begun, and a second one that it has finished. The commit waits for the coordinator.
    """
    resource = {"ResourceType": 2, "ResourceName": MARKER}
    for mark in str(next(_marks)), str(next(_marks)):
        change = {**resource, "Configs": [{"Name": "retention.ms", "Value": mark}]}
        assert codes(connection.ask("IncrementalAlterConfigs", 1, Resources=[change])) == {0}

        def is_shown():
            asked = [{**resource, "ConfigurationKeys": ["retention.ms"]}]
            return (
                connection.ask("DescribeConfigs", 1, Resources=asked)["Results"][0]["Configs"][0]["Value"]
                == mark
            )

        until("Kafka has applied a change", lambda: any(is_shown() for _ in range(5)))
    assert commit_marker(connection)


class Session(random.Random):
    """`versions` has the versions to use for each API. `now` is the same for both servers.

    `login` is a function that gives the user and the password of a client.
    """

    def __new__(cls, *_, **__):
        return super().__new__(cls)

    def __init__(self, address, versions, seed, prefix, now, is_kafka, login=lambda _: None):
        super().__init__(seed)
        self.address, self.versions, self.prefix, self.now, self.is_kafka = (
            address,
            versions,
            prefix,
            now,
            is_kafka,
        )
        self.steps, self.topics, self.decks, self.connections = [], {}, {}, {}
        self.numbers, self.failure, self.ended = itertools.count(), None, None
        self.login, self.context = login, ""
        self.cluster_id = self.peek("Metadata", 2, Topics=[])["ClusterId"]

    def deal(self, deck, cards):
        """A random choice that repeats no card until all have had their turn."""
        cards = list(cards)
        left = self.decks.setdefault((deck, len(cards)), [])
        if not left:
            left += self.sample(range(len(cards)), len(cards))
        return cards[left.pop()]

    def chance(self, probability):
        return self.random() < probability

    def version(self, api, least=0, most=99):
        return self.deal(
            (api, least, most), [number for number in self.versions[api] if least <= number <= most]
        )

    def name(self, ending):
        """Answers that list all topics or groups are compared only for such names."""
        return f"{self.prefix}-{ending}"

    def scratch(self):
        """A name for a request whose outcome may differ, and that no later request uses."""
        return f"scratch-{self.prefix}-{next(self.numbers)}"

    def topic(self, name, key="Name"):
        """The fields that name a topic. The version decides which of them is sent."""
        known = self.topics.get(name)
        return {key: name, "TopicId": known.id if known else uuid.uuid5(UNKNOWN_ID, name)}

    def epoch(self, name, partition):
        return self.topics[name].epochs.get(partition, 0) if name in self.topics else 0

    def connection(self, client):
        if client not in self.connections:
            self.connections[client] = Connection(self.address, client, self.login(client))
        return self.connections[client]

    def peek(self, api, version, /, **request):
        """Asks without recording."""
        return self.connection("peek").ask(api, version, **request)

    def send(self, api, request, version=None, note="", client="main"):
        """Returns a function that waits for the answer."""
        step = Step(api, self.version(api) if version is None else version, note, client, request)
        step.context = self.context
        self.connection(client).send(api, step.version, request)

        def receive():
            self.steps.append(step)
            step.answer = self.connection(client).receive()
            while api == "InitProducerId" and step.answer.get("ErrorCode") in WAITING:
                step.answer = self.connection(client).ask(api, step.version, **request)
            if api == "JoinGroup" and self.is_kafka:
                # Kafka can answer the first join before it lists the group.
                assert commit_marker(self.connection("peek"))
            is_trial = request.get("ValidateOnly") or request.get("validateOnly")
            if api in CHANGES and not is_trial and 0 in codes(step.answer):
                self.settle()
            step.topics = self.topics
            return step.answer

        return receive

    def ask(self, api, version=None, note="", client="main", **request):
        return self.send(api, request, version, note, client)()

    def settle(self):
        """Waits until each partition has a leader, and learns the ids and epochs."""
        if self.is_kafka:
            catch_up(self.connection("peek"))

        def are_led():
            listed = self.peek("Metadata", self.versions["Metadata"][-1], Topics=None)["Topics"]
            listed = [topic for topic in listed if self.prefix in topic["Name"]]
            self.topics = {
                topic["Name"]: Topic(
                    topic.get("TopicId", UNKNOWN_ID),
                    {part["PartitionIndex"]: part["LeaderEpoch"] for part in topic["Partitions"]},
                )
                for topic in listed
            }
            return codes(listed) <= {0}

        until("all partitions have a leader", are_led)

    def create(self, ending, partitions, configs=None):
        configs = [{"Name": name, "Value": value} for name, value in (configs or {}).items()]
        topic = {
            "Name": self.name(ending),
            "NumPartitions": partitions,
            "ReplicationFactor": 1,
            "Configs": configs,
        }
        answer = self.ask("CreateTopics", Topics=[topic])
        assert answer != CLOSED and codes(answer) == {0}, answer
        return topic["Name"]

    def run(self, sequence):
        """A wrong answer can end a sequence. The steps before it then show the cause."""
        try:
            sequence(self)
        except Exception:
            self.failure = traceback.format_exc()
        self.ended = time.time() * 1000
        self.peek("DeleteTopics", 3, TopicNames=list(self.topics), TimeoutMs=60_000)
        if self.login("peek"):
            self.peek("DeleteAcls", 3, Filters=[EVERY_RULE])
            self.settle()
        self.close()
        return self

    def close(self):
        for connection in self.connections.values():
            connection.close()
