"""Apache Kafka's Java client, and Spring Kafka."""

from confluent_kafka.admin import NewPartitions

import programs
from harness import PATIENCE, STONELOGD, Case, run, until
from journey import Journey
from programs import lines


class Java(Journey, Case):
    def program(self, *words):
        return programs.main("Plain", *words)


class Spring(Journey, Case):
    has_whole_admin = False

    def program(self, *words):
        return programs.main("Spring", *words)


class JavaFeatures(Case):
    def step(self, name, count, *config):
        return programs.main("Features", name, self.cluster.servers, count, *config)

    def consume(self, count, *config):
        """The offset and the leader epoch of each record, and then those of the commit."""
        self.addCleanup(self.step, "close", 0)
        ended = self.step("consume", count, "group.id=g", "auto.offset.reset=earliest", *config)
        return [tuple(map(int, line.split())) for line in lines(ended)]

    def assert_fails(self, ended, pattern):
        self.assertEqual(ended.returncode, 1)
        self.assertRegex(ended.stderr, pattern)
        self.assertNotIn("TimeoutException", ended.stderr)

    def test_each_compression_also_at_its_highest_level(self):
        self.cluster.start(1), self.cluster.create("t")
        levels = [("zstd", 3), ("zstd", 21), ("zstd", 22), ("gzip", 9), ("lz4", 17), ("snappy", 0)]
        for kind, level in levels:
            lines(self.step("produce", 2, f"compression.type={kind}", f"compression.{kind}.level={level}"))
        self.assertEqual(self.cluster.values("t"), [b"v0" * 1000, b"v1" * 1000] * len(levels))
        self.assertEqual([offset for offset, _ in self.consume(12)], list(range(13)))

    def test_passwords(self):
        users = f"{self.cluster.home}/users"
        run(STONELOGD, "add-user", "anna", "--users", users, input="secret\n", check=True)
        self.cluster.start(1, "--users", users)

        def login(mechanism, password):
            module = "plain.PlainLoginModule" if mechanism == "PLAIN" else "scram.ScramLoginModule"
            jaas = (
                f'org.apache.kafka.common.security.{module} required username="anna" password="{password}";'
            )
            return (
                "security.protocol=SASL_PLAINTEXT",
                f"sasl.mechanism={mechanism}",
                f"sasl.jaas.config={jaas}",
            )

        for mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"):
            lines(self.step("produce", 1, *login(mechanism, "secret")))
            self.assert_fails(
                self.step("produce", 1, *login(mechanism, "guess")), "SaslAuthenticationException"
            )
        read = self.consume(3, *login("SCRAM-SHA-512", "secret"))
        self.assertEqual([offset for offset, _ in read], [0, 1, 2, 3])

    def test_what_stays_out_gets_a_final_error(self):
        self.cluster.start(1), self.cluster.create("t")
        self.addCleanup(self.step, "close", 0)
        ended = self.step("transact", 0, "transactional.id=x", "transaction.timeout.ms=3600001")
        self.assert_fails(ended, "Exception.*transaction timeout is larger")
        self.assert_fails(self.step("share", 0, "group.id=s"), "UnsupportedVersionException.*(?i:share)")

    def test_the_group_protocol_of_streams_gets_a_final_error(self):
        self.cluster.start(1), self.cluster.create("words")
        self.addCleanup(programs.main, "WordCount", "stop")
        programs.main("WordCount", "start", self.cluster.servers, f"{self.cluster.home}/state", "streams")

        def failure():
            ended = programs.main("WordCount", "check")
            return ended.returncode and ended

        self.assert_fails(until("Streams fails", failure), "UnsupportedVersionException.*STREAMS")

    def test_a_static_leader_that_has_restarted_notices_new_partitions(self):
        self.cluster.start(1), self.cluster.create("t")
        static, admin = ("group.instance.id=one", "metadata.max.age.ms=300"), self.cluster.admin()
        for offset in (0, 1):
            lines(self.step("close", 0)), self.cluster.produce("t", [b"old"])
            self.assertEqual(self.consume(1, *static)[0][0], offset)
        admin.create_partitions([NewPartitions("t", 2)])["t"].result(PATIENCE)
        self.assertEqual(self.cluster.produce("t", [b"new"], partition=1), [None])
        self.assertEqual([offset for offset, _ in self.consume(1)], [0, 2])

    def test_a_consumer_goes_on_across_a_change_of_leader(self):
        self.cluster.start(3), self.cluster.create("t")
        admin, epochs = self.cluster.admin(), []

        def leader():
            return admin.list_topics("t", PATIENCE).topics["t"].partitions[0].leader

        for start in (0, 3, 6):
            self.assertEqual(self.cluster.produce("t", [b"v"] * 3), [None] * 3)
            *records, commit = self.consume(3)
            self.assertEqual([offset for offset, _ in records], [start, start + 1, start + 2])
            self.assertEqual(commit, (start + 3, records[-1][1]))
            epochs.append(commit[1])
            if start == 0:
                old = self.cluster.nodes[until("a node leads", lambda: max(leader(), 0)) - 1]
                old.fail()
            elif start == 3:
                # The next consumer checks the epoch of the commit against the log.
                lines(self.step("close", 0)), old.recover(), old.wait()
        self.assertTrue(0 <= epochs[0] < epochs[1] <= epochs[2], epochs)
