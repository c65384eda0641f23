"""Three nodes, three idempotent producers and a group of three consumers, under random faults.

The clients are librdkafka in one test, and the Java client in the other. CHAOS_SECONDS sets the
length, and CHAOS_SEED the order of the faults.

The test with the Java client needs STONELOG_FULL=1.
"""

import collections
import glob
import io
import os
import random
import shutil
import signal
import subprocess
import threading
import time

from confluent_kafka import KafkaError, KafkaException, Producer, TopicPartition

import programs
from harness import PATIENCE, Case, Relay, thread, until
from processing import only_full

TOPIC, PARTITIONS = "chaos", 4


class History:
    """What the clients have seen. Each list is appended to by several threads."""

    def __init__(self):
        self.acknowledged, self.consumed, self.wrong = [], [], []
        # For each partition: the highest acknowledged commit, and the end of what was consumed.
        self.committed, self.reached = [0] * PARTITIONS, [0] * PARTITIONS
        self.lock = threading.Lock()

    def rise(self, values, partition, offset):
        with self.lock:
            values[partition] = max(values[partition], offset)

    def assign(self, expected, partitions):
        """`expected` has the offsets that one consumer may get next, for each partition."""
        expected.update({it: range(self.committed[it], 2**62) for it in partitions})

    def consume(self, expected, partition, offset, value):
        if offset not in expected[partition] or offset > self.reached[partition]:
            self.wrong.append(f"a consumer jumped to {partition} {offset}, not {expected[partition]}")
        expected[partition] = range(offset + 1, offset + 2)
        self.consumed.append((partition, offset, value))
        self.rise(self.reached, partition, offset + 1)

    def see_commits(self, before, now):
        """`before` is a copy of `committed` from before the request, and `now` its answer."""
        for partition, least in enumerate(before):
            if now.get(partition, -1) < least:
                self.wrong.append(f"the offset of {partition} went back from {least}: {now}")
            self.rise(self.committed, partition, now.get(partition, 0))

    def faults_against(self, logs):
        """Compares the history with the final values of each partition."""
        faults, at = list(self.wrong), lambda partition, offset: logs[partition][offset : offset + 1]
        # librdkafka reports no offset for a batch whose success it infers from that of a later batch.
        offsets = [{value: offset for offset, value in enumerate(log)} for log in logs]
        for partition, offset, value in self.acknowledged:
            if value not in offsets[partition] or offset not in (None, offsets[partition][value]):
                faults.append(f"lost: {partition} {offset} {value}")
        faults += [f"consumed, but not in the log: {it}" for it in self.consumed if at(*it[:2]) != [it[2]]]
        seen = {(partition, offset) for partition, offset, _ in self.consumed}
        for partition, log in enumerate(logs):
            faults += [
                f"never consumed: {partition} {it}" for it in range(len(log)) if (partition, it) not in seen
            ]
            last = {}
            for producer, number in (map(int, value.split()[:2]) for value in log):
                if number <= last.get(producer, -1):
                    faults.append(f"doubled or reordered: {partition} {producer} {number}")
                last[producer] = number
        return faults


class Chaos(Case):
    def produce(self, number):
        def note(error, it):
            if error:
                self.history.wrong.append(f"a producer got {error}")
            else:
                self.history.acknowledged.append((it.partition(), it.offset(), it.value()))

        options = {"enable.idempotence": True, "compression.type": ["none", "lz4", "zstd"][number]}
        options |= {"linger.ms": 1, "request.timeout.ms": 2000, "socket.timeout.ms": 3000}
        producer, count = Producer(self.cluster.config(options)), 0
        while not self.stop_producing.wait(0.01):
            for count in range(count + 1, count + 4):
                value = b"%d %d %s" % (number, count, b"." * 200)
                producer.produce(TOPIC, value, partition=count % PARTITIONS, on_delivery=note)
            producer.poll(0)
        if producer.flush(PATIENCE):
            self.history.wrong.append("a producer could not finish")

    def consume(self):
        history, expected, next_commit = self.history, {}, 0

        def assigned(_, partitions):
            history.assign(expected, [it.partition for it in partitions])

        options = {"auto.offset.reset": "error", "enable.auto.commit": False, "check.crcs": True}
        options |= {"session.timeout.ms": 4000, "heartbeat.interval.ms": 500, "socket.timeout.ms": 3000}
        consumer = self.cluster.consumer("chaos", options)
        consumer.subscribe([TOPIC], on_assign=assigned)
        while not self.stop_consuming.is_set():
            done = {}
            for it in [it for it in [consumer.poll(0.1)] if it is not None]:
                if it.error():
                    if it.error().code() == KafkaError._AUTO_OFFSET_RESET:
                        history.wrong.append(f"a consumer was reset: {it.error()}")
                    continue
                history.consume(expected, it.partition(), it.offset(), it.value())
                done[it.partition()] = it.offset() + 1
            # By time, not by count. Otherwise, slow commits on a busy machine would leave a backlog.
            if done and time.monotonic() >= next_commit:
                self.commit(consumer, done)
                next_commit = time.monotonic() + random.uniform(0, 0.3)
        consumer.close()

    def commit(self, consumer, offsets):
        try:
            for it in consumer.commit(
                offsets=[TopicPartition(TOPIC, *it) for it in offsets.items()], asynchronous=False
            ):
                if not it.error:
                    self.history.rise(self.history.committed, it.partition, it.offset)
        except KafkaException:
            pass

    def watch_commits(self):
        watcher = self.cluster.consumer("chaos", {"enable.auto.commit": False})
        while not self.stop_consuming.wait(0.2):
            before = list(self.history.committed)
            try:
                listed = watcher.committed([TopicPartition(TOPIC, it) for it in range(PARTITIONS)], 3)
            except KafkaException:
                continue
            if any(it.error for it in listed):
                continue
            self.history.see_commits(before, {it.partition: it.offset for it in listed})
        watcher.close()

    def start_librdkafka(self):
        """Returns the threads that end with the producers, and those that end with the consumers."""
        producers = [thread(self.produce, number) for number in range(3)]
        return producers, [thread(self.consume) for _ in range(3)] + [thread(self.watch_commits)]

    def start_java(self):
        command = programs.java("Chaos", self.cluster.servers, TOPIC, str(PARTITIONS))
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self.addCleanup(lambda: (process.kill(), process.wait()))
        has_produced = threading.Event()

        def tell():
            for stop in (self.stop_producing, self.stop_consuming):
                stop.wait()
                process.stdin.write(b"\n")

        thread(tell)
        follower = thread(self.follow, io.BufferedReader(process.stdout), has_produced)
        # Otherwise, a busy machine would have the first faults while the JVM starts.
        until("the Java clients run", lambda: self.history.consumed or not follower.is_alive())
        return [thread(has_produced.wait)], [follower]

    def follow(self, lines, has_produced):
        """Adds what java/Chaos.java reports to the history."""
        history, expected, before = self.history, collections.defaultdict(dict), None
        try:
            for line in lines:
                match line.rstrip(b"\n").split(b"\t"):
                    case [b"acknowledged", partition, offset, value]:
                        history.acknowledged.append((int(partition), int(offset), value))
                    case [b"assigned", consumer, partition]:
                        history.assign(expected[consumer], [int(partition)])
                    case [b"consumed", consumer, partition, offset, value]:
                        history.consume(expected[consumer], int(partition), int(offset), value)
                    case [b"committed", partition, offset]:
                        history.rise(history.committed, int(partition), int(offset))
                    case [b"asking"]:
                        before = list(history.committed)
                    case [b"listed", *offsets]:
                        history.see_commits(before, dict(enumerate(map(int, offsets))))
                    case [b"produced"]:
                        has_produced.set()
                    case [b"done"]:
                        return
                    case _:
                        history.wrong.append(line.decode())
            history.wrong.append("the Java clients ended early")
        finally:
            has_produced.set()

    def damage(self, node, dice):
        log = dice.choice(sorted(glob.glob(f"{node.data}/logs/*")))
        stores = [
            path
            for path in sorted(glob.glob(f"{log}/*.store"))
            if open(path, "rb").read(1040)[1024:].strip(b"\0")
        ]
        kind = dice.choice(["flip", "cut", "remove"] if stores else ["remove"])
        if kind == "remove":
            return shutil.rmtree(log)
        with open(dice.choice(stores), "r+b") as store:
            data = store.read().rstrip(b"\0")
            store.seek(at := dice.randrange(1024, len(data)))
            store.write(bytes([data[at] ^ 4])) if kind == "flip" else store.truncate()

    def fault(self, kind, dice):
        node, pause = dice.choice(self.cluster.nodes), dice.uniform(0.2, 5)
        if kind == "pause":
            (
                node.process.send_signal(signal.SIGSTOP),
                time.sleep(pause),
                node.process.send_signal(signal.SIGCONT),
            )
        elif kind == "partition":
            self.cut.add(node.id), time.sleep(pause), self.cut.clear()
        else:
            victims = self.cluster.nodes if kind == "kill all" else [node]
            codes = [it.stop(signal.SIGTERM if kind == "stop" else signal.SIGKILL) for it in victims]
            self.assertLessEqual(set(codes), {0, -signal.SIGKILL}, node.messages()[-2000:])
            if kind == "damage":
                self.damage(node, dice)
            time.sleep(pause / 3)
            for victim in victims:
                victim.start()
        # Data that two nodes lose at the same time is gone.
        for each in self.cluster.nodes:
            each.wait()
            until(
                f"node {each.id} is whole",
                lambda: (it := each.get("/status")) and "to heal" not in it and "no leader" not in it,
            )

    def wait_for_group(self, ends):
        try:
            until("the group has read everything", lambda: self.history.reached == ends)
        except AssertionError as error:
            nodes = [node.get("/status") + node.messages()[-3000:] for node in self.cluster.nodes]
            self.fail(
                "\n".join([f"{error}: {self.history.reached} of {ends}", *self.history.wrong[:10], *nodes])
            )

    def test_chaos(self):
        self.survive(self.start_librdkafka, seconds=40)

    @only_full
    def test_chaos_with_java(self):
        self.survive(self.start_java, seconds=1)

    def survive(self, start_clients, seconds):
        """Each kind of fault happens at least once."""
        seed = int(os.environ.get("CHAOS_SEED") or random.randrange(10**6))
        dice, self.cut, self.history = random.Random(seed), set(), History()
        relays = [Relay(self.cluster.add("--segment-bytes", "1000000"), self.cut) for _ in range(3)]
        for relay in relays:
            relay.node.flags += [
                "--peer-advertise",
                relay.address,
                "--peers",
                ",".join(it.address for it in relays),
            ]
            relay.node.start()
        self.cluster.create(TOPIC, PARTITIONS)
        starter = self.cluster.consumer("chaos")
        starter.commit(offsets=[TopicPartition(TOPIC, it, 0) for it in range(PARTITIONS)], asynchronous=False)
        starter.close()

        self.stop_producing, self.stop_consuming = threading.Event(), threading.Event()
        producers, consumers = start_clients()
        end, faults = (
            time.monotonic() + float(os.environ.get("CHAOS_SECONDS", seconds)),
            collections.Counter(),
        )
        try:
            while time.monotonic() < end:
                for kind in dice.sample(["kill", "kill all", "stop", "pause", "partition", "damage"], 6):
                    time.sleep(dice.uniform(0.5, 3))
                    self.fault(kind, dice)
                    faults[kind] += 1
            self.stop_producing.set()
            self.assertTrue(all(it.is_alive() for it in consumers), self.history.wrong[:10])
            [it.join() for it in producers]
            logs = [self.cluster.values(TOPIC, partition) for partition in range(PARTITIONS)]
            self.wait_for_group(list(map(len, logs)))
        finally:
            self.stop_producing.set(), self.stop_consuming.set()
            print(
                f"seed {seed}, {dict(faults)}, {len(self.history.acknowledged)} records", end=" ", flush=True
            )
        [it.join() for it in consumers]
        self.assertEqual(self.history.faults_against(logs)[:10], [])
        self.assertEqual(len(self.history.acknowledged), sum(map(len, logs)))
        self.assertTrue(min(self.history.committed) > 0)

        # The check can fail.
        for wrong in (logs[0][1:], logs[0] + logs[0][-1:]):
            self.assertTrue(self.history.faults_against([wrong, *logs[1:]]))
