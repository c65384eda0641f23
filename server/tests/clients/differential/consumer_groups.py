"""Sequences about groups of the consumer protocol (KIP-848).

No session may time out. `uniform` is free in its choice of partitions, so groups with several members
use `range`. That sorts members by their ids, so classic members, whose ids are random, are static.
"""

import struct
import time

from harness import until

from .admin import APPEND, BROKER, DELETE, GROUP, WAIT, describe, resource
from .groups import TIMEOUTS, commit, delete_offsets, list_groups, subscription
from .logs import by_topic
from .session import UNKNOWN_ID, codes
from .transactions import Producer

LONG = TIMEOUTS["RebalanceTimeoutMs"]
LEAVE, LEAVE_FOR_A_RESTART = -1, -2
# These answers tell a client to drop its partitions, and to join again.
UNKNOWN_MEMBER_ID, FENCED_MEMBER_EPOCH = 25, 110
# Each name with its instance id.
MEMBERS = [("ann", None), ("bob", None), ("cy", "first"), ("di", "second")]


def places_of(topics):
    return {(str(topic["TopicId"]), index) for topic in topics for index in topic["Partitions"]}


class Member:
    """It remembers what it was told. Each method is one request, which may be out of order."""

    def __init__(self, s, group, name, topics, instance=None, assignor="range"):
        self.s, self.group, self.name, self.id = s, group, name, name
        self.topics, self.instance, self.assignor = topics, instance, assignor
        self.epoch, self.epochs, self.assigned, self.owned, self.starts = 0, [1], [], [], 0
        self.has_joined = False

    def ask(self, note, version=None, **fields):
        request = {"GroupId": self.group, "MemberId": self.id, "MemberEpoch": self.epoch}
        request |= {"InstanceId": self.instance, **fields}
        self.s.context = f"{self.name} had the epochs {self.epochs[-4:]}, and owns {self.owned}"
        answer = self.s.ask("ConsumerGroupHeartbeat", version, note, self.name, **request)
        if answer["ErrorCode"] == 0:
            self.epoch = max(answer["MemberEpoch"], 0)
            self.epochs += [self.epoch] * (self.epoch not in (0, self.epochs[-1]))
            self.assigned = (answer["Assignment"] or {"TopicPartitions": self.assigned})["TopicPartitions"]
        return answer

    def everything(self):
        fields = {"RebalanceTimeoutMs": LONG, "SubscribedTopicNames": self.topics, "RackId": "rack"}
        return fields | {"ServerAssignor": self.assignor, "TopicPartitions": self.owned}

    def join(self):
        if self.instance and self.has_joined:
            # Otherwise only Kafka would refuse, and the histories would part.
            self.ask("makes way for itself", MemberEpoch=LEAVE_FOR_A_RESTART)
        self.owned, self.has_joined = [], True
        self.ask_and_take("joins", [], MemberEpoch=0, **self.everything())

    def ask_and_take(self, note, before, **fields):
        """Reports new partitions at once. Otherwise only Kafka could take them back, and the histories would part."""
        code = self.ask(note, **fields)["ErrorCode"]
        if code == 0 and self.epoch > 0 and places_of(self.assigned) - places_of(before):
            self.obey()
        return code

    def beat(self, note, **fields):
        must_join = UNKNOWN_MEMBER_ID, FENCED_MEMBER_EPOCH
        if self.epoch == 0 or self.ask_and_take(note, self.assigned, **fields) in must_join:
            self.join()

    def stay(self):
        self.beat("says nothing new")

    def obey(self):
        self.owned = self.assigned
        self.beat("has done what it was told", TopicPartitions=self.owned)

    def repeat(self):
        self.beat("repeats everything", **self.everything())

    def subscribe(self, topics):
        self.topics = topics
        self.beat("changes its topics", SubscribedTopicNames=topics)

    def miss_an_answer(self):
        epoch = self.s.choice([*self.epochs[-3:], self.epochs[-1] + 1])
        owned = self.s.choice([self.owned, self.assigned, None, []])
        self.ask_and_take("may have a wrong epoch", self.assigned, MemberEpoch=epoch, TopicPartitions=owned)

    def leave(self):
        epoch = self.s.choice([LEAVE, LEAVE_FOR_A_RESTART]) if self.instance else LEAVE
        self.ask("leaves", MemberEpoch=epoch)
        self.epoch = 0
        if self.s.chance(0.7):
            self.restart()

    def restart(self):
        self.starts += 1
        self.id, self.epoch, self.has_joined = f"{self.name}{self.starts}", 0, False

    def claim(self):
        epoch = self.s.choice([*self.epochs[-3:], self.epochs[-1], self.epochs[-1] + 1, -1])
        return {"GenerationIdOrMemberEpoch": epoch, "MemberId": self.id}

    def fetch_offsets(self):
        claim = self.claim()
        group = {"GroupId": self.group, "MemberId": self.id, "MemberEpoch": claim["GenerationIdOrMemberEpoch"]}
        self.s.ask("OffsetFetch", self.s.version("OffsetFetch", 9), Groups=[{**group, "Topics": None}])


def look(s, group, note=""):
    s.ask("ConsumerGroupDescribe", note=note, GroupIds=[group], IncludeAuthorizedOperations=s.chance(0.5))


def settle(members):
    for member in members * 3:
        member.obey()


def consumers(s):
    first, second = s.create("a", 5), s.create("b", 2)
    group, places = s.name("g"), [(first, index) for index in range(5)] + [(second, 0), (second, 1)]
    members = [Member(s, group, name, [first, second], instance) for name, instance in MEMBERS]
    # No list is empty, because Kafka can give partitions to a member that joins without topics.
    choices = [[first], [second], [first, second], [first, s.name("none")], [s.name("none")]]
    members[0].join()

    def commit_some(member):
        version = s.version("OffsetCommit", 9 if s.chance(0.9) else 0)
        commit(s, group, s.sample(places, s.randint(1, 2)), "a member commits", version, **member.claim())

    actions = [Member.obey] * 8 + [Member.stay] * 3 + [commit_some] * 4
    actions += [Member.repeat, Member.miss_an_answer, Member.leave, Member.join, Member.fetch_offsets]
    actions += [
        lambda member: member.subscribe(s.choice(choices)),
        lambda _: look(s, group),
        lambda _: look(s, group),
        lambda _: list_groups(s),
        lambda _: delete_offsets(s, group, s.sample(places, 2)),
    ]
    for _ in range(400):
        s.deal("action", actions)(s.choice(members))


def topics_change(s):
    name, group = s.name("a"), s.name("g")
    members = [Member(s, group, it, [name]) for it in ("ann", "bob")]

    def follow():
        # Our coordinator reads the topics again after a moment.
        time.sleep(0.3)
        settle(members)
        look(s, group)

    follow()
    s.create("a", 2)
    follow()
    s.ask("CreatePartitions", Topics=[{"Name": name, "Count": 5, "Assignments": None}], **WAIT)
    follow()
    s.ask("DeleteTopics", s.version("DeleteTopics", most=5), TopicNames=[name], **WAIT)
    follow()
    s.create("a", 3)
    follow()
    for member in members:
        s.ask("DeleteGroups", GroupsNames=[group])
        member.leave()
        look(s, group)
    commit(s, group, [(name, 0)], "an empty group")
    s.ask("DescribeGroups", s.version("DescribeGroups", most=5), Groups=[group])
    s.ask("DescribeGroups", s.version("DescribeGroups", 6), Groups=[group])
    s.ask("DeleteGroups", GroupsNames=[group])
    look(s, group)


def patterns(s):
    """Kafka matches a pattern in the background. So this records only what holds once it has done so."""
    group, topics = s.name("g"), [s.create(ending, 2) for ending in ("a1", "a22", "b1")]
    request = {"GroupId": group, "MemberId": "ann", "RebalanceTimeoutMs": LONG, "TopicPartitions": []}
    for pattern in "(", "a{2,1}", r"(a)\1", "(?=a)":
        s.ask("ConsumerGroupHeartbeat", 1, "a wrong pattern", **request, SubscribedTopicRegex=pattern)
    request |= {"SubscribedTopicRegex": s.name(r"a\d|") + s.name("b.*"), "SubscribedTopicNames": []}
    wanted = {s.topics[name].id for name in (topics[0], topics[2])}

    def has_matched():
        answer = s.peek("ConsumerGroupHeartbeat", 1, **request)
        request["MemberEpoch"] = answer["MemberEpoch"]
        return {it["TopicId"] for it in answer["Assignment"]["TopicPartitions"]} == wanted

    until("the pattern has its topics", has_matched)
    look(s, group, "after a pattern")
    delete_offsets(s, group, [(name, 0) for name in topics])


def odd_consumers(s):
    topic, group = s.create("a", 2), s.name("g")
    member = Member(s, group, "ann", [topic], assignor="uniform")
    for epoch in 3, LEAVE:
        member.ask("an unknown group", MemberEpoch=epoch)
    commit(s, group, [(topic, 0)])
    look(s, group, "a classic group")
    for epoch in 3, LEAVE:
        member.ask("a classic group", MemberEpoch=epoch)
    for wrong in [
        {"GroupId": ""},
        {"MemberId": " "},
        {"InstanceId": ""},
        {"RackId": ""},
        {"RebalanceTimeoutMs": -1},
        {"TopicPartitions": None},
        {"TopicPartitions": [{"TopicId": UNKNOWN_ID, "Partitions": [0]}]},
        {"SubscribedTopicNames": None},
        {"ServerAssignor": "sticky"},
        {"MemberEpoch": -3},
    ]:
        member.ask(f"a wrong field: {wrong}", 1, **member.everything() | wrong)
    member.id = member.ask("leaves its id to the server", 0, MemberId="", **member.everything())["MemberId"]
    member.obey()
    member.ask("an unknown topic", TopicPartitions=[{"TopicId": UNKNOWN_ID, "Partitions": [0]}])
    member.ask("is not static", MemberEpoch=LEAVE_FOR_A_RESTART)
    member.ask("an unknown member", MemberId="nobody")
    member.ask("an unknown instance", InstanceId="nothing")
    classic = {"GroupId": group, "MemberId": member.id, "GenerationId": member.epoch}
    s.ask("Heartbeat", note="a member of the other protocol", **classic)
    for millis in 999, 1000, 6000:
        join = {"GroupId": s.name("none"), "MemberId": "nobody", "ProtocolType": "consumer"}
        s.ask("JoinGroup", note=f"a session of {millis} ms", **join, SessionTimeoutMs=millis, Protocols=[{}])
    commit(s, group, [(topic, 0)], "a tool")
    s.ask("ConsumerGroupDescribe", GroupIds=[group, "", s.name("none")])

    twins = [Member(s, group, name, [topic], "same", "uniform") for name in ("bob", "cy")]
    member.leave()
    for twin in twins:
        twin.join()
    twins[1].ask("has another's instance", MemberEpoch=twins[0].epoch)
    twins[1].ask("has another's instance", MemberEpoch=LEAVE)
    member.restart(), member.join()
    for leaving in {"MemberId": member.id}, {"GroupInstanceId": "same"}, {"MemberId": "nobody"}:
        s.ask("LeaveGroup", s.version("LeaveGroup", 3), "an administrator", GroupId=group, Members=[leaving])
    look(s, group)
    twins[1].join()
    twins[1].owned = []
    twins[1].ask("a static member repeats its join", MemberEpoch=0, **twins[1].everything())
    twins[1].ask("a static member leaves without its instance id", MemberEpoch=LEAVE_FOR_A_RESTART, InstanceId=None)


def offsets_in_transactions(s):
    topic = s.create("a", 2)
    for is_classic in True, False:
        producer = Producer(s, f"g{is_classic}", topic, is_classic)
        first, second = (Member(s, producer.name, name, [topic]) for name in ("ann", "bob"))
        settle([first]), settle([first, second])
        producer.start(), producer.enlist_group()
        claims = [(first.id, epoch) for epoch in range(first.epoch + 2)] + [("", -1), ("nobody", first.epoch)]
        for member, epoch in claims:
            for index in range(2):
                topics = by_topic(s, [(topic, {"PartitionIndex": index, "CommittedOffset": 1})], "Partitions")
                request = {**producer.fields(0), "GroupId": producer.name, "Topics": topics, "MemberId": member}
                version = s.version("TxnOffsetCommit", *((3, 4) if is_classic else (5,)))
                s.ask("TxnOffsetCommit", version, **request, GenerationIdOrMemberEpoch=epoch)
        producer.end()
        producer.state()
    for pattern in None, "", s.name("g.*"), s.name("gT"), s.name("gT.*"), "(":
        s.ask("ListTransactions", 2, "a pattern", TransactionalIdPattern=pattern)


class ClassicMember:
    """A static member of the classic protocol, with one topic."""

    def __init__(self, s, group, name, topic, is_eager):
        self.s, self.group, self.name, self.topic, self.is_eager = s, group, name, topic, is_eager
        self.id, self.generation, self.owned = "", -1, []

    def partitions(self, indexes):
        topic = struct.pack(">h", len(self.topic)) + self.topic.encode()
        return struct.pack(f">i{len(topic)}s{len(indexes) + 1}i", 1, topic, len(indexes), *indexes)

    def ask(self, api, **fields):
        request = {"GroupId": self.group, "MemberId": self.id, "GroupInstanceId": self.name, **fields}
        return self.s.ask(api, self.s.version(api, 5 if api == "JoinGroup" else 3), "", self.name, **request)

    def join(self, kind="consumer", protocol="range"):
        if self.is_eager:
            self.owned = []
        metadata = b"\0\1" + subscription(self.topic, b"")[2:] + self.partitions(self.owned)
        protocols = [{"Name": protocol, "Metadata": metadata}]
        answer = self.ask("JoinGroup", **TIMEOUTS, ProtocolType=kind, Protocols=protocols)
        if answer["ErrorCode"] == 0:
            self.id, self.generation = answer["MemberId"], answer["GenerationId"]

    def sync(self, indexes=None, user_data=b""):
        """A leader gives itself the `indexes`."""
        own = b"\0\1" + self.partitions(indexes or []) + struct.pack(">i", len(user_data)) + user_data
        request = {"GenerationId": self.generation, "ProtocolType": "consumer", "ProtocolName": "range"}
        assignments = [{"MemberId": self.id, "Assignment": own}] if indexes else []
        answer = self.ask("SyncGroup", **request, Assignments=assignments)
        if answer["ErrorCode"] == 0:
            rest = answer["Assignment"][12 + len(self.topic) : -4]
            self.owned = sorted(struct.unpack(f">{len(rest) // 4}i", rest))

    def obey(self):
        if codes(self.ask("Heartbeat", GenerationId=self.generation)) != {0}:
            self.join(), self.sync()

    def commit(self):
        claim = {"MemberId": self.id, "GenerationIdOrMemberEpoch": self.generation - self.s.randrange(2)}
        commit(self.s, self.group, [(self.topic, self.s.randrange(6))], "a classic member commits", **claim)


def both_protocols(s):
    topic, group = s.create("a", 6), s.name("g")
    old = ClassicMember(s, group, "old", topic, is_eager=False)
    old.join(), old.sync(range(6))
    new = Member(s, group, "new", [topic])
    new.join()
    look(s, group, "after the upgrade")
    eager = ClassicMember(s, group, "eager", topic, is_eager=True)
    eager.join("connect"), eager.join(protocol="sticky"), eager.join()
    visitor = Member(s, group, "visitor", [topic])
    actions = [old.obey, eager.obey, new.obey] * 3 + [old.commit, eager.commit, old.join, eager.sync]
    actions += [visitor.obey, visitor.leave, lambda: look(s, group), lambda: list_groups(s)]
    for _ in range(150):
        s.deal("action", actions)()
    visitor.obey(), visitor.leave()
    s.ask("LeaveGroup", s.version("LeaveGroup", 3), GroupId=group, Members=[{"GroupInstanceId": "eager"}])
    settle([old, new])
    new.leave()
    look(s, group, "after the downgrade")
    s.ask("ListGroups", 5)
    old.commit(), old.ask("Heartbeat", GenerationId=old.generation)
    old.join(), old.sync(range(6), b"of a custom assignor")
    new.join()


def static_members_change_their_protocol(s):
    topic, group = s.create("a", 6), s.name("g")
    old = ClassicMember(s, group, "same", topic, is_eager=True)
    old.join(), old.sync(range(6))
    new = Member(s, group, "new", [topic], "same")
    settle([new])
    old.ask("Heartbeat", GenerationId=old.generation)
    look(s, group)
    new.ask("leaves", MemberEpoch=LEAVE_FOR_A_RESTART)
    old.id = ""
    old.join(), old.sync(), old.obey()
    s.ask("ListGroups", 5)
    s.ask("LeaveGroup", s.version("LeaveGroup", 3), GroupId=group, Members=[{"GroupInstanceId": "same"}])
    new.restart(), new.join(), new.ask("leaves", MemberEpoch=LEAVE)
    old.id = ""
    old.join()
    s.ask("ListGroups", 5)


def group_configs(s):
    session, interval = keys = ["consumer.session.timeout.ms", "consumer.heartbeat.interval.ms"]
    group = s.name("g")
    member = Member(s, group, "ann", [s.create("a", 1)])
    odd = [[(session, "999")], [(session, "1800001")], [(interval, "49")], [(session, "x")], [(session, None)]]
    odd += [[(session, "5000")], [(session, "9000"), (interval, "9000")], [("no.such.config", "1")]]
    for api in "AlterConfigs", "IncrementalAlterConfigs":
        for configs in [(interval, "7000")], [(session, "1700000")], *odd:
            s.ask(api, note=str(configs), Resources=[resource(group, configs, GROUP)])
        s.ask(api, note="a trial", Resources=[resource(group, [(interval, "8000")], GROUP)], ValidateOnly=True)
        s.ask(api, note="no name", Resources=[resource("", [(interval, "8000")], GROUP)])
        s.settle()
        describe(s, group, keys, GROUP)
        describe(s, group, keys, GROUP, IncludeSynonyms=True, IncludeDocumentation=True)
        member.stay()
    describe(s, "", keys, GROUP, "no name")
    member.ask("leaves", MemberEpoch=LEAVE)
    s.ask("DeleteGroups", GroupsNames=[group])
    s.ask("ListConfigResources", 1, ResourceTypes=[GROUP])
    for config in (session, "1", APPEND), ("no.such.config", None, DELETE), *((key, None, DELETE) for key in keys):
        s.ask("IncrementalAlterConfigs", note=str(config), Resources=[resource(group, [config], GROUP)])
        s.settle()
        describe(s, group, keys, GROUP)


def config_resources(s):
    s.create("a", 1)
    s.ask("ListConfigResources", 0)
    for types in [], [2], [BROKER], [2, BROKER], [8], [16], [GROUP], [2, 3]:
        s.ask("ListConfigResources", 1, ResourceTypes=types)
    describe(s, "1", ["group.consumer.heartbeat.interval.ms"], BROKER)


SEQUENCES = [consumers, topics_change, patterns, odd_consumers, offsets_in_transactions, both_protocols]
SEQUENCES += [static_members_change_their_protocol, config_resources, group_configs]
