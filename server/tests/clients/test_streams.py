"""Kafka Streams, with a key-value store and a window store in RocksDB.

A word count must survive a killed node, and then rebuild its state from compacted changelogs.
"""

import programs
from processing import Counting, Processing


class Streams(Counting, Processing):
    changelogs = {"count-total-changelog": "compact", "count-hourly-changelog": "compact,delete"}

    def step(self, *words):
        return programs.lines(programs.main("WordCount", *words))

    def start(self, directory):
        self.step("start", self.cluster.servers, directory)
        self.addCleanup(self.stop)

    def check(self):
        self.step("check")

    def stop(self):
        self.step("stop")

    def expect_all(self):
        self.expect("counts"), self.expect("hourly")

    def check_rebuild(self):
        restored, updates = dict(map(str.split, self.step("restored"))), self.expected["counts"].total()
        self.assertEqual(restored.keys(), self.changelogs.keys())
        for count in restored.values():
            self.assertIn(int(count), range(len(self.expected["counts"]), updates // 2))
