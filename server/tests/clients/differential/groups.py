"""Sequences about groups and their offsets.

No session and no rebalance may time out. Kafka chooses a new leader at random, and breaks a tie
between protocols at random, so these sequences never leave it such a choice.
"""

import dataclasses
import struct
import time

from harness import until

from .admin import BROKER, describe
from .logs import by_topic

TIMEOUTS = {"SessionTimeoutMs": 1_500_000, "RebalanceTimeoutMs": 1_500_000}
MEMBER_ID_REQUIRED = 79


def commit(s, group, places, note="", version=None, metadata="", **claim):
    def offset(index):
        fields = {
            "CommittedOffset": s.choice([0, 1, 7, 1 << 40, -1]),
            "CommittedLeaderEpoch": s.choice([-1, 0, 3]),
        }
        return {"PartitionIndex": index, "CommittedMetadata": metadata, **fields}

    topics = by_topic(s, [(name, offset(index)) for name, index in places], "Partitions")
    s.ask("OffsetCommit", version, note, GroupId=group, Topics=topics, **claim)


def fetch_offsets(s, groups, places, note="", version=None):
    """Without `places`, asks for all offsets."""
    version = version or s.version("OffsetFetch", 1 if places else 2)
    old = places and by_topic(s, places, "PartitionIndexes", has_ids=False)
    new = [
        {"GroupId": group, "Topics": places and by_topic(s, places, "PartitionIndexes")} for group in groups
    ]
    s.ask(
        "OffsetFetch", version, note, GroupId=groups[0], Topics=old, Groups=new, RequireStable=s.chance(0.5)
    )


def delete_offsets(s, group, places, note=""):
    items = [(name, {"PartitionIndex": index}) for name, index in places]
    s.ask("OffsetDelete", note=note, GroupId=group, Topics=by_topic(s, items, "Partitions", has_ids=False))


def list_groups(s, note=""):
    states = s.choice(
        [[], [], ["Stable"], ["empty", "PreparingRebalance"], ["CompletingRebalance"], ["nonsense"]]
    )
    types = s.choice([[], [], ["classic"], ["Classic", "share"], ["consumer"]])
    s.ask("ListGroups", note=note, StatesFilter=states, TypesFilter=types)


def offsets(s):
    """Groups without members, as consumers that assign their own partitions have them."""
    first, second = s.create("a", 2), s.create("b", 1)
    known, unknown = [(first, 0), (first, 1), (second, 0)], [(first, 2), (first, -1), (s.name("none"), 0)]
    groups = [s.name("g"), s.name("h"), s.name("é /")]

    def places():
        return s.sample(known, s.randint(1, 3)) + [s.deal("unknown", unknown)] * s.chance(0.2)

    def some():
        return s.sample(groups, s.randint(1, 2))

    actions = [
        lambda: commit(s, s.choice(groups), places(), metadata=s.choice(["", None, "text", "x" * 4096])),
        lambda: fetch_offsets(s, some(), s.choice([None, places(), places()])),
    ] * 4 + [
        lambda: delete_offsets(s, s.choice(groups), places()),
        lambda: s.ask("DeleteGroups", GroupsNames=some()),
        lambda: s.ask("DescribeGroups", Groups=some(), IncludeAuthorizedOperations=s.chance(0.5)),
        lambda: list_groups(s),
    ]
    for _ in range(150):
        s.deal("action", actions)()
    for version in s.versions["DeleteGroups"]:
        commit(s, groups[0], known)
        s.ask("DeleteGroups", version, GroupsNames=groups[:1])
    commit(s, groups[0], known)
    s.ask("DeleteTopics", s.version("DeleteTopics", most=5), TopicNames=[first], TimeoutMs=60_000)
    fetch_offsets(s, groups[:1], None, "the topic is deleted")
    s.create("a", 2)
    fetch_offsets(s, groups[:1], known, "the topic is new")


def odd_offsets(s):
    places = [(s.create("a", 2), 0)]
    group = s.name("g")
    for version in s.version("OffsetCommit", most=8), s.version("OffsetCommit", 9):
        commit(
            s,
            group,
            places,
            "a generation of an unknown group",
            version,
            GenerationIdOrMemberEpoch=3,
            MemberId="m",
        )
    s.ask("DescribeGroups", note="after a refused commit", Groups=[group])
    commit(s, group, places, "too much metadata", metadata="x" * 4097)
    commit(s, group, [], "no topics")
    commit(s, group, places * 2, "a partition twice")
    commit(s, group, places, "a member without a generation", MemberId="m")
    commit(s, group, places, "a generation of an empty group", GenerationIdOrMemberEpoch=0)
    fetch_offsets(s, [group], places * 2, "a partition twice")
    fetch_offsets(s, [group] * 2, places, "a group twice", s.version("OffsetFetch", 8))
    fetch_offsets(s, [group], [], "no topics")
    delete_offsets(s, group, [], "no topics")
    s.ask("DescribeGroups", note="a group twice", Groups=[group] * 2)
    s.ask("DeleteGroups", note="a group twice", GroupsNames=[group] * 2)
    commit(s, "", places, "no name")
    fetch_offsets(s, [""], places, "no name")
    delete_offsets(s, "", places, "no name")
    s.ask("DescribeGroups", note="no name", Groups=[""])
    s.ask("DeleteGroups", note="no name", GroupsNames=[""])
    for api, key in ("DescribeGroups", "Groups"), ("DeleteGroups", "GroupsNames"):
        s.ask(api, note="no groups", **{key: []})


def subscription(topic, user_data):
    """Version 0 of a consumer's metadata."""
    return (
        struct.pack(">hih", 0, 1, len(topic)) + topic.encode() + struct.pack(">i", len(user_data)) + user_data
    )


@dataclasses.dataclass(eq=False)
class Member:
    client: str
    instance: str
    protocols: list
    id: str = ""
    user_data: bytes = b""


class Group:
    """Takes a group through rebalances, and tries other requests in each state."""

    def __init__(self, s, static_share):
        self.s, self.static_share, self.name = s, static_share, s.name("g")
        self.topic, self.other = s.create("a", 1), s.create("b", 1)
        self.members, self.generation, self.protocol = [], 0, None  # The first member is the leader.
        # A leader that has restarted with JoinGroup before version 9 is not told that it leads.
        self.is_leader_told = True
        self.has_assignments = False

    def version(self, api, member):
        first_static = {"JoinGroup": 5, "SyncGroup": 3, "Heartbeat": 3, "LeaveGroup": 3, "OffsetCommit": 7}
        return self.s.version(api, first_static[api] if member.instance else 0)

    def claim(self, member):
        return {"GroupId": self.name, "MemberId": member.id, "GroupInstanceId": member.instance}

    def join_request(self, member):
        metadata = subscription(self.topic, member.client.encode() + member.user_data)
        protocols = [{"Name": name, "Metadata": metadata + name.encode()} for name in member.protocols]
        return {**self.claim(member), **TIMEOUTS, "ProtocolType": "consumer", "Protocols": protocols}

    def join(self, member, note, version=None):
        """Returns a function that waits for the answer."""
        s, version = self.s, version or self.version("JoinGroup", member)
        if not member.id and not member.instance and version >= 4:
            answer = s.ask("JoinGroup", version, "asks for an id", member.client, **self.join_request(member))
            assert answer["ErrorCode"] == MEMBER_ID_REQUIRED, answer
            member.id = answer["MemberId"]
        receive = s.send("JoinGroup", self.join_request(member), version, note, member.client)

        def joined():
            answer = receive()
            assert answer["ErrorCode"] == 0, answer
            member.id, self.generation, self.protocol = (
                answer["MemberId"],
                answer["GenerationId"],
                answer["ProtocolName"],
            )
            if member in self.members[:1]:
                self.is_leader_told = answer["Leader"] == member.id

        return joined

    def sync(self, member, note, **more):
        request = {**self.claim(member), "GenerationId": self.generation}
        request |= {"ProtocolType": "consumer", "ProtocolName": self.protocol, **more}
        return self.s.send("SyncGroup", request, self.version("SyncGroup", member), note, member.client)

    def is_preparing(self):
        (group,) = self.s.peek("DescribeGroups", 0, Groups=[self.name])["Groups"]
        return group["GroupState"] == "PreparingRebalance"

    def rebalance(self, waiting):
        """`waiting` has the joins that are under way."""
        s = self.s
        if len(waiting) < len(self.members):
            until("the rebalance begins", self.is_preparing)
            idle = [member for member in self.members if member not in waiting]
            self.probe("preparing", idle)
            self.sync(s.choice(idle), "preparing")()
            waiting |= {member: self.join(member, "joins again") for member in idle}
        for joined in waiting.values():
            joined()
        self.probe("completing", self.members)
        if s.chance(0.3):
            self.join(s.choice(self.members), "repeats its join")()
        leader, *followers = self.members
        early = [self.sync(member, "a follower") for member in followers]
        given = [member for member in self.members if s.chance(0.9)]
        self.has_assignments = bool(given)
        assignments = [{"MemberId": member.id, "Assignment": s.randbytes(5)} for member in given]
        for receive in self.sync(leader, "the leader", Assignments=assignments), *early:
            receive()
        self.probe("stable", self.members)
        self.sync(s.choice(self.members), "repeats its sync")()

    def add(self):
        s, number = self.s, next(self.s.numbers)
        instance = f"instance-{number}" if s.chance(self.static_share) else None
        protocols = ["range"] * s.chance(0.7) + ["sticky"] + ["other"] * s.chance(0.5)
        self.members.append(member := Member(f"client-{number}", instance, protocols))
        self.rebalance({member: self.join(member, "is new")})

    def remove(self):
        s = self.s
        member = s.choice(self.members[1:] if len(self.members) > 2 else self.members)
        self.members.remove(member)
        named = {
            "MemberId": "" if member.instance and s.chance(0.5) else member.id,
            "GroupInstanceId": member.instance,
        }
        listed = [named] + [{"MemberId": "nobody"}] * s.chance(0.3)
        s.ask(
            "LeaveGroup",
            self.version("LeaveGroup", member),
            GroupId=self.name,
            MemberId=member.id,
            Members=listed,
        )
        if self.members:
            self.rebalance({})
        else:
            self.probe("empty", [member])

    def change(self):
        member = self.s.choice(self.members)
        member.user_data += b"+"
        self.rebalance({member: self.join(member, "has new metadata")})

    def rejoin(self):
        member = self.s.choice(self.members)
        if member is self.members[0]:
            self.rebalance({member: self.join(member, "the leader joins again")})
        elif self.is_leader_told:
            self.join(member, "a follower joins again")()

    def restart(self):
        # Beside an untold leader, stonelogd rebalances at its next tick if a partition has no owner.
        members = self.members if self.has_assignments else self.members[1:]
        static = [member for member in members if member.instance]
        if static:
            member = self.s.choice(static)
            old, member.id = dataclasses.replace(member), ""
            self.join(member, "the leader restarts" if member is self.members[0] else "a follower restarts")()
            self.sync(member, "after a restart")()
            self.probe("fenced", [old])
            self.s.ask("JoinGroup", self.version("JoinGroup", old), "fenced", **self.join_request(old))

    def probe(self, state, members):
        """Requests that are answered at once, and leave the members as they are."""
        s = self.s
        for _ in range(4):
            member = s.choice(members)
            kind, wrong = s.deal("claim", [("right", {})] * 4 + list(self.wrong_claims(member).items()))
            claim, note = {**self.claim(member), "GenerationId": self.generation, **wrong}, f"{state}: {kind}"
            api = s.deal("probe", ["Heartbeat", "OffsetCommit"] + ["SyncGroup"] * bool(wrong))
            version = self.version(api, dataclasses.replace(member, instance=claim["GroupInstanceId"]))
            if api == "OffsetCommit":
                claim["GenerationIdOrMemberEpoch"] = claim.pop("GenerationId")
                commit(s, claim.pop("GroupId"), [(self.topic, 0)], note, version, **claim)
            else:
                s.ask(api, version, note, **claim)
        s.ask("DescribeGroups", note=state, Groups=[self.name])
        others = [
            lambda: list_groups(s, state),
            lambda: fetch_offsets(s, [self.name], [(self.topic, 0)], state),
            lambda: delete_offsets(s, self.name, [(self.topic, 0), (self.other, 0)], state),
        ]
        if self.members:
            others += [
                lambda: s.ask("DeleteGroups", note=state, GroupsNames=[self.name]),
                lambda: self.wrong_join(state),
            ]
        s.deal("other", others)()

    def wrong_claims(self, member):
        return {
            "an old generation": {"GenerationId": self.generation - 1},
            "a future generation": {"GenerationId": self.generation + 5},
            "an unknown member": {"MemberId": "nobody", "GroupInstanceId": None},
            "an unknown instance": {"GroupInstanceId": "nowhere"},
            "no member": {"MemberId": "", "GroupInstanceId": None, "GenerationId": -1},
        }

    def wrong_join(self, state):
        cases = {
            "another type": {"ProtocolType": "connect"},
            "no common protocol": {"Protocols": [{"Name": "strange"}]},
            "an unknown member": {"MemberId": "nobody"},
        }
        kind, wrong = self.s.deal("join", cases.items())
        request = self.join_request(Member("stranger", None, ["sticky"]))
        self.s.ask("JoinGroup", note=f"{state}: {kind}", **{**request, **wrong})

    def run(self, steps):
        for _ in range(steps):
            action = self.s.deal(
                "action", [self.add, self.add, self.remove, self.change, self.rejoin, self.restart]
            )
            if not self.members or (action == self.add and len(self.members) == 4):
                action = self.remove if self.members else self.add
            action()
        while self.members:
            self.remove()
        self.s.ask("DeleteGroups", GroupsNames=[self.name])


def dynamic_members(s):
    group = Group(s, 0)
    group.run(18)
    for version in s.versions["LeaveGroup"]:
        member = Member(f"brief-{version}", None, ["range"])
        group.join(member, "is new")()
        s.ask(
            "LeaveGroup", version, GroupId=group.name, MemberId=member.id, Members=[{"MemberId": member.id}]
        )


def static_members(s):
    Group(s, 0.75).run(24)


def odd_members(s):
    group = Group(s, 0)
    request = group.join_request(Member("stranger", None, ["range"]))
    for note, wrong in {
        "no name": {"GroupId": ""},
        "a short session": {"SessionTimeoutMs": 10},
        "a long session": {"SessionTimeoutMs": 2_000_000_000},
        "no type": {"ProtocolType": ""},
        "no protocols": {"Protocols": []},
        "a member of an unknown group": {"MemberId": "nobody"},
    }.items():
        s.ask("JoinGroup", s.version("JoinGroup", 4), note, **{**request, "GroupId": s.scratch(), **wrong})
    for note, name in ("no name", ""), ("an unknown group", s.name("none")):
        for api in "Heartbeat", "SyncGroup":
            s.ask(api, note=note, GroupId=name, MemberId="nobody", GenerationId=1)
        for version in s.version("LeaveGroup", most=2), s.version("LeaveGroup", 3):
            s.ask(
                "LeaveGroup", version, note, GroupId=name, MemberId="nobody", Members=[{"MemberId": "nobody"}]
            )
    promised = s.ask("JoinGroup", s.version("JoinGroup", 4), "asks for an id", **request)["MemberId"]
    s.ask("DescribeGroups", note="only an id is promised", Groups=[group.name])
    s.ask("Heartbeat", note="only an id is promised", GroupId=group.name, MemberId=promised)
    s.ask(
        "LeaveGroup",
        note="only an id is promised",
        GroupId=group.name,
        MemberId=promised,
        Members=[{"MemberId": promised}],
    )
    group.static_share = 1
    group.add()
    (member,) = group.members
    for wrong in {"ProtocolType": "connect"}, {"ProtocolName": "strange"}:
        claim = {**group.claim(member), "GenerationId": group.generation, **wrong}
        s.ask("SyncGroup", s.version("SyncGroup", 5), "another protocol", **claim)
    for note, listed in {
        "no members": [],
        "an unknown instance": [{"GroupInstanceId": "nowhere"}],
        "an instance with another id": [{"MemberId": "nobody", "GroupInstanceId": member.instance}],
        "neither id nor instance": [{}],
        "a member twice": [{"MemberId": member.id}] * 2,
    }.items():
        s.ask("LeaveGroup", s.version("LeaveGroup", 3), note, GroupId=group.name, Members=listed)
    s.ask("DescribeGroups", note="empty", Groups=[group.name])


def restarted_leader(s):
    group = Group(s, 1)
    group.add()
    group.add()
    leader, follower = group.members
    for version in 9, 8, 8, 9, 8:
        leader.id = ""
        group.join(leader, "the leader restarts", version)()
        group.sync(leader, "after a restart")()
        if group.is_leader_told:
            group.join(follower, "a follower joins again")()
    group.join(follower, "a follower joins again")
    until("the join has arrived", lambda: s.connection(follower.client).has_answer() or group.is_preparing())
    claim = {**group.claim(leader), "GenerationId": group.generation}
    s.ask(
        "Heartbeat",
        group.version("Heartbeat", leader),
        "a follower has joined under an untold leader",
        **claim,
    )


def members_that_start_together(s):
    """With the default initial delay, they share the first generation."""
    group, waiting = Group(s, 0), []
    for client in "cba":
        waiting.append(group.join(Member(client, None, ["range"]), "joins a new group"))
        until("the first member has arrived", group.is_preparing)
        time.sleep(0.5)
    for joined in waiting:
        joined()
        assert group.generation == 1
    describe(s, "1", ["group.initial.rebalance.delay.ms"], BROKER)


SEQUENCES = [offsets, odd_offsets, dynamic_members, static_members, odd_members, restarted_leader]
