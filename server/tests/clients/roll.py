"""Upgrades three nodes, one by one, under a producer and a consumer group. `.ci/roll` runs this.

While the nodes run different versions, it also compacts, moves a partition, and changes ACLs.
"""

import os
import signal
import threading
import time
import unittest

from confluent_kafka import KafkaException, Producer, TopicPartition

import harness
import test_chaos
from differential import acls
from differential.permissions import ADMIN, login
from differential.session import offered
from differential.wire import Connection
from guarded import Guarded, call, topics_of
from harness import run, until
from placing import Mover, Placing, on_disk
from test_admin import BROKER, SET, AdminCase, new
from test_archive import Archiving, catch_up
from test_chaos import PARTITIONS, TOPIC, History, thread
from test_limits import Limits, noise
from test_listeners import coordinator
from test_transactions import Transacting

OLD, NEW = os.environ["OLD_STONELOGD"], os.environ["STONELOGD"]


def retried(call, *arguments, **named):
    """Repeats a call for offsets while the coordinator moves."""

    def attempt():
        try:
            offsets = call(*arguments, **named)
        except KafkaException:
            return None
        return not any(it.error for it in offsets) and offsets

    return until("the coordinator answers", attempt)


class Roll(test_chaos.Chaos):
    """Its clients are more patient than those of the chaos test, because no node hangs here."""

    def produce(self):
        def note(error, it):
            if error:
                self.history.wrong.append(f"the producer got {error}")
            else:
                self.history.acknowledged.append((it.partition(), it.offset(), it.value()))

        producer, count = Producer(self.cluster.config({"enable.idempotence": True})), 0
        while not self.stop_producing.wait(0.1):
            for count in range(count + 1, count + 21):
                value = b"0 %d %s" % (count, b"." * 200)
                producer.produce(TOPIC, value, partition=count % PARTITIONS, on_delivery=note)
            producer.poll(0)
        if producer.flush(harness.PATIENCE):
            self.history.wrong.append("the producer could not finish")

    def consume(self):
        consumer = self.cluster.consumer("chaos", {"auto.offset.reset": "error", "enable.auto.commit": False})
        consumer.subscribe([TOPIC])
        while not self.stop_consuming.is_set():
            done = {}
            for it in [it for it in consumer.consume(10000, 0.3) if not it.error()]:
                self.history.consumed.append((it.partition(), it.offset(), it.value()))
                self.history.rise(self.history.reached, it.partition(), it.offset() + 1)
                done[it.partition()] = it.offset() + 1
            if done:
                self.commit(consumer, done)
        consumer.close()

    def restart(self, node, program, how):
        self.assertIn(node.stop(how), (0, -signal.SIGKILL), node.messages()[-2000:])
        self.work(f"node {node.id} is down")
        # Only the panics of the new program count.
        if program != node.program:
            node.program, node.output = program, node.output + ".new"
        harness.STONELOGD = program
        node.start()
        for each in self.cluster.nodes:
            each.wait()
            until(
                f"node {each.id} is whole",
                lambda: (it := each.get("/status")) and "to heal" not in it and "no leader" not in it,
            )
        self.work(f"node {node.id} runs {'the new' if program == NEW else 'the old'} program")

    def work(self, stage):
        """Waits until each partition has new records and a new commit, and changes the catalogue."""
        history, end = self.history, len(self.history.acknowledged)
        goal = [offset + 20 for offset in history.reached]
        until(
            f"the clients go on while {stage}",
            lambda: len(history.acknowledged) > end + 200
            and all(offset >= least for offset, least in zip(history.committed, goal)),
        )
        self.topics.append(topic := f"stage-{len(self.topics)}")
        self.cluster.create(topic, **{"retention.ms": "86400000"})
        self.assertEqual(self.cluster.produce(topic, [topic]), [None])
        # No later commit can hide the loss of this one.
        group = self.cluster.consumer(topic)
        retried(group.commit, offsets=[TopicPartition(topic, 0, 1)], asynchronous=False)
        group.close()
        print(f"{stage}: {len(history.acknowledged)} records, offsets {history.committed}", flush=True)

    def roll(self):
        first, second, third = self.cluster.nodes
        self.work("all nodes run the old program")
        self.restart(first, NEW, signal.SIGTERM)
        # An old node must still understand what the others wrote while it was down.
        self.restart(third, OLD, signal.SIGKILL)
        self.restart(second, NEW, signal.SIGKILL)
        self.restart(third, OLD, signal.SIGTERM)
        self.restart(third, NEW, signal.SIGTERM)
        self.restart(first, NEW, signal.SIGKILL)

    def test_roll(self):
        self.history, self.topics, harness.STONELOGD = History(), [], OLD
        self.cluster.start(3, "--segment-bytes", "1000000")
        for node in self.cluster.nodes:
            node.program = OLD
        self.cluster.create(TOPIC, PARTITIONS)
        starter = self.cluster.consumer("chaos")
        starts = [TopicPartition(TOPIC, it, 0) for it in range(PARTITIONS)]
        retried(starter.commit, offsets=starts, asynchronous=False)

        self.stop_producing, self.stop_consuming = threading.Event(), threading.Event()
        producers = [thread(self.produce)]
        consumers = [thread(self.consume), thread(self.watch_commits)]
        try:
            self.roll()
            self.stop_producing.set()
            self.assertTrue(all(it.is_alive() for it in consumers))
            [it.join() for it in producers]
            logs = [self.cluster.values(TOPIC, partition) for partition in range(PARTITIONS)]
            until("the group has read everything", lambda: self.history.reached == list(map(len, logs)))
        except AssertionError:
            history = self.history
            print(len(history.acknowledged), "records;", history.reached, history.committed, history.wrong[:5])
            for node in self.cluster.nodes:
                print(f"node {node.id}:\n{node.messages()[-2000:]}")
            raise
        finally:
            self.stop_producing.set(), self.stop_consuming.set()
        [it.join() for it in consumers]

        self.assertEqual(self.history.faults_against(logs)[:10], [])
        self.assertEqual(len(self.history.acknowledged), sum(map(len, logs)))
        listed = retried(starter.committed, [TopicPartition(TOPIC, it) for it in range(PARTITIONS)], 10)
        starter.close()
        for it in listed:
            self.assertGreaterEqual(it.offset, self.history.committed[it.partition])
        for topic in self.topics:
            self.assertEqual(self.cluster.values(topic), [topic.encode()])
            group = self.cluster.consumer(topic)
            self.assertEqual(retried(group.committed, [TopicPartition(topic, 0)], 10)[0].offset, 1)
            group.close()
        # The check can fail.
        self.assertTrue(self.history.faults_against([logs[0][:-1], *logs[1:]]))


class Compaction(AdminCase):
    def test_it_waits_for_the_last_upgrade_and_then_takes_old_records(self):
        harness.STONELOGD = OLD
        self.cluster.start(3), self.cluster.create("t")
        producer = Producer(self.cluster.config({"enable.idempotence": True, "linger.ms": 500}))
        for key in "xaxxbxcx":
            producer.produce("t", key, key)
        self.assertEqual(producer.flush(harness.PATIENCE), 0)
        harness.STONELOGD, (first, second, third) = NEW, self.cluster.nodes
        for node in first, second:
            node.stop(signal.SIGTERM), node.start(), node.wait()
        admin, policy = self.connect(first), ("cleanup.policy", SET, "compact")
        (refused,) = admin.ask("CreateTopics", 7, Topics=[new("u", cleanup_policy="compact")])["Topics"]
        self.assertRegex(refused["ErrorMessage"], "cleanup.policy=compact. Upgrade all nodes")
        self.assertEqual((refused["ErrorCode"], admin.alter("t", policy)), (40, 40))
        until("the limits change", lambda: admin.alter("t", ("retention.ms", SET, "86400000")) == 0)
        third.stop(signal.SIGTERM), third.start(), third.wait()
        until("the policy changes", lambda: admin.alter("t", policy, ("segment.ms", SET, "1")) == 0)
        left = lambda: [(it.offset(), it.value()) for it in self.cluster.read("t")]
        until("a pass has run", lambda: left() == [(1, b"a"), (4, b"b"), (6, b"c"), (7, b"x")])


class Placement(Placing):
    def test_it_waits_for_the_last_upgrade_and_then_moves_old_topics(self):
        harness.STONELOGD = OLD
        self.cluster.start(4), self.cluster.create("t", 4)
        self.assertEqual(self.cluster.produce("t", [b"old"], partition=0), [None])
        harness.STONELOGD, nodes = NEW, self.cluster.nodes
        for node in nodes[:3]:
            node.flags += ["--rack", f"zone{node.id}"]
            node.stop(signal.SIGTERM), node.start(), node.wait()
        admin, set_factor = self.connect(nodes[0]), lambda: self.command(nodes[0], "set-factor", "t", 3)
        until("the factor is refused", lambda: "Upgrade all" in set_factor().stderr)
        created = lambda: admin.ask("CreateTopics", 7, Topics=[new("u", 1, 3)])["Topics"][0]["ErrorCode"]
        until("a topic with a factor is created", lambda: created() in (0, 36))
        until("it is on every node", lambda: all(on_disk(node, "u") for node in nodes))
        nodes[3].stop(signal.SIGTERM), nodes[3].start(), nodes[3].wait()
        until("the factor is set", lambda: set_factor().returncode == 0)
        self.until_even(admin, ["t"], nodes)
        self.assertEqual((self.cluster.values("t"), sorted(*admin.replicas("u"))), ([b"old"], [1, 2, 3, 4]))


class Features(Guarded):
    def keys(self, topic):
        return b"".join(message.key() for message in self.cluster.read(topic)).decode()

    def write(self, topic, keys):
        for key in keys:
            self.assertEqual(self.cluster.produce(topic, [key], key=key), [None])

    def test_compaction_moves_and_acls_work_between_versions_and_level_8_waits(self):
        harness.STONELOGD = OLD
        self.start(4)
        harness.STONELOGD, nodes = NEW, self.cluster.nodes
        admin = Mover(self.node.address, login=login(ADMIN))
        self.addCleanup(admin.close)
        table = new("t", lists=[(0, [1, 2, 3])], cleanup_policy="compact", max_compaction_lag_ms="1")
        for topic in table, new("lazy", cleanup_policy="compact"):
            until("the topic exists", lambda: admin.create(topic)[topic["Name"]] in (0, 36))
        self.grant(acls.rule("bob", acls.READ, acls.TOPIC, "t"))
        self.write("t", "xax")
        throttle = lambda: admin.alter("1", ("leader.replication.throttled.rate", SET, "9999999"), kind=BROKER)

        # The first move goes from a new leader to an old node, and the second one the other way.
        stages = (nodes[:2], [4, 2, 3], "bx", "abx"), (nodes[2:3], [1, 2, 4], "cx", "abcx")
        for upgraded, replicas, keys, left in stages:
            for node in upgraded:
                node.stop(signal.SIGTERM), node.start(), node.wait()
            admin.close()
            until("the move begins", lambda: admin.move("t", 0, replicas) == 0)
            until("the move ends", lambda: {node.id for node in nodes if on_disk(node, "t")} == {*replicas})
            self.write("t", keys)
            until("a pass has run", lambda: self.keys("t") == left or time.sleep(1))
            self.assertEqual(throttle(), 42)
        self.grant(acls.rule("eve", acls.READ, acls.TOPIC, "lazy"))
        until("the old node has the new rule", lambda: topics_of(nodes[3], "eve") == {"lazy"})

        nodes[3].stop(signal.SIGTERM), nodes[3].start(), nodes[3].wait()
        until("the throttle is accepted", lambda: throttle() == 0)
        for node in nodes:
            until("the old rule holds", lambda: topics_of(node, "bob") == {"t"})
        self.assertEqual(self.keys("t"), "abcx")
        waits = lambda: any("wait for segment.ms" in call(node, ADMIN, "GET /status").text for node in nodes)
        until("the old topic keeps new records", lambda: self.write("lazy", "x") or waits())


class Transactions(Transacting):
    def test_they_wait_for_the_last_upgrade_and_then_use_old_topics(self):
        harness.STONELOGD = OLD
        self.cluster.start(3), self.cluster.create("a")
        self.cluster.produce("input", [b"x"]), self.cluster.produce("a", [b"old"])
        harness.STONELOGD, (first, second, third) = NEW, self.cluster.nodes
        for node in first, second:
            node.stop(signal.SIGTERM), node.start(), node.wait()
        connection = Connection(first.address)
        self.addCleanup(connection.close)
        refused = connection.ask("FindCoordinator", 3, Key="x", KeyType=1)
        self.assertEqual(refused["ErrorCode"], 53)
        for text in refused["ErrorMessage"], first.messages():
            self.assertRegex(text, "(?i)transactions.*upgrade")
        third.stop(signal.SIGTERM), third.start(), third.wait()
        for node in self.cluster.nodes:
            self.addCleanup((each := Connection(node.address)).close)
            until("it is found", lambda: each.ask("FindCoordinator", 3, Key="x", KeyType=1)["ErrorCode"] == 0)
        producer = self.producer("x")
        self.begin(producer, "a", "no").abort_transaction(harness.PATIENCE)
        self.begin(producer, "a", "yes", 1).commit_transaction(harness.PATIENCE)
        self.expect("a", "old", "yes")
        self.assertEqual(self.committed(), 1)


class Archive(Archiving):
    def test_it_waits_for_the_last_upgrade_and_then_has_old_topics(self):
        self.use(f"{self.cluster.home}/archive")
        harness.STONELOGD = OLD
        self.cluster.start(3), self.cluster.produce("a", [b"old"])
        harness.STONELOGD, (first, second, third) = NEW, self.cluster.nodes
        for node in first, second:
            node.stop(signal.SIGTERM), node.start(), node.wait()
        if "--archive" in run(OLD, "--help").stdout:
            catch_up(first)
            self.assertEqual(run(OLD, "status", "--server", first.address).returncode, 0)
        else:
            until("the status says why", lambda: "runs without --archive" in first.get("/status"))
        self.assertEqual(self.cluster.produce("a", [b"mixed"]), [None])
        third.stop(signal.SIGTERM), third.start(), third.wait()
        catch_up(third)
        # The older release must still read what this one has added.
        if "--archive" in run(OLD, "--help").stdout:
            self.assertIn("Nothing is damaged", run(OLD, "verify", self.url).stdout)
        self.assertEqual(self.restored().values("a"), [b"old", b"mixed"])


class ConsumerProtocol(harness.Case):
    def test_it_waits_for_the_last_upgrade_and_then_goes_on_from_old_offsets(self):
        harness.STONELOGD = OLD
        self.cluster.start(3), self.cluster.produce("a", [b"old", b"new"])
        classic = self.cluster.consumer("g")
        retried(classic.commit, offsets=[TopicPartition("a", 0, 1)], asynchronous=False)
        classic.close()
        harness.STONELOGD, (first, second, third) = NEW, self.cluster.nodes
        for node in first, second:
            node.stop(signal.SIGTERM), node.start(), node.wait()
        until("the log says why", lambda: "lacks group.protocol=consumer. Upgrade all" in first.messages())
        self.assertNotIn("ConsumerGroupHeartbeat", offered(first.address))
        third.stop(signal.SIGTERM), third.start(), third.wait()
        for node in self.cluster.nodes:
            until("it is offered", lambda: "ConsumerGroupHeartbeat" in offered(node.address))
        consumer = self.cluster.consumer("g", {"group.protocol": "consumer"})
        self.addCleanup(consumer.close)
        consumer.subscribe(["a"])
        self.assertEqual(consumer.poll(harness.PATIENCE).value(), b"new")


@unittest.skipIf(int(run(OLD, "--version").stdout.split()[1].split(".")[2]) >= 6, "0.1.6 has them")
class GroupConfigs(harness.Case):
    def test_they_wait_for_the_last_upgrade(self):
        def change():
            configs = [{"Name": "consumer.session.timeout.ms", "Value": "60000"}]
            resources = [{"ResourceType": 32, "ResourceName": "g", "Configs": configs}]
            return connection.ask("IncrementalAlterConfigs", 1, Resources=resources)["Responses"][0]

        harness.STONELOGD = OLD
        self.cluster.start(3)
        harness.STONELOGD, (first, second, third) = NEW, self.cluster.nodes
        for node in first, second:
            node.stop(signal.SIGTERM), node.start(), node.wait()
        connection = Connection(first.address)
        self.addCleanup(connection.close)
        until("the old node is named", lambda: "node 3 runs an older version" in change()["ErrorMessage"])
        third.stop(signal.SIGTERM), third.start(), third.wait()
        until("the config is stored", lambda: change()["ErrorCode"] == 0)


class FullRegistry(Limits):
    def coordinator(self):
        node, _ = until("a node coordinates", lambda: coordinator(self.node.address))
        return self.cluster.nodes[node - 1]

    def stored(self, group):
        return until("the coordinator answers", lambda: self.offsets_of(self.coordinator(), group))

    def newcomer_commits(self):
        connection = Connection(self.coordinator().address)
        self.addCleanup(connection.close)
        return not self.commit(connection, "new", 50, noise)

    def test_it_keeps_its_offsets_and_has_room_after_the_last_upgrade(self):
        harness.STONELOGD = OLD
        self.cluster.start(3)
        self.cluster.create("t", 50)
        connection = Connection(self.coordinator().address)
        count = next(count for count in range(1000) if self.commit(connection, f"job-{count}", 50, noise))
        connection.close()
        self.assertGreater(count, 150)
        groups = [f"job-{number}" for number in range(count)]
        expected = [self.stored(group) for group in groups]

        harness.STONELOGD = NEW
        for node in self.cluster.nodes:
            self.stored(groups[0])
            self.assertFalse(self.newcomer_commits())
            node.stop(), node.start(), node.wait()
        until("a new group commits", self.newcomer_commits)
        for node in self.cluster.nodes:
            node.stop(), node.start(), node.wait()
        self.assertEqual([self.stored(group) for group in groups], expected)


if __name__ == "__main__":
    # Release f9fe43e2 has no compaction, no placement and no ACLs.
    more = ["Features"] if "--admins" in run(OLD, "--help").stdout else ["Compaction", "Placement"]
    more = [] if "level 8" in run(OLD, "--version").stdout else more
    more = ["FullRegistry"] if "level 9" in run(OLD, "--version").stdout else ["Transactions", *more]
    more = [] if "level 10" in run(OLD, "--version").stdout else ["ConsumerProtocol", *more]
    unittest.main(defaultTest=["Roll.test_roll", "Archive", "GroupConfigs", *more])
