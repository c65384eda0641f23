"""Several listeners on a node, each with its own advertised address."""

import os
import re
import signal
import socket
import unittest.mock
from contextlib import closing
from pathlib import Path

from confluent_kafka.admin import ConfigResource

from differential.wire import Connection
from harness import PATIENCE, STONELOGD, Case, address, run, until


def ask(server, api, **request):
    """Sends one request to exactly this address. A client library would choose the node itself."""
    with closing(Connection(server)) as connection:
        return connection.ask(api, 0, **request)


def place(node):
    return f"{node['Host']}:{node['Port']}"


def metadata(server):
    return {node["NodeId"]: place(node) for node in ask(server, "Metadata").get("Brokers", [])}


def coordinator(server):
    answer = ask(server, "FindCoordinator", Key="g")
    return answer.get("ErrorCode") == 0 and (answer["NodeId"], place(answer))


def described(server):
    return {node["BrokerId"]: place(node) for node in ask(server, "DescribeCluster").get("Brokers", [])}


def outside(node):
    """The name differs from that of the listener, as it does outside a container."""
    return node.second.replace("127.0.0.1", "localhost")


class Listeners(Case):
    def plan(self, count, *flags):
        peers = ",".join(self.cluster.add(*flags).peer for _ in range(count))
        for node in self.cluster.nodes:
            node.flags, node.second = [*node.flags, "--peers", peers], address()
        return self.cluster.nodes

    def name_listeners(self, node):
        node.listeners = ["--listeners", f"INSIDE://{node.address}, outside://{node.second}"]
        node.listeners += ["--advertised-listeners", f"OUTSIDE://{outside(node)}"]

    def start(self, nodes):
        [node.start() for node in nodes], [node.wait() for node in nodes]

    def expect(self, server, nodes):
        for request in (metadata, described):
            until(f"{request.__name__} at {server} has {nodes}", lambda: request(server) == nodes)

    def command(self, *arguments):
        return until(arguments, lambda: (it := run(STONELOGD, *arguments)).returncode == 0 and it.stdout)

    def test_a_client_stays_on_its_listener(self):
        nodes = self.plan(3)
        [self.name_listeners(node) for node in nodes], self.start(nodes)
        for place in (lambda node: node.address, outside):
            expected = {node.id: place(node) for node in nodes}
            for server in expected.values():
                self.expect(server, expected)
                self.assertIn(until("a node coordinates", lambda: coordinator(server)), expected.items())
            status = self.command("status", "--server", expected[2])
            for number, server in expected.items():
                self.assertIn(f"node {number}: clients {server},", status)

        self.cluster.create("t")
        self.cluster.options = {"bootstrap.servers": nodes[0].second}
        self.assertEqual(self.cluster.produce("t", [b"from outside"]), [None])
        admin = self.cluster.admin()
        (configs,) = admin.describe_configs([ConfigResource("broker", "2")]).values()
        configs, node = configs.result(PATIENCE), nodes[1]
        self.assertEqual(configs["listeners"].value, f"INSIDE://{node.address},OUTSIDE://{node.second}")
        told = f"INSIDE://{node.address},OUTSIDE://{outside(node)}"
        self.assertEqual(configs["advertised.listeners"].value, told)
        self.cluster.options = {}
        self.assertEqual(self.cluster.values("t"), [b"from outside"])

        self.command("remove", "3", "--server", nodes[0].second)
        self.expect(nodes[0].second, {node.id: outside(node) for node in nodes[:2]})

    def test_a_listener_comes_and_goes_node_by_node(self):
        first, second = nodes = self.plan(2)
        inside = {node.id: node.address for node in nodes}
        self.name_listeners(first), self.start(nodes)
        self.expect(first.address, inside), self.expect(second.address, inside)
        self.expect(first.second, {1: outside(first)})
        self.assertRegex(first.messages(), 'lacks their listener.* node=2 listener="OUTSIDE"')
        self.assertIn(f"node 2: clients {second.address},", self.command("status", "--server", first.second))

        second.stop(signal.SIGTERM), self.name_listeners(second), self.start([second])
        self.expect(first.second, {node.id: outside(node) for node in nodes})
        first.stop(signal.SIGTERM)
        first.listeners = None
        self.start([first])
        self.expect(second.second, {2: outside(second)}), self.expect(second.address, inside)

    def test_the_file_the_variables_and_passwords_apply_to_all_listeners(self):
        home = self.cluster.home
        run(STONELOGD, "add-user", "anna", "--users", f"{home}/users", input="secret\n", check=True)
        (node,) = self.plan(1, "--users", f"{home}/users")
        with open(f"{home}/node.toml", "w") as file:
            file.write(f'listeners = ["SASL_PLAINTEXT://{node.address}", "OUT://{node.second}"]\n')
        node.listeners = ["--config", f"{home}/node.toml"]
        with unittest.mock.patch.dict(os.environ, STONELOGD_ADVERTISED_LISTENERS="OUT://localhost:0"):
            self.start([node])
        login = {**os.environ, "STONELOGD_PASSWORD": "secret"}
        for server in (node.address, outside(node)):
            self.assertEqual(metadata(server), {})
            self.assertIn("--user", run(STONELOGD, "status", "--server", server).stderr)
            status = run(STONELOGD, "status", "--server", server, "--user", "anna", env=login)
            self.assertIn(f"node 1: clients {server},", status.stdout)

    def test_tls_applies_to_all_listeners(self):
        files = Path(__file__).resolve().parent / "../processes/certificates"
        (node,) = self.plan(1, "--tls-cert", files / "first.pem", "--tls-key", files / "node.key.pem")
        node.listeners = ["--listeners", f"SSL://{node.address},B://{node.second},C://{address()}"]
        node.listeners += ["--advertised-listeners", "C://127.0.0.2:0"]
        node.start()
        for server in (node.address, node.second):
            status = self.command("status", "--server", server, "--ca", files / "first-authority.pem")
            self.assertIn(f"node 1: clients {server},", status)
            self.assertIn("If it uses TLS", run(STONELOGD, "status", "--server", server).stderr)
        until("the node misses a name", lambda: re.search("unfit.*127.0.0.2", node.messages()))

    def test_wrong_listeners_get_an_error_that_names_the_cause(self):
        one, taken = f"--listeners A://{address()}", address()
        self.addCleanup(socket.create_server(("127.0.0.1", int(taken.split(":")[1]))).close)
        cases = {
            f"{one},a://127.0.0.1:0": "--listeners has A twice",
            f"{one} --advertised-listeners A://localhost:1,A://localhost:2": "listeners has A twice",
            f"{one} --advertised-listeners B://localhost:1": "has B, but --listeners has no such name",
            f"{one} --advertised-listeners A://0.0.0.0:1": "cannot connect to 0.0.0.0:1. Set A in",
            f"{one} --advertised-listeners A://localhost": "write HOST:PORT",
            f"{one},B://:0 --insecure": "cannot connect to 0.0.0.0:0. Set B in --advertised-listeners",
            f"{one},B://0.0.0.0:0 --advertised-listeners B://localhost:1": "anybody who reaches 0.0.0.0:0",
            f"{one},B://{taken}": f"cannot listen on {taken}: Address already in use",
            f"{one},B://{one.split('/')[-1]}": "Change B in --listeners",
            f"{one},SSL://127.0.0.1:0": "has SSL, but this node uses PLAINTEXT on all listeners",
            f"{one},127.0.0.1:0": "write NAME://HOST:PORT",
            f"{one} --listen 127.0.0.1:0": "takes the place of --listen",
            f"{one} --advertise localhost:1": "takes the place of --listen and --advertise",
            "--listeners ,": "--listeners is empty",
            "--advertised-listeners A://localhost:1": "needs --listeners",
        }
        for flags, words in cases.items():
            with self.subTest(flags):
                ended = run(STONELOGD, *flags.split(), cwd=self.cluster.home)
                self.assertEqual(ended.returncode, 1)
                self.assertIn(words, ended.stderr)
        self.assertEqual(os.listdir(self.cluster.home), [])
