"""Starts servers on loopback, and has what all tests need from a client."""

import os
import random
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
import unittest
import urllib.request
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

import journals

STONELOGD = os.environ["STONELOGD"]
# The time limit of everything that must succeed. It only prevents a hang.
PATIENCE = int(os.environ.get("PATIENCE", 120))
QUIET = {"log_level": 2, "error_cb": lambda _: None}
# What `Node.fail` does. A node that is cut off still answers its clients, but none of its peers.
NODE_FAULT = os.environ.get("NODE_FAULT", "kill")
assert NODE_FAULT in ("kill", "freeze", "cut"), NODE_FAULT
_reserved = []
# Otherwise each new group would wait three seconds for more members.
os.environ.setdefault("STONELOGD_GROUP_INITIAL_REBALANCE_DELAY_MS", "0")
# Other programs may have filled most of the disk.
os.environ["STONELOGD_DISK_WARNING_PERCENT"] = "100"


def address():
    """A port stays reserved while its UDP twin is bound, also against the Rust tests."""
    while True:
        place = ("127.0.0.1", random.randrange(20000, 32000))
        twin = socket.socket(type=socket.SOCK_DGRAM)
        try:
            twin.bind(place)
            socket.create_server(place).close()
        except OSError:
            twin.close()
            continue
        _reserved.append(twin)
        return "%s:%d" % place


def until(what, attempt):
    end = time.monotonic() + PATIENCE
    while not (value := attempt()):
        assert time.monotonic() < end, f"it never happened that {what}"
        time.sleep(0.05)
    return value


def run(*command, **options):
    return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, **options)


def refusal(future):
    """The name of the error of an admin call, or None."""
    try:
        future.result(PATIENCE)
    except KafkaException as error:
        return error.args[0].name()


def spoil(node, log, value):
    """Overwrites a record of a stopped node, also in its journal."""
    for store in sorted(Path(node.data, "logs", log).glob("*.store")):
        if (place := store.read_bytes().find(value)) >= 0:
            return journals.overwrite(node.data, store, place, b"####")
    raise AssertionError(f"{value} is not in {log}")


def thread(work, *arguments):
    started = threading.Thread(target=work, args=arguments, daemon=True)
    started.start()
    return started


class Relay:
    """Stands between the peers and one node. Clients still reach a node that is cut off."""

    def __init__(self, node, cut):
        self.node, self.cut, self.address = node, cut, address()
        self.target = node.peer
        thread(self.accept, socket.create_server(("127.0.0.1", int(self.address.split(":")[1]))))

    def accept(self, listener):
        while True:
            thread(self.connect, listener.accept()[0])

    def connect(self, near):
        try:
            with near, socket.create_connection(("127.0.0.1", int(self.target.split(":")[1]))) as far:
                hello = near.recv(49, socket.MSG_WAITALL)
                ends = {self.node.id, int.from_bytes(hello[41:], "little")}
                for end in (near, far):
                    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                back = thread(self.copy, far, near, ends, b"")
                self.copy(near, far, ends, hello)
                back.join()
        except OSError:
            pass

    def copy(self, source, sink, ends, first):
        try:
            while data := first or source.recv(1 << 16):
                while ends & self.cut:
                    time.sleep(0.05)
                sink.sendall(data)
                first = b""
        except OSError:
            pass
        try:
            sink.shutdown(socket.SHUT_RDWR)
        except OSError:
            pass


class Node:
    def __init__(self, home, number, flags, cut=None):
        self.id, self.address, self.peer, self.flags = number, address(), address(), list(flags)
        self.data, self.output, self.process = f"{home}/n{number}", f"{home}/n{number}.log", None
        # If a test sets this list of flags, it takes the place of --listen.
        self.listeners = None
        self.relay = Relay(self, cut) if NODE_FAULT == "cut" else None
        if self.relay:
            self.peer = self.relay.address

    def start(self, *command):
        own = ["--id", str(self.id), "--data", self.data]
        own += [*(self.listeners or ["--listen", self.address]), "--peer-listen"]
        own += [self.relay.target, "--peer-advertise", self.peer] if self.relay else [self.peer]
        with open(self.output, "a") as output:
            self.process = subprocess.Popen(
                [STONELOGD, *command, *own, *self.flags], stdout=output, stderr=output
            )

    def get(self, path):
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with direct.open(f"http://{self.address}{path}", timeout=10) as answer:
                return answer.read().decode()
        except OSError:
            return ""

    def messages(self):
        with open(self.output) as output:
            return output.read()

    def wait(self):
        def is_healthy():
            assert self.process.poll() is None, self.messages()[-3000:]
            return self.get("/health")

        until(f"node {self.id} is healthy", is_healthy)

    def rest(self):
        """Until the journal has summed its logs up, damage to it leaves their ends in doubt."""
        until("the journal has a summary", lambda: journals.is_summed_up(self.data))

    def freeze(self):
        """Returns when all threads have stopped. Until then, one can still change a file."""
        self.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def fail(self):
        """For tests whose clients must go on without this node. `.ci/deep silence` lists them."""
        if NODE_FAULT == "kill":
            self.stop()
        elif NODE_FAULT == "freeze":
            self.process.send_signal(signal.SIGSTOP)
        else:
            self.relay.cut.add(self.id)

    def recover(self):
        if NODE_FAULT == "kill":
            self.start()
        elif NODE_FAULT == "freeze":
            self.process.send_signal(signal.SIGCONT)
        else:
            self.relay.cut.remove(self.id)

    def stop(self, how=signal.SIGKILL):
        self.process.send_signal(how)
        return self.process.wait(PATIENCE)


class Cluster:
    def __init__(self):
        self.home, self.nodes, self.options = tempfile.mkdtemp(prefix="stonelogd-"), [], {}
        self.cut = set()

    def add(self, *flags):
        self.nodes.append(Node(self.home, len(self.nodes) + 1, flags, self.cut))
        return self.nodes[-1]

    def start(self, count, *flags):
        peers = ",".join(self.add(*flags).peer for _ in range(count))
        for node in self.nodes:
            node.flags += ["--peers", peers]
            node.start()
        for node in self.nodes:
            node.wait()

    def close(self):
        started = [node for node in self.nodes if node.process]
        for node in started:
            node.stop()
        self.cut.clear()
        panics = [line for node in started for line in node.messages().splitlines() if "panicked" in line]
        shutil.rmtree(self.home, ignore_errors=True)
        assert not panics, panics

    @property
    def servers(self):
        return ",".join(node.address for node in self.nodes)

    def config(self, more=None):
        return {"bootstrap.servers": self.servers, **QUIET, **self.options, **(more or {})}

    def coordinator(self):
        def leaders():
            return [node for node in self.nodes if "leads stonelogd:" in node.get("/status")]

        return until("a node coordinates", leaders)[0]

    def has_open_transaction(self):
        return "\nstonelogd_open_transactions 0\n" not in self.nodes[0].get("/metrics")

    def admin(self):
        return AdminClient(self.config())

    def create(self, topic, partitions=1, **config):
        admin = self.admin()

        def exists():
            created = admin.create_topics([NewTopic(topic, partitions, config=config)])
            listed = refusal(created[topic]) in (None, "TOPIC_ALREADY_EXISTS") and admin.list_topics(topic)
            return listed and len(listed.topics[topic].partitions) == partitions

        until(f"{topic} exists", exists)

    def produce(self, topic, values, config=None, **fields):
        """Returns the name of the error for each value."""
        producer, errors = Producer(self.config({"enable.idempotence": True, **(config or {})})), []
        for value in values:
            producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error), **fields)
        assert producer.flush(PATIENCE) == 0
        return [error and error.name() for error in errors]

    def consumer(self, group, more=None):
        return Consumer(self.config({"group.id": group, "auto.offset.reset": "earliest", **(more or {})}))

    def read(self, topic, partition=0):
        """All messages of a partition."""
        options = {"enable.partition.eof": True, "enable.auto.commit": False, "check.crcs": True}
        consumer, messages = self.consumer("reader", options), []
        consumer.assign([TopicPartition(topic, partition, -2)])
        while not (message := consumer.poll(PATIENCE)).error():
            messages.append(message)
        consumer.close()
        assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
        return messages

    def values(self, topic, partition=0):
        return [message.value() for message in self.read(topic, partition)]


class Case(unittest.TestCase):
    def setUp(self):
        self.cluster = Cluster()
        self.addCleanup(self.cluster.close)

    def certificate(self, name, authority=None, subject=None):
        """Returns the path of the certificate and of its key, without `.pem` and `.key`."""
        path = f"{self.cluster.home}/{name}"
        flags = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{path}.key"]
        flags += ["-utf8", "-subj", subject or f"/CN={name}", "-out", f"{path}.pem"]
        if authority:
            flags += ["-CA", f"{authority}.pem", "-CAkey", f"{authority}.key"]
            flags += ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
        run("openssl", "req", "-x509", *flags, check=True)
        return path
