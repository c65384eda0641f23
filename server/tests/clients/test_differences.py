"""What Java, librdkafka and franz-go do next, where the server differs from Kafka on purpose.

Each library has a program that takes SERVERS TOPIC TIMEOUT. With a timeout above 0, the topic is
also its transactional id. It answers each line with `ok`, a value, or the name of an error:

    send COUNT SIZE PARTITIONS HEADERS    each value is the next number, and SIZE spaces
    begin, commit, abort
    read                                  the next value
    committed                             the offset of the group `g`; only franz-go

franz-go takes the largest size of a request as a fourth argument.
This file is also the program for librdkafka. With REAL_KAFKA=1, `AsWithKafka` uses Apache Kafka.
"""

import contextlib
import itertools
import os
import select
import signal
import socket
import subprocess
import sys

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

import programs
from differential.session import codes
from differential.wire import Codec, Connection, Reader, api_names
from harness import PATIENCE, QUIET, STONELOGD, Case, Cluster, address, run, until
from members import LIBRARIES, Members
from processing import only_full
from real_kafka import RealKafka
from test_chaos import Relay, thread

NOT_LEADER_OR_FOLLOWER, NOT_ENOUGH_REPLICAS, FETCH_SESSION_ID_NOT_FOUND = 6, 19, 70
# No library puts two values of this size into one batch.
WHOLE_BATCH = 600_000
SEND = "send 1 0 1 0"


class Program:
    def __init__(self, case, library, *more, timeout=0):
        """The topic has the name of the library."""
        command = {
            "java": programs.java("Calls"),
            "librdkafka": [sys.executable, __file__],
            "franz-go": [programs.go(), "calls"],
        }[library] + [case.cluster.servers, library, str(timeout), *more]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        case.addCleanup(self.close)

    def close(self):
        self.process.kill(), self.process.wait()

    def call(self, line):
        self.process.stdin.write(f"{line}\n".encode())
        assert select.select([self.process.stdout], [], [], PATIENCE)[0], f"`{line}` has never ended"
        return self.process.stdout.readline().decode().strip()

    def send(self, count=1, size=0, partitions=1, headers=0):
        return self.call(f"send {count} {size} {partitions} {headers}")


def receive(source):
    """One request or answer, without its length."""
    head = source.recv(4, socket.MSG_WAITALL)
    size = int.from_bytes(head)
    if len(head) < 4 or len(frame := source.recv(size, socket.MSG_WAITALL)) < size:
        raise ConnectionError
    return frame


def send(sink, frame):
    sink.sendall(len(frame).to_bytes(4) + frame)


def decode(frame, api, version, kind):
    reader, codec = Reader(frame), Codec(api + kind, version)
    Codec(kind + "Header", (kind == "Request") + codec.flexible).decode(reader)
    return codec.decode(reader)


def not_leader(request, version):
    """The answer of a former leader to a Produce request."""
    refused = [{"Index": 0, "ErrorCode": NOT_LEADER_OR_FOLLOWER, "BaseOffset": -1}]
    (topic,) = decode(request, "Produce", version, "Request")["TopicData"]
    codec = Codec("ProduceResponse", version)
    header = request[4:8] + bytes(codec.flexible)
    return header + codec.encode({"Responses": [topic | {"PartitionResponses": refused}]})


class Proxy:
    """Stands between the clients and a node, and notes the node's codes for Produce and Fetch.

    `faults` says what happens to the next request of an API:

        overtake     it gets NOT_LEADER_OR_FOLLOWER, once the client has sent another one
        reconnect    it reaches the node on a new connection
        lose         the node gets it, but the connection ends before the answer
    """

    def __init__(self, node):
        self.node, self.address, self.names = node, address(), api_names()
        self.faults, self.codes = {}, set()
        thread(self.accept, socket.create_server(Connection(self.address).place))

    def accept(self, listener):
        while True:
            thread(self.serve, listener.accept()[0])

    def serve(self, near):
        with contextlib.suppress(OSError), near, contextlib.closing(Connection(self.node.address)) as far:
            while request := receive(near):
                api, version = self.names[int.from_bytes(request[:2])], int.from_bytes(request[2:4])
                fault = self.faults.pop(api, None)
                if fault == "overtake":
                    near.recv(1, socket.MSG_PEEK)
                    send(near, not_leader(request, version))
                    continue
                if fault == "reconnect" or not far.socket:
                    far.close(), far.connect(), far.socket.settimeout(None)
                send(far.socket, request)
                answer = receive(far.socket)
                if api in ("Produce", "Fetch"):
                    self.codes.update(codes(decode(answer, api, version, "Response")))
                if fault == "lose":
                    return
                send(near, answer)


class Calling(Case):
    def numbers(self, topic, partition=0):
        return [int(value.strip()) for value in self.cluster.values(topic, partition)]


@only_full
class Proxied(Calling):
    def setUp(self):
        super().setUp()
        self.node = self.cluster.add()
        self.proxy = Proxy(self.node)
        self.node.flags += ["--advertise", self.proxy.address]
        self.node.start(), self.node.wait()
        for library in LIBRARIES:
            self.cluster.create(library)

    def test_a_producer_that_the_partition_does_not_know_goes_on(self):
        backup = f"{self.cluster.home}/backup"
        run(STONELOGD, "backup", "--data", self.node.data, backup, check=True)
        producers = {library: Program(self, library) for library in LIBRARIES}
        self.assertEqual([it.send() for it in producers.values()], ["ok"] * 3)
        self.node.stop(signal.SIGTERM)
        self.node.data += "-restored"
        run(STONELOGD, "restore", "--data", self.node.data, backup, check=True)
        self.node.start(), self.node.wait()
        for library, producer in producers.items():
            with self.subTest(library):
                self.proxy.codes.clear()
                self.assertEqual(producer.send(6, WHOLE_BATCH), "ok")
                self.assertIn(NOT_ENOUGH_REPLICAS, self.proxy.codes)
                self.assertEqual(self.numbers(library), [*range(1, 7)])

    def test_batches_that_overtake_another_are_sent_again_in_order(self):
        # The election after a restart counts as another leader.
        self.node.stop(signal.SIGTERM), self.node.start(), self.node.wait()
        for library in LIBRARIES:
            with self.subTest(library):
                producer = Program(self, library)
                self.assertEqual(producer.send(), "ok")
                self.proxy.codes.clear()
                self.proxy.faults["Produce"] = "overtake"
                self.assertEqual(producer.send(6, WHOLE_BATCH), "ok")
                self.assertIn(NOT_ENOUGH_REPLICAS, self.proxy.codes)
                self.assertEqual(self.numbers(library), [*range(7)])

    def test_a_repeated_batch_succeeds_without_an_append_time(self):
        for library in LIBRARIES:
            with self.subTest(library):
                self.proxy.faults["Produce"] = "lose"
                self.assertEqual(Program(self, library).send(), "ok")
                self.assertEqual((self.numbers(library), self.proxy.faults), ([0], {}))

    def test_a_consumer_sees_no_error_when_its_fetch_session_ends(self):
        for library in LIBRARIES:
            with self.subTest(library), contextlib.closing(Program(self, library)) as client:
                self.assertEqual([client.send(), client.call("read")], ["ok", "0"])
                self.proxy.codes.clear()
                self.proxy.faults["Fetch"] = "reconnect"
                # The fetch for the first of these may have passed already.
                for value in "12":
                    self.assertEqual([client.send(), client.call("read")], ["ok", value])
                # librdkafka uses no sessions.
                self.assertEqual(FETCH_SESSION_ID_NOT_FOUND in self.proxy.codes, library != "librdkafka")

    def test_a_static_member_repeats_a_join_whose_answer_is_lost(self):
        members = Members(self)
        for library in LIBRARIES:
            self.proxy.faults["ConsumerGroupHeartbeat"] = "lose"
            members.start(library, library, topic=library, instance=library)
            members.await_rest(1)
            self.assertEqual(self.proxy.faults, {})
            members.stop(library)


@only_full
class AsWithKafka(Calling):
    def setUp(self):
        self.cluster = RealKafka() if os.environ.get("REAL_KAFKA") else Cluster()
        self.addCleanup(self.cluster.close)
        self.cluster.start(1)

    def begin(self, library, timeout=60_000):
        self.cluster.create(library)
        producer = Program(self, library, timeout=timeout)
        self.assertEqual([producer.call("begin"), producer.send()], ["ok"] * 2)
        return producer

    def after_a_timeout(self, line):
        """For each library, the answer to this line, and the result of `go_on`."""
        producers = [self.begin(library, 10_000) for library in LIBRARIES]
        with contextlib.closing(Connection(self.cluster.servers)) as connection:

            def states():
                answer = connection.ask("DescribeTransactions", 0, TransactionalIds=LIBRARIES)
                return {it["TransactionState"] for it in answer["TransactionStates"]}

            until("all are aborted", lambda: states() == {"CompleteAbort"})
        return [(producer.call(line), self.go_on(producer)) for producer in producers]

    def go_on(self, producer):
        """Aborts, and tries one more transaction. Returns the first error, or `ok`."""
        answers = map(producer.call, ["abort", "begin", SEND, "commit"])
        return next((it for it in answers if it != "ok"), "ok")

    def committed(self, topic):
        return until("the commit shows", lambda: self.numbers(topic))

    def test_a_commit_after_the_timeout_ends_the_producer(self):
        names = "ProducerFencedException", "_FENCED", "PRODUCER_FENCED"
        if isinstance(self.cluster, RealKafka):
            names = "InvalidTxnStateException", "_FENCED", "INVALID_TXN_STATE"
        self.assertEqual(self.after_a_timeout("commit"), [(name, name) for name in names])
        self.assertEqual([self.numbers(library) for library in LIBRARIES], [[]] * 3)

    def test_a_batch_after_the_timeout_ends_only_the_producer_of_librdkafka(self):
        wanted = [("InvalidProducerEpochException", "ok"), ("_FENCED", "_FENCED"), ("INVALID_PRODUCER_EPOCH", "ok")]
        self.assertEqual(self.after_a_timeout(SEND), wanted)
        self.assertEqual([self.committed("java"), self.committed("franz-go")], [[2]] * 2)

    def test_a_fenced_producer_leaves_the_transaction_of_its_successor_alone(self):
        for library in LIBRARIES:
            with self.subTest(library):
                old, new = self.begin(library), self.begin(library)
                self.assertRegex(old.send().upper(), "EPOCH|FENCED")
                self.assertIn("FENCED", self.go_on(old).upper())
                self.assertEqual(new.call("commit"), "ok")
                self.assertEqual(self.committed(library), [0])

    def test_a_producer_creates_its_topic(self):
        for library in LIBRARIES:
            with self.subTest(library):
                self.assertEqual((Program(self, library).send(), self.numbers(library)), ("ok", [0]))

    def send_a_backlog(self, library, *more):
        """40 MB for 40 partitions of one node."""
        self.cluster.create(library, 40)
        self.assertEqual(Program(self, library, *more).send(4000, 10_000, 40), "ok")
        self.assertEqual(self.numbers(library, 39), [*range(39, 4000, 40)])

    def test_a_backlog_arrives_in_requests_of_up_to_16_mib(self):
        self.send_a_backlog("java")
        self.send_a_backlog("librdkafka")
        self.send_a_backlog("franz-go", str(16 << 20))

    def test_a_backlog_arrives_with_the_request_size_of_franz_go(self):
        self.send_a_backlog("franz-go")

    def test_a_classic_group_grows_after_its_static_leader_has_restarted(self):
        # librdkafka leads, because it sends an old version of JoinGroup.
        self.cluster.create("t", 6)
        members = Members(self)
        for library in "librdkafka", "franz-go", "librdkafka", "java", "franz-go":
            if library in members.processes:
                members.kill(library)
            members.start(library, library, protocol="classic", instance=library)
            members.await_rest(6)
        for partition in range(6):
            self.cluster.produce("t", [b"v"], partition=partition)
        until("they read all partitions", lambda: len(members.read()) == 6)


@only_full
class UnlikeKafka(Calling):
    def test_a_producer_goes_on_after_a_batch_of_over_16_mib(self):
        self.cluster.start(1)
        self.cluster.create("t", **{"max.message.bytes": str(32 << 20)})
        errors = self.cluster.produce("t", [bytes(17 << 20), b"v"], {"message.max.bytes": 32 << 20})
        self.assertEqual((errors, self.cluster.values("t")), (["MSG_SIZE_TOO_LARGE", None], [b"v"]))

    def test_a_producer_goes_on_after_a_record_with_too_many_headers(self):
        self.cluster.start(1)
        for library in LIBRARIES:
            with self.subTest(library):
                self.cluster.create(library)
                producer = Program(self, library)
                self.assertEqual(producer.send(headers=1024), "ok")
                self.assertRegex(producer.send(headers=1025), "INVALID_RECORD|InvalidRecord")
                self.assertEqual((producer.send(), self.numbers(library)), ("ok", [0, 2]))

    def test_a_consumer_reads_a_batch_of_15_mib(self):
        self.cluster.start(1)
        for library in LIBRARIES:
            with self.subTest(library):
                self.cluster.create(library)
                self.cluster.produce(library, [b"0".ljust(15 << 20), b"1"], {"message.max.bytes": 16 << 20})
                consumer = Program(self, library)
                self.assertEqual([consumer.call("read"), consumer.call("read")], ["0", "1"])

    def test_franz_go_gets_its_offsets_when_its_coordinator_has_no_majority(self):
        cut = set()
        relays = [Relay(self.cluster.add(), cut) for _ in range(3)]
        for relay in relays:
            relay.node.flags += ["--peer-advertise", relay.address]
            relay.node.flags += ["--peers", ",".join(it.address for it in relays)]
            relay.node.start()
        self.cluster.create("franz-go")
        with contextlib.closing(self.cluster.consumer("g")) as consumer:
            consumer.commit(offsets=[TopicPartition("franz-go", 0, 7)], asynchronous=False)
        client = Program(self, "franz-go")
        self.assertEqual(client.call("committed"), "7")

        def coordinators():
            nodes = [it for it in self.cluster.nodes if it.id not in cut]
            return [it.id for it in nodes if "leads stonelogd:" in it.get("/status")]

        cut.add(until("a node coordinates", coordinators)[0])
        until("another one does", coordinators)

        def answer():
            # FindCoordinator can go to the node that is cut off, which hangs up. franz-go passes that on.
            return (found := client.call("committed")) != "EOF" and found

        self.assertEqual(until("it finds a coordinator", answer), "7")


class Librdkafka:
    def __init__(self, servers, topic, timeout):
        self.topic, self.numbers, self.consumer = topic, itertools.count(), None
        self.config = {"bootstrap.servers": servers, **QUIET}
        more = {"transactional.id": topic, "transaction.timeout.ms": timeout} if int(timeout) else {}
        self.producer = Producer(self.config | more | {"enable.idempotence": True})
        if more:
            self.producer.init_transactions()

    def call(self, name, *numbers):
        try:
            if name == "send":
                return self.send(*map(int, numbers))
            return self.read() if name == "read" else getattr(self.producer, f"{name}_transaction")()
        except KafkaException as error:
            return error.args[0].name()
        except SystemError as error:
            # The binding wraps a fatal error that comes just before a delivery report.
            return error.__cause__.args[0].name()

    def send(self, count, size, partitions, headers):
        errors = []
        fields = {"headers": [("h", None)] * headers, "on_delivery": lambda error, _: errors.append(error)}
        for index in range(count):
            value = str(next(self.numbers)) + " " * size
            self.producer.produce(self.topic, value, partition=index % partitions, **fields)
        self.producer.flush()
        return next((error.name() for error in errors if error), None)

    def read(self):
        if self.consumer is None:
            self.consumer = Consumer(self.config | {"group.id": "reader"})
            self.consumer.assign([TopicPartition(self.topic, 0, 0)])
        message = self.consumer.poll()
        return message.error().name() if message.error() else message.value().decode().strip()


if __name__ == "__main__":
    program = Librdkafka(*sys.argv[1:])
    for line in sys.stdin:
        print(program.call(*line.split()) or "ok", flush=True)
