"""Permissions with real clients and tools, on several nodes, and with certificates.

test_refusals.py tries every API without rights, and test_differential.py compares with Kafka.
"""

import json
import os
import re
import shutil
import ssl
import struct
import unittest.mock
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from confluent_kafka import KafkaError, TopicPartition

import programs
from differential.acls import ALTER, CLUSTER, DENY, DESCRIBE, EVERY_RULE, GROUP, PREFIXED, READ, TOPIC, rule
from differential.logs import fetch
from differential.permissions import ADMIN, login, write_users
from differential.records import unpack
from differential.session import codes
from differential.wire import Connection
from guarded import Guarded, ask, call, command, sasl, topics_of
from harness import PATIENCE, STONELOGD, address, run, spoil, until
from journals import also_without_journal

REFUSED = "a request is not allowed"
OLDER, NO_ADMINS = "the ACLs may be older", "the cluster has ACLs, and on this node they limit every user"


class Clients(Guarded):
    def acls(self, words, user=ADMIN):
        """Runs kafka-acls."""
        module = "org.apache.kafka.common.security.scram.ScramLoginModule"
        config = Path(self.cluster.home, f"{user}.properties")
        config.write_text(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n"
            f'sasl.jaas.config={module} required username="{user}" password="{login(user)[1]}";\n'
        )
        flags = ["--bootstrap-server", self.cluster.servers, "--command-config", config]
        return programs.main("org.apache.kafka.tools.AclCommand", *flags, *words.split())

    def listed(self, words=""):
        text = "\n".join(programs.lines(self.acls(f"--list {words}")))
        return sorted(
            re.findall(r"principal=User:(\w+), host=\S+, operation=(\w+), permissionType=(\w+)", text)
        )

    def consumer(self, user, group):
        consumer = self.cluster.consumer(group, {**sasl(user), "enable.auto.commit": False})
        self.addCleanup(consumer.close)
        consumer.subscribe(["shop-orders"])
        return consumer

    def test_the_rights_of_kafka_acls_suit_a_producer_and_a_consumer(self):
        self.start()
        producing = "--allow-principal User:bob --producer --topic shop- --resource-pattern-type prefixed"
        consuming = "--allow-principal User:eve --consumer --topic shop-orders --group billing"
        for words in producing, consuming, "--deny-principal User:bob --operation Write --topic shop-audit":
            programs.lines(self.acls(f"--add {words}"))
        of_bob = [("bob", operation, "ALLOW") for operation in ("CREATE", "DESCRIBE", "WRITE")]
        self.assertEqual(self.listed("--group billing"), [("eve", "READ", "ALLOW")])
        matching = self.listed("--topic shop-audit --resource-pattern-type match")
        self.assertEqual(matching, [*of_bob, ("bob", "WRITE", "DENY")])
        for words in "--list", f"--add {producing}":
            refused = self.acls(words, "eve")
            self.assertIn("ClusterAuthorizationException", refused.stdout + refused.stderr)

        # The producer is idempotent, and its first use creates the topic.
        self.assertEqual(self.cluster.produce("shop-orders", [b"a", b"b"], sasl("bob")), [None] * 2)
        for user, topic in ("bob", "shop-audit"), ("bob", "other"), ("eve", "shop-orders"):
            errors = self.cluster.produce(topic, [b"c"], {**sasl(user), "enable.idempotence": False})
            self.assertEqual(errors, ["TOPIC_AUTHORIZATION_FAILED"], (user, topic))
        consumer = self.consumer("eve", "billing")
        self.assertEqual([consumer.poll(PATIENCE).value() for _ in range(2)], [b"a", b"b"])
        consumer.commit(asynchronous=False)
        self.assertEqual(consumer.committed([TopicPartition("shop-orders", 0)], PATIENCE)[0].offset, 2)
        error = self.consumer("eve", "other").poll(PATIENCE).error()
        self.assertEqual(error.code(), KafkaError.GROUP_AUTHORIZATION_FAILED)

        programs.lines(
            self.acls("--remove --force --allow-principal User:eve --operation Read --topic shop-orders")
        )
        self.assertEqual(consumer.poll(PATIENCE).error().code(), KafkaError.TOPIC_AUTHORIZATION_FAILED)
        for words in consuming, "--topic shop-audit":
            programs.lines(self.acls(f"--remove --force {words}"))
        self.assertEqual(self.listed(), of_bob)
        self.assertEqual(self.cluster.values("shop-orders"), [b"a", b"b"])

    def test_a_revoked_right_ends_the_records_of_an_open_session(self):
        self.start(), self.cluster.create("t"), self.grant(reading := rule("bob", READ, TOPIC, "t"))
        s = self.session()
        for version in 12, s.versions["Fetch"][-1]:
            end = len(self.cluster.values("t"))
            opened = fetch(s, [("t", 0, end)], version, client="bob", SessionEpoch=0)
            self.assertEqual((codes(opened), opened["SessionId"] > 0), ({0}, True))

            def next_fetch(epoch):
                answer = fetch(
                    s, [], version, client="bob", SessionId=opened["SessionId"], SessionEpoch=epoch
                )
                (part,) = answer["Responses"][0]["Partitions"]
                return part["ErrorCode"], [it["Value"] for it in unpack(part["Records"] or b"")]

            self.revoke(reading)
            self.assertEqual(self.cluster.produce("t", [b"later"]), [None])
            self.assertEqual(next_fetch(1), (29, []))
            self.grant(reading)
            self.assertEqual(next_fetch(2), (0, [b"later"]))

    def test_a_group_names_no_hidden_topic_that_a_member_has_owned(self):
        def partitions(*topics):
            return struct.pack(">i", len(topics)) + b"".join(
                struct.pack(">h4sii", 4, it, 1, 7) for it in topics
            )

        def member(user_data, *owned):
            """Version 3 of its metadata and of its assignment."""
            user_data, rest = (
                struct.pack(">i", len(user_data)) + user_data,
                struct.pack(">ih4s", 5, 4, b"rack"),
            )
            metadata = struct.pack(">hih4s", 3, 1, 4, b"open") + user_data + partitions(*owned) + rest
            return metadata, b"\0\3" + partitions(b"open") + user_data

        def seen_by(user):
            (seen,) = ask(self.node, user, "DescribeGroups", 0, Groups=["g"])["Groups"][0]["Members"]
            return seen["MemberMetadata"], seen["MemberAssignment"]

        self.start()
        self.grant(
            rule("*", READ, GROUP, "g"), rule("bob", READ, TOPIC, "open"), rule("eve", READ, TOPIC, "*")
        )
        whole, visible = member(partitions(b"hush"), b"hush", b"open"), member(b"", b"open")
        join = {"GroupId": "g", "SessionTimeoutMs": 300_000, "ProtocolType": "consumer"}
        join["Protocols"] = [{"Name": "sticky", "Metadata": whole[0]}]
        own = until("a member joins", lambda: ask(self.node, ADMIN, "JoinGroup", 0, **join)["MemberId"])
        given = [{"MemberId": own, "Assignment": whole[1]}]
        ask(self.node, ADMIN, "SyncGroup", 0, GroupId="g", GenerationId=1, MemberId=own, Assignments=given)
        self.assertEqual([seen_by(user) for user in (ADMIN, "eve", "bob")], [whole, whole, visible])
        self.grant(rule("eve", DESCRIBE, TOPIC, "hu", PREFIXED, DENY))
        self.assertEqual(seen_by("eve"), visible)

    def test_the_subcommands_obey(self):
        self.start(), self.cluster.create("t")
        commands = [["status"], ["set-factor", "t", "1"], ["remove", "1", "--cancel"]]

        def allowed():
            ended = [command(self.node, "bob", *words) for words in commands]
            for it in ended:
                self.assertEqual("lacks the permission" in it.stderr, it.returncode != 0, it)
            return [it.returncode == 0 for it in ended]

        self.assertEqual(allowed(), [False, False, False])
        self.assertIn("lacks the permission", command(self.node, "bob", "remove", "1").stderr)
        self.grant(rule("bob", DESCRIBE, CLUSTER), rule("bob", DESCRIBE, TOPIC, "t"))
        self.assertEqual(allowed(), [True, False, False])
        self.grant(rule("bob", ALTER, CLUSTER))
        self.assertEqual(allowed(), [True, True, True])

    def test_refusals_are_logged_at_a_limited_rate(self):
        self.start()
        connection = Connection(self.node.address, login=login("bob"))
        self.addCleanup(connection.close)
        for name in "first\nforged line\x1b[2J", *(f"g{number}" for number in range(3000)):
            self.assertEqual(codes(connection.ask("Heartbeat", 4, GroupId=name)), {30})
        lines = until("a refusal is logged", lambda: re.findall(f".*{REFUSED}.*", self.node.messages()))
        for word in "bob", "127.0.0.1", "Read", "first", "forged line":
            self.assertIn(word, lines[0])
        self.assertNotIn("\x1b[2J", lines[0])
        self.assertLess(len(lines), 1000)


class Nodes(Guarded):
    def until_all_show(self, topics):
        for node in self.cluster.nodes:
            until(f"node {node.id} shows {topics}", lambda: topics_of(node, "bob") == topics)

    def test_a_rule_holds_on_all_nodes_and_after_a_restart(self):
        self.start(3)
        first, second, third = self.cluster.nodes
        for name in "a", "b", "c":
            self.cluster.create(name)
        of_a, of_b = (rule("bob", READ, TOPIC, name) for name in "ab")
        self.grant(of_a, node=second), self.until_all_show({"a"})
        first.stop()
        self.grant(of_b, node=third), self.revoke(of_a, node=second)
        first.start(), first.wait(), self.until_all_show({"b"})
        for step in "stop", "start", "wait":
            for node in self.cluster.nodes:
                getattr(node, step)()
        self.until_all_show({"b"})

    def test_changes_at_the_same_time_on_all_nodes_lose_no_rule(self):
        self.start(3)

        def change(node):
            for number in range(10):
                kept, brief = (
                    rule("bob", READ, TOPIC, f"{it}-{node.id}-{number}") for it in ("kept", "brief")
                )
                self.grant(kept, brief, node=node), self.revoke(brief, node=node)

        with ThreadPoolExecutor() as pool:
            list(pool.map(change, self.cluster.nodes))
        wanted = [f"kept-{node.id}-{number}" for node in self.cluster.nodes for number in range(10)]
        listed = until(
            "the rules are listed",
            lambda: ask(self.node, ADMIN, "DescribeAcls", 3, **EVERY_RULE)["Resources"],
        )
        self.assertCountEqual([it["ResourceName"] for it in listed], wanted)

    def test_status_names_a_node_that_checks_nothing(self):
        self.start()
        lax = self.cluster.add("--peers", self.node.peer, "--users", self.users)

        def warns():
            return "ACLs DO NOT APPLY on node 2" in command(self.node, ADMIN, "status").stdout

        lax.start(), lax.wait(), until("status warns", warns)
        until("all is well without rules", lambda: command(self.node, ADMIN, "status", "--strict").returncode == 0)
        self.cluster.create("t"), self.cluster.create("secret")
        self.grant(rule("bob", READ, TOPIC, "t"), rule(ADMIN, DESCRIBE, CLUSTER))
        until("the rules apply there", lambda: topics_of(lax, "bob") == {"t"})
        until("the warning ends", lambda: not warns())

    def test_too_many_rules_are_refused_and_the_others_stay(self):
        self.start(), self.cluster.create("t0")
        self.grant(*(rule("bob", READ, TOPIC, f"t{number}") for number in range(10_000)))
        more = rule("eve", READ, TOPIC, "t0")
        self.assertEqual(codes(ask(self.node, ADMIN, "CreateAcls", 3, Creations=[more])), {44})
        self.assertEqual([topics_of(self.node, user) for user in ("bob", "eve")], [{"t0"}, set()])
        self.revoke(rule("bob", READ, TOPIC, "t0")), self.grant(more)
        self.assertEqual([topics_of(self.node, user) for user in ("bob", "eve")], [set(), {"t0"}])

    def test_a_backup_has_the_rules(self):
        self.start(), self.cluster.create("shop-a"), self.cluster.create("shop-b")
        node, backup, gone = self.node, f"{self.cluster.home}/backup", rule("bob", READ, GROUP, "g")
        self.grant(rule("bob", READ, TOPIC, "shop-", PREFIXED), gone)
        self.grant(rule("*", DESCRIBE, TOPIC, "shop-b", permission=DENY, host="127.0.0.1"))
        self.revoke(gone)
        rules = ask(node, ADMIN, "DescribeAcls", 3, **EVERY_RULE)
        run(STONELOGD, "backup", "--data", node.data, backup, check=True)
        node.stop(), shutil.rmtree(node.data)
        self.assertIn(OLDER, run(STONELOGD, "restore", "--data", node.data, backup, check=True).stdout)
        self.assertIn(OLDER, self.restart(node))
        self.assertEqual(ask(node, ADMIN, "DescribeAcls", 3, **EVERY_RULE), rules)
        self.assertEqual(topics_of(node, "bob"), {"shop-a"})

    def restart(self, node):
        """Returns the messages of this start."""
        node.stop(), Path(node.output).write_text(""), node.start()
        until("the node is ready", lambda: "is ready" in node.messages())
        return node.messages()

    def test_a_node_that_starts_alone_warns_once_of_the_revocation_that_it_has_missed(self):
        self.start(3), self.cluster.create("t"), self.grant(reading := rule("bob", READ, TOPIC, "t"))
        behind, *others = self.cluster.nodes
        self.until_all_show({"t"}), behind.stop(), self.revoke(reading, node=others[0])
        for node in others:
            node.stop()
        self.assertIn(OLDER, run(STONELOGD, "start-alone", "--data", behind.data, check=True).stdout)
        del behind.flags[-2:]
        self.assertEqual(self.restart(behind).count(OLDER), 1)
        self.assertEqual(topics_of(behind, "bob"), {"t"})
        self.assertNotIn(OLDER, self.restart(behind))

    def test_a_node_without_admins_applies_its_rules_and_says_so(self):
        self.start(), self.cluster.create("t"), self.cluster.create("secret")
        self.grant(rule("bob", READ, TOPIC, "t"))
        self.assertNotIn(NO_ADMINS, self.node.messages())
        self.node.flags = ["--users", self.users]
        self.restart(self.node), until("the node warns", lambda: NO_ADMINS in self.node.messages())
        self.assertEqual([topics_of(self.node, user) for user in ("bob", ADMIN)], [{"t"}, set()])

    def test_the_log_of_a_running_node_says_that_a_new_rule_limits_every_user(self):
        self.start()
        lax = self.cluster.add("--peers", self.node.peer, "--users", self.users)
        lax.start(), until("the node is ready", lambda: "is ready" in lax.messages())
        self.assertNotIn(NO_ADMINS, lax.messages())
        self.grant(rule("bob", READ, TOPIC, "t")), until("the node warns", lambda: NO_ADMINS in lax.messages())

    def repair_a_lost_denial(self, *later):
        """Returns what the repair prints."""
        self.start(), self.cluster.create("shop-a"), self.cluster.create("shop-b")
        self.grant(rule("bob", READ, TOPIC, "shop-", PREFIXED))
        self.grant(rule("bob", DESCRIBE, TOPIC, "shop-b", permission=DENY, host="127.0.0.0/9"))
        self.cluster.create("later"), self.grant(rule("bob", READ, TOPIC, "shop-", PREFIXED), *later)
        self.node.stop(), spoil(self.node, "stonelogd", b"127.0.0.0/9")
        repaired = run(STONELOGD, "repair", "--data", self.node.data, "--apply", "--accept-loss")
        self.node.start(), self.node.wait()
        return repaired.stdout

    @also_without_journal
    def test_a_repair_that_loses_the_last_change_says_so(self):
        self.assertIn("the ACLs", self.repair_a_lost_denial())
        self.assertIn("the ACLs", self.node.messages())
        self.assertEqual(topics_of(self.node, "bob"), {"shop-a", "shop-b"})

    @also_without_journal
    def test_a_repair_loses_no_rule_that_a_later_change_has_seen(self):
        self.assertNotIn("the ACLs", self.repair_a_lost_denial(rule("bob", READ, TOPIC, "later")))
        self.assertEqual(topics_of(self.node, "bob"), {"shop-a", "later"})
        self.assertNotIn("the ACLs", self.node.messages())

    def test_only_the_line_of_an_administrator_lets_a_node_join(self):
        self.start()
        lines = Path(self.users).read_text().splitlines(keepends=True)

        def join(user, *flags):
            path = Path(f"{self.users}-of-{user}")
            path.write_text("".join(line for line in lines if line.startswith(f"{user}:")))
            node = self.cluster.add("--peers", self.node.peer, "--users", path, *flags)
            node.start()
            return node

        stranger = join("bob")
        until("the node is refused", lambda: "secret in common" in stranger.messages())
        join(ADMIN, "--admins", ADMIN).wait()

        def members():
            return re.findall(r"(?m)^\d+", call(self.node, ADMIN, "GET /members").text)

        until("node 3 is a member", lambda: "3" in members())
        self.assertEqual(members(), ["1", "3"])


class Certificates(Guarded):
    SUBJECTS = [
        "/C=DE/ST=Berlin/L=Mitte/O=Example/OU=Shop/CN=bob",
        '/O=Example, Inc./CN=a\\+b "c" <d>;e=f\\\\g',
        "/DC=org/DC=example/UID=bob/CN=bob/emailAddress=bob@example.org",
        "/street=Weg 1/serialNumber=42/title=Dr/CN=Jürgen 山田",
        "/O=#1 of #2/CN= two  spaces ",
        "/O=Example/CN=bob+OU=Shop",
    ]

    def start_with_tls(self, *flags):
        self.authority = self.certificate("authority")
        own, self.node = self.certificate("node", self.authority), self.cluster.add(*flags)
        self.node.flags += ["--tls-cert", f"{own}.pem", "--tls-key", f"{own}.key"]
        self.node.flags += ["--client-ca", f"{self.authority}.pem"]
        self.node.start()
        until("the node is ready", lambda: "is ready" in self.node.messages() or self.node.process.poll())
        self.assertIsNone(self.node.process.poll(), self.node.messages())

    def holder(self, name, subject):
        path = self.certificate(name, self.authority, subject)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.load_verify_locations(f"{self.authority}.pem"), tls.load_cert_chain(f"{path}.pem", f"{path}.key")
        return path, tls

    def connect(self, tls, user=None):
        connection = Connection(self.node.address, login=user and login(user), tls=tls)
        self.addCleanup(connection.close)
        return connection

    def outcomes(self, tls, user=None):
        """Of a request and of a page that both need the right to describe the cluster."""
        code = self.connect(tls, user).ask("DescribeAcls", 3, **EVERY_RULE)["ErrorCode"]
        return code, call(self.node, user, "GET /status", tls).status

    def test_a_certificate_has_the_name_that_kafka_gives_it(self):
        self.start_with_tls("--admins", "CN=anna;User:CN=ops,O=Example")
        ops, tls = self.holder("ops", "/O=Example/CN=ops")
        admin = self.connect(tls)
        for number, subject in enumerate(self.SUBJECTS):
            with self.subTest(subject):
                path, tls = self.holder(f"client{number}", subject)
                (name,) = programs.lines(programs.main("Subject", f"{path}.pem"))
                self.assertEqual(self.outcomes(tls), (31, 403))
                self.assertEqual(
                    codes(admin.ask("CreateAcls", 3, Creations=[rule(name, DESCRIBE, CLUSTER)])), {0}
                )
                self.assertEqual(self.outcomes(tls), (0, 200), name)
        for path, code in (ops, 0), (self.holder("other", "/O=Other/CN=ops")[0], 1):
            flags = ["--ca", f"{self.authority}.pem", "--cert", f"{path}.pem", "--key", f"{path}.key"]
            self.assertEqual(run(STONELOGD, "status", "--server", self.node.address, *flags).returncode, code)

    def test_a_certificate_keeps_its_name_without_admins(self):
        self.start_with_tls("--admins", "CN=ops")
        ops, shop = (self.holder(name, f"/CN={name}")[1] for name in ("ops", "shop"))
        created = self.connect(ops).ask("CreateAcls", 3, Creations=[rule("CN=shop", DESCRIBE, CLUSTER)])
        self.assertEqual(codes(created), {0})
        self.node.stop(), Path(self.node.output).write_text("")
        del self.node.flags[:2]
        self.node.start(), until("the node warns", lambda: NO_ADMINS in self.node.messages())
        self.assertEqual([self.outcomes(shop), self.outcomes(ops)], [(0, 200), (31, 403)])

    def test_with_a_password_the_certificate_gives_no_name(self):
        self.start_with_tls("--users", write_users(f"{self.cluster.home}/users"), "--admins", ADMIN)
        self.assertEqual(self.outcomes(self.holder("ops", f"/CN={ADMIN}")[1], "bob"), (31, 403))
        self.assertEqual(self.outcomes(self.holder("other", "/CN=other")[1], ADMIN), (0, 200))


class Settings(Guarded):
    def test_the_flag_the_variable_and_the_file_name_administrators(self):
        home, names = self.cluster.home, [f"User:{ADMIN}", "eve"]
        node = self.cluster.add()
        Path(home, "node.toml").write_text(f"admins = {json.dumps(names)}\n")
        users = ["--users", write_users(f"{home}/users")]
        for flags, variables in [
            (["--admins", ";".join(names)], {}),
            ([], {"STONELOGD_ADMINS": "; ".join(names)}),
            (["--config", f"{home}/node.toml"], {}),
        ]:
            node.flags = users + flags
            with unittest.mock.patch.dict(os.environ, variables):
                node.start(), node.wait()
            statuses = [call(node, user, "GET /status").status for user in (ADMIN, "eve", "bob")]
            self.assertEqual(statuses, [200, 200, 403], flags)
            node.stop()

    def test_an_administrator_who_is_no_user_gets_a_warning(self):
        self.cluster.start(1, "--users", write_users(f"{self.cluster.home}/users"), "--admins", "bob,ana")
        warnings = re.findall(r"--admins names.*", self.cluster.nodes[0].messages())
        self.assertEqual([it.split()[-1] for it in warnings], ['user="ana"'])

    def test_wrong_administrators_get_an_error_that_names_the_cause(self):
        users = ["--users", write_users(f"{self.cluster.home}/users")]
        own = ["--data", f"{self.cluster.home}/data", "--listen", address(), "--peer-listen", address()]
        cases = [(["--admins", ADMIN], "--admins.*--users.*--client-ca")]
        cases += [([*users, "--admins", names], "--admins") for names in ("", ";", "User:")]
        cases += [([*users, "--admins", "CN=ops"], "is a subject"), ([*users, "--admins", "a b"], "neither")]
        authority = self.certificate("authority")
        node = self.certificate("node", authority)
        tls = ["--tls-cert", f"{node}.pem", "--tls-key", f"{node}.key", "--client-ca", f"{authority}.pem"]
        cases += [([*tls, "--admins", "ops"], "CN=ops"), ([*tls, "--admins", "/CN=ops"], "neither")]
        cases += [([*tls, "--admins", "CN=ops", "--peers", own[-1]], "Set --peer-ca")]
        for flags, words in cases:
            with self.subTest(flags):
                ended = run(STONELOGD, *own, *flags)
                self.assertEqual(ended.returncode, 1)
                self.assertRegex(ended.stderr, words)
        self.assertNotIn("data", os.listdir(self.cluster.home))
