"""Sequences in which users with few rights send every request.

Topics and groups have the same names, so a rule for the wrong type of resource would show.
After each round an administrator reads the state, so a change behind a refusal would show too.
"""

from harness import STONELOGD, run, until

from . import acls, requests
from .acls import ALL, ALLOW, CLUSTER, DELETE, DENY, DESCRIBE, GROUP, LITERAL, PREFIXED, READ, TOPIC, rule
from .admin import BAD_NAMES, WAIT, new_topic, resource
from .groups import commit, fetch_offsets
from .logs import fetch, list_offsets, produce, produce_request, some_records
from .records import batch
from .session import codes

ADMIN, USERS = "admin", ["bob", "eve"]
FORBIDDEN_TOPIC = 29
# Kafka answers these without a look at the rights to the topic.
REVEALING = {"DescribeLogDirs", "AlterPartitionReassignments", "ListPartitionReassignments", "ElectLeaders"}


def login(client):
    """Each client that is not named after a user is the administrator."""
    user = client if client in USERS else ADMIN
    return user, f"password-of-{user}"


def write_users(path):
    for user, password in map(login, [ADMIN, *USERS]):
        run(STONELOGD, "add-user", user, "--users", path, input=password + "\n", check=True)
    return path


def kafka_config():
    users = " ".join('user_%s="%s"' % login(user) for user in [ADMIN, *USERS])
    module = "org.apache.kafka.common.security.plain.PlainLoginModule required"
    own = 'username="%s" password="%s"' % login(ADMIN)
    return {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        # The broker has no name at the controller's port.
        "super.users": f"User:{ADMIN};User:ANONYMOUS",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": f"{module} {own} {users};",
    }


class World:
    """Some topics and groups that exist, and some that do not."""

    def __init__(self, s):
        self.s, self.present = s, [s.name(ending) for ending in ("a1", "a2", "b1")]
        self.absent = [s.name(ending) for ending in ("a9", "b9")]
        self.names = self.present + self.absent
        self.apis = [api for api in s.versions if api not in requests.DESTRUCTIVE] + requests.DESTRUCTIVE
        self.restore()

    def restore(self):
        s = self.s
        if extra := [name for name in self.absent if name in s.topics]:
            s.ask("DeleteTopics", 5, TopicNames=extra, **WAIT)
        if lost := [name for name in self.present if name not in s.topics]:
            s.ask("CreateTopics", 4, Topics=[new_topic(name) for name in lost])
            produce(s, [(name, 0, batch(some_records(s))) for name in lost])
        s.ask("DeleteGroups", GroupsNames=self.absent)
        for group in self.present:
            commit(s, group, [(name, 0) for name in self.present])

    def review(self):
        s, note = self.s, "the state after a round"
        s.ask("Metadata", s.version("Metadata", 1), note, Topics=None)
        s.ask("ListGroups", note=note)
        s.ask("DescribeAcls", note=note, **acls.EVERY_RULE)
        s.ask("DescribeConfigs", note=note, **requests.request(s, "DescribeConfigs", self.names, self.names))
        fetch_offsets(s, self.names, None, note, s.version("OffsetFetch", 8))
        for end in -2, -1:
            list_offsets(s, [(name, 0, end) for name in self.names], note=note)

    def grant(self, rules):
        """These take the place of all rules."""
        self.s.ask("DeleteAcls", Filters=[acls.EVERY_RULE])
        self.s.ask("CreateAcls", Creations=rules)
        self.s.context = f"the rules are {[tuple(it.values()) for it in rules]}"

    def hidden(self, user):
        asked = {"Topics": [{"Name": name} for name in self.names], "AllowAutoTopicCreation": False}
        listed = self.s.connection(user).ask("Metadata", 4, **asked)["Topics"]
        return sorted(it["Name"] for it in listed if it["ErrorCode"] == FORBIDDEN_TOPIC)

    def ask(self, user, api, version, request, note=""):
        s = self.s
        if api in REVEALING:
            note = " ".join([note, "hidden:", *self.hidden(user)])
        may_create = api == "Metadata" and not note and (version < 4 or request["AllowAutoTopicCreation"])
        answer = s.ask(api, version, "the first use" if may_create else note, user, **request)
        if may_create:
            self.await_topics([it["Name"] for it in answer["Topics"] if it["ErrorCode"] != FORBIDDEN_TOPIC])
        if api.startswith("Sasl"):
            s.connection(user).close()

    def await_topics(self, names):
        s = self.s
        if new := [{"Name": name} for name in names if name not in s.topics]:
            asked = {"Topics": new, "AllowAutoTopicCreation": False}
            until("the first use creates a topic", lambda: codes(s.peek("Metadata", 4, **asked)) == {0})
            s.settle()
            s.steps[-1].topics = s.topics

    def round(self, user, topics, groups):
        """Each API once. `topics` and `groups` are functions that choose the names for a request."""
        s = self.s
        others = [*requests.other_configs(groups()), *requests.unnamed(s, topics(), groups())]
        for api in self.apis:
            if api == "DeleteTopics":
                is_by_id = s.deal("by id", [False, True])
                for note, other, least, request in others if is_by_id else others[:-1]:
                    self.ask(user, other, s.version(other, least), request, note)
            if not api.startswith("Sasl"):
                self.ask(user, api, s.version(api), requests.request(s, api, topics(), groups()))
            if api in ("Metadata", "CreateTopics") and set(self.absent) & set(s.topics):
                self.restore()
        self.review()
        self.restore()

    def every_version(self, user, groups):
        s = self.s
        for api in self.apis:
            for version in s.versions[api]:
                self.ask(user, api, version, requests.request(s, api, self.names, groups))
                if set(s.topics) != set(self.present):
                    self.restore()
        for note, api, least, request in requests.unnamed(s, self.names, groups):
            for version in [it for it in s.versions[api] if it >= least]:
                self.ask(user, api, version, request, note)
        self.review()


def no_rights(s):
    world = World(s)
    world.grant([rule("eve", ALL, kind, "*") for kind in (TOPIC, GROUP)] + [rule("eve", ALL, CLUSTER)])
    world.every_version("bob", world.names)
    world.round("bob", lambda: world.names, lambda: world.absent)


def half_the_rights(s):
    world = World(s)
    world.grant([rule("bob", ALL, kind, s.name("a"), PREFIXED) for kind in (TOPIC, GROUP, acls.TRANSACTION)])
    world.every_version("bob", world.names)


def single_rights(s):
    """Shows which operation each API needs, and which operations imply others."""
    world = World(s)

    def allow(operation, kind):
        return rule("bob", operation, kind, *([] if kind == CLUSTER else [s.name("a"), PREFIXED]))

    operations = range(ALL, acls.IDEMPOTENT_WRITE + 1)
    cases = [[allow(operation, kind)] for kind in (TOPIC, GROUP, CLUSTER) for operation in operations]
    cases += [
        [allow(one, GROUP), allow(other, TOPIC)] for one in (READ, DELETE) for other in (READ, DESCRIBE)
    ]
    cases += [[allow(operation, CLUSTER), allow(DESCRIBE, TOPIC)] for operation in (acls.CREATE, acls.ALTER)]
    cases += [[allow(operation, acls.TRANSACTION)] for operation in (acls.WRITE, DESCRIBE)]
    for rules in cases:
        world.grant(rules)
        world.round("bob", lambda: world.names, lambda: world.names)


def some_rule(s, names):
    kind = s.choice([TOPIC] * 4 + [GROUP] * 3 + [CLUSTER, acls.TRANSACTION] * 2)
    patterns = [("*", LITERAL), (s.choice(names), LITERAL), (s.choice(names), PREFIXED), ("*", PREFIXED)]
    patterns += [("*", LITERAL), (s.name("a"), LITERAL), (s.name("a"), PREFIXED), (s.name(""), PREFIXED)]
    return rule(
        s.choice([*USERS, *USERS, "*", "*", "BOB", ADMIN]),
        s.choice([ALL] * 4 + [READ, acls.WRITE, DESCRIBE] + [*range(READ, acls.IDEMPOTENT_WRITE + 1)]),
        kind,
        *((acls.THE_CLUSTER, s.choice([LITERAL, PREFIXED])) if kind == CLUSTER else s.choice(patterns)),
        s.choice([ALLOW] * 3 + [DENY]),
        s.choice(["*"] * 4 + ["127.0.0.1"] * 2 + ["127.0.0.2"]),
    )


def random_rights(s):
    world = World(s)

    def some():
        return s.sample(world.names, s.randint(1, 4))

    for _ in range(10):
        world.grant([some_rule(s, world.names) for _ in range(s.randint(8, 30))])
        world.round(s.choice(USERS), some, some)


def decisions(s):
    """Many sets of rules. The fields with the authorized operations show all decisions at once."""
    world = World(s)
    for _ in range(30):
        world.grant([some_rule(s, world.names) for _ in range(s.randint(2, 30))])
        for user in *USERS, ADMIN:
            for api, least in ("Metadata", 8), ("DescribeGroups", 3), ("DescribeCluster", 0):
                request = requests.request(s, api, world.present, world.present)
                s.ask(api, s.version(api, least), client=user, **request)
            s.ask("InitProducerId", client=user, TransactionalId=None)


def any_topic(s):
    """An idempotent producer needs the right to write to some topic, which no rule takes away."""
    world = World(s)
    patterns = [("*", LITERAL), ("ab", LITERAL), ("a", PREFIXED), ("ab", PREFIXED), ("abc", PREFIXED)]
    patterns += [("*", PREFIXED)]
    for allowed in patterns:
        for denied in patterns:
            user, operation = s.choice(["bob", "*"]), s.choice([ALL, acls.WRITE])
            world.grant(
                [rule("bob", acls.WRITE, TOPIC, *allowed), rule(user, operation, TOPIC, *denied, DENY)]
            )
            s.ask("InitProducerId", client="bob", TransactionalId=None)


def odd_addresses(s):
    world = World(s)
    ranges = [
        "127.0.0.0/8",
        "127.0.0.0/32",
        "127.0.0.0/31",
        "127.0.0.9/24",
        "0.0.0.0/0",
        "10.0.0.0/8",
        "::/0",
    ]
    for host in "::ffff:127.0.0.1", "/127.0.0.1", "127.0.0.1", *ranges:
        world.grant([rule("bob", DESCRIBE, TOPIC, "*", host=host)])
        s.ask("Metadata", s.version("Metadata", 1), f"Host={host}", "bob", Topics=None)


def odd_refusals(s):
    """Shows which comes first: the refusal, or the complaint about the request."""
    world = World(s)
    name, good = world.present[0], batch(some_records(s))

    def ask(api, note, topics=(name,), groups=(name,), least=0, **fields):
        request = {**requests.request(s, api, list(topics), list(groups)), **fields}
        world.ask("bob", api, s.version(api, least), request, note)

    for api in world.apis:
        if not api.startswith("Sasl"):
            ask(api, "bad names", [*BAD_NAMES[:4], "__consumer_offsets"], [""])
            ask(api, "no topics", [], least=int(api == "Metadata"))
    for api in "CreateTopics", "DeleteTopics", "CreatePartitions":
        ask(api, "a name twice", [name] * 2)
    ask("ListOffsets", "a partition twice", [name] * 2)
    ask("CreateTopics", "a bad count", Topics=[new_topic(s.scratch(), 0)])
    for api in "AlterConfigs", "IncrementalAlterConfigs":
        ask(api, "a bad config", Resources=[resource(name, [("retention.ms", "soon")])])
        ask(api, "an unknown type", Resources=[resource(name, [], 99)])
    ask("CreateAcls", "a bad rule", Creations=[rule("bob", READ, TOPIC, "")])
    ask("JoinGroup", "a short session", SessionTimeoutMs=10)
    ask("Produce", "acks 2", Acks=2)
    ask("Produce", "a cut batch", **produce_request(s, [(name, 0, good[:-1])]))
    ask("Produce", "an unknown partition", **produce_request(s, [(name, 7, good)]))
    ask("InitProducerId", "a transactional id", TransactionalId=name, TransactionTimeoutMs=60_000)
    for kind in 1, 2:
        ask("FindCoordinator", f"type {kind}", least=6, KeyType=kind)
    ask("Fetch", "does not wait", MaxWaitMs=1_000_000, MinBytes=1)
    s.connection("bob").send("Produce", 9, produce_request(s, [(name, 0, good)], acks=0), answered=False)
    ask("ListOffsets", "after acks 0")
    ask("Fetch", "as a replica without rights", ReplicaId=7)
    world.grant([rule("bob", READ, TOPIC, name)])
    fetch(s, [(name, 0, 0)], s.version("Fetch", most=14), "as a replica", client="bob", ReplicaId=7)
    world.review()


def revoked_session(s):
    world = World(s)
    for version in s.version("Fetch", 7, 12), s.version("Fetch", 13):
        first, second = (rule("bob", READ, TOPIC, name) for name in world.present[:2])
        world.grant([first, second])
        places = [(name, 0, 0) for name in world.present]
        number = fetch(s, places, version, "a new session", client="bob", SessionEpoch=0)["SessionId"]
        for epoch, rules in enumerate([[first], [first], [first, second]], 1):
            world.grant(rules)
            fetch(s, [], version, "in the session", client="bob", SessionId=number, SessionEpoch=epoch)


SEQUENCES = [no_rights, half_the_rights, single_rights, random_rights, decisions, any_topic]
SEQUENCES += [odd_addresses, odd_refusals, revoked_session]
