"""Fetch, ListOffsets and leader epochs, and what consumers cost the server."""

import os
import re
import select
import shutil
import signal
import socket
import struct
import time
import uuid

from confluent_kafka import TopicPartition
from differential.records import batch, unpack
from differential.wire import Connection
from harness import PATIENCE, STONELOGD, Case, run, until

OUT_OF_RANGE, UNKNOWN_PARTITION, NOT_LEADER, UNSUPPORTED, INVALID = 1, 3, 6, 35, 42
NO_SESSION, SESSION_EPOCH, FENCED, UNKNOWN_EPOCH, UNKNOWN_ID, SESSION_IDS = 70, 71, 74, 75, 100, 106
MIB = 1 << 20


def filled(*values, time=1, codec=0):
    return batch([(time, None, value, []) for value in values], codec=codec)


def wish(*partitions, topic="t", id=None, **fields):
    """A fetch. Each partition has the fields that differ from the usual ones."""
    partitions = [{"PartitionMaxBytes": MIB, **partition} for partition in partitions or [{}]]
    topics = [{"Topic": topic, "TopicId": id or uuid.UUID(int=0), "Partitions": partitions}]
    return {"MaxBytes": 50 * MIB, "Topics": topics, **fields}


def parts(answer):
    return [partition for topic in answer["Responses"] for partition in topic["Partitions"]]


def offsets(answer):
    return [[record["Offset"] for record in unpack(part["Records"])] for part in parts(answer)]


class Client(Connection):
    """Asks one node about the topic `t`."""

    def topic(self):
        return self.ask("Metadata", 12, Topics=[{"Name": "t"}]).get("Topics", [{}])[0]

    def leader(self):
        partition = (self.topic().get("Partitions") or [{"LeaderId": -1}])[0]
        return partition["LeaderId"] > 0 and (partition["LeaderId"], partition["LeaderEpoch"])

    def produce(self, records, partition=0):
        def is_written():
            data = [{"Name": "t", "PartitionData": [{"Index": partition, "Records": records}]}]
            answer = self.ask("Produce", 9, Acks=-1, TimeoutMs=PATIENCE * 1000, TopicData=data)
            code = answer["Responses"][0]["PartitionResponses"][0]["ErrorCode"]
            assert code in (0, NOT_LEADER), answer
            return code == 0

        until("the batch is written", is_written)

    def fetch(self, *partitions, version=12, **fields):
        return self.ask("Fetch", version, **wish(*partitions, **fields))

    def offset(self, time, version=11, **fields):
        topics = [{"Name": "t", "Partitions": [{"Timestamp": time, **fields}]}]
        [found] = self.ask("ListOffsets", version, ReplicaId=-1, Topics=topics)["Topics"][0]["Partitions"]
        return found["ErrorCode"] or (found["Timestamp"], found["Offset"], found.get("LeaderEpoch"))

    def end_of(self, epoch, **fields):
        topics = [{"Topic": "t", "Partitions": [{"LeaderEpoch": epoch, **fields}]}]
        [found] = self.ask("OffsetForLeaderEpoch", 4, Topics=topics)["Topics"][0]["Partitions"]
        return found["ErrorCode"] or (found["LeaderEpoch"], found["EndOffset"])

    def delete_before(self, offset):
        topics = [{"Name": "t", "Partitions": [{"Offset": offset}]}]
        answer = self.ask("DeleteRecords", 2, Topics=topics, TimeoutMs=PATIENCE * 1000)
        assert answer["Topics"][0]["Partitions"][0]["ErrorCode"] == 0, answer


class Fetching(Case):
    def start(self, partitions=1, nodes=1):
        self.cluster.start(nodes)
        self.cluster.create("t", partitions)
        self.node = self.cluster.nodes[0]
        return self.connect(self.node)

    def connect(self, node):
        client = Client(node.address)
        self.addCleanup(client.close)
        return client

    def restart(self):
        """Empties the node's caches. Returns a new client."""
        self.node.stop(signal.SIGTERM)
        self.node.start()
        self.node.wait()
        client = self.connect(self.node)
        until("the node leads", client.leader)
        return client

    def counted(self, file, name):
        with open(f"/proc/{self.node.process.pid}/{file}") as lines:
            return int(re.search(name + r":\s+(\d+)", lines.read())[1])


class Protocol(Fetching):
    def test_a_fetch_returns_the_producers_batches_in_every_version(self):
        client = self.start()
        sent = [filled(b"a", os.urandom(9000 * codec), codec=codec) for codec in range(5)]
        for records in sent:
            client.produce(records)
        id, (_, epoch) = client.topic()["TopicId"], client.leader()
        self.assertEqual(epoch, 0)
        stored = [struct.pack(">q", 2 * at) + it[8:12] + bytes(4) + it[16:] for at, it in enumerate(sent)]
        for version in range(4, 19):
            [part] = parts(client.fetch({"FetchOffset": 1}, version=version, id=id))
            self.assertEqual((part["HighWatermark"], part["LastStableOffset"]), (10, 10))
            if version >= 10:
                self.assertEqual(part["Records"], b"".join(stored))
            else:
                # These clients do not know zstd.
                self.assertTrue(part["Records"].startswith(b"".join(stored[:4])))
                found = [(it["Offset"], it["Codec"], it["Value"]) for it in unpack(part["Records"])[8:]]
                self.assertEqual(found, [(it["Offset"], "none", it["Value"]) for it in unpack(stored[4])])

    def test_wrong_fetches_get_kafkas_codes(self):
        client = self.start()
        client.produce(filled(b"a"))
        old = client.topic()["TopicId"]

        def codes(*partitions, **fields):
            return [it["ErrorCode"] for it in parts(client.fetch(*partitions, **fields))]

        self.assertEqual(codes({"FetchOffset": 2}, {"Partition": 1}), [OUT_OF_RANGE, UNKNOWN_PARTITION])
        self.assertEqual(codes({"FetchOffset": 2}, {"FetchOffset": 1}), [0])
        self.assertEqual(codes({"CurrentLeaderEpoch": client.leader()[1] + 1}), [UNKNOWN_EPOCH])
        for session, epoch, code in [(0, 0, 0), (7, 0, 0), (7, -1, 0), (0, 1, NO_SESSION), (7, 3, NO_SESSION)]:
            answer = client.fetch(SessionId=session, SessionEpoch=epoch)
            self.assertEqual((answer["ErrorCode"], answer["SessionId"] > 0), (code, epoch == 0))
            self.assertEqual(offsets(answer), [] if code else [[0]])
        client.ask("DeleteTopics", 5, TopicNames=["t"], TimeoutMs=PATIENCE * 1000)
        self.cluster.create("t")
        self.assertEqual(codes(version=18, id=old), [UNKNOWN_ID])

    def test_only_the_first_batch_exceeds_the_limits(self):
        client, records = self.start(3), filled(b"x" * 100)
        for partition in (1, 1, 1, 2):
            client.produce(records, partition)
        size = len(records)
        for each, together, expected in [
            (0, 0, [[], [0], []]),
            (size - 1, MIB, [[], [0], []]),
            (size, MIB, [[], [0], [0]]),
            (MIB, 2 * size, [[], [0, 1], []]),
            (2 * size + 1, 3 * size, [[], [0, 1], [0]]),
        ]:
            partitions = [{"Partition": index, "PartitionMaxBytes": each} for index in range(3)]
            self.assertEqual(offsets(client.fetch(*partitions, MaxBytes=together)), expected, (each, together))

    def test_a_fetch_collects_records_until_it_has_min_bytes(self):
        client, records = self.start(3), filled(b"x" * 100)
        waiting, partitions = self.connect(self.node), [{"Partition": index} for index in range(3)]
        waiting.send("Fetch", 12, wish(*partitions, MinBytes=3 * len(records), MaxWaitMs=30000))
        for partition in (2, 0, 2):
            client.produce(records, partition)
        answer = waiting.receive()
        self.assertEqual(offsets(answer), [[0], [], [0, 1]])
        self.assertEqual([part["HighWatermark"] for part in parts(answer)], [1, 0, 2])

    def test_list_offsets_knows_the_special_timestamps(self):
        client, nothing = self.start(), (-1, -1, -1)
        self.assertEqual([client.offset(time) for time in (-3, -2, 0)], [nothing, (-1, 0, 0), nothing])
        client.produce(batch([(time, None, b"", []) for time in (50, 5, 9, 9, 7)], codec=4))
        self.assertEqual(client.offset(-3), (50, 0, 0))
        client.delete_before(1)
        first = (-1, 1, 0)
        expected = [UNSUPPORTED, nothing, nothing, first, (9, 2, 0), first, (-1, 5, 0), (5, 1, 0)]
        self.assertEqual([client.offset(time) for time in range(-7, 1)], expected)
        for time, version in [(-3, 6), (-4, 7), (-5, 8), (-6, 10)]:
            self.assertEqual(client.offset(time, version), UNSUPPORTED)
        twice = client.ask("ListOffsets", 5, Topics=[{"Name": "t", "Partitions": [{}, {}]}])
        self.assertEqual([it["ErrorCode"] for it in twice["Topics"][0]["Partitions"]], [INVALID])


class Session:
    """A fetch session for the topic `t`."""

    def __init__(self, client, count, **fields):
        self.client, self.id, self.epoch = client, 0, 0
        self.first = self.fetch(dict.fromkeys(range(count), 0), **fields)

    def send(self, offsets={}, forget=(), **fields):
        request = wish(*({"Partition": at, "FetchOffset": offset} for at, offset in offsets.items()), **fields)
        request.update({} if offsets else {"Topics": []}, SessionId=self.id, SessionEpoch=self.epoch)
        request["ForgottenTopicsData"] = [{"Topic": "t", "Partitions": list(forget)}] if forget else []
        self.client.send("Fetch", 12, request)

    def receive(self):
        """The error, or each partition with its error or with its start, its end and its records."""
        answer = self.client.receive()
        if answer["ErrorCode"]:
            return answer["ErrorCode"]
        self.id, self.epoch = answer["SessionId"], self.epoch + 1
        return [
            (it["PartitionIndex"], it["ErrorCode"] or (it["LogStartOffset"], it["HighWatermark"], found))
            for it, found in zip(parts(answer), offsets(answer))
        ]

    def fetch(self, *arguments, **fields):
        self.send(*arguments, **fields)
        return self.receive()


def use_sessions(case, client, other):
    """Holds for Kafka too. `t` has eight empty partitions."""
    record, empty = filled(b"a"), (0, 0, [])
    session = Session(client, 7)
    case.assertEqual((session.first, session.id > 0), ([(at, empty) for at in range(7)], True))
    case.assertEqual(session.fetch(), [])
    for partition in (3, 1):
        other.produce(record, partition)
    # Until the client moves on, it gets the same records.
    for _ in range(2):
        case.assertEqual(session.fetch(), [(1, (0, 1, [0])), (3, (0, 1, [0]))])
    # Partitions take turns. One that did not fit only tells of a new end.
    case.assertEqual([session.fetch(MaxBytes=1) for _ in range(2)], [[(at, (0, 1, [0]))] for at in (1, 3)])
    other.produce(record, 3)
    case.assertEqual(session.fetch(MaxBytes=1), [(1, (0, 1, [0])), (3, (0, 2, []))])
    case.assertEqual(session.fetch({1: 1, 3: 2}), [])
    session.send(MinBytes=1, MaxWaitMs=30000)
    other.produce(record, 0)
    case.assertEqual(session.receive(), [(0, (0, 1, [0]))])
    other.delete_before(1)
    case.assertEqual(session.fetch({0: 1}), [(0, (1, 1, []))])
    # An error comes each time, and its end is news.
    case.assertEqual([session.fetch({2: 5}), session.fetch()], [[(2, OUT_OF_RANGE)]] * 2)
    case.assertEqual(session.fetch({2: 0, 7: 0}, forget=[4]), [(2, empty), (7, empty)])
    other.produce(record, 4)
    case.assertEqual([session.fetch(), session.fetch({4: 0})], [[], [(4, (0, 1, [0]))]])
    # A wrong request leaves the session as it is.
    for version, epoch, code in [(12, session.epoch + 1, SESSION_EPOCH), (13, session.epoch, SESSION_IDS)]:
        answer = client.ask("Fetch", version, SessionId=session.id, SessionEpoch=epoch)
        case.assertEqual((answer["ErrorCode"], answer["SessionId"], answer["Responses"]), (code, 0, []))
    id, closed = session.id, Session(client, 1)
    case.assertEqual((session.fetch(forget=range(8)), session.id), ([], 0))
    case.assertEqual(client.fetch(SessionId=closed.id, SessionEpoch=-1)["SessionId"], 0)
    session.id = id
    case.assertEqual([session.fetch(), closed.fetch()], [NO_SESSION] * 2)


class Sessions(Fetching):
    def test_a_session_names_only_what_has_changed(self):
        use_sessions(self, self.start(8), self.connect(self.node))

    def test_without_a_session_each_answer_is_whole_and_current(self):
        client, ends = self.start(8), [0] * 8
        for turn in range(24):
            client.produce(filled(b"a"), turn * 3 % 8)
            ends[turn * 3 % 8] += 1
            order = [(turn + step) % 8 for step in range(8 - turn % 3)]
            # In every other turn, the consumer is behind the new record.
            behind = {turn * 3 % 8: turn % 2}
            answer = client.fetch(*({"Partition": at, "FetchOffset": ends[at] - behind.get(at, 0)} for at in order))
            found = [(it["PartitionIndex"], it["HighWatermark"], bool(it["Records"])) for it in parts(answer)]
            self.assertEqual(found, [(at, ends[at], bool(behind.get(at))) for at in order])

    def test_an_idle_session_hears_of_a_deletion_and_of_a_lost_majority(self):
        self.start(nodes=3, partitions=18)
        client = self.connect(self.node)

        def codes(session):
            return {found for _, found in session.fetch() if isinstance(found, int)}

        def led():
            return [at for at, found in Session(client, 18).first if found != NOT_LEADER]

        own = until("the node leads several partitions", lambda: len(own := led()) > 4 and own)
        session = Session(client, 0)
        session.fetch(dict.fromkeys(own, 0))
        for node in self.cluster.nodes[1:]:
            node.stop()
        until("all partitions fail", lambda: session.fetch() == [(at, NOT_LEADER) for at in own])
        for node in self.cluster.nodes[1:]:
            node.start()

        def delete():
            answer = client.ask("DeleteTopics", 5, TopicNames=["t"], TimeoutMs=PATIENCE * 1000)
            return answer["Responses"][0]["ErrorCode"] in (0, UNKNOWN_PARTITION)

        until("the topic is deleted", delete)
        until("the session knows it", lambda: codes(session) == {UNKNOWN_PARTITION})

    def test_sessions_stay_within_their_memory(self):
        client = self.start()
        oldest, *others = [Session(client, 1) for _ in range(5)]
        self.assertEqual([it.fetch() for it in [oldest, *others]], [NO_SESSION, [], [], [], []])

        def is_opened(client):
            # Partitions with a negative number cost no search.
            partitions = [{"Partition": -1 - at} for at in range(2000)]
            return client.fetch(*partitions, topic="t" * 5000, SessionEpoch=0)["SessionId"] > 0

        clients = [self.connect(self.node) for _ in range(3)]
        self.assertEqual([is_opened(it) for it in clients], [True, True, False])
        clients[0].close()
        until("a closed connection has freed its session", lambda: is_opened(clients[2]))


class Epochs(Fetching):
    def next_values(self, consumer, count):
        messages = [consumer.poll(PATIENCE) for _ in range(count)]
        return [message and (message.error() or message.value()) for message in messages]

    def test_a_new_leader_fences_the_old_epoch_and_a_consumer_goes_on(self):
        nodes, (_, epoch) = self.cluster.nodes, until("there is a leader", self.start(nodes=3).leader)
        self.assertEqual(self.cluster.produce("t", [b"a", b"b"]), [None] * 2)
        consumer = self.cluster.consumer("g", {"auto.offset.reset": "error", "enable.auto.commit": False})
        self.addCleanup(consumer.close)
        consumer.assign([TopicPartition("t", 0, 0)])
        self.assertEqual(self.next_values(consumer, 2), [b"a", b"b"])
        old, _ = until("there is a leader", self.connect(nodes[0]).leader)
        nodes[old - 1].fail()
        others = [self.connect(node) for node in nodes if node.id != old]
        self.assertEqual(self.cluster.produce("t", [b"c"]), [None])
        self.assertEqual(self.next_values(consumer, 1), [b"c"])

        def read():
            answers = sorted(((parts(it.fetch())[0], it) for it in others), key=lambda it: it[0]["ErrorCode"])
            return answers[0][0]["Records"] and answers

        (part, leader), (_, follower) = until("a node leads", read)
        _, one, two = [record["LeaderEpoch"] for record in unpack(part["Records"])]
        self.assertTrue(epoch <= one < two <= leader.leader()[1])
        cases = [(leader, one, FENCED), (leader, 999, UNKNOWN_EPOCH), (follower, 999, NOT_LEADER)]
        for client, believed, code in cases:
            field = {"CurrentLeaderEpoch": believed}
            fetched = parts(client.fetch(field))[0]["ErrorCode"]
            self.assertEqual([fetched, client.offset(-1, **field), client.end_of(0, **field)], [code] * 3)
        ends = [leader.end_of(it) for it in (one, two, 999, -1)]
        self.assertEqual(ends, [(one, 2), (two, 3), (-1, -1), (-1, -1)])
        leader.delete_before(1)
        self.assertEqual(leader.offset(-2), (-1, 1, one))
        leader.delete_before(3)
        self.assertEqual(leader.end_of(one), (one, 3))

    def test_a_running_consumer_follows_a_restored_node_back(self):
        client, backup = self.start(), self.cluster.home + "/backup"
        client.produce(filled(b"a"))
        self.assertEqual(run(STONELOGD, "backup", "--data", self.node.data, backup).returncode, 0)
        consumer = self.cluster.consumer("g", {"enable.auto.commit": False})
        self.addCleanup(consumer.close)
        consumer.assign([TopicPartition("t", 0, 0)])

        def recover(*command):
            self.node.stop(signal.SIGTERM)
            if command[0] == "restore":
                shutil.rmtree(self.node.data)
            self.assertEqual(run(STONELOGD, *command, "--data", self.node.data).returncode, 0)
            self.node.start()
            self.node.wait()
            return self.connect(self.node)

        client = recover("start-alone")
        client.produce(filled(b"lost", b"lost"))
        self.assertEqual(self.next_values(consumer, 3), [b"a", b"lost", b"lost"])
        _, seen = client.leader()
        # An epoch counts the seconds since 2026.
        until("the clock has gone on", lambda: time.time() > 1767225600 + seen + 2)
        client = recover("restore", backup)
        client.produce(filled(b"b", b"c", b"d"))
        self.assertGreater(client.leader()[1], seen)
        self.assertEqual(client.end_of(seen), (0, 1))
        self.assertEqual(self.next_values(consumer, 3), [b"b", b"c", b"d"])


class Costs(Fetching):
    def stall(self, count, *partitions, version=12):
        """Clients that send a fetch, and read nothing."""
        clients = [self.connect(self.node) for _ in range(count)]
        for client in clients:
            client.socket = socket.socket()
            client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
            client.socket.settimeout(PATIENCE)
            client.socket.connect(client.place)
            client.send("Fetch", version, wish(*partitions))
        sockets = [client.socket for client in clients]
        until("all answers have begun", lambda: len(select.select(sockets, [], [], 0)[0]) == count)
        return clients

    def test_stalled_consumers_hold_up_no_other(self):
        client, records = self.start(), filled(bytes(900_000))
        for _ in range(10):
            client.produce(records)
        stalled = self.stall(40, {"PartitionMaxBytes": 8 * MIB})
        self.assertEqual(len(parts(client.fetch(MaxBytes=1))[0]["Records"]), len(records))
        # So the fetch has not waited for the end of any of them.
        self.assertTrue(all(parts(it.receive())[0]["Records"] for it in stalled))

    def test_slow_consumers_of_a_huge_record_stay_within_the_limit_and_give_way(self):
        self.start().produce(filled(bytes(30 * MIB), codec=4))
        client = self.restart()
        before = self.counted("status", "VmHWM")
        # An old version gets the record decompressed.
        self.stall(32, version=9)
        records = until("a healthy client gets the record", lambda: parts(client.fetch(version=9))[0]["Records"])
        self.assertGreater(len(records), 30 * MIB)
        self.assertIn("does not read its answer", self.node.messages())
        self.assertLess((self.counted("status", "VmHWM") - before) << 10, 500 * MIB)

    def test_a_fetch_does_not_read_again_what_did_not_fit(self):
        client, records = self.start(8), filled(bytes(300_000))
        for partition in [*range(8)] * 2:
            client.produce(records, partition)
        client, partitions = self.restart(), [{"Partition": at, "PartitionMaxBytes": 9} for at in range(8)]
        until("all partitions run", lambda: not any(it["ErrorCode"] for it in parts(client.fetch(*partitions))))
        reads = []
        for _ in range(5):
            before = self.counted("io", "rchar")
            self.assertEqual(offsets(client.fetch(*partitions)), [[0]] + [[]] * 7)
            reads.append(self.counted("io", "rchar") - before)
        # The scrub may read at the same time.
        self.assertLess(min(reads), 2 * len(records))

    def test_a_fetch_of_lagging_partitions_reads_what_it_sends(self):
        client, records = self.start(16), filled(bytes(900_000))
        for partition in range(16):
            client.produce(records, partition)
        client = self.restart()
        ends = [{"Partition": at, "FetchOffset": 1} for at in range(16)]
        until("all partitions run", lambda: not any(it["ErrorCode"] for it in parts(client.fetch(*ends))))
        reads = []
        for first in range(0, 16, 2):
            before = self.counted("io", "rchar")
            answer = client.fetch(*({"Partition": (first + at) % 16} for at in range(16)), MaxBytes=2 * MIB)
            self.assertEqual(offsets(answer), [[0]] * 2 + [[]] * 14)
            reads.append(self.counted("io", "rchar") - before)
        self.assertLess(min(reads), 3 * len(records))

    def test_a_consumer_reads_large_batches_once_even_if_they_came_together(self):
        client, records = self.start(), filled(bytes(700_000))
        client.produce(records)
        data = [{"Name": "t", "PartitionData": [{"Records": records}]}]
        producers = [self.connect(self.node) for _ in range(12)]
        for producer in producers:
            producer.send("Produce", 9, {"Acks": -1, "TimeoutMs": PATIENCE * 1000, "TopicData": data})
        for producer in producers:
            producer.receive()
        client, reads = self.restart(), []
        # Fetches with different limits share no read.
        for limit in range(MIB - 9, MIB):
            before = self.counted("io", "rchar")
            for offset in range(13):
                answer = client.fetch({"FetchOffset": offset, "PartitionMaxBytes": limit})
                self.assertEqual(parts(answer)[0]["Records"][16:], records[16:])
            reads.append(self.counted("io", "rchar") - before)
        # The first search and the scrub read more.
        self.assertLess(min(reads), 13 * 1.5 * len(records))

    def test_the_next_large_answer_is_read_ahead(self):
        client, records, limits = self.start(), filled(os.urandom(900_000)), iter(range(MIB, 0, -1))
        for _ in range(2):
            client.produce(records)
        client = self.restart()

        def read_by_second_fetch(limit):
            for offset in 2, 0:
                client.fetch({"FetchOffset": offset, "PartitionMaxBytes": limit})
            time.sleep(0.2)
            before = self.counted("io", "rchar")
            self.assertEqual(offsets(client.fetch({"FetchOffset": 1, "PartitionMaxBytes": limit})), [[1]])
            return self.counted("io", "rchar") - before

        until("the second fetch reads nothing", lambda: read_by_second_fetch(next(limits)) < len(records))

    def test_batches_that_inflate_stay_within_their_memory_and_return_it(self):
        self.start()
        before, clients = self.counted("status", "RssAnon"), [self.connect(self.node) for _ in range(6)]
        peak = self.counted("status", "VmHWM")

        def inflate(codec):
            data = [{"Name": "t", "PartitionData": [{"Records": filled(bytes(30 * MIB), codec=codec)}]}]
            for client in clients:
                client.send("Produce", 9, {"Acks": -1, "TimeoutMs": PATIENCE * 1000, "TopicData": data})
            for client in clients:
                self.assertEqual(client.receive()["Responses"][0]["PartitionResponses"][0]["ErrorCode"], 0)

        inflate(1)
        until("the memory is free", lambda: (self.counted("status", "RssAnon") - before) << 10 < 10 * MIB)
        # zstd comes last, because the C library's allocator keeps a window of 2 MiB for each thread.
        inflate(4)
        inflate(4)
        self.assertLess((self.counted("status", "VmHWM") - peak) << 10, 200 * MIB)
