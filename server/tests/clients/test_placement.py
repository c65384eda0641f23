"""Partitions on some of the nodes: factors, lists, racks, reassignments, and more and fewer nodes."""

import json
import os
import re
import shutil
import signal
import subprocess
from pathlib import Path
from unittest import mock

from confluent_kafka import TopicPartition

import harness
import programs
from differential.records import batch
from harness import PATIENCE, STONELOGD, until
from placing import Placing, on_disk
from processing import only_full
from test_admin import BROKER, BROKER, SET, new
from test_fetch import NOT_LEADER, filled, parts, wish

REASSIGN = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"


class FiveNodes(Placing):
    RACKS = {1: "a", 2: "a", 3: "b", 4: "b", 5: "c"}

    def setUp(self):
        super().setUp()
        nodes = [self.cluster.add("--rack", rack) for rack in self.RACKS.values()]
        for node in nodes:
            node.flags += ["--peers", ",".join(it.peer for it in nodes)]
            node.start()
        [node.wait() for node in nodes]
        self.nodes, self.admin = nodes, self.connect(nodes[0])

        def racks(api, version, id, **request):
            return {it[id]: it["Rack"] for it in self.admin.ask(api, version, **request).get("Brokers", [])}

        until("Metadata has the racks", lambda: racks("Metadata", 13, "NodeId", Topics=[]) == self.RACKS)
        self.assertEqual(racks("DescribeCluster", 2, "BrokerId"), self.RACKS)

    def create(self):
        wishes = [
            new("low", 4, 1),
            new("all"),
            new("five", 1, 5, min_insync_replicas="3"),
            new("t", lists=[(0, [3, 4, 5]), (1, [2, 1, 3])]),
            new("sole", lists=[(0, [2])]),
            new("many", 1, 6),
            new("strict", 1, 3, min_insync_replicas="3"),
        ]
        made = self.admin.ask("CreateTopics", 7, Topics=wishes)["Topics"]
        answers = [it["ErrorCode"] or it["ReplicationFactor"] for it in made]
        self.assertEqual(answers, [3, 5, 5, 3, 1, 38, 40])
        self.assertIn("the replication factor is raised", self.nodes[0].messages())
        grown = [("low", 6), ("t", 3, [[1, 2]]), ("t", 3, [[5, 1, 2]]), ("t", 4)]
        self.assertEqual([self.admin.grow(*it) for it in grown], [0, 39, 0, 0])

    def check_places(self):
        admin = self.admin
        for topic in "low", "all", "five", "t", "sole":
            until(f"{topic} is in place", lambda: self.is_in_place(admin, topic, self.nodes))
        racks = [
            sorted(self.RACKS[id] for id in ids) for ids in admin.replicas("low") + admin.replicas("t")[3:]
        ]
        self.assertEqual(racks, [["a", "b", "c"]] * 7)
        self.assertEqual(admin.replicas("t")[:3], [[3, 4, 5], [2, 1, 3], [5, 1, 2]])
        self.assertEqual([sorted(*admin.replicas("all")), admin.replicas("sole")], [[1, 2, 3, 4, 5], [[2]]])
        (disk,) = admin.ask("DescribeLogDirs", 4, Topics=[{"Topic": "t", "Partitions": [0, 1, 2]}])["Results"]
        self.assertEqual([it["PartitionIndex"] for it in disk["Topics"][0]["Partitions"]], [1, 2])

    def check_a_node_without_a_copy(self):
        admin, data = self.admin, [{"Name": "t", "PartitionData": [{"Index": 0, "Records": filled(b"v")}]}]
        produced = admin.ask("Produce", 9, Acks=-1, TopicData=data)["Responses"][0]["PartitionResponses"]
        listed = admin.ask("ListOffsets", 7, Topics=[{"Name": "t", "Partitions": [{"Timestamp": -1}]}])
        answers = produced + parts(admin.ask("Fetch", 12, **wish())) + listed["Topics"][0]["Partitions"]
        self.assertEqual([it["ErrorCode"] for it in answers], [NOT_LEADER] * 3)

        # No node has all three partitions, so the coordinator must ask for an end.
        places, group = [("t", 0), ("t", 1), ("sole", 0)], self.cluster.consumer("g")
        for topic, partition in places:
            self.assertEqual(self.cluster.produce(topic, [b"a", b"b"], partition=partition), [None] * 2)
        group.commit(offsets=[TopicPartition(*it, 1) for it in places], asynchronous=False)
        group.close()
        lag = 'group "g": 0 members, 3 records behind\n'
        until("status has the lag", lambda: lag in self.command(self.nodes[0], "status").stdout)

    def check_min_insync(self):
        admin, name = self.admin, "min.insync.replicas"
        self.assertEqual([admin.describe(topic)[name]["Value"] for topic in ("low", "all")], ["2", "3"])
        self.assertEqual([admin.alter(topic, (name, SET, "3")) for topic in ("low", "all")], [40, 0])
        self.assertEqual(admin.move("five", 0, [1, 2, 3]), 44)
        self.assertIn(name, self.command(self.nodes[0], "set-factor", "five", 3).stderr)

    def check_a_damaged_sole_copy(self):
        second = self.nodes[1]
        self.assertEqual(second.stop(signal.SIGTERM), 0)
        shutil.rmtree(f"{second.data}/logs/sole-0")
        second.start()
        advice = f"Stop node 2. Then run there:\n    stonelogd repair --data {second.data}\n"
        until("status names the repair", lambda: advice in second.get("/status"))
        deleted = self.admin.ask("DeleteTopics", 5, TopicNames=["sole"])["Responses"]
        until("the topic is gone", lambda: not on_disk(second, "sole") and second.get("/health?strict"))
        self.assertEqual([it["ErrorCode"] for it in deleted], [0])

    def check_two_dead_nodes(self):
        first, _, third, fourth, fifth = self.nodes
        third.stop(), fourth.stop()

        def seen():
            return [
                (it["LeaderId"] > 0, it["IsrNodes"], it["OfflineReplicas"])
                for it in self.admin.partitions("t")
            ]

        until("clients see it", lambda: seen()[:2] == [(False, [5], [3, 4]), (True, [2, 1], [3])])
        self.assertEqual(self.cluster.produce("t", [b"c"], partition=1), [None])
        stopped = "WITHOUT A MAJORITY, which take no records: 1\n    t-0 on nodes 3, 4, 5 (by hand)"
        # The command asks for the advice before the list, so it can be a moment older.
        both = re.escape(stopped) + r".*too few copies.*Start nodes 3, 4\. The other partitions go on"
        status = until(
            "status names the log", lambda: re.search(both, self.command(first, "status").stdout, re.S)
        ).string
        self.assertEqual(
            [line for line in status.splitlines() if len(line) > 100 and "no answer" not in line], []
        )
        until(
            "only node 5 is unhealthy",
            lambda: first.get("/health?strict") and not fifth.get("/health?strict"),
        )
        self.assertTrue(fifth.get("/health"))

    def check_two_lost_disks(self):
        for node in self.nodes[2:4]:
            shutil.rmtree(node.data)
            node.start("replace")
        page = lambda: self.nodes[0].get("/placement")
        advice = lambda: self.nodes[0].get("/problems")
        until("both are replaced", lambda: "lost for good" in (text := advice()) and "is down" not in text)
        until("only one log has stopped", lambda: "which take no records: 1\n    t-0 " in page())

    def test_factors_lists_and_racks(self):
        self.create(), self.check_places(), self.check_a_node_without_a_copy()
        self.check_min_insync(), self.check_a_damaged_sole_copy(), self.check_two_dead_nodes()
        self.check_two_lost_disks()


class Elections(Placing):
    def test_the_first_replica_leads_after_an_election(self):
        def elect(topic, kind=0):
            named = [{"Topic": topic, "Partitions": [0]}]
            answer = admin.ask("ElectLeaders", 2, ElectionType=kind, TopicPartitions=named)
            return answer["ReplicaElectionResults"][0]["PartitionResult"][0]["ErrorCode"]

        def is_elected():
            # The balancer does the same, and may be quicker.
            order.append(order.pop(0))
            self.assertEqual(admin.move("t", 0, order), 0)
            return elect("t") == 0

        self.cluster.start(3)
        admin, order = self.connect(self.cluster.nodes[0]), [1, 2, 3]
        self.wait_for_level(admin)
        made = admin.create(new("t", lists=[(0, order)]), new("sole", lists=[(0, [3])]))
        self.assertEqual(made, {"t": 0, "sole": 0})
        until("an election changes the leader", is_elected)
        self.assertEqual((admin.partitions("t")[0]["LeaderId"], elect("t")), (order[0], 84))

        self.assertEqual(admin.move("t", 0, [3, 1, 2]), 0)
        flags = f"--bootstrap-server {self.cluster.servers} --election-type preferred --topic t --partition 0"
        said = programs.lines(programs.main("org.apache.kafka.tools.LeaderElectionCommand", *flags.split()))
        self.assertRegex(said[0], "(Successfully completed|already elected).* t-0")
        until("node 3 leads", lambda: [it["LeaderId"] for it in admin.partitions("t")] == [3])
        self.cluster.nodes[2].stop()
        until("node 3 is missed", lambda: [elect("t"), elect("t", 1), elect("sole", 1)] == [80, 84, 83])


class Reassignments(Placing):
    def tool(self, *words, **plan):
        with open(path := f"{self.cluster.home}/plan.json", "w") as file:
            json.dump({"version": 1, **plan}, file)
        flag = "--topics-to-move-json-file" if "topics" in plan else "--reassignment-json-file"
        return programs.main(
            REASSIGN, "--bootstrap-server", self.cluster.servers, *words, *[flag, path] * bool(plan)
        )

    def said(self, *words, **plan):
        return "\n".join(programs.lines(self.tool(*words, **plan)))

    def move_with_the_tool(self):
        admin, first = self.admin, self.cluster.nodes[0]
        self.assertEqual(self.cluster.produce("t", [b"a"]), [None])
        proposed = self.said("--generate", "--broker-list", "2,3,4", topics=[{"topic": "t"}])
        plan = json.loads(proposed.splitlines()[-1])["partitions"]

        until("node 1 leads", lambda: [it["LeaderId"] for it in admin.partitions("t")] == [1])
        self.assertIn(
            'log="t-0"',
            until("node 1 has series", lambda: 'log="t-0"' in (it := first.get("/metrics")) and it),
        )
        waiting = self.connect(first)
        waiting.send("Fetch", 12, wish({"FetchOffset": 1}, MinBytes=1, MaxWaitMs=30_000))
        self.assertIn("Successfully started", self.said("--execute", "--throttle", "99999", partitions=plan))
        rate = "leader.replication.throttled.rate"
        self.assertEqual(self.connect(first).describe("1", BROKER)[rate]["Value"], "99999")
        self.assertEqual([it["ErrorCode"] for it in parts(waiting.receive())], [NOT_LEADER])

        verified = until(
            "the move ends", lambda: "progress" not in (it := self.said("--verify", partitions=plan)) and it
        )
        self.assertRegex(verified, "t-0 is completed(.|\n)*Clearing topic-level throttles")
        self.assertNotIn(rate, self.connect(first).describe("1", BROKER))
        self.assertEqual((admin.replicas("t"), admin.own("t")), ([plan[0]["replicas"]], {}))
        until(
            "node 1 forgets the log",
            lambda: not on_disk(first, "t") and not re.search(r'["/]t-0"', first.get("/metrics")),
        )
        self.assertEqual(self.cluster.values("t"), [b"a"])

    def overtake_a_batch(self):
        """The batch 1 has gone to the old leader, and the batch 2 reaches the new one first."""
        preferred = self.admin.replicas("t")[0][0]
        until("it leads", lambda: [it["LeaderId"] for it in self.admin.partitions("t")] == [preferred])
        leader = self.connect(self.cluster.nodes[preferred - 1])

        def send(sequence):
            records = batch([(1, None, b"v", [])], producer=(7, 0, sequence))
            data = [{"Name": "t", "PartitionData": [{"Index": 0, "Records": records}]}]
            (topic,) = leader.ask("Produce", 9, Acks=-1, TopicData=data)["Responses"]
            return topic["PartitionResponses"][0]["ErrorCode"]

        until("the first batch is written", lambda: send(0) == 0)
        self.assertEqual([send(it) for it in (2, 1, 2, 9, 9)], [19, 0, 0, 19, 45])

    def cancel_with_the_tool(self):
        plan = [{"topic": "big", "partition": 0, "replicas": [1, 2, 4]}]
        self.said("--execute", partitions=plan)
        self.assertIn("big-0: replicas: 1,2,4,3. adding: 4. removing: 3.", self.said("--list"))
        self.assertIn("still in progress", self.said("--verify", partitions=plan))
        moving = "big-0 on nodes 1, 2, 4 (by hand); adding node 4; removing node 3"
        until("status shows the move", lambda: moving in self.command(self.cluster.nodes[0], "status").stdout)
        self.assertIn("Successfully cancelled", self.said("--cancel", partitions=plan))
        self.until_back()

    def cancel_a_removal(self):
        first = self.cluster.nodes[0]
        command = [STONELOGD, "remove", "3", "--server", first.address]
        removal = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        self.addCleanup(lambda: (removal.kill(), removal.wait()))
        self.assertIn("stonelogd remove 3 --cancel", removal.stdout.readline())
        self.assertRegex(removal.stdout.readline(), "Logs that must still move: [12]\n")
        self.assertRegex(self.command(first, "status").stdout, "node 3 holds .*LEAVING")
        self.assertEqual(self.admin.move("t", 0, [1, 2, 3]), 39)
        self.assertIn("Node 3 stays", self.command(first, "remove", 3, "--cancel").stdout)
        self.assertIn("cancelled", removal.communicate(timeout=PATIENCE)[0])
        self.assertEqual(removal.returncode, 1)
        self.assertNotIn("LEAVING", self.command(first, "status").stdout)

    def until_back(self):
        until("the move is undone", lambda: self.admin.replicas("big") == [[1, 2, 3]])
        until("node 4 drops its part", lambda: self.is_in_place(self.admin, "big", self.cluster.nodes))

    def test_kafkas_tool_moves_a_partition_and_moves_can_be_cancelled(self):
        self.cluster.start(4, "--move-rate", "16384")
        self.admin = admin = self.connect(self.cluster.nodes[1])
        until(
            "all nodes have joined",
            lambda: admin.create(new("trial", 1, 4), validateOnly=True) == {"trial": 0},
        )
        made = admin.create(new("t", lists=[(0, [1, 2, 3])]), new("big", lists=[(0, [1, 2, 3])]))
        self.assertEqual(made, {"t": 0, "big": 0})
        wrong = [("no", 0, [1]), ("t", 1, [1]), ("t", 0, []), ("t", 0, [1, 1]), ("t", 0, [9]), ("t", 0, None)]
        self.assertEqual([admin.move(*it) for it in wrong], [3, 3, 39, 39, 39, 85])
        self.assertEqual(admin.move("t", 0, [1, 2], AllowReplicationFactorChange=False), 38)
        self.move_with_the_tool(), self.overtake_a_batch()
        values = [os.urandom(100_000) for _ in range(200)]
        self.assertEqual(set(self.cluster.produce("big", values)), {None})
        self.cancel_with_the_tool(), self.cancel_a_removal()
        self.assertEqual(self.cluster.values("big"), values)


class Shares(Placing):
    @only_full
    def test_a_new_node_takes_its_share_and_a_removed_one_gives_it_back(self):
        self.cluster.start(3)
        nodes, values = self.cluster.nodes, [b"a", b"b"]
        self.cluster.create("old", 4)
        fourth = self.join("--default-replication-factor", "3", "--partitions", "8")
        fourth.wait()
        admin = self.connect(fourth)
        self.assertEqual(admin.describe("4", BROKER)["default.replication.factor"]["Value"], "3")
        until("first use creates a topic", lambda: admin.topics("t")["t"]["ErrorCode"] == 0)
        for topic in "old", "t":
            self.assertEqual(self.cluster.produce(topic, values, partition=3), [None] * 2)
        self.assertEqual(set(map(len, admin.replicas("t"))), {3})
        until("it is on every node", lambda: [*map(sorted, admin.replicas("old"))] == [[1, 2, 3, 4]] * 4)

        for words, answer in [
            (("no", 3), "no such topic"),
            (("old", 5), "from 1 to 4"),
            (("a/b", 3), "name"),
        ]:
            self.assertIn(answer, self.command(fourth, "set-factor", *words).stderr)
        self.assertIn("gets 3 copies", self.command(fourth, "set-factor", "old", 2).stdout)
        self.join().wait()
        self.until_even(admin, ["old", "t"], nodes)
        # The shares can be even enough before the last move.
        for more, lines in [((), 5), (("--all",), 12)]:
            listed = lambda: self.command(fourth, "status", *more).stdout.count(" on nodes ")
            until(f"status {more} lists {lines} logs", lambda: listed() == lines)

        removed = self.command(fourth, "remove", 1)
        self.assertIn("no longer a member", removed.stdout, removed.stderr)
        self.assertEqual(nodes[0].stop(signal.SIGTERM), 0)
        self.until_even(admin, ["old", "t"], nodes[1:])
        self.assertEqual([self.cluster.values(topic, 3) for topic in ("old", "t")], [values] * 2)

    def test_the_limit_on_partitions_holds_for_each_node(self):
        # These handles are enough for 19 partitions.
        limited = Path(self.cluster.home, "limited")
        limited.write_text(f'#!/bin/sh\nulimit -n 256\nexec "{STONELOGD}" "$@"\n')
        limited.chmod(0o700)
        with mock.patch.object(harness, "STONELOGD", limited):
            self.cluster.start(4)
        first, admin = self.cluster.nodes[0], self.connect(self.cluster.nodes[0])
        until("the limits are known", lambda: first.get("/members").count("127.0.0.1") == 8)
        until("each node has one", lambda: admin.create(new("t", 26, 3), validateOnly=True) == {"t": 37})
        self.assertEqual(admin.create(new("all", 20), new("t", 22, 3)), {"all": 37, "t": 0})
        self.until_even(admin, ["t"], self.cluster.nodes)
        refused = self.command(first, "remove", 4)
        self.assertEqual((refused.returncode, "hold" in refused.stderr), (1, True), refused.stderr)
        self.assertNotIn("LEAVING", self.command(first, "status").stdout)
