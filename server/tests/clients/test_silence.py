"""Groups with real clients, when a link is slow, or a node or a member is silent."""

import contextlib
import queue
import signal
import socket
import subprocess
import time

from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewTopic

import programs
from harness import PATIENCE, Case, Relay, address, thread, until
from members import LIBRARIES, Members
from processing import only_full
from test_differences import Program

PROTOCOLS = "classic", "consumer"


def endpoint(text):
    host, port = text.split(":")
    return host, int(port)


class SlowLink:
    """Stands between the clients and a server, and delays each answer."""

    def __init__(self, server):
        self.server, self.address, self.delay = server, address(), 0
        thread(self.accept, socket.create_server(endpoint(self.address)))

    def accept(self, listener):
        while True:
            thread(self.connect, listener.accept()[0])

    def connect(self, near):
        with contextlib.suppress(OSError), near, socket.create_connection(endpoint(self.server)) as far:
            answers = queue.SimpleQueue()
            thread(self.receive, near, lambda data: far.sendall(data) if data else far.shutdown(socket.SHUT_WR))
            thread(self.receive, far, lambda data: answers.put((time.monotonic() + self.delay, data)))
            while True:
                due, data = answers.get()
                time.sleep(max(0, due - time.monotonic()))
                if not data:
                    return near.shutdown(socket.SHUT_RDWR)
                near.sendall(data)

    def receive(self, source, pass_on):
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                pass_on(data)
        with contextlib.suppress(OSError):
            pass_on(b"")


class SlowLinks(Case):
    def share(self, protocol, libraries):
        node = self.cluster.add()
        link = SlowLink(node.address)
        node.flags += ["--advertise", link.address]
        node.start()
        self.cluster.create("t", 6)
        members = Members(self)
        for number, library in enumerate(libraries):
            members.start(str(number), library, protocol=protocol)
            members.await_rest(6)
            link.delay = 2
        self.cluster.produce("t", [b"v"], partition=5)
        until("a member reads it", lambda: ("t:5", 0) in members.read())

    def test_a_second_member_of_librdkafka_gets_partitions(self):
        self.share("consumer", ["librdkafka"] * 2)

    @only_full
    def test_all_libraries_share_a_consumer_group(self):
        self.share("consumer", ["librdkafka", *LIBRARIES])

    @only_full
    def test_all_libraries_share_a_classic_group(self):
        self.share("classic", ["librdkafka", *LIBRARIES])


class Silence(Case):
    @only_full
    def test_a_transaction_of_java_outlasts_a_frozen_coordinator(self):
        """Java waits 30 s for that node as a leader, and then 30 s for it as the coordinator."""
        self.cluster.start(3)
        admin, frozen = self.cluster.admin(), self.cluster.coordinator()
        replicas = sorted([1, 2, 3], key=lambda node: node != frozen.id)
        admin.create_topics([NewTopic("java", 1, replica_assignment=[replicas])])["java"].result(PATIENCE)
        until("it leads the topic too", lambda: "leads java-0:" in frozen.get("/status"))
        producer = Program(self, "java", timeout=60_000)
        self.assertEqual([producer.call("begin"), producer.send()], ["ok"] * 2)
        time.sleep(1)
        frozen.process.send_signal(signal.SIGSTOP)
        self.assertEqual([producer.send(), producer.call("commit")], ["ok"] * 2)

    def test_clients_leave_a_coordinator_that_is_cut_from_its_peers(self):
        cut = set()
        relays = [Relay(self.cluster.add(), cut) for _ in range(3)]
        for relay in relays:
            relay.node.flags += ["--peer-advertise", relay.address]
            relay.node.flags += ["--peers", ",".join(it.address for it in relays)]
            relay.node.start()
        self.cluster.create("t")
        self.cluster.produce("t", [b"read", b"unread"])
        consumer = self.cluster.consumer("g", {"enable.auto.commit": False})
        self.addCleanup(consumer.close)
        consumer.commit(offsets=[TopicPartition("t", 0, 1)], asynchronous=False)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
        javas = [subprocess.Popen(programs.java("Committed", self.cluster.servers, it), **pipes) for it in PROTOCOLS]
        for java in javas:
            self.addCleanup(java.kill)

        def ask():
            for java in javas:
                java.stdin.write(b"?")
            self.assertEqual([java.stdout.readline() for java in javas], [b"1\n"] * 2)

        ask()
        nodes = self.cluster.nodes
        cut.add(until("one leads", lambda: [it for it in nodes if "leads stonelogd:" in it.get("/status")])[0].id)
        consumer.assign([TopicPartition("t", 0)])
        ask()
        self.assertEqual(consumer.poll(PATIENCE).value(), b"unread")

    def test_the_log_says_why_a_member_expires_or_cannot_join(self):
        self.cluster.start(1, "--group-consumer-session-timeout-ms", "6000")
        (node,) = self.cluster.nodes
        self.cluster.create("t", 2)
        members = Members(self)
        # The assignor has data only from the second rebalance on.
        for name in "first", "second":
            members.start(name, "librdkafka", protocol="classic")
            members.await_rest(2)
        members.start("refused", "librdkafka")
        until("it is refused", lambda: "cooperative-sticky" in node.messages())
        members.kill("refused")
        members.stop("first")
        members.stop("second")
        members.start("silent", "librdkafka")
        members.await_rest(2)
        members.kill("silent")
        until("it expires", lambda: 'a member has expired group="g"' in node.messages())
        self.assertIn("no heartbeat within its session", node.messages())

    def test_kafka_configs_sets_the_session_of_one_group(self):
        self.cluster.start(1, "--group-consumer-session-timeout-ms", "1800000")
        self.cluster.create("t", 2)
        tool = ["org.apache.kafka.tools.ConfigCommand", "--entity-type", "groups"]
        tool += ["--bootstrap-server", self.cluster.servers]
        configs = "consumer.session.timeout.ms=7000,consumer.heartbeat.interval.ms=3000"
        programs.lines(programs.main(*tool, "--entity-name", "g", "--alter", "--add-config", configs))
        self.assertIn("consumer.session.timeout.ms=7000", "".join(programs.lines(programs.main(*tool, "--describe"))))
        members = Members(self)
        members.start("silent", "librdkafka")
        members.await_rest(2)
        members.kill("silent")
        until("it expires", lambda: "no heartbeat within its session" in self.cluster.nodes[0].messages())
