"""Groups with group.protocol=consumer (KIP-848): Java, librdkafka and franz-go, and Kafka's tools.

All members of a group report to one file, in which no partition may have two owners. In the chaos
test, which needs STONELOG_FULL=1, 20 members come and go while nodes are killed, and no record may
be skipped.
"""

import itertools
import json
import os
import random
import signal
import time

from confluent_kafka import KafkaException, Producer, TopicPartition

import programs
from differential import acls
from guarded import Guarded, ask
from harness import PATIENCE, STONELOGD, Case, run, until
from members import LIBRARIES, Members
from processing import only_full
from test_archive import catch_up
from viewing import data

# librdkafka drops its connection if a heartbeat takes longer than this. So a busy machine needs some room.
QUICK = "--group-consumer-heartbeat-interval-ms", "1000"
CHAOS_SECONDS = float(os.environ.get("CHAOS_SECONDS", 20))


class Grouped(Case):
    def start(self, nodes, partitions, *flags, interval=QUICK):
        self.cluster.start(nodes, *interval, *flags)
        self.cluster.create("t", partitions)
        self.members, self.partitions, self.produced = Members(self), partitions, set()
        self.producer = Producer(self.cluster.config({"enable.idempotence": True}))

    def produce(self, topic="t"):
        """One record for each partition."""

        def note(error, it):
            assert not error, error
            self.produced.add((f"{it.topic()}:{it.partition()}", it.offset()))

        for partition in range(self.partitions):
            self.producer.produce(topic, b"v", partition=partition, on_delivery=note)
        self.producer.poll(0)

    def await_reads(self, topic="t"):
        self.produce(topic)
        self.assertEqual(self.producer.flush(PATIENCE), 0)
        try:
            until("the members have read all records", lambda: self.produced <= self.members.read())
        except AssertionError as error:
            unread = sorted(self.produced - self.members.read())
            error.add_note(f"unread: {unread}\nowners: {self.members.owners()}\n{self.members.libraries}")
            raise

    def tool(self, name, words):
        main = {"groups": "GroupsCommand", "consumer-groups": "consumer.group.ConsumerGroupCommand"}[name]
        servers = "--bootstrap-server", self.cluster.servers
        return "\n".join(programs.lines(programs.main(f"org.apache.kafka.tools.{main}", *servers, *words.split())))

    def await_type(self, wanted):
        until(f"the group is {wanted}", lambda: self.tool("groups", "--list").split()[3:5] == ["g", wanted])


class Libraries(Grouped):
    def test_only_the_partitions_that_move_are_paused(self):
        self.start(1, 12)
        before = {}
        for library in LIBRARIES:
            since = len(self.members.events())
            self.members.start(library, library)
            after = self.members.await_rest(12)
            moved = [partition for partition, owner in before.items() if after[partition] != owner]
            self.assertCountEqual(self.members.given_up(since), moved)
            self.assertEqual({after[partition] for partition in moved} - {library}, set())
            self.await_reads()
            before = after
        self.await_type("Consumer")
        since = len(self.members.events())
        self.members.stop("java")
        self.members.await_rest(12)
        self.assertEqual({before[partition] for partition in self.members.given_up(since)}, {"java"})
        self.await_reads()

    def test_static_members_with_patterns_and_ranges_restart_unnoticed(self):
        self.start(1, 6)
        self.cluster.create("other", 6)
        options = {"topic": "^t.*", "assignor": "range"}
        for library in LIBRARIES:
            self.members.start(library, library, instance=library, **options)
        self.members.await_rest(6)
        self.cluster.create("t2", 6)
        wanted = {f"{topic}:{index}": sorted(LIBRARIES)[index // 2] for topic in ("t", "t2") for index in range(6)}
        until("each member has its range of both topics", lambda: self.members.owners() == wanted)
        self.await_reads("t2")
        for library in LIBRARIES:
            since = len(self.members.events())
            self.members.stop(library)
            self.members.start(library, library, instance=library, **options)
            self.assertEqual(self.members.await_rest(12), wanted)
            self.assertLessEqual({wanted[it] for it in self.members.given_up(since)}, {library})
        self.await_reads()

    def test_a_running_group_changes_its_protocol_and_back(self):
        self.start(1, 6)
        for protocol, kind in ("classic", "Classic"), ("consumer", "Consumer"), ("classic", "Classic"):
            for library in LIBRARIES:
                if library in self.members.processes:
                    self.members.stop(library)
                self.members.start(library, library, protocol=protocol)
                self.members.await_rest(6)
                self.await_reads()
            self.await_type(kind)

    def test_a_transaction_cannot_commit_for_a_partition_that_has_moved(self):
        self.start(1, 2)
        first, second = (self.cluster.consumer("g", {"group.protocol": "consumer"}) for _ in range(2))
        for consumer in first, second:
            self.addCleanup(consumer.close)
        first.subscribe(["t"])
        until("it has both partitions", lambda: first.poll(0.1) or len(first.assignment()) == 2)
        old = first.consumer_group_metadata()
        second.subscribe(["t"])
        until("one has moved", lambda: first.poll(0.1) or second.poll(0.1) or second.assignment())
        (kept,), (moved,) = first.assignment(), second.assignment()

        producer = Producer(self.cluster.config({"transactional.id": "x"}))
        producer.init_transactions(PATIENCE)
        producer.begin_transaction()
        with self.assertRaisesRegex(KafkaException, "ILLEGAL_GENERATION"):
            producer.send_offsets_to_transaction([TopicPartition("t", moved.partition, 7)], old, PATIENCE)
        producer.abort_transaction(PATIENCE)
        producer.begin_transaction()
        producer.send_offsets_to_transaction([TopicPartition("t", kept.partition, 5)], old, PATIENCE)
        producer.commit_transaction(PATIENCE)
        self.assertEqual([it.offset for it in first.committed([kept, moved], PATIENCE)], [5, -1001])


class Operators(Grouped):
    def test_the_tools_and_the_reports_show_such_a_group(self):
        self.start(1, 2)
        (node,) = self.cluster.nodes
        self.members.start("ann", "librdkafka")
        self.await_reads()
        describe = "--group g --describe"
        until("both offsets are committed", lambda: self.tool("consumer-groups", describe).count(" 1 ") >= 5)
        self.assertRegex(self.tool("consumer-groups", describe), r"g +t +1 +1 +1 +0 +\S+ +/127.0.0.1 +ann")
        self.assertRegex(self.tool("consumer-groups", f"{describe} --state"), r"uniform +Stable +1")
        self.assertRegex(self.tool("consumer-groups", f"{describe} --members --verbose"), "t:0,1 .* t:0,1")
        self.assertRegex(self.tool("consumer-groups", "--list --type consumer"), r"g +Consumer")
        self.assertIn("GroupNotEmptyException", self.tool("consumer-groups", "--group g --delete"))
        until("status shows it", lambda: 'group "g": 1 members, 0 records behind' in node.get("/status"))
        self.assertIn('stonelogd_group_lag_records{group="g",topic="t",partition="1"} 0', node.get("/metrics"))
        (member,) = data(node, "group", group="g")["members"]
        self.assertEqual((member["client"], member["assigned"]), ("ann", [["t", [0, 1]]]))

        self.members.stop("ann")
        self.assertRegex(self.tool("consumer-groups", f"{describe} --state"), r"Empty +0")
        self.tool("consumer-groups", "--group g --reset-offsets --topic t --to-earliest --execute")
        self.assertRegex(self.tool("consumer-groups", describe), r"g +t +1 +0 +1 +1")
        self.assertIn("was successful", self.tool("consumer-groups", "--group g --delete"))
        self.assertEqual(self.tool("consumer-groups", "--list"), "")

    def test_running_members_go_on_after_the_restore_of_a_backup_without_their_group(self):
        self.start(1, 4)
        (node,) = self.cluster.nodes
        self.members.start("first", "librdkafka")
        self.await_reads()
        self.members.stop("first")
        self.tool("consumer-groups", "--group g --delete")
        backup = f"{self.cluster.home}/backup"
        run(STONELOGD, "backup", "--data", node.data, backup, check=True)
        for library in LIBRARIES:
            self.members.start(library, library)
        self.members.await_rest(4)
        self.await_reads()
        node.stop(signal.SIGTERM)
        node.data += "-restored"
        run(STONELOGD, "restore", "--data", node.data, backup, check=True)
        node.start(), node.wait()
        state = "--group g --describe --state"
        until("all have joined again", lambda: self.tool("consumer-groups", state).split()[-2:] == ["Stable", "3"])
        # The new records get offsets that the members have read before.
        self.members.output.truncate(0)
        self.produced.clear()
        self.producer = Producer(self.cluster.config())
        self.await_reads()

    def test_the_archive_brings_the_group_back_with_its_members(self):
        archive = f"{self.cluster.home}/archive"
        self.start(1, 4, "--archive", archive, "--archive-interval-ms", "300")
        (node,) = self.cluster.nodes
        for library in "librdkafka", "franz-go":
            self.members.start(library, library)
        self.members.await_rest(4)
        self.await_reads()

        def members():
            described = run(STONELOGD, "group", "describe", "g", "--json", "--server", node.address, check=True)
            return [it["id"] for it in json.loads(described.stdout)["members"]]

        before = members()
        catch_up(node)
        node.stop()
        node.data += "-restored"
        run(STONELOGD, "restore", "--data", node.data, archive, check=True)
        node.start(), node.wait()
        self.producer = Producer(self.cluster.config())
        self.await_reads()
        self.assertEqual((members(), len(before)), (before, 2))

    def test_the_timeouts_are_settings(self):
        flags = "--group-consumer-session-timeout-ms", "1000", "--group-min-session-timeout-ms", "6000"
        self.start(1, 2, *flags, interval=())
        classic = self.cluster.consumer("short", {"session.timeout.ms": 5999})
        self.addCleanup(classic.close)
        classic.subscribe(["t"])
        self.assertEqual(classic.poll(PATIENCE).error().name(), "INVALID_SESSION_TIMEOUT")
        wrong = run(STONELOGD, *flags, "--group-consumer-heartbeat-interval-ms", "900", cwd=self.cluster.home)
        self.assertIn("--group-consumer-heartbeat-interval-ms is 900, but must be from 50 to 500", wrong.stderr)
        self.assertIn(
            "group.consumer.session.timeout.ms=1000",
            programs.main(
                "org.apache.kafka.tools.ConfigCommand",
                *f"--bootstrap-server {self.cluster.servers} --broker 1 --describe --all".split(),
            ).stdout,
        )


class Rights(Guarded):
    def test_a_pattern_gives_only_the_topics_that_a_member_may_describe(self):
        self.start()
        for topic in "open", "secret":
            self.cluster.create(topic)
        ids = {topic.id: name for name, topic in self.session().topics.items()}
        secret = acls.rule("bob", acls.DESCRIBE, acls.TOPIC, "secret")
        self.grant(acls.rule("bob", acls.READ, acls.GROUP, "g"), acls.rule("bob", acls.READ, acls.TOPIC, "open"))
        join = {"GroupId": "g", "MemberId": "m", "RebalanceTimeoutMs": 60_000, "TopicPartitions": []}

        def assigned():
            answer = ask(self.node, "bob", "ConsumerGroupHeartbeat", 1, **join, SubscribedTopicRegex=".*")
            return {ids[it["TopicId"]] for it in answer["Assignment"]["TopicPartitions"]}

        def described():
            return ask(self.node, "bob", "ConsumerGroupDescribe", 1, GroupIds=["g"])["Groups"][0]

        self.assertEqual(assigned(), {"open"})
        self.grant(secret)
        until("the member gets the other topic", lambda: assigned() == {"open", "secret"})
        self.revoke(secret)
        self.assertEqual((described()["ErrorCode"], described()["Members"]), (29, []))
        until("the member loses it", lambda: assigned() == {"open"})
        self.assertEqual(described()["ErrorCode"], 0)


class Chaos(Grouped):
    def await_rest(self):
        try:
            self.members.await_rest(self.partitions)
        except AssertionError:
            print(self.tool("consumer-groups", "--group g --describe --members --verbose"))
            print(self.members.libraries)
            # These tell whether a second owner came after the first one had missed its session.
            print(*(" ".join(event) for event in self.members.events() if event[1] != "read"), sep="\n")
            for node in self.cluster.nodes:
                print(*(line for line in node.messages().splitlines() if "member has expired" in line), sep="\n")
            raise

    @only_full
    def test_chaos_among_twenty_members_skips_no_record(self):
        """A node is down for far less than a session. So only a member that was killed loses its partitions."""
        seed = int(os.environ.get("STONELOG_SEED") or random.randrange(10**6))
        print(f"seed {seed} ... ", end="", flush=True)
        dice, names = random.Random(seed), (f"m{number}" for number in itertools.count())
        self.start(3, 30, "--group-consumer-session-timeout-ms", "30000", interval=())

        def add(library=None):
            self.members.start(next(names), library or dice.choice(["librdkafka", "franz-go", "franz-go"]))

        add("java")
        for _ in range(19):
            add()
        self.await_rest()
        end, kills = time.monotonic() + CHAOS_SECONDS, 0
        while time.monotonic() < end or kills < 3:
            (self.members.kill if kills % 3 == 0 else self.members.stop)(dice.choice(list(self.members.processes)))
            add()
            self.produce()
            leaders = [node for node in self.cluster.nodes if "leads stonelogd:" in node.get("/status")]
            node = dice.choice(leaders if leaders and kills % 2 == 0 else self.cluster.nodes)
            node.fail()
            kills += 1
            add()
            self.produce()
            time.sleep(dice.uniform(0, 3))
            node.recover(), node.wait()
            self.members.stop(dice.choice(list(self.members.processes)))
        self.await_rest()
        self.await_reads()
        print(f"{kills} nodes killed, {len(self.produced)} records ... ", end="", flush=True)
