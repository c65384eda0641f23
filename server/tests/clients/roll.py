"""Upgrades three nodes, one by one, under the clients of the chaos test. `.ci/roll` runs this."""

import os
import signal
import threading
import unittest

from confluent_kafka import TopicPartition

import harness
import test_chaos
from harness import until
from test_chaos import PARTITIONS, TOPIC, History, thread

OLD, NEW = os.environ["OLD_STONELOGD"], os.environ["STONELOGD"]


class Roll(test_chaos.Chaos):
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
        self.cluster.start(3, "--segment-bytes", "100000")
        for node in self.cluster.nodes:
            node.program = OLD
        self.cluster.create(TOPIC, PARTITIONS)
        starter = self.cluster.consumer("chaos")
        starter.commit(offsets=[TopicPartition(TOPIC, it, 0) for it in range(PARTITIONS)], asynchronous=False)

        self.stop_producing, self.stop_consuming = threading.Event(), threading.Event()
        producers = [thread(self.produce, number) for number in range(3)]
        consumers = [thread(self.consume) for _ in range(2)] + [thread(self.watch_commits)]
        try:
            self.roll()
            self.stop_producing.set()
            self.assertTrue(all(it.is_alive() for it in consumers))
            [it.join() for it in producers]
            logs = [self.cluster.values(TOPIC, partition) for partition in range(PARTITIONS)]
            until("the group has read everything", lambda: self.history.reached == list(map(len, logs)))
        except AssertionError:
            for node in self.cluster.nodes:
                print(f"node {node.id}:\n{node.messages()[-2000:]}")
            raise
        finally:
            self.stop_producing.set(), self.stop_consuming.set()
        [it.join() for it in consumers]

        self.assertEqual(self.history.faults_against(logs)[:10], [])
        self.assertEqual(len(self.history.acknowledged), sum(map(len, logs)))
        listed = starter.committed([TopicPartition(TOPIC, it) for it in range(PARTITIONS)], harness.PATIENCE)
        starter.close()
        for it in listed:
            self.assertGreaterEqual(it.offset, self.history.committed[it.partition])
        for topic in self.topics:
            self.assertEqual(self.cluster.values(topic), [topic.encode()])
        # The check can fail.
        self.assertTrue(self.history.faults_against([logs[0][:-1], *logs[1:]]))


if __name__ == "__main__":
    unittest.main(defaultTest="Roll.test_roll")
