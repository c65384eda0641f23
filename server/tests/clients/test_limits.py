"""One careless program stops no other: the shared limits at their real sizes, as clients and operators see them.

It fills the limit of offsets, and checks what Java and librdkafka then show. STONELOG_FULL=1 also
moves and restores that registry, and creates 4,000 partitions.
"""

import base64
import json
import os
import re
import resource
import signal
import socket
import time
import unittest
from pathlib import Path
from unittest import mock

import programs
from confluent_kafka import Producer, TopicPartition
from differential.wire import CLOSED, Connection
from harness import PATIENCE, STONELOGD, Case, run, until

FULL = bool(os.environ.get("STONELOG_FULL"))
POLICY_VIOLATION = 44


class Limits(Case):
    @property
    def node(self):
        return self.cluster.nodes[0]

    def command(self, *words, **options):
        return run(STONELOGD, *words, "--server", self.node.address, **options)

    def status_with(self, words, *flags):
        """Waits for the words. Returns the exit code of the strict check, and the text without its wrapping."""

        def attempt():
            ended = self.command("status", "--strict", *flags)
            text = " ".join(ended.stdout.split())
            return words in text and (ended.returncode, text)

        return until(f"status says {words!r}", attempt)

    def gauge(self, series):
        found = re.search(rf"(?m)^{re.escape(series)} (.*)", self.node.get("/metrics"))
        return found and float(found[1])

    def connect(self, **options):
        connection = Connection(self.node.address, **options)
        self.addCleanup(connection.close)
        return connection

    def commit(self, connection, group, partitions=1, metadata=str):
        """Returns the error code."""
        offsets = [
            {"PartitionIndex": index, "CommittedOffset": 0, "CommittedMetadata": metadata()}
            for index in range(partitions)
        ]
        answer = connection.ask("OffsetCommit", 7, GroupId=group, Topics=[{"Name": "t", "Partitions": offsets}])
        return answer["Topics"][0]["Partitions"][0]["ErrorCode"]

    def offsets_of(self, node, group):
        connection = Connection(node.address)
        try:
            answer = connection.ask("OffsetFetch", 5, GroupId=group, Topics=None)
        finally:
            connection.close()
        return answer != CLOSED and not answer["ErrorCode"] and answer["Topics"]


def noise():
    return base64.b64encode(os.urandom(3000)).decode()


class Registry(Limits):
    def fill_offsets(self):
        """Returns the number of groups that fit."""
        connection = self.connect()
        until("the limit is lifted", lambda: self.gauge('stonelogd_limit_used_ratio{limit="registry"}') == 0)
        count = 0
        for metadata in [noise, str]:
            while not (code := self.commit(connection, f"job-{count}", 50, metadata)):
                count += 1
                self.assertLess(count, 10_000, "no limit has refused the groups")
            self.assertEqual(code, POLICY_VIOLATION)
        return count

    def transact(self, name):
        consumer = self.cluster.consumer(name)
        self.addCleanup(consumer.close)
        producer = Producer(self.cluster.config({"transactional.id": name}))
        producer.init_transactions(PATIENCE)
        producer.begin_transaction()
        producer.produce("t", b"within", partition=1)
        producer.send_offsets_to_transaction([TopicPartition("t", 2, 0)], consumer.consumer_group_metadata(), PATIENCE)
        producer.commit_transaction(PATIENCE)

    def first_poll(self, group):
        consumer = self.cluster.consumer(group, {"enable.auto.commit": False})
        try:
            consumer.subscribe(["t"])
            message = consumer.poll(PATIENCE)
            if not message.error():
                consumer.commit(message, asynchronous=False)
            return message
        finally:
            consumer.close()

    def test_a_program_with_a_new_group_at_each_start_stops_only_newcomers(self):
        self.cluster.start(1)
        self.cluster.create("t", 50)
        self.cluster.produce("t", [b"a", b"b"], partition=0)
        self.assertEqual(self.first_poll("billing").value(), b"a")
        count = self.fill_offsets()

        self.assertEqual(self.first_poll("billing").value(), b"b")
        self.transact("billing")
        self.cluster.create("later")
        self.assertIn("Policy violation", self.first_poll("new").error().str())
        java = programs.main("Features", "consume", self.cluster.servers, 1, "group.id=new")
        programs.main("Features", "close", self.cluster.servers, 0)
        self.assertIn("do not satisfy the configured policy", java.stderr)

        code, text = self.status_with("WARNING: The offsets take 100 % of their limit of 128 MiB. Newcomers")
        self.assertEqual(code, 0)
        self.assertIn('The groups that begin with "job-" take the most', text)
        self.assertEqual(self.gauge('stonelogd_limit_refusing{limit="offsets"}'), 1)
        self.assertIn("the limit of offsets refuses a newcomer", self.node.messages())

        advice = re.search(r"stonelogd (group delete \S+ --server \S+)", text)[1].replace("'", "").split()
        deleted = run(STONELOGD, *advice, "--yes")
        self.assertEqual(deleted.returncode, 0, deleted.stderr)
        self.assertRegex(deleted.stdout, f"Deleted ({count}|{count + 1}) groups")
        self.assertIsNone(self.first_poll("new").error())

    @unittest.skipUnless(FULL, "it moves a registry of 128 MiB several times")
    def test_a_registry_beyond_one_entry_moves_and_is_restored(self):
        home = self.cluster.home
        archive = ["--archive", f"{home}/archive", "--archive-interval-ms", "500"]
        self.cluster.start(1, *archive)
        self.cluster.create("t", 50)
        self.fill_offsets()
        last = "job-500"
        expected = self.offsets_of(self.node, last)
        self.assertEqual(len(expected[0]["Partitions"]), 50)

        second = self.cluster.add(*archive, "--peers", self.node.peer)
        second.start(), second.wait()
        until("it has joined", lambda: not re.search("joining|down|report", self.command("status").stdout))
        removed = run(STONELOGD, "remove", "1", "--server", second.address)
        self.assertEqual(removed.returncode, 0, removed.stderr)
        self.node.stop()
        self.assertEqual(until("it answers", lambda: self.offsets_of(second, last)), expected)
        second.stop(signal.SIGTERM)

        backup = run(STONELOGD, "backup", "--data", second.data, f"{home}/backup")
        self.assertEqual(backup.returncode, 0, backup.stderr)
        for source in ["backup", "archive"]:
            second.data, second.flags = f"{home}/from-{source}", []
            restored = run(STONELOGD, "restore", "--data", second.data, f"{home}/{source}")
            self.assertEqual(restored.returncode, 0, restored.stderr)
            second.start(), second.wait()
            self.assertEqual(until("it answers", lambda: self.offsets_of(second, last)), expected)
            second.stop(signal.SIGTERM)

    @unittest.skipUnless(FULL and resource.getrlimit(resource.RLIMIT_NOFILE)[1] >= 14_000, "it needs many files")
    # A test build needs minutes to create that many logs, and to start them again.
    @mock.patch("harness.PATIENCE", 5 * PATIENCE)
    def test_a_node_holds_4000_partitions(self):
        self.cluster.start(1)
        self.cluster.create("t", 4000)
        self.assertEqual(self.cluster.produce("t", [b"last"], partition=3999), [None])
        self.node.stop(), self.node.start(), self.node.wait()
        self.assertEqual(self.cluster.values("t", 3999), [b"last"])
        self.status_with("WARNING: The partitions on node 1 take 97 % of their limit of 4095")


class Connections(Limits):
    def from_host(self, host):
        connection = self.connect()
        connection.socket = socket.create_connection(connection.place, PATIENCE, (host, 0))
        return connection

    def test_a_leak_and_silent_connections_keep_out_no_other_address_and_no_probe(self):
        self.cluster.start(1, "--max-connections", "40")
        crowd = [self.from_host("127.0.0.9") for _ in range(41)]
        self.assertEqual([it.ask("ApiVersions", 0) == CLOSED for it in crowd], [False] * 40 + [True])
        for _ in range(5):
            for _ in range(40):
                self.from_host("127.0.0.9")
            self.assertEqual(self.node.get("/health?live"), "ok\n")
            self.assertIn("stonelogd_connections", self.node.get("/metrics"))

        self.cluster.create("t")
        self.assertEqual(self.cluster.produce("t", [b"a"]), [None])
        code, text = self.status_with("The address 127.0.0.9 has the most")
        self.assertEqual(code, 0)
        self.assertIn("WARNING: The connections on node 1 take", text)
        self.assertIn("address=127.0.0.9", self.node.messages())


class Warnings(Limits):
    def certificate_that_ends_in(self, days):
        home, now = Path(self.cluster.home), time.time()
        (home / "index").touch()
        (home / "ca.conf").write_text(
            "[ca]\ndefault_ca = own\n[own]\ndatabase = index\nnew_certs_dir = .\nrand_serial = yes\n"
            "unique_subject = no\ndefault_md = sha256\npolicy = any\nx509_extensions = node\n"
            "[any]\ncommonName = supplied\n[node]\nsubjectAltName = IP:127.0.0.1\nbasicConstraints = CA:FALSE\n"
        )
        start, end = (time.strftime("%Y%m%d%H%M%SZ", time.gmtime(now + it * 86_400)) for it in (-300, days))
        run(*"openssl req -new -key node.key -subj /CN=node -out node.csr".split(), cwd=home, check=True)
        sign = "openssl ca -batch -notext -config ca.conf -cert ca.pem -keyfile ca.key -in node.csr -out node.pem"
        run(*sign.split(), "-startdate", start, "-enddate", end, cwd=home, check=True)

    def test_a_certificate_is_named_weeks_before_its_end(self):
        authority = self.certificate("ca")
        own = self.certificate("node", authority)
        self.certificate_that_ends_in(20)
        node = self.cluster.add("--tls-cert", f"{own}.pem", "--tls-key", f"{own}.key")
        node.start()
        trust = ["--ca", f"{authority}.pem"]
        curl = ["curl", "-sf", "--noproxy", "*", "--cacert", trust[1]]
        # A node that still starts warns too, but it fails the strict check.
        until("the node is healthy", lambda: run(*curl, f"https://{node.address}/health").returncode == 0)
        code, text = self.status_with("WARNING: A certificate of node 1 ends in 20 days", *trust)
        self.assertEqual(code, 0)
        self.assertIn(f"{own}.pem", text)
        scrape = [*curl, f"https://{node.address}/metrics"]
        self.assertIn("stonelogd_certificate_ends_soon 1\n", run(*scrape).stdout)

        self.certificate_that_ends_in(22)
        until("it is renewed", lambda: "stonelogd_certificate_ends_soon 0\n" in run(*scrape).stdout)

    @mock.patch.dict(os.environ)
    def test_a_disk_is_named_from_80_percent_on_or_as_a_setting_says(self):
        del os.environ["STONELOGD_DISK_WARNING_PERCENT"]
        home = f"{self.cluster.home}/disk"
        os.mkdir(home)
        if run("mount", "-t", "tmpfs", "-o", "size=200m", "tmpfs", home).returncode:
            self.skipTest("it needs to mount a disk")
        self.addCleanup(run, "umount", "--lazy", home)
        self.cluster.add().data = f"{home}/data"
        self.node.start(), self.node.wait()
        self.assertLess(until("it has a figure", lambda: self.gauge("stonelogd_disk_used_ratio")), 0.5)
        self.assertNotIn("WARNING", self.command("status").stdout)
        disk = os.statvfs(home)
        Path(home, "other").write_bytes(bytes(disk.f_bavail * disk.f_frsize - (35 << 20)))
        self.assertEqual(self.status_with("WARNING: The disk of node 1 is 82 % full")[0], 0)
        self.node.stop(signal.SIGTERM)
        os.truncate(f"{home}/other", 100 << 20)
        self.node.start("--disk-warning-percent", "40"), self.node.wait()
        self.status_with("WARNING: The disk of node 1 is 5")


class GroupDelete(Limits):
    def groups(self, connection):
        return sorted(group["GroupId"] for group in connection.ask("ListGroups", 4)["Groups"])

    def test_it_shows_asks_and_keeps_groups_with_members(self):
        self.cluster.start(1)
        self.cluster.create("t")
        connection, hostile = self.connect(), "job-\x1b[2J\n"
        for group in ["job-1", "job-2", hostile, "jobs", "other"]:
            self.assertEqual(self.commit(connection, group), 0)
        member = self.cluster.consumer("job-2")
        self.addCleanup(member.close)
        member.subscribe(["t"])
        until("it has joined", lambda: member.poll(0.1) or member.assignment())

        plan = self.command("group", "delete", "--prefix", "job-", input="y\n")
        self.assertEqual(plan.returncode, 1)
        self.assertIn("add --yes", plan.stderr)
        self.assertIn('This deletes 2 groups, with all offsets:\n  "job-\\u{1b}[2J\\n"\n  "job-1"\n', plan.stdout)
        for wrong in [[], ["--prefix", ""], ["--prefix", "job-", "other"]]:
            self.assertEqual(self.command("group", "delete", *wrong, "--yes").returncode, 2)
        self.assertIn("no group", self.command("group", "delete", "--prefix", "none", "--yes").stderr)
        self.assertEqual(len(self.groups(connection)), 5)

        ended = self.command("group", "delete", "--prefix", "job-", "--yes", "--json")
        kept = [{"name": "job-2", "why": "it has members"}]
        expected = {"error": None, "deleted": [hostile, "job-1"], "planned": [], "kept": kept}
        self.assertEqual((ended.returncode, json.loads(ended.stdout)), (0, expected))
        named = self.command("group", "delete", "job-2", "missing", "other", "--yes")
        self.assertEqual(named.returncode, 1)
        self.assertIn('"missing": there is no such group', named.stdout)

        for answer, code in [(b"n\n", 1), (b"y\n", 0)]:
            keyboard, terminal = os.openpty()
            os.write(keyboard, answer)
            self.assertEqual(self.command("group", "delete", "jobs", stdin=terminal).returncode, code)
            os.close(keyboard), os.close(terminal)
        self.assertEqual(self.groups(connection), ["job-2"])

    def test_logins_and_acls_apply(self):
        users = f"{self.cluster.home}/users"
        for name in ["root", "anna"]:
            run(STONELOGD, "add-user", name, "--users", users, input="secret\n", check=True)
        self.cluster.start(1, "--users", users, "--admins", "root")
        root = self.connect(login=("root", "secret"))
        until("t exists", lambda: not root.ask("Metadata", 9, Topics=[{"Name": "t"}])["Topics"][0]["ErrorCode"])
        self.assertEqual(self.commit(root, "g"), 0)
        rule = {"ResourceType": 3, "ResourceName": "g", "ResourcePatternType": 3, "Principal": "User:anna"}
        root.ask("CreateAcls", 2, Creations=[rule | {"Host": "*", "Operation": 8, "PermissionType": 3}])

        def delete(password, *flags):
            ended = self.command("group", "delete", "g", "--yes", *flags, env={"STONELOGD_PASSWORD": password})
            return ended.stdout + ended.stderr

        self.assertIn("It may need --ca or --user", delete(""))
        self.assertIn("wrong user or password", delete("guess", "--user", "root"))
        self.assertIn("this user may not delete it", delete("secret", "--user", "anna"))
        self.assertIn("Deleted 1 group.", delete("secret", "--user", "root"))
