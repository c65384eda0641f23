"""A user with few rights tries every API and every route. It must learn and change nothing.

The server's own tables say which APIs and routes it has, so a new one cannot be forgotten.
Each name and record that must stay hidden contains the word in `HUSH`.
"""

import re

import jvm
from differential import requests
from differential.acls import ALL, ALTER, CLUSTER, GROUP, TOPIC, rule
from differential.admin import new_topic
from differential.groups import commit
from differential.permissions import ADMIN
from differential.session import codes
from differential.wire import CLOSED, Codec
from guarded import Guarded, ask, call, command
from harness import until

HUSH = "hush"
# The log of the second topic has another name than the topic.
TOPICS, GROUPS = ["hush.topic", "_hush"], ["hush-group"]
THERE, MISSING = ("hush.topic", "hush-group"), ("hush.other", "hush-other")
RECORD = "hush record"
CODES = {
    None: "ApiVersions DescribeCluster ListGroups ListTransactions",
    29: "Produce Fetch ListOffsets Metadata OffsetForLeaderEpoch DeleteRecords CreateTopics DeleteTopics "
    "CreatePartitions DescribeConfigs AlterConfigs IncrementalAlterConfigs DescribeTopicPartitions "
    "DescribeProducers",
    30: "FindCoordinator JoinGroup SyncGroup Heartbeat LeaveGroup OffsetCommit OffsetFetch OffsetDelete "
    "DescribeGroups DeleteGroups ConsumerGroupHeartbeat ConsumerGroupDescribe",
    31: "InitProducerId DescribeLogDirs AlterPartitionReassignments ListPartitionReassignments DescribeAcls "
    "CreateAcls DeleteAcls ElectLeaders ListConfigResources",
    34: "SaslHandshake SaslAuthenticate",
    53: "AddPartitionsToTxn AddOffsetsToTxn TxnOffsetCommit EndTxn DescribeTransactions",
}
REFUSALS = {api: {code} - {None} for code, apis in CODES.items() for api in apis.split()}
UNSUPPORTED_VERSION = 35
# The status for a user without rights. test_page.py tests what the page shows to each user.
ROUTES = {
    "GET /health": 200,
    "GET /": 200,
    "GET /problems": 403,
    "DELETE /logs/*": 403,
    "GET /page/*": 404,
    "GET /members": 200,
    "GET /metrics": 403,
    "GET /status": 403,
    "GET /placement": 403,
    "DELETE /members/*": 403,
    "DELETE /members/*/removal": 403,
    "PUT /topics/*/factor/*": 403,
    "PUT /topics/*/from/*": 403,
}
PAGES = [route.split()[1] for route in ROUTES if route.startswith("GET")]
FACTORS = ["PUT /topics/hush.topic/factor/3", "PUT /topics/hush.other/factor/3"]
OPERATOR = [rule("bob", ALTER, CLUSTER), rule("bob", ALL, TOPIC, "open"), rule("bob", ALL, GROUP, "open")]


class Refusals(Guarded):
    # As in Kafka, the right to describe the cluster is enough for that.
    lists_all_groups = False

    def fill(self):
        self.start()
        for name in *TOPICS, "open":
            self.cluster.create(name)
            self.assertEqual(self.cluster.produce(name, [RECORD if HUSH in name else "v"] * 2), [None] * 2)
        self.s = self.session()
        for group in *GROUPS, "open":
            commit(self.s, group, [(name, 0) for name in self.s.topics])
            self.assertEqual(codes(self.s.steps[-1].answer), {0})

    def state(self):
        """All that a request could change, as the administrator sees it."""
        s, topics = self.s, [*TOPICS, "open"]
        everything = [{"GroupId": group, "Topics": None} for group in [*GROUPS, "open"]]
        apis = "Fetch", "DescribeConfigs", "ListGroups", "DescribeAcls"
        state = [s.peek(api, s.versions[api][-1], **requests.request(s, api, topics, GROUPS)) for api in apis]
        state += [s.peek("Metadata", 12, Topics=None), s.peek("OffsetFetch", 8, Groups=everything)]
        self.assertEqual(codes(state), {0})
        return [*state, call(self.node, ADMIN, "GET /members"), call(self.node, ADMIN, "GET /placement")]

    def attempt(self, api, version, request):
        """Asks as bob. The answer may only repeat the secrets that the request had."""
        connection = self.s.connection("bob")
        answer = connection.ask(api, version, **request)
        self.assertNotEqual(answer, CLOSED)
        if api.startswith("Sasl"):
            connection.close()
        # The decoder leaves no byte out, so this has all that the server sent.
        sent = Codec(api + "Request", version).encode(request)
        rest = Codec(api + "Response", version).encode(answer)
        for named in re.findall(rb"hush\.(?:topic|other)|hush-(?:group|other)|_hush", sent):
            rest = rest.replace(named, b"")
        if api == "ListGroups" and self.lists_all_groups:
            rest = rest.replace(b"hush-group", b"")
        ids = [self.s.topics[name].id.bytes for name in TOPICS]
        for secret in HUSH.encode(), *(it for it in ids if it not in sent):
            self.assertNotIn(secret, rest, answer)
        return answer

    def try_everything(self, refusals):
        """`refusals` has the error codes of each API. A topic that exists must look like a missing one."""
        s = self.s
        self.assertEqual(sorted(s.versions), sorted(refusals), "each API needs a case")
        for api, versions in s.versions.items():
            for version in versions:
                with self.subTest(api=api, version=version):
                    self.try_one(api, version, refusals[api])
        for note, api, least, request in requests.unnamed(s, TOPICS, [*GROUPS, "open"]):
            for version in [it for it in s.versions[api] if it >= least]:
                with self.subTest(note, api=api, version=version):
                    self.attempt(api, version, request)
        self.attempt("Metadata", 0, {"Topics": []})

    def try_one(self, api, version, wanted):
        if (api, version) in [("Produce", 0), ("Produce", 1), ("Produce", 2)]:
            wanted = {UNSUPPORTED_VERSION}
        if api == "DescribeLogDirs" and version < 3:
            wanted = set()  # It has no field for the error.
        request = requests.request(self.s, api, TOPICS, GROUPS)
        self.assertEqual(codes(self.attempt(api, version, request)) - {0}, wanted)
        sent = Codec(api + "Request", version).encode(request)
        # As in Kafka, an unknown id has its own error. Nobody can guess an id.
        if HUSH.encode() in sent and self.s.topics["hush.topic"].id.bytes not in sent:
            self.assertEqual(*(self.without_names(api, version, *names) for names in (THERE, MISSING)))

    def without_names(self, api, version, topic, group):
        """Also without the free space of the disk, which changes."""
        answer = self.attempt(api, version, requests.request(self.s, api, [topic], [group]))
        return re.sub(r"Bytes': \d+", "", str(answer)).replace(topic, "TOPIC").replace(group, "GROUP")

    def read(self, user, path):
        page = call(self.node, user, f"GET {path}")
        self.assertNotIn(HUSH, page.text, path)
        return page

    def test_a_user_without_rights(self):
        self.fill()
        self.grant(*(rule("eve", ALL, kind, "*") for kind in (TOPIC, GROUP)), rule("eve", ALL, CLUSTER))
        before = self.state()
        self.try_everything(REFUSALS)
        for note, api, _, request in requests.other_configs(GROUPS):
            answer = self.attempt(api, self.s.versions[api][-1], request)
            self.assertEqual(codes(answer), {31 if note == "a node" else 30})
        table = (jvm.HERE.parents[1] / "src/net/routes.rs").read_text()
        self.assertEqual({*re.findall(r'"([A-Z]{3,} /[^"]*)"', table)}, {*ROUTES}, "each route needs a case")
        for route, status in ROUTES.items():
            request = route.replace("topics/*", "topics/hush.topic").replace("*", "1")
            for request in request, request.replace("GET", "HEAD"):
                with self.subTest(request):
                    page = call(self.node, "bob", request)
                    self.assertEqual((page.status, HUSH in page.text), (status, False), page.text)
                    self.assertEqual(call(self.node, None, request).status, 200 if "health" in route else 401)
        self.assertEqual(self.state(), before)

    def test_an_operator_sees_only_its_own_topics_and_groups(self):
        self.fill()
        self.grant(*OPERATOR)
        before, self.lists_all_groups = self.state(), True
        allowed = ["DescribeLogDirs", "ListPartitionReassignments", "InitProducerId"]
        allowed += ["DescribeAcls", "CreateAcls", "DeleteAcls"]
        hidden = {"AlterPartitionReassignments": {29}, "ElectLeaders": {29}}
        self.try_everything(REFUSALS | dict.fromkeys(allowed, set()) | hidden)
        for path in *PAGES, "/status?json":
            self.read("bob", path)
        for path in "/status", "/status?brief", "/metrics":
            until(
                f"{path} has the secret", lambda: "hush.topic-0" in call(self.node, ADMIN, f"GET {path}").text
            )
            until(f"{path} has the open topic", lambda: "open-0" in self.read("bob", path).text)
        self.assertIn('group "open"', self.read("bob", "/status").text)
        (status, there), missing = (call(self.node, "bob", request) for request in FACTORS)
        self.assertEqual((403, there.replace("hush.topic", "hush.other")), missing)
        self.assertEqual((status, self.state()), (403, before))

    def test_a_name_that_collides_does_not_show_the_other_topic(self):
        self.fill()
        self.grant(rule("bob", ALL, TOPIC, "hush_topic"))
        answer = ask(self.node, "bob", "CreateTopics", 7, Topics=[new_topic("hush_topic")])
        self.assertEqual(codes(answer), {17})
        self.assertNotIn("hush.topic", str(answer))

    def test_moves_and_trouble_show_no_forbidden_topic(self):
        self.start(3)
        lists = {"hush-moves": [1], "open": [1], "hush-stuck": [1, 3], "hush-lost": [3]}
        made = [new_topic(name, -1, -1, (), [(0, nodes)]) for name, nodes in lists.items()]
        until(
            "the topics exist",
            lambda: codes(ask(self.node, ADMIN, "CreateTopics", 7, Topics=made)) <= {0, 36},
        )
        self.grant(*OPERATOR), self.session()
        self.cluster.nodes[2].stop()
        moves = [{"Name": name, "Partitions": [{"Replicas": [1, 3]}]} for name in ("hush-moves", "open")]
        self.change(None, "AlterPartitionReassignments", 1, Topics=moves)

        def moving(user):
            listed = ask(self.node, user, "ListPartitionReassignments", 0, Topics=None).get("Topics", [])
            return {topic["Name"] for topic in listed}

        until("both topics move", lambda: moving(ADMIN) == {"hush-moves", "open"})
        self.assertEqual(until("bob sees a move", lambda: moving("bob")), {"open"})
        until("the trouble shows", lambda: "hush-stuck" in call(self.node, ADMIN, "GET /placement").text)
        until("the strict check fails", lambda: self.read(None, "/health?strict").status == 503)
        self.assertIn("open-0", self.read("bob", "/placement").text)
        for path in PAGES:
            self.read("bob", path), self.read("bob", f"{path}?brief")
        status = command(self.node, "bob", "status", "--all", "--strict")
        self.assertEqual((status.returncode, "open-0" in status.stdout), (1, True), status)
        removal = call(self.node, "bob", "DELETE /members/3")
        self.assertEqual(removal.status, 503)
        self.assertNotIn(HUSH, status.stdout + status.stderr + removal.text)

    def test_a_member_of_a_group_shows_no_forbidden_topic(self):
        self.fill(), self.grant(*OPERATOR)
        for topics in ["open"], ["open", "hush.topic"]:
            consumer = self.cluster.consumer("open", {"client.id": f"reads-{len(topics)}"})
            self.addCleanup(consumer.close)
            consumer.subscribe(topics)

            def described(user):
                (group,) = self.s.connection(user).ask("DescribeGroups", 5, Groups=["open"])["Groups"]
                return group["Members"]

            until(
                "it has its partitions",
                lambda: (consumer.poll(0), len(consumer.assignment()))[1] == len(topics),
            )
            (whole,), (shown,) = described(ADMIN), described("bob")
            self.assertIn(topics[-1].encode(), whole["MemberAssignment"])
            blank = {"MemberMetadata": b"", "MemberAssignment": b""} if "hush.topic" in topics else {}
            self.assertEqual(shown, whole | blank)
            consumer.close()
