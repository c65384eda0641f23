"""Transactions with real clients and tools, and with the commands of an operator."""

import asyncio
import json
import os
import shutil
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import aiokafka
from confluent_kafka import KafkaException, Producer, TopicPartition

import programs
from differential.wire import Connection
from harness import PATIENCE, STONELOGD, Case, run, spoil, until
from journals import also_without_journal
from processing import only_full


class Transacting(Case):
    def producer(self, name, timeout=600_000):
        producer = Producer(
            self.cluster.config({"transactional.id": name, "transaction.timeout.ms": timeout})
        )
        producer.init_transactions(PATIENCE)
        return producer

    def begin(self, producer, topics, value, offset=None, group="g"):
        producer.begin_transaction()
        for topic in topics:
            producer.list_topics(topic, PATIENCE)
            producer.produce(topic, value, "key")
        self.assertEqual(producer.flush(PATIENCE), 0)
        if offset:
            member = self.cluster.consumer(group).consumer_group_metadata()
            producer.send_offsets_to_transaction([TopicPartition("input", 0, offset)], member, PATIENCE)
        return producer

    def committed(self, group="g"):
        return self.cluster.consumer(group).committed([TopicPartition("input", 0)], PATIENCE)[0].offset

    def expect(self, topic, *values):
        until(f"{topic} has {values}", lambda: self.cluster.values(topic) == [it.encode() for it in values])


class Libraries(Transacting):
    """Each program runs four transactions. Number N writes vN, and gives the group the offset N in `input`.

    The odd ones commit. Then it prints the committed values. The topic also names the group and the id.
    """

    def librdkafka(self, _servers, name):
        producer = self.producer(name)
        for number in range(1, 5):
            self.begin(producer, [name], f"v{number}", number, name)
            (producer.commit_transaction if number % 2 else producer.abort_transaction)(PATIENCE)
        return [value.decode() for value in self.cluster.values(name)]

    async def aiokafka(self, servers, name):
        async with aiokafka.AIOKafkaProducer(bootstrap_servers=servers, transactional_id=name) as producer:
            for number in range(1, 5):
                await producer.begin_transaction()
                await producer.send_and_wait(name, b"v%d" % number)
                await producer.send_offsets_to_transaction(
                    {aiokafka.TopicPartition("input", 0): number}, name
                )
                await (producer.commit_transaction if number % 2 else producer.abort_transaction)()
        options = {"isolation_level": "read_committed", "auto_offset_reset": "earliest"}
        async with aiokafka.AIOKafkaConsumer(name, bootstrap_servers=servers, **options) as consumer:
            return [(await consumer.getone()).value.decode() for _ in range(2)]

    def test_each_library_commits_and_aborts(self):
        self.cluster.start(1)
        self.cluster.produce("input", [b"x"] * 4)
        for name, program in {
            "librdkafka": self.librdkafka,
            "aiokafka": lambda *words: asyncio.run(asyncio.wait_for(self.aiokafka(*words), PATIENCE)),
            "java": lambda *words: programs.lines(programs.main("Transact", *words)),
            "franz-go": lambda *words: programs.lines(run(programs.go(), "franz-go", "transact", *words)),
            "sarama": lambda *words: programs.lines(run(programs.go(), "sarama", "transact", *words)),
            "kafkajs": lambda *words: programs.lines(run("node", "kafkajs-transact.js", *words)),
        }.items():
            with self.subTest(name):
                self.cluster.create(name)
                self.assertEqual(program(self.cluster.servers, name), ["v1", "v3"])
                self.assertEqual(self.committed(name), 3)
        # Only version 2 of the protocol raises the epoch with each transaction.
        epochs = [
            tool(self.cluster, "describe --transactional-id", it)[0]["ProducerEpoch"]
            for it in ("java", "franz-go", "kafkajs")
        ]
        self.assertEqual(epochs, ["4", "4", "0"])


def tool(cluster, words, *more):
    """The rows that `kafka-transactions` prints."""
    command = "org.apache.kafka.tools.TransactionsCommand", "--bootstrap-server", cluster.servers
    rows = [line.split() for line in programs.lines(programs.main(*command, *words.split(), *more))]
    return [dict(zip(rows[0], row, strict=False)) for row in rows[1:]]


class OneNode(Transacting):
    def setUp(self):
        super().setUp()
        self.cluster.start(1)
        (self.node,) = self.cluster.nodes
        self.cluster.produce("input", [b"x"] * 9)
        for topic in "ab":
            self.cluster.create(topic)

    def command(self, name, *words):
        return " ".join(run(STONELOGD, name, "--data", self.node.data, *words).stdout.split())

    def restart(self):
        self.node.start()
        self.node.wait()

    def test_a_successor_and_a_timeout_abort(self):
        zombie = self.begin(self.producer("x"), "ab", "zombie", 5)
        self.cluster.produce("a", [b"plain"])
        self.assertEqual(self.cluster.values("a"), [])
        self.begin(self.producer("x"), "a", "successor", 1).commit_transaction(PATIENCE)
        with self.assertRaisesRegex(KafkaException, "fenced"):
            zombie.commit_transaction(PATIENCE)
        _sleeper = self.begin(self.producer("y", 5000), "a", "late")
        self.cluster.produce("a", [b"last"])
        self.node.stop()
        self.restart()
        self.expect("a", "plain", "successor", "last")
        self.assertEqual((self.cluster.values("b"), self.committed()), ([], 1))

    def test_an_operator_sees_and_ends_an_open_transaction(self):
        producer = self.producer("x")
        self.begin(producer, "a", "no").abort_transaction(PATIENCE)
        self.begin(producer, "a", "open")
        (listed,) = tool(self.cluster, "list")
        self.assertEqual((listed["TransactionalId"], listed["TransactionState"]), ("x", "Ongoing"))
        self.assertEqual(tool(self.cluster, "describe --transactional-id x")[0]["TopicPartitions"], "a-0")
        (writer,) = tool(self.cluster, "describe-producers --topic a --partition 0")
        self.assertEqual(
            (writer["ProducerId"], writer["CurrentTransactionStartOffset"]), (listed["ProducerId"], "2")
        )
        self.assertEqual(tool(self.cluster, "find-hanging --broker-id 1 --max-transaction-timeout 0"), [])
        self.assertIn("\nstonelogd_open_transactions 1\n", self.node.get("/metrics"))
        fates = ["aborted", "abort-marker", "unstable"]
        items = json.loads(self.node.get("/page/records?topic=a&partition=0"))["items"]
        self.assertEqual([item["transaction"] for item in items], fates)
        dumped = programs.lines(
            run(Path(STONELOGD).with_name("stonelog-cluster"), "dump", self.node.data, "a-0")
        )
        self.assertEqual([line.split("transaction=")[1] for line in dumped], fates)
        tool(self.cluster, "forceTerminateTransaction --transactionalId=x")
        self.assertIn("\nstonelogd_open_transactions 0\n", self.node.get("/metrics"))

    @only_full
    def test_status_names_an_old_transaction(self):
        _producer = self.begin(self.producer("x"), "ab", "open", 1)
        text = until("it is old", lambda: self.node.get("/problems"))
        self.assertRegex(
            text, r'NOTE: Transaction "x" began \d+ s ago, and holds back consumers: a-0, b-0\n.*"g"'
        )
        run(STONELOGD, "transaction", "abort", "--yes", *text.split("stonelogd transaction abort")[1].split(), check=True)
        until("it has ended", lambda: not self.node.get("/problems"))

    def test_a_deleted_topic_does_not_hold_up_the_others(self):
        producer, admin = self.begin(self.producer("x"), "ab", "yes", 2), self.cluster.admin()
        admin.delete_topics(["a"])["a"].result(PATIENCE)
        producer.commit_transaction(PATIENCE)
        self.assertEqual((self.committed(), self.cluster.values("b")), (2, [b"yes"]))

    def test_an_aborted_value_never_wins_a_compaction(self):
        self.cluster.create("c", **{"cleanup.policy": "compact", "max.compaction.lag.ms": "100"})
        producer, large = self.producer("x"), "new" * 9000
        for value in "old", large:
            self.begin(producer, "c", value).commit_transaction(PATIENCE)
        self.begin(producer, "c", "aborted").abort_transaction(PATIENCE)
        self.begin(producer, "c", "open")
        self.cluster.options = {"isolation.level": "read_uncommitted"}
        self.expect("c", large, "open")
        self.cluster.options = {}
        self.expect("c", large)
        producer.commit_transaction(PATIENCE)
        self.expect("c", "open")

    def test_after_a_restore_outputs_and_offsets_agree(self):
        producer, backup = self.producer("x"), f"{self.cluster.home}/backup"
        self.begin(producer, "ab", "before", 1).commit_transaction(PATIENCE)
        self.begin(producer, "ab", "during", 2)
        self.command("backup", backup)
        producer.commit_transaction(PATIENCE)
        self.node.stop()
        shutil.rmtree(self.node.data)
        output = self.command("restore", backup)
        self.assertIn(
            "topic b, partition 0: open transactions will be aborted. The first began at offset 2", output
        )
        self.assertNotIn("partial", output)
        self.restart()
        self.assertEqual(self.committed(), 1)
        self.begin(self.producer("x"), "a", "after").commit_transaction(PATIENCE)
        self.expect("a", "before", "after")
        self.expect("b", "before")

    @also_without_journal
    def test_a_repair_that_loses_markers_keeps_their_outcomes(self):
        self.node.stop(signal.SIGTERM), self.restart()
        producer = self.producer("x")
        for value in "no", "yes", "also", "last":
            self.begin(producer, "a", value, 1)
            (producer.abort_transaction if value == "no" else producer.commit_transaction)(PATIENCE)
        self.committed()
        self.cluster.produce("a", [b"plain"])
        self.node.rest()
        self.node.stop(signal.SIGKILL)
        for is_commit in 0, 1, 1, 1:
            spoil(self.node, "a-0", bytes([8, 0, 0, 0, is_commit, 12, 0, 0]))
        output = self.command("repair", "--apply", "--accept-loss")
        self.assertRegex(output, 'topic a, partition 0: may lack records of committed transactions .*"g"')
        self.restart()
        self.expect("a", "yes", "also", "last", "plain")

    @only_full
    def test_a_flood_of_ids_is_refused_until_the_oldest_may_go(self):
        connection, producer = Connection(self.node.address), self.begin(self.producer("x"), "a", "yes", 1)

        def start(number, connection=connection):
            request = {"TransactionalId": f"{number:01000}", "TransactionTimeoutMs": 1}
            return connection.ask("InitProducerId", 4, **request)["ErrorCode"]

        def start_all(numbers):
            with closing(Connection(self.node.address)) as own:
                return {start(number, own) for number in numbers}

        fitting = (64 << 20) // 1110
        with ThreadPoolExecutor(16) as threads:
            codes = threads.map(start_all, [range(first, fitting, 16) for first in range(16)])
            self.assertEqual(set().union(*codes), {0})
        # The node measures the ids again after each 256th of their limit.
        refused = fitting + fitting // 256 + 2
        self.assertEqual([start(number) for number in range(fitting, refused + 1)][-2:], [44] * 2)
        until("the log names the limit", lambda: "The recent transactional ids take" in self.node.messages())
        self.assertEqual(start(0), 0)
        connection.close()
        self.node.stop()
        self.node.flags += ["--transaction-max-timeout-ms", "1"]
        self.restart()
        until("old ids make room", lambda: start(refused) == 0)
        self.assertEqual({start(number) for number in range(refused, refused + 2000)}, {0})
        producer.commit_transaction(PATIENCE)
        self.assertEqual((self.committed(), self.cluster.values("a")), (1, [b"yes"]))


class FullDisks(Transacting):
    def test_open_transactions_end_and_new_ones_wait(self):
        for number in 1, 2, 3:
            os.mkdir(data := f"{self.cluster.home}/n{number}")
            if run("mount", "-t", "tmpfs", "-o", "size=96m", "none", data).returncode != 0:
                self.assertIn("mounts", os.environ.get("STONELOG_MAY_SKIP", "mounts"), "run as root")
                self.skipTest("mounting a small disk needs root")
            self.addCleanup(run, "umount", "--lazy", data)
        self.cluster.start(3)
        for topic in "a", "input", "big":
            self.cluster.create(topic)
        loser, winner = (
            self.begin(self.producer("x"), "a", "no"),
            self.begin(self.producer("y"), "a", "yes", 1),
        )
        value, once = os.urandom(900_000), {"enable.idempotence": False, "retries": 0}
        until(
            "the disks are full",
            lambda: self.cluster.produce("big", [value], once) == ["KAFKA_STORAGE_ERROR"],
        )
        winner.commit_transaction(PATIENCE)
        loser.abort_transaction(PATIENCE)
        self.expect("a", "yes")
        self.assertEqual(self.committed(), 1)
        winner.begin_transaction()
        winner.produce("a", "later")
        admin = self.cluster.admin()
        admin.delete_topics(["big"])["big"].result(PATIENCE)
        winner.commit_transaction(PATIENCE)
        self.expect("a", "yes", "later")
