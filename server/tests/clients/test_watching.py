"""What an operator's tools read: metrics, `status --json`, the log, and HTTP itself."""

import http.client
import json
import os
import re
import signal
import socket
import time
from pathlib import Path
from unittest import mock

from confluent_kafka import TopicPartition
from confluent_kafka.admin import ConfigResource, NewPartitions, NewTopic

from containers import DEPLOY
from differential.acls import READ, TOPIC, rule
from differential.permissions import ADMIN
from guarded import Guarded, call, command
from harness import PATIENCE, STONELOGD, Case, refusal, run, until
from viewing import commit

GROUP = 'a"b\\\n,log="x"}\x9b'
LAG = 'stonelogd_group_lag_records{group="a\\"b\\\\\\n,log=\\"x\\"}\x9b",topic="orders",partition="%d"}'


def samples(node, prefix=""):
    lines = until("there are metrics", lambda: node.get("/metrics")).split("\n")
    pairs = [line.rsplit(" ", 1) for line in lines if line.startswith(prefix) and line[:1] not in "#"]
    return {name: float(value) for name, value in pairs}


def status(node, *flags):
    done = run(STONELOGD, "status", "--json", "--server", node.address, *flags)
    return done.returncode, json.loads(done.stdout)


class Metrics(Case):
    def test_counters_begin_at_zero_and_each_metric_has_help(self):
        self.cluster.start(1, "--archive", f"{self.cluster.home}/archive")
        (node,) = self.cluster.nodes
        first = {name: value for name, value in samples(node, "stonelogd").items() if "_total" in name}
        self.assertEqual({*first.values()}, {0})
        self.cluster.create("orders", **{"cleanup.policy": "compact"})
        self.assertEqual(self.cluster.produce("orders", ["no key"]), ["INVALID_RECORD"])
        self.cluster.produce("orders", ["a"], key="k")
        commit(self.cluster, GROUP, "orders", [0])
        consumer = self.cluster.consumer("waits", {"fetch.wait.max.ms": 5000, "enable.partition.eof": True})
        consumer.assign([TopicPartition("orders", 0, 1)])
        consumer.poll(PATIENCE)
        consumer.close()
        until(
            "the log reports", lambda: samples(node).get('stonelog_cluster_healed_total{log="orders-0"}') == 0
        )
        page, now = node.get("/metrics"), samples(node, "stonelogd")
        self.assertEqual({name for name in now if "_total" in name}, {*first})
        self.assertGreater(now["stonelogd_produce_seconds_sum"], 0)
        self.assertTrue(0 < now["stonelogd_fetch_seconds_sum"] < 5, "the wait for records must not count")
        self.assertEqual(now["stonelogd_healthy"], 1)
        self.assertIn(
            f'stonelogd_build_info{{version="{run(STONELOGD, "--version").stdout.split()[1]}"', page
        )
        checked = run("promtool", "check", "metrics", input=page)
        self.assertEqual((checked.returncode, checked.stderr), (0, ""))
        for name in re.findall(r"stonelogd?_\w+", (DEPLOY / "alerts.yaml").read_text()):
            self.assertIn(f"\n{name}", page)

    def test_each_node_reports_lag_and_state_until_the_topic_goes(self):
        self.cluster.start(3)
        nodes, admin = self.cluster.nodes, self.cluster.admin()
        self.cluster.create("orders", 2)
        for partition in 0, 1:
            self.cluster.produce("orders", ["a"] * 7, partition=partition)
        commit(self.cluster, GROUP, "orders", [2])
        self.assertIsNone(refusal(*admin.delete_records([TopicPartition("orders", 1, 1)]).values()))
        hanging, second = (self.cluster.consumer(GROUP, {"enable.auto.commit": False}) for _ in range(2))
        self.addCleanup(second.close)
        hanging.subscribe(["orders"], on_revoke=lambda *_: None)
        hanging.poll(PATIENCE)

        def all_show(state):
            wanted = [{"name": GROUP, "state": state, "members": 1, "lag": 11}]
            until(state, lambda: all(status(node)[1].get("groups") == wanted for node in nodes))

        all_show("Stable")
        for node in nodes:
            self.assertEqual(samples(node, "stonelogd_group"), {LAG % 0: 5, LAG % 1: 6})
            self.assertEqual(run("promtool", "check", "metrics", input=node.get("/metrics")).stderr, "")
        second.subscribe(["orders"])
        all_show("PreparingRebalance")
        hanging.close()
        second.poll(PATIENCE)
        all_show("Stable")
        self.assertIsNone(refusal(admin.delete_topics(["orders"])["orders"]))
        until("its series are gone", lambda: all("orders" not in str(samples(node)) for node in nodes))

    def test_status_is_json_on_bad_days_too(self):
        self.cluster.start(2)
        one, two = self.cluster.nodes
        self.cluster.produce("orders", ["a"] * 3)
        until("all is well", lambda: (it := status(one, "--strict"))[0] == 0 and not it[1]["problems"])
        _, well = status(one)
        self.assertEqual([it["address"] for it in well["nodes"]], [one.address, two.address])
        self.assertEqual([well["error"], well["topics"][0]["partitions"][0]["next_offset"]], [None, 3])
        two.stop()
        until("the majority is lost", lambda: status(one)[1].get("has_majority") is False)
        code, bad = status(one)
        self.assertEqual((code, bad["error"]), (1, "1 of 2 nodes did not answer"))
        self.assertEqual([bad["nodes"][1]["state"], bad["problems"][0]["severity"]], ["down", "failure"])
        self.assertEqual([one.get("/health"), one.get("/health?live")], ["", "ok\n"])
        self.assertEqual(samples(one)["stonelogd_healthy"], 0)
        code, silent = status(two)
        self.assertEqual((code, list(silent)), (1, ["error"]))


class Log(Guarded):
    def test_each_change_has_one_line_with_its_user(self):
        with mock.patch.dict(os.environ, STONELOGD_LOG_FORMAT="json"):
            self.start()
        admin, allowed = self.cluster.admin(), rule("bob\n\x1b", READ, TOPIC, "orders")
        config = ConfigResource("topic", "orders", {"retention.ms": "900000"})
        self.cluster.produce("orders", ["a"] * 3)
        for change in (
            lambda: admin.create_topics([NewTopic("trial", 1)], validate_only=True),
            lambda: admin.create_topics([NewTopic("orders", 1)]),
            *[lambda: admin.alter_configs([config])] * 2,
            lambda: admin.create_partitions([NewPartitions("orders", 2)]),
            *[lambda: admin.delete_records([TopicPartition("orders", 0, 2)])] * 2,
            lambda: admin.delete_topics(["orders"]),
        ):
            refusal(*change().values())
        for change in self.grant, self.grant, self.revoke:
            change(allowed)
        lines = [it for it in map(json.loads, self.node.messages().splitlines()) if "user" in it]
        topic = [f"a topic is {it}" for it in "created reconfigured reconfigured trimmed deleted".split()]
        self.assertEqual([it["message"] for it in lines], [*topic, "an ACL is created", "an ACL is deleted"])
        self.assertEqual({(it["user"], it["host"]) for it in lines}, {(f"User:{ADMIN}", "127.0.0.1")})
        self.assertEqual([it["topic"] for it in lines[:5]], ["orders"] * 5)
        self.assertEqual(
            [lines[1]["configs"], lines[2]["partitions"], lines[3]["offset"]], ["retention.ms=900000", 2, 2]
        )
        words = [lines[5][it] for it in ("permission", "principal", "operation", "resource")]
        self.assertEqual(words, ["Allow", "User:bob\n\x1b", "Read", "Topic:Literal:orders"])
        self.assertNotIn("unconfirmed", str(lines[1:]))

    def test_a_suggested_command_has_the_user(self):
        self.start(3)
        until(
            "all vote",
            lambda: not (it := command(self.node, ADMIN, "status")).returncode and "joining" not in it.stdout,
        )
        self.cluster.nodes[2].stop(signal.SIGTERM)
        wanted = f"stonelogd remove 3 --server {self.node.address} --user {ADMIN}"
        requests = "GET /problems", "GET /page/overview"
        until(wanted, lambda: all(wanted in call(self.node, ADMIN, it).text for it in requests))


class Http(Case):
    def send(self, request, ends=False):
        host, port = self.cluster.servers.split(":")
        with socket.create_connection((host, int(port)), PATIENCE) as connection:
            connection.sendall(request.encode())
            if ends:
                connection.shutdown(socket.SHUT_WR)
            return connection.recv(1 << 16).decode()

    def test_a_connection_stays_open_except_after_health_or_at_its_clients_wish(self):
        self.cluster.start(1)
        connection = http.client.HTTPConnection(self.cluster.servers, timeout=PATIENCE)
        for request in "GET /metrics", "HEAD /members", "GET /nothing", "GET /", "GET /health":
            connection.request(*request.split())
            with connection.getresponse() as answer:
                self.assertEqual(bool(answer.read()), "GET" in request)
                self.assertEqual(answer.will_close, "health" in request)
                self.assertGreater(int(answer.headers["Content-Length"]), 0)
        self.assertNotIn("Connection: close", self.send("GET /members HTTP/1.1\r\n\r\n"))
        head = self.send("GET /members HTTP/1.1\r\nConnection: close\r\n\r\n", ends=True)
        for line in "Connection: close", "Cache-Control: no-store", "X-Content-Type-Options: nosniff":
            self.assertIn(f"\r\n{line}\r\n", head)

    def test_a_request_has_limits(self):
        self.cluster.start(1)
        cases = {"a: b\r\n" * 64: "200", "a: b\r\n" * 65: "431", "no colon\r\n": "400"}
        cases |= {f"a: {'b' * 32_000}\r\n": "200", f"a: {'b' * 33_000}\r\n": "431"}
        for headers, code in cases.items():
            self.assertEqual(self.send(f"GET /members HTTP/1.1\r\n{headers}\r\n")[9:12], code, len(headers))
        self.assertEqual(self.send("GET /members HTTP/1.1\r\n"), "", "an unfinished request must end")


class Declared(Case):
    def save(self, text):
        path = Path(self.cluster.home, "stonelogd.toml")
        path.write_text(f"[[topics]]\n{text}")
        return str(path)

    def shape(self):
        admin = self.cluster.admin()
        if topic := admin.list_topics().topics.get("orders.v1"):
            (configs,) = admin.describe_configs([ConfigResource("topic", "orders.v1")]).values()
            return len(topic.partitions), configs.result()["retention.ms"].value

    def test_a_topic_is_created_once_and_then_left_alone(self):
        self.cluster.start(
            1, "--config", self.save('name = "orders.v1"\npartitions = 3\nconfigs.retention.ms = 900000')
        )
        (node,) = self.cluster.nodes
        until("it exists", lambda: self.shape() == (3, "900000"))
        admin = self.cluster.admin()
        self.assertIsNone(refusal(*admin.delete_topics(["orders.v1"]).values()))
        time.sleep(3)
        self.assertIsNone(self.shape())
        self.cluster.produce("orders.v1", ["kept"], partition=2)
        node.stop(signal.SIGTERM)
        self.save('name = "orders.v1"\nconfigs = { "retention.ms" = "1", "cleanup.policy" = ["delete"] }')
        node.start()
        until("it warns", lambda: 'keys="retention.ms,partitions"' in node.messages())
        self.assertEqual((self.shape(), self.cluster.values("orders.v1", 2)), ((3, "900000"), [b"kept"]))

    def test_a_mistake_keeps_the_node_from_starting(self):
        node = self.cluster.add("--config", self.save(""))
        for text, words in {
            "partitions = 1": "missing field `name`",
            'name = "a b"': "1 to 249 letters",
            'name = "__consumer_offsets"': "internal topic",
            'name = "a.b"\n[[topics]]\nname = "a_b"': "declared twice",
            'name = "a"\npartitions = 0': "partitions is 0",
            'name = "a"\nlog-level = "warn"': "unknown field `log-level`",
            'name = "a"\nconfigs.retension.ms = 1': "retension.ms",
            'name = "a"\nconfigs.retention.ms = "1h"': 'not "1h"',
            'name = "a"\nconfigs = { retention.ms = 1, "retention.ms" = 2 }': '"retention.ms" twice',
        }.items():
            self.save(text)
            node.start()
            self.assertEqual(node.process.wait(PATIENCE), 1)
            self.assertIn(words, node.messages())
        self.assertFalse(os.path.exists(node.data))
