"""One node with a bad disk: what real clients see before and after `stonelogd repair`.

CHAOS_SECONDS sets the length of the random test, and CHAOS_SEED its damage.

The random test damages any file, and then runs `repair`. No intact entry may be lost, and no offset
may be reused. cluster/src/tests/repairs checks the same on simulated disks.
"""

import asyncio
import glob
import os
import random
import shutil
import signal
import subprocess
import threading
import time

import aiokafka
import kafka
from confluent_kafka import KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import NewTopic

from harness import PATIENCE, STONELOGD, Case, run, spoil, until
from journals import also_without_journal

# An entry of these tests is smaller than this.
ENTRY_BYTES = 8192


def content(path):
    with open(path, "rb") as file:
        return file.read()


class OneNode(Case):
    def setUp(self):
        super().setUp()
        self.cluster.start(1, "--segment-bytes", "65536")
        self.node = self.cluster.nodes[0]
        self.cluster.create("orders")

    def command(self, *words):
        return [STONELOGD, *words, "--data", self.node.data]

    def stores(self):
        return sorted(glob.glob(f"{self.node.data}/logs/orders-0/*.store"))

    def restart(self):
        self.node.start()
        self.node.wait()

    @also_without_journal
    def test_clients_get_an_error_at_a_damaged_batch_and_pass_the_gaps(self):
        for value in (b"first one", b"second one", b"third one", b"fourth one"):
            self.cluster.produce("orders", [value])
        self.node.stop(signal.SIGTERM)
        spoil(self.node, "orders-0", b"second one")
        self.restart()
        consumer = self.cluster.consumer("early")
        consumer.assign([TopicPartition("orders", 0, 1)])
        self.assertEqual(consumer.poll(PATIENCE).error().code(), KafkaError.INVALID_MSG)
        consumer.close()

        self.cluster.produce("orders", [b"fifth one"])
        self.node.rest()
        self.node.stop()
        spoil(self.node, "orders-0", b"fifth one")
        self.assertEqual(run(*self.command("repair", "--apply", "--accept-loss")).returncode, 1)
        self.restart()
        kept, end = [b"first one", b"third one", b"fourth one"], 4 + 2**24
        self.assertEqual(self.cluster.values("orders"), kept)

        plain, partition, seen = kafka.KafkaConsumer(bootstrap_servers=self.node.address), ("orders", 0), []
        plain.assign([own := kafka.TopicPartition(*partition)])
        plain.seek(own, 0)
        take = lambda batches: seen.extend(it.value for batch in batches.values() for it in batch)
        until("kafka-python is at the end", lambda: take(plain.poll(200)) or plain.position(own) == end)
        plain.close()

        async def read():
            async with aiokafka.AIOKafkaConsumer(bootstrap_servers=self.node.address) as consumer:
                consumer.assign([own := aiokafka.TopicPartition(*partition)])
                consumer.seek(own, 0)
                while await consumer.position(own) < end:
                    take(await consumer.getmany(timeout_ms=200))

        asyncio.run(asyncio.wait_for(read(), PATIENCE))
        self.assertEqual(seen, kept * 2)

    def test_a_damaged_catalogue_is_not_blamed_on_an_older_version(self):
        self.node.stop(signal.SIGTERM)
        os.remove(f"{self.node.data}/logs/_catalogue/MANIFEST")
        self.node.start()
        admin = self.cluster.admin()
        for config in {}, {"cleanup.policy": "compact"}:
            refused = admin.create_topics([NewTopic("new", 1, config=config)], request_timeout=PATIENCE)
            self.assertRaisesRegex(KafkaException, "has not read the catalogue", refused["new"].result)

    def test_a_group_skips_nothing_after_a_backup_under_load(self):
        stop, backup = threading.Event(), f"{self.cluster.home}/backup"

        def load():
            producer, consumer, ends = Producer(self.cluster.config()), self.cluster.consumer("billing"), []
            while not stop.is_set():
                producer.produce("orders", b"old", on_delivery=lambda _, it: ends.append(it.offset() + 1))
                producer.flush(PATIENCE)
                consumer.commit(offsets=[TopicPartition("orders", 0, ends[-1])], asynchronous=False)
            consumer.close()

        (loader := threading.Thread(target=load, daemon=True)).start()
        until("the group commits", lambda: '"billing"' in self.node.get("/status"))
        for _ in range(3):
            run(*self.command("backup", backup), check=True)
        stop.set()
        loader.join()
        self.node.stop()
        shutil.rmtree(self.node.data)
        run(*self.command("restore", backup), check=True)
        self.restart()
        self.cluster.produce("orders", [b"new %d" % number for number in range(500)])
        consumer = self.cluster.consumer("billing", {"auto.offset.reset": "error"})
        consumer.assign([TopicPartition("orders", 0)])
        while (value := consumer.poll(PATIENCE).value()) == b"old":
            pass
        self.assertEqual(value, b"new 0")
        consumer.close()

    def damage(self, dice):
        """Damages any file. Returns the bytes of the partition that are near the damage."""
        everything = glob.glob(f"{self.node.data}/**", recursive=True)
        files = sorted(it for it in everything if os.path.isfile(it) and "/repair/" not in it)
        files = [it for it in files if not it.endswith("reserve") and content(it).strip(b"\0")]
        path = dice.choice(dice.choice([files, [it for it in files if it.endswith(".store")]]))
        old, kind = content(path), dice.choice(["flip", "overwrite", "overwrite", "cut", "remove"])
        start = 0 if kind == "remove" else dice.randrange(len(old.rstrip(b"\0")))
        new = {"flip": bytes([old[start] ^ 4]), "overwrite": dice.randbytes(dice.randrange(1, 600))}.get(kind)
        if kind == "remove":
            os.remove(path)
        else:
            with open(path, "r+b") as file:
                file.seek(start)
                file.write(new) if new else file.truncate()
        near = old[max(0, start - ENTRY_BYTES) : start + len(new) + ENTRY_BYTES if new else None]
        return f"{kind} at {start} of {path}", near if path in self.stores() or kind == "remove" else b""

    def test_chaos(self):
        seed = int(os.environ.get("CHAOS_SEED") or random.randrange(10**6))
        dice, acknowledged, errors, count, rounds = random.Random(seed), [], [], 0, 0
        options = {"enable.idempotence": True, "reconnect.backoff.max.ms": 200, "message.timeout.ms": 0}
        producer, stored, reached = Producer(self.cluster.config(options)), {}, -1
        note = lambda error, it: errors.append(error) if error else acknowledged.append((it.offset(), it.value()))
        end = time.monotonic() + float(os.environ.get("CHAOS_SECONDS", 40)) / 2
        print(f"seed {seed},", end=" ", flush=True)
        while rounds < 3 or time.monotonic() < end:
            rounds += 1
            for _ in range(dice.randrange(1, 20)):
                for count in range(count + 1, count + 11):
                    producer.produce("orders", b"<%d%s>" % (count, b"." * 300), on_delivery=note)
                self.assertEqual((producer.flush(PATIENCE), errors), (0, []))
            self.assertGreater(min(acknowledged)[0], reached, "an offset is used twice")
            stored |= dict(acknowledged)
            reached = max(acknowledged)[0]
            acknowledged.clear()

            self.node.stop(dice.choice([signal.SIGKILL, signal.SIGTERM]))
            what, near = self.damage(dice)
            repair = self.command("repair", "--apply", "--accept-loss")
            with subprocess.Popen(repair, stdout=subprocess.DEVNULL) as killed:
                time.sleep(dice.uniform(0, 0.3))
                killed.kill()
            repaired = run(*repair)
            context = f"{what}\n{repaired.stdout}{repaired.stderr}"
            self.assertIn(repaired.returncode, (0, 1), context)
            self.restart()
            self.cluster.create("orders")
            now = {it.offset(): it.value() for it in self.cluster.read("orders")}
            self.assertLessEqual(now.items(), stored.items(), context)
            self.assertEqual([it for it in stored if it not in now and stored[it] not in near], [], context)
            stored = now
        print(f"{rounds} repairs, {len(stored)} of {count} records kept", end=" ", flush=True)
