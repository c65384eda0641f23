"""Healing and compaction on small disks, with the default settings. Mounting needs root."""

import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

from confluent_kafka import Producer
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource

from harness import PATIENCE, STONELOGD, Case, refusal, run, until

MIB = 1 << 20
PARTITIONS = range(4)


class SmallDisk(Case):
    def mount(self, size):
        self.data = Path(self.cluster.home, "n1")
        self.data.mkdir()
        if run("mount", "-t", "tmpfs", "-o", f"size={size}", "none", self.data).returncode != 0:
            self.assertIn("mounts", os.environ.get("STONELOG_MAY_SKIP", "mounts"), "run as root")
            self.skipTest("mounting a small disk needs root")
        self.addCleanup(subprocess.run, ["umount", "--lazy", self.data])

    def resize(self, size):
        run("mount", "-o", f"remount,size={size}", self.data, check=True)

    @property
    def node(self):
        return self.cluster.nodes[0]

    def status(self):
        done = run(STONELOGD, "status", "--all", "--strict", "--server", self.node.address)
        return done.returncode, " ".join(done.stdout.split())

    def until_status_says(self, pattern):
        return until(f"status says {pattern}", lambda: re.search(pattern, self.status()[1]))

    def until_whole(self):
        until("status finds nothing", lambda: self.status()[0] == 0)


class Healing(SmallDisk):
    def start(self, nodes):
        self.mount(1000 * MIB)
        self.cluster.start(nodes)
        self.cluster.create("t", len(PARTITIONS))
        self.producer = Producer(self.cluster.config({"enable.idempotence": True, "linger.ms": 0}))
        self.sent = [[] for _ in PARTITIONS]

    def send(self, size, rounds=1):
        for _ in range(rounds):
            for partition in PARTITIONS:
                self.sent[partition].append(os.urandom(size))
                self.producer.produce("t", self.sent[partition][-1], partition=partition)
            self.assertEqual(self.producer.flush(PATIENCE), 0)

    def find(self, folder, value):
        for path in self.data.glob(f"{folder}/*.store"):
            with open(path, "rb") as file:
                # The newest records are near the end.
                start = file.seek(max(0, path.stat().st_size - 6 * MIB))
                if (position := file.read().find(value)) >= 0:
                    return path, start + position
        return None

    def find_newest(self, partition):
        return self.find(f"logs/t-{partition}", self.sent[partition][-1])

    def zero(self, path, position, length):
        with open(path, "r+b") as file:
            file.seek(position)
            file.write(bytes(length))

    def cut_power(self):
        """Kills node 1. Its stores then lose the last eight records, which its journal has."""

        def has_all():
            for _ in range(9):
                self.send(3000)
                # A follower that lags makes large commits, which use no journal.
                until("node 1 has the records", lambda: all(map(self.find_newest, PARTITIONS)))
            self.node.freeze()
            journal = b"".join(path.read_bytes() for path in self.data.glob("journal/*.store"))
            if all(value in journal for values in self.sent for value in values[-9:]):
                return True
            return self.node.process.send_signal(signal.SIGCONT)

        until("the journal has the newest records", has_all)
        self.node.stop()
        for partition in PARTITIONS:
            path, start = self.find(f"logs/t-{partition}", self.sent[partition][-8])
            _, last = self.find_newest(partition)
            self.zero(path, start, last + 3000 - start)

    def crash_two_thirds_full(self):
        self.start(3)
        self.send(900_000, rounds=18)
        self.cut_power()
        self.resize(shutil.disk_usage(self.data).used * 3 // 2)

    def check_records(self, partitions=PARTITIONS):
        for partition in partitions:
            self.assertTrue(self.cluster.values("t", partition) == self.sent[partition], partition)

    def check_heals_in_place(self):
        def has_healed():
            self.assertFalse(list(self.data.glob("damaged/*/")))
            self.assertNotIn("the disk is full", self.node.messages())
            return "was healed" in self.node.messages() and self.status()[0] == 0

        self.node.start()
        until("the node has healed", has_healed)
        self.check_records()
        self.until_whole()
        self.node.stop(signal.SIGTERM)
        for partition in PARTITIONS:
            stored = b"".join(path.read_bytes() for path in self.data.glob(f"logs/t-{partition}/*.store"))
            self.assertTrue(all(value[:32] in stored for value in self.sent[partition]))

    def test_one_bad_block_of_the_journal_needs_no_second_copy(self):
        self.crash_two_thirds_full()
        path, position = self.find("journal", self.sent[0][-7])
        self.zero(path, position // 4096 * 4096, 4096)
        self.check_heals_in_place()

    def test_a_lost_journal_needs_no_second_copy(self):
        self.crash_two_thirds_full()
        shutil.rmtree(self.data / "journal")
        self.check_heals_in_place()

    def test_status_says_when_old_files_are_in_the_way(self):
        self.crash_two_thirds_full()
        # No copy fits beside the old files. Without them, all fit, with the space that their stores reserve.
        self.resize(shutil.disk_usage(self.data).used + 25 * MIB)
        for manifest in self.data.glob("logs/t-*/MANIFEST"):
            manifest.unlink()
        self.node.start()
        self.until_status_says(f"Move {self.data}/damaged to another disk")
        shutil.move(self.data / "damaged", self.cluster.home)
        self.until_whole()
        self.check_records()

    def test_a_journal_that_was_moved_away_can_be_put_back(self):
        self.start(1)
        self.cut_power()
        (self.data / "journal").rename(self.data / "away")
        self.node.start()
        self.until_status_says(f"First put the journal back at {self.data}/journal")
        run("mv", self.data / "away", self.data / "journal", check=True)
        self.until_status_says("After the copy, restart node 1")
        self.node.stop()
        self.node.start()
        self.until_whole()
        self.check_records()

    def test_a_sole_node_serves_the_partitions_that_have_lost_nothing(self):
        self.start(1)
        self.cut_power()
        self.zero(*self.find("journal", self.sent[0][-7]), 512)
        self.node.start()
        self.until_status_says("1 partition is damaged on node 1: t-0 ")
        self.check_records(PARTITIONS[1:])
        self.assertEqual(self.cluster.produce("t", [b"next"], partition=1), [None])


class Compaction(SmallDisk):
    def fill(self, size):
        """Writes values of ten keys, until the disk takes no more."""
        producer = Producer(self.cluster.config({"retries": 0, "linger.ms": 0, "batch.size": 25_000}))
        errors = []
        while not any(errors):
            for key in range(10):
                fields = {"partition": key % 2, "on_delivery": lambda error, _: errors.append(error)}
                producer.produce("t", os.urandom(size), b"%d" % key, **fields)
            self.assertEqual(producer.flush(PATIENCE), 0)

    def resume(self):
        lag = ConfigEntry("min.compaction.lag.ms", "0", incremental_operation=AlterConfigOpType.SET)
        admin, topic = self.cluster.admin(), ConfigResource("topic", "t", incremental_configs=[lag])
        until("the lag ends", lambda: not refusal(admin.incremental_alter_configs([topic])[topic]))

    def check_asks_for_enough(self, size):
        self.mount(50 * MIB)
        self.cluster.start(1)
        self.cluster.create("t", 2, **{"cleanup.policy": "compact", "min.compaction.lag.ms": "3600000"})
        self.fill(size)
        self.resume()
        asked = int(self.until_status_says(r"Free (\d+) MiB|compacted below")[1] or 0)
        self.assertLess(sum(path.stat().st_size for path in self.data.glob("journal/*")), MIB)
        self.resize((50 + asked) * MIB)
        until("old values are gone", lambda: shutil.disk_usage(self.data).used < 28 * MIB)
        self.until_whole()
        self.assertEqual(self.cluster.produce("t", [b"next"], key=b"0"), [None])

    def test_a_pass_asks_for_enough_room_after_small_values(self):
        self.check_asks_for_enough(4000)

    def test_a_pass_asks_for_enough_room_for_large_survivors(self):
        self.check_asks_for_enough(400_000)
