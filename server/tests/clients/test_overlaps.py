"""Where two features meet, with real processes. The simulation searches for such cases.

Needs STONELOG_FULL=1.
"""

import glob
import re
import signal
import time
from pathlib import Path

from confluent_kafka import Producer

from harness import PATIENCE, STONELOGD, Cluster, run, spoil, until
from journals import also_without_journal, overwrite
from placing import Placing
from processing import only_full
from test_admin import SET, new

COMPACT = {"cleanup.policy": "compact", "max.compaction.lag.ms": "1"}


def numbers(start, end):
    return [b"<%d>" % number for number in range(start, end)]


@only_full
class Overlaps(Placing):
    def start(self, count, topic):
        self.cluster.start(count)
        self.nodes = {node.id: node for node in self.cluster.nodes}
        self.admin = self.connect(self.nodes[count])
        self.assertEqual(self.admin.create(topic), {"t": 0})

    def write(self, values, **fields):
        self.assertEqual(set(self.cluster.produce("t", values, **fields)), {None})

    def write_keys(self, keys):
        producer = Producer(self.cluster.config({"batch.num.messages": 100}))
        for key in keys:
            producer.produce("t", key + b"." * 300, key)
        self.assertEqual(producer.flush(PATIENCE), 0)

    def status(self):
        return "".join(node.get("/status?own") for node in self.cluster.nodes)

    def back_up(self, *ids, code=0):
        for node in map(self.nodes.get, ids):
            done = run(STONELOGD, "backup", "--data", node.data, f"{node.data}.backup", "--share")
            self.assertEqual(done.returncode, code, done.stderr)

    def restore(self, ids, *flags, code=0):
        """Returns a new cluster, which runs beside the old one."""
        cluster = Cluster()
        self.addCleanup(cluster.close)
        node, backups = cluster.add(), [f"{self.nodes[id].data}.backup" for id in ids]
        done = run(STONELOGD, "restore", "--data", node.data, *backups, *flags)
        self.assertEqual(done.returncode, code, done.stderr)
        if code != 0:
            return done.stderr
        node.id = ids[0]
        node.start()
        node.wait()
        return cluster

    def begin_a_move_that_waits(self, target):
        self.start(5, new("t", lists=[(0, [1, 2, 3])]))
        self.write(numbers(0, 600))
        self.nodes[3].stop()
        until("the move begins", lambda: self.admin.move("t", 0, target) == 0)

        def has_new_voters():
            metrics = "".join(self.nodes[id].get("/metrics") for id in target)
            followers = re.findall(r'lag_entries{log="t-0",member="(.)"', metrics)
            return followers and set(map(int, followers)) <= set(target)

        until("the log has its new voters", has_new_voters)
        self.write(numbers(600, 1100))

    def test_backups_within_a_move_have_the_current_copies(self):
        self.begin_a_move_that_waits([4, 5, 3])
        self.back_up(1, 2, 4, 5)
        self.assertEqual(self.restore([1, 2, 4, 5]).values("t"), numbers(0, 1100))
        self.assertIn("no whole copy of these logs: t-0", self.restore([1, 2], code=1))

    def test_a_merge_takes_the_copy_on_the_new_node(self):
        self.begin_a_move_that_waits([4, 2, 3])
        for node in self.cluster.nodes:
            node.stop()
        self.back_up(1, 4, 5)
        self.assertEqual(self.restore([1, 4, 5]).values("t"), numbers(0, 1100))

    def test_status_knows_the_voters_of_a_move(self):
        self.begin_a_move_that_waits([4, 5, 3])
        for stopped, heading in (1, "moving logs: 1"), (4, "WITHOUT A MAJORITY"):
            self.nodes[stopped].stop()
            words = re.compile(f"node {stopped} holds [^\n]*DOWN.*{heading}", re.DOTALL)
            until(f"status says {heading}", lambda words=words: words.search(self.nodes[2].get("/placement")))
            self.nodes[stopped].start()
            self.nodes[stopped].wait()

    def test_a_trial_sends_no_record_to_the_old_cluster(self):
        self.start(3, new("t"))
        self.write(numbers(0, 10))
        self.back_up(1, 2, 3)
        trial = self.restore([1, 2, 3])
        brokers = self.connect(trial.nodes[0]).ask("Metadata", 13, Topics=[])["Brokers"]
        self.assertEqual([f"{broker['Host']}:{broker['Port']}" for broker in brokers], [trial.servers])
        trial.produce("t", numbers(10, 50))
        self.assertEqual([self.cluster.values("t"), trial.values("t")], [numbers(0, 10), numbers(0, 50)])

    @also_without_journal
    def test_a_repair_after_a_pass_loses_only_one_entry(self):
        self.start(1, new("t"))
        node = self.nodes[1]
        self.write_keys(numbers(0, 6000))
        self.assertEqual(self.admin.alter("t", *((name, SET, value) for name, value in COMPACT.items())), 0)
        until("a pass has ended", lambda: "compacted below 6000" in self.status())
        until("the old entries are deleted", Path(f"{node.data}/state/t-0.snapshot").exists)
        self.assertEqual(self.admin.alter("t", ("delete.retention.ms", SET, "1000")), 0)
        node.rest()
        node.stop()
        stores = map(Path, glob.glob(f"{node.data}/logs/t-0/*.store"))
        store = max(store for store in stores if b"<5999>" in store.read_bytes())
        overwrite(node.data, store, store.read_bytes().rindex(b"<5999>"), b"#" * 40)
        self.assertEqual(run(STONELOGD, "repair", "--data", node.data, "--apply", "--accept-loss").returncode, 1)
        node.start()
        node.wait()
        keys = [message.key() for message in self.cluster.read("t")]
        # An entry of survivors has up to 1 MiB.
        self.assertGreater(len(keys), 2500)
        self.assertEqual(keys, numbers(0, len(keys)))

    @also_without_journal
    def test_the_advice_saves_a_partition_whose_copies_have_all_lost_their_end(self):
        self.start(4, new("t", lists=[(0, [1, 2, 3])]))
        self.write(numbers(0, 100))
        self.write([b"the last one"])
        until("all copies have it", lambda: re.search(r"t-0: offsets 0..101, lag: node . 0, node . 0", self.status()))
        copies = self.cluster.nodes[:3]
        for node in copies:
            node.rest()
        for how in signal.SIGSTOP, signal.SIGKILL:
            for node in copies:
                node.process.send_signal(how)
        for node in copies:
            node.stop()
            spoil(node, "t-0", b"the last one")
            node.start()
        until("all are fenced", lambda: self.nodes[4].get("/problems").count("1 partition is fenced") == 3)
        self.assertIn("BACKUP --share", self.nodes[4].get("/problems"))
        for node in self.cluster.nodes:
            node.stop(signal.SIGTERM)
        self.back_up(1, 2, 3, code=1)
        self.back_up(4)
        self.assertIn("--lost", self.restore([1, 2, 3, 4], code=1))
        self.assertEqual(self.restore([1, 2, 3, 4], "--lost", "t-0").values("t"), numbers(0, 100))

    def test_a_restored_partition_has_no_limits_that_its_topic_does_not_show(self):
        self.start(3, new("t", lists=[(0, [2]), (1, [1])], **COMPACT))
        until("node 1 knows the topic", lambda: self.connect(self.nodes[1]).partitions("t"))
        self.back_up(1)
        limits = ("cleanup.policy", SET, "compact,delete"), ("retention.ms", SET, "8000")
        self.assertEqual(self.admin.alter("t", *limits), 0)
        self.write([b"kept"], key=b"key", partition=0)
        self.back_up(2, 3)
        until("the record has expired", lambda: not self.cluster.values("t"))
        restored = self.restore([1, 2, 3])
        self.assertEqual(self.connect(restored.nodes[0]).own("t")["cleanup.policy"], "compact")
        self.assertIn("other limits than their topic", restored.nodes[0].messages())
        # Retention looks at this topic twice a second.
        time.sleep(3)
        self.assertEqual(restored.values("t"), [b"kept"])

    def test_a_partition_without_a_majority_keeps_no_other_one_compacted(self):
        self.start(3, new("t", lists=[(index, [2 if index else 1]) for index in range(8)], **COMPACT))
        self.nodes[1].stop()
        until("the registry has a leader", lambda: self.admin.partitions("t"))
        self.admin.alter("t", ("cleanup.policy", SET, "delete"))
        self.assertEqual(self.admin.own("t")["cleanup.policy"], "delete")
        self.write([b"old", b"new"], key=b"key", partition=7)
        time.sleep(3)
        self.assertEqual(self.cluster.values("t", 7), [b"old", b"new"])
