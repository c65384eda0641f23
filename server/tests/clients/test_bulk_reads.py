"""Consumers that are behind get exactly the stored batches, also while the disk fails."""

import contextlib
import os
import random
import select
import shutil
import signal
import socket
import struct
from pathlib import Path

from confluent_kafka import Producer

from harness import PATIENCE, run, spoil, until
from test_fetch import MIB, Fetching, filled, offsets, parts, wish

CORRUPT = 2


def evict(path):
    with path.open("rb") as file:
        with contextlib.suppress(OSError):
            os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


class BulkReads(Fetching):
    def setUp(self):
        super().setUp()
        self.cluster.start(1, "--segment-bytes", "3000000")
        self.cluster.create("t", 2)
        (self.node,), self.stored = self.cluster.nodes, []
        self.client = self.connect(self.node)
        self.client.produce(filled(b"other"), 1)

    def write(self, sizes):
        """Each batch has two records. The restart begins a new epoch."""
        for size in sizes:
            records = filled(b"batch %d." % len(self.stored), os.urandom(size))
            self.client.produce(records)
            start = struct.pack(">qii", 2 * len(self.stored), len(records) - 12, self.client.leader()[1])
            self.stored.append(start + records[16:])
        self.client = self.restart()

    def read(self, first, limit=MIB):
        """Checks a fetch from this batch on. Returns the number of the batch after it."""
        (part,) = parts(self.client.fetch({"FetchOffset": 2 * first + first % 2, "PartitionMaxBytes": limit}))
        self.assertEqual(part["ErrorCode"], 0)
        self.assertLessEqual(len(part["Records"]), max(limit, len(self.stored[first])))
        return self.compare(first, part["Records"])

    def compare(self, number, records):
        self.assertTrue(records)
        while records:
            self.assertTrue(records.startswith(self.stored[number]), f"batch {number} differs")
            records, number = records[len(self.stored[number]) :], number + 1
        return number

    def stores(self):
        return sorted(Path(self.node.data).glob("logs/t-0/*.store"))

    def expect_error(self, offset):
        def fetch():
            return self.client.fetch({"FetchOffset": offset}, {"Partition": 1})

        until("the fetch fails", lambda: parts(fetch())[0]["ErrorCode"] == CORRUPT)
        self.assertEqual(offsets(fetch()), [[], [0]])

    def test_every_limit_gives_the_same_batches(self):
        choose = random.Random(1)
        for _ in range(2):
            self.write(choose.choices([0, 3000, 5000, 200_000, 1_000_000], [20, 9, 9, 4, 1], k=80))
        for limit in 300_000, MIB, 8 * MIB, MIB:
            number = 0
            while number < len(self.stored):
                number = self.read(number, limit)
                self.read(choose.randrange(len(self.stored)), limit)

    def test_a_shared_read_shows_no_other_partition_and_no_open_transaction(self):
        self.write([10])
        producer = Producer(self.cluster.config({"transactional.id": "x", "transaction.timeout.ms": 600_000}))
        producer.init_transactions(PATIENCE)
        producer.begin_transaction()
        producer.produce("t", "open", partition=0)
        self.assertEqual(producer.flush(PATIENCE), 0)
        client = self.restart()
        until("both partitions are read", lambda: all(offsets(client.fetch({}, {"Partition": 1}))))
        # The shorter partition comes first, because a read that ends too late is refused anyway.
        other = offsets(client.fetch({"Partition": 1, "PartitionMaxBytes": MIB // 2}))
        first, committed = (
            offsets(client.fetch({"PartitionMaxBytes": MIB // 2}, IsolationLevel=level)) for level in (0, 1)
        )
        self.assertEqual(other + first + committed, [[0], [0, 1, 2], [0, 1]])

    def test_a_fetch_ends_before_a_damaged_batch(self):
        self.write([100_000] * 40)
        spoil(self.node, "t-0", b"batch 4.")
        self.assertEqual(self.read(0), 4)
        self.expect_error(8)

    def test_an_answer_outlives_its_pages_and_its_buffers_turn(self):
        self.write([700_000] * 12)
        slow = self.connect(self.node)
        slow.socket = socket.socket()
        slow.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
        slow.socket.settimeout(PATIENCE)
        slow.socket.connect(slow.place)
        slow.send("Fetch", 12, wish({"PartitionMaxBytes": 8 * MIB}))
        select.select([slow.socket], [], [], PATIENCE)
        for number in range(40):
            self.read(0, MIB - number)
        for path in self.stores():
            with path.open("r+b") as store:
                store.write(bytes(path.stat().st_size))
            evict(path)
        # That is more than the sockets had taken.
        self.assertEqual(self.compare(0, parts(slow.receive())[0]["Records"]), 11)

    def test_a_failing_file_is_an_error_of_its_partition(self):
        self.write([700_000] * 8)
        self.node.stop(signal.SIGTERM)
        image, mounted, store = (
            Path(self.cluster.home, "image"),
            Path(self.cluster.home, "disk"),
            self.stores()[0],
        )
        mounted.mkdir()
        if (
            os.geteuid()
            or run("sh", "-c", 'mkfs.ext4 "$0" 16M && mount "$0" "$1"', image, mounted).returncode
        ):
            self.assertIn("mounts", os.environ.get("STONELOG_MAY_SKIP", "mounts"), "run as root")
            self.skipTest("mounting a disk needs root")
        self.addCleanup(run, "umount", "--lazy", mounted)
        run("mount", "--bind", shutil.copy(store, mounted), store, check=True)
        self.addCleanup(run, "umount", "--lazy", store)
        self.client = self.restart()
        self.assertEqual(self.read(0), 1)
        evict(store)
        os.truncate(image, 4096)
        run("losetup", "--set-capacity", run("findmnt", "-no", "SOURCE", mounted).stdout.strip(), check=True)
        evict(store)
        self.assertRaisesRegex(OSError, "Input/output", store.read_bytes)
        self.expect_error(2)
        self.assertEqual(self.read(6), 7)
