"""The archive with real processes: in a directory, and in a real S3 server."""

import ast
import collections
import itertools
import os
import random
import re
import shutil
import signal
import subprocess
import time
from pathlib import Path
from unittest import mock

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AclBinding

import test_exactly_once
from harness import PATIENCE, STONELOGD, Case, Cluster, refusal, run, until
from processing import Processing, only_full
from s3 import KEYS, S3
from viewing import commit, data

QUICK = {"STONELOGD_ARCHIVE_INTERVAL_MS": "300"}


def lag(node):
    found = re.search(
        r"^stonelogd_archive_lag_seconds (\S+)", node.get("/metrics"), re.MULTILINE
    )
    return (
        float(found[1])
        if found and "the archive works" in node.messages()
        else float("inf")
    )


def catch_up(node):
    """Returns a time with all that was acknowledged before this call, and nothing later."""
    begun = time.monotonic()
    until("the archive has caught up", lambda: time.monotonic() - begun > lag(node))
    return f"{time.time():.3f}"


def content(cluster, topic, partition):
    return [
        (it.key(), it.value(), it.headers(), it.timestamp())
        for it in cluster.read(topic, partition)
    ]


class Archiving(Case):
    def use(self, url, **more):
        self.url = url
        self.enterContext(
            mock.patch.dict(os.environ, QUICK | {"STONELOGD_ARCHIVE": url} | more)
        )

    def says(self, code, words, *arguments):
        ended = run(STONELOGD, *arguments)
        text = ended.stdout + ended.stderr
        self.assertEqual(ended.returncode, code, text)
        self.assertIn(words, " ".join(text.split()))
        self.assertEqual([it for it in text.splitlines() if len(it) > 100], [])
        return text

    def restored(self, *flags):
        cluster = Cluster()
        self.addCleanup(cluster.close)
        text = self.says(
            0,
            "has the id 1",
            "restore",
            "--data",
            f"{cluster.home}/n1",
            self.url,
            *flags,
        )
        self.assertNotIn("may be partial", text)
        cluster.start(1)
        return cluster


class Directory(Archiving):
    def setUp(self):
        super().setUp()
        self.use(f"{self.cluster.home}/archive")

    def fill(self, word):
        self.cluster.create(
            "orders", 2, **{"retention.ms": "88888888", "max.message.bytes": "777777"}
        )
        catch_up(self.cluster.nodes[0])
        producer = Producer(
            self.cluster.config({"transactional.id": "t", "compression.type": "zstd"})
        )
        producer.init_transactions(PATIENCE)
        for number in range(6):
            producer.begin_transaction()
            for partition, value in itertools.product(
                (0, 1), (f"{word}{number}", "", None)
            ):
                headers = [("h", b"\0"), ("h", None)]
                producer.produce(
                    "orders",
                    value,
                    value,
                    partition,
                    timestamp=1000 - number,
                    headers=headers,
                )
            producer.flush(PATIENCE)
            (producer.commit_transaction if number % 2 else producer.abort_transaction)(
                PATIENCE
            )
        until(
            "all are stable",
            lambda: all(len(self.cluster.read("orders", it)) == 9 for it in (0, 1)),
        )
        return [content(self.cluster, "orders", it) for it in (0, 1)]

    def test_both_topics_of_one_name_come_back(self):
        self.cluster.start(3)
        admin, server, saved = (
            self.cluster.admin(),
            ["--server", self.cluster.nodes[1].address],
            {},
        )
        for word in "first", "second":
            saved[word] = self.fill(word)
            self.assertIsNone(refusal(admin.delete_topics(["orders"])["orders"]))
        self.says(0, "has the 18 records", "restore-topic", "orders", "second", *server)
        moments = re.findall(
            r"last moment is (\S+)\.",
            self.says(0, "orders was deleted", "history", self.url),
        )
        self.says(
            0,
            "has the 18 records",
            "restore-topic",
            "orders",
            "first",
            "--time",
            moments[0],
            *server,
        )
        self.assertEqual(
            {
                it: [content(self.cluster, it, 0), content(self.cluster, it, 1)]
                for it in saved
            },
            saved,
        )
        configs = str(data(self.cluster.nodes[0], "topic", topic="first"))
        self.assertEqual(("777777" in configs, "88888888" in configs), (True, False))

        self.says(0, "restored already", "restore-topic", "orders", "second", *server)
        self.says(1, "another restore", "restore-topic", "orders", "first", *server)
        self.says(1, "no such topic", "restore-topic", "new", "orders", *server)
        self.says(
            1,
            "begins after",
            "restore-topic",
            "orders",
            "new",
            "--time",
            "yesterday",
            *server,
        )
        self.cluster.create("live", 2)
        self.says(1, "exists already", "restore-topic", "orders", "live", *server)
        self.assertEqual(
            set(admin.list_topics(timeout=PATIENCE).topics), {"first", "second", "live"}
        )

    def test_a_trial_has_the_chosen_moment_and_leaves_the_original_alone(self):
        self.cluster.start(1)
        (node,), saved = self.cluster.nodes, self.fill("early")
        self.cluster.produce("other", [b"left out"])
        commit(self.cluster, "billing", "orders", [4, 8])
        moment = catch_up(node)
        self.assertIsNotNone(data(node, "overview")["totals"]["archive"])
        self.says(0, "s behind", "status", "--strict", "--server", node.address)
        self.cluster.produce("orders", [b"late"], partition=0)
        self.assertEqual(node.stop(signal.SIGTERM), 0)
        (cluster,) = os.listdir(f"{self.url}/clusters")

        def original():
            return {
                it: it.read_bytes()
                for it in Path(self.url, cluster).rglob("*")
                if it.is_file()
            }

        before, trial = (
            original(),
            self.restored("--time", moment, "--topics", "orders"),
        )
        self.assertEqual([content(trial, "orders", it) for it in (0, 1)], saved)
        self.assertEqual(
            list(trial.admin().list_topics(timeout=PATIENCE).topics), ["orders"]
        )
        (offset,) = trial.consumer("billing").committed(
            [TopicPartition("orders", 1)], PATIENCE
        )
        self.assertEqual(offset.offset, 8)
        catch_up(trial.nodes[0])
        self.says(0, "", "status", "--strict", "--server", trial.nodes[0].address)
        self.assertEqual(original(), before)

        new = ["restore", "--data", f"{self.cluster.home}/new", self.url]
        self.says(1, f"--cluster {cluster}", *new)
        self.says(1, "no topic typo", *new, "--cluster", cluster, "--topics", "typo")
        self.says(
            1, "ends before", *new, "--cluster", cluster, "--time", "2199-01-01T00:00Z"
        )
        self.says(0, "Nothing was written", *new, "--cluster", cluster, "--dry-run")
        self.says(
            1,
            "Choose a new directory",
            "restore",
            "--data",
            node.data,
            self.url,
            "--cluster",
            cluster,
        )
        self.assertFalse(os.path.exists(new[2]))
        self.assertEqual(
            self.restored("--cluster", cluster[:8]).values("orders")[-1], b"late"
        )

    def test_damage_is_named_in_an_archive_and_in_a_backup(self):
        self.cluster.start(1)
        (node,), backup = self.cluster.nodes, f"{self.cluster.home}/backup"
        for topic, value in ("a", b"intact"), ("a", b"victim"), ("b", b"later"):
            self.cluster.produce(topic, [value])
            catch_up(node)
        self.says(0, "", "backup", "--data", node.data, backup)
        node.stop()
        self.says(1, "data directory", "verify", node.data)
        self.says(1, "no backup and no archive", "verify", f"{backup}-typo")
        for place, cost in (
            (backup, "log a-0"),
            (self.url, "That costs records of a-0."),
        ):
            self.says(0, "Nothing is damaged", "verify", place)
            hit = next(
                it
                for it in Path(place).rglob("*")
                if it.is_file() and b"victim" in it.read_bytes()
            )
            hit.write_bytes(hit.read_bytes().replace(b"victim", b"vict1m"))
            self.says(1, cost, "verify", place)
        text = self.says(
            1, hit.name, "restore", "--data", f"{self.cluster.home}/new", self.url
        )
        self.assertEqual(os.listdir(f"{self.cluster.home}/new"), [])
        cluster = ["--cluster", hit.parent.parent.name]
        self.assertEqual(
            self.restored("--time", re.search(r"--time (\S+)", text)[1]).values("a"),
            [b"intact"],
        )
        rest = self.restored(*cluster, "--lost", "a-0")
        self.assertEqual(
            (rest.values("a"), rest.values("b")), ([b"intact"], [b"later"])
        )

    def test_a_cluster_without_its_entry_is_restored_by_its_id(self):
        self.cluster.start(1)
        (node,) = self.cluster.nodes
        self.cluster.produce("t", [b"kept"])
        catch_up(node)
        node.stop()
        (entry,) = Path(self.url, "clusters").iterdir()
        entry.unlink()
        self.says(1, "give the whole ID", "history", self.url, "--cluster", "0" * 32)
        self.assertEqual(self.restored("--cluster", entry.name).values("t"), [b"kept"])

    def return_to_a_snapshot(self, meanwhile):
        """The bucket is down while the node starts from it, and takes a record."""
        self.cluster.start(1)
        (node,) = self.cluster.nodes
        self.cluster.produce("t", [b"first"])
        catch_up(node)
        node.freeze()
        shutil.copytree(node.data, f"{node.data}.snapshot")
        node.process.send_signal(signal.SIGCONT)
        meanwhile(node)
        self.cluster.produce("t", [b"undone"])
        catch_up(node)
        node.stop()
        shutil.rmtree(node.data), os.rename(f"{node.data}.snapshot", node.data)
        os.rename(self.url, f"{self.url}.away"), Path(self.url).touch()
        Path(node.output).write_text(""), node.start(), node.wait()
        self.cluster.produce("t", [b"after"])
        os.remove(self.url), os.rename(f"{self.url}.away", self.url)
        return node

    def test_a_snapshot_of_the_same_run_archives_again(self):
        # Both histories then have as many entries, because a start writes one too.
        catch_up(self.return_to_a_snapshot(lambda _: self.cluster.produce("t", [b"undone"])))
        self.assertEqual(self.restored().values("t"), [b"first", b"after"])

    def test_a_snapshot_of_an_earlier_run_stops_and_both_pieces_of_advice_work(self):
        node = self.return_to_a_snapshot(lambda it: (it.stop(), it.start(), it.wait()))
        until("status names it", lambda: "returned to a snapshot" in " ".join(node.get("/status").split()))
        self.assertEqual(self.restored().values("t"), [b"first", b"undone"])
        self.use(f"{self.url}-new")
        node.stop(), node.start(), catch_up(node)
        self.assertEqual(self.restored().values("t"), [b"first", b"after"])

    def test_a_lost_bundle_fails_the_strict_checks_and_is_uploaded_again(self):
        self.cluster.start(1)
        (node,) = self.cluster.nodes
        self.cluster.produce("_odd", [b"victim"])
        catch_up(node)
        bundles = Path(self.url).glob("*/bundles/*")
        next(it for it in bundles if b"victim" in it.read_bytes()).unlink()
        until("the strict probe fails", lambda: not node.get("/health?strict"))
        self.says(1, "_odd-0", "status", "--strict", "--server", node.address)
        self.assertIn("stonelogd_archive_damaged 1", node.get("/metrics"))
        until("it has healed", lambda: node.get("/health?strict"))
        self.assertEqual(node.messages().count("the archive has lost objects"), 1)
        self.says(0, "New moments can be", "status", "--strict", "--server", node.address)
        self.says(1, "the newest moment needs none of them", "verify", self.url)
        self.assertEqual(self.restored().values("_odd"), [b"victim"])

    def test_a_long_name_comes_back_at_once_and_goes_by_itself(self):
        os.environ["STONELOGD_ARCHIVE_INTERVAL_MS"] = "10000"
        self.cluster.start(3)
        name, server = "_" + "long" * 15, self.cluster.nodes[2].address
        catch_up(self.cluster.nodes[0])
        self.cluster.create(name, 8)
        for partition in range(8):
            self.cluster.produce(name, [b"kept"] * 10, partition=partition)
        admin = self.cluster.admin()
        self.assertIsNone(refusal(admin.delete_topics([name])[name]))
        self.says(0, "has the 80 records", "restore-topic", name, "back", "--server", server)
        self.says(0, f"Topic {name} was deleted", "history", self.url)

    def test_nodes_that_stop_in_turn_leave_all_records_in_the_archive(self):
        os.environ["STONELOGD_ARCHIVE_INTERVAL_MS"] = "60000"
        self.cluster.start(3)
        nodes = sorted(
            self.cluster.nodes, key=lambda it: "leads stonelogd:" in it.get("/status")
        )
        values = []
        for node in nodes:
            if node is not nodes[-1]:
                values += [b"%d" % node.id] * 300
                self.assertEqual(self.cluster.produce("a", values[-300:]), [None] * 300)
            self.assertEqual(node.stop(signal.SIGTERM), 0)
        if not any("may lack its last records" in it.messages() for it in nodes[:2]):
            self.assertEqual(self.restored().values("a"), values)

    def test_the_golden_archive_restores(self):
        golden = Path(__file__).parent.parent / "golden"
        shutil.copytree(golden / "archive-1", self.url)
        os.environ["STONELOGD_OFFSETS_RETENTION_DAYS"] = "1000000"
        self.says(0, "Topic gone was deleted", "verify", self.url)
        (cluster,) = os.listdir(f"{self.url}/clusters")
        restored = self.restored()
        self.says(
            0,
            "",
            "restore-topic",
            "gone",
            "gone",
            "--cluster",
            cluster,
            "--server",
            restored.servers,
        )
        for line in (golden / "archive-1.txt").read_text().splitlines():
            topic, partition, records = ast.literal_eval(line)
            self.assertEqual(content(restored, topic, partition), records)
        self.assertEqual(topic, "gone")
        (offset,) = restored.consumer("billing").committed(
            [TopicPartition("orders", 1)], PATIENCE
        )
        self.assertEqual(offset.offset, 8)

    def test_only_an_administrator_restores_a_topic(self):
        users = f"{self.cluster.home}/users"
        for name in "root", "anna":
            run(
                STONELOGD,
                "add-user",
                name,
                "--users",
                users,
                input="secret",
                check=True,
            )
        self.cluster.start(1, "--users", users, "--admins", "root")
        self.cluster.options = {
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "PLAIN",
        }
        self.cluster.options |= {"sasl.username": "root", "sasl.password": "secret"}
        rule = AclBinding(
            "broker", "kafka-cluster", "literal", "User:anna", "*", "all", "allow"
        )
        admin, os.environ["STONELOGD_PASSWORD"] = self.cluster.admin(), "secret"
        self.assertIsNone(refusal(admin.create_acls([rule])[rule]))
        self.cluster.produce("a", [b"private"])
        command = [
            "restore-topic",
            "a",
            "b",
            "--server",
            self.cluster.servers,
            "--user",
        ]
        self.says(1, "only a user of --admins", *command, "anna")
        self.says(0, "Topic b has", *command, "root")

    def test_a_node_with_another_directory_is_named_and_leaves_no_hole(self):
        peers = ",".join(
            self.cluster.add("--archive", f"{self.url}{it}").peer for it in (1, 2, 3)
        )
        for node in self.cluster.nodes:
            node.start("--peers", peers)
        self.cluster.create("a", 3)
        for partition in range(3):
            self.cluster.produce("a", [b"kept"], partition=partition)
        until(
            "the status says it",
            lambda: "it has another archive" in node.get("/status"),
        )
        self.url += str(
            next(
                it.id
                for it in self.cluster.nodes
                if "leads stonelogd:" in it.get("/status")
            )
        )
        later = f"{time.time() + 2:.3f}"

        def newest():
            return run(STONELOGD, "history", self.url).stdout.split()[-1]

        until(
            "it has caught up",
            lambda: time.strftime("%FT%T", time.gmtime(float(later))) < newest() < "3",
        )
        restored = self.restored()
        self.assertEqual([restored.values("a", it) for it in range(3)], [[b"kept"]] * 3)


class InS3(Archiving):
    def use_s3(self):
        self.s3 = S3()
        self.addCleanup(self.s3.close)
        self.s3.wait()
        self.use("s3://bucket/some/prefix", **self.s3.environment)


class Bucket(InS3):
    def setUp(self):
        self.use_s3()
        super().setUp()

    def test_wrong_keys_get_one_line_and_no_secret_shows(self):
        os.environ["AWS_SECRET_ACCESS_KEY"] = secret = "a-wrong-secret"
        self.cluster.start(1)
        (node,) = self.cluster.nodes
        self.assertEqual(self.cluster.produce("a", [b"served"]), [None])
        until("the strict check fails", lambda: not node.get("/health?strict"))
        texts = [
            self.says(
                1, "Check the keys", "status", "--strict", "--server", node.address
            )
        ]
        texts += [
            self.says(1, "Check the keys", "history", self.url),
            str(data(node, "overview")),
            node.messages(),
        ]
        self.assertEqual(
            [" ".join(it.split()).count("Check the keys") for it in texts], [1] * 4
        )
        self.assertEqual(
            [it for it in texts if secret in it or KEYS["AWS_ACCESS_KEY_ID"] in it], []
        )
        self.assertTrue(node.get("/health"))
        os.environ.update(KEYS)
        self.says(
            1, "Check the name of the bucket", "history", "s3://bukket/some/prefix"
        )
        self.says(1, "there is no archive", "history", "s3://bucket/some")
        self.s3.fault = lambda *_: "404"
        node.stop()
        node.start()
        until(
            "the log says why",
            lambda: "NoSuchBucket. Check the name of the bucket" in node.messages(),
        )

    def test_faults_kills_and_prunings_lose_nothing(self):
        self.cluster.start(1, "--archive-days", "0.0001")
        (node,), dice, values = self.cluster.nodes, random.Random(1), []
        catch_up(node)
        # A listing has pages of 1,000 names. These objects are garbage, and come before the real ones.
        folder = (
            "bucket/some/prefix/" + re.search(r'cluster="(\w+)"', node.messages())[1]
        )
        garbage = f"{folder}/bundles/000000000000-000000000000"
        self.assertEqual(
            self.s3.curl(f"{garbage}[0000-1100]", "-X", "PUT", "--parallel").returncode,
            0,
        )
        self.says(0, "Nothing is damaged", "verify", self.url)

        def write(count, size):
            values.extend(dice.randbytes(size) for _ in range(count))
            self.assertEqual(self.cluster.produce("a", values[-count:]), [None] * count)

        self.s3.fault = lambda *_: "503"
        write(40, 500_000)
        until(
            "the status says why",
            lambda: "503 Service Unavailable, SlowDown" in node.get("/status"),
        )
        self.s3.fault = lambda method, _: dice.choice(
            ["503", "lost", "slow", "409" * (method == "PUT"), *[""] * 9]
        )
        for _ in range(4):
            write(2, 500_000)
            time.sleep(dice.random())
            node.stop()
            node.start()
            node.wait()
        self.s3.fault = lambda *_: None
        until(
            "the garbage is gone",
            lambda: write(1, 10) or self.s3.curl(f"{garbage}1100").returncode,
        )
        catch_up(node)
        node.stop()
        self.assertTrue(
            any("continuation-token" in path for _, path, _ in self.s3.requests)
        )
        self.assertLess(max(size for *_, size in self.s3.requests), 20 << 20)
        self.says(0, "Nothing is damaged", "verify", self.url)
        self.assertTrue(self.restored().values("a") == values)

    def test_a_changed_upload_is_refused_and_a_server_may_lack_checksums(self):
        self.s3.fault = lambda method, _: "needs checksums" * (method == "PUT")
        self.cluster.start(1)
        (node,) = self.cluster.nodes
        catch_up(node)
        self.s3.fault = lambda method, _: "flip" * (method == "PUT")
        self.cluster.produce("a", [b"first"])
        until("the status says why", lambda: "on their way" in " ".join(node.get("/status").split()))
        self.s3.fault = lambda method, _: "knows no checksums" * (method == "PUT")
        self.cluster.produce("a", [b"second"])
        catch_up(node)
        self.assertEqual(node.messages().count("takes no checksums"), 1)
        self.says(0, "Nothing is damaged", "verify", self.url)
        self.assertEqual(self.restored().values("a"), [b"first", b"second"])

    def send_backlog(self, megabytes, bytes_per_second):
        self.cluster.start(1)
        (node,) = self.cluster.nodes
        catch_up(node)
        self.s3.fault = lambda *_: "400"
        until("the node notices", lambda: "400 Bad Request" in node.get("/status"))
        self.cluster.produce("t", [os.urandom(100_000) for _ in range(megabytes * 10)])
        self.s3.bytes_per_second, self.s3.fault = bytes_per_second, lambda *_: None
        self.s3.requests.clear()
        with mock.patch("harness.PATIENCE", PATIENCE + megabytes * 1e6 / bytes_per_second):
            catch_up(node)
        sent = sum(size for _, _, size in self.s3.requests) / 1e6
        print(f"{sent:.1f} MB sent ... ", end="", flush=True)
        self.assertTrue(megabytes <= sent < megabytes * 1.1, sent)

    def test_a_timeout_in_the_environment_repeats_no_upload(self):
        with mock.patch.dict(os.environ, AWS_TIMEOUT="12s"):
            self.send_backlog(25, 1_300_000)

    @only_full
    def test_a_link_that_is_too_slow_for_whole_bundles_repeats_no_upload(self):
        self.send_backlog(25, 130_000)

    def test_log_repair_reaches_s3(self):
        tool, home = str(Path(STONELOGD).with_name("log-repair")), self.cluster.home
        subprocess.run(
            [tool, "import", "--format", "lines", "-", "log"],
            input=b"paid 42\n",
            cwd=home,
            check=True,
            capture_output=True,
        )
        run(tool, "backup", "log", "s3://bucket/log", cwd=home, check=True)
        run(tool, "restore", "s3://bucket/log", "copy", cwd=home, check=True)
        self.assertIn("paid 42", run(tool, "dump", "copy", cwd=home).stdout)


class Disaster(test_exactly_once.Killing, InS3, Processing):
    topic, start, feed = (
        "balances",
        test_exactly_once.Streams.start,
        test_exactly_once.Streams.feed,
    )

    def setUp(self):
        self.use_s3()
        super().setUp()

    def test_streams_goes_on_with_exact_balances_after_all_disks_are_lost(self):
        self.dice, self.balances, self.bookings = (
            random.Random(1),
            collections.Counter(),
            0,
        )
        for topic in "transfers", "balances":
            self.cluster.create(topic, 2)
        self.producer = Producer(self.cluster.config({"enable.idempotence": True}))
        self.start()
        self.progress()
        self.kill_node(0)
        safe, begun = len(self.records("balances")), time.monotonic()
        until(
            "the archive has them",
            lambda: (
                self.feed() or time.monotonic() - begun > lag(self.cluster.nodes[0])
            ),
        )
        self.kill_within_a_transaction()
        for node in self.cluster.nodes:
            node.stop()
            shutil.rmtree(node.data)

        self.cluster = self.restored()
        self.admin = self.cluster.admin()
        self.assertGreaterEqual(len(self.records("balances")), safe)
        self.producer = Producer(self.cluster.config({"enable.idempotence": True}))
        self.start()
        self.feed()
        transfers, expected = self.records("transfers"), collections.Counter()
        for payer, payee, amount in (it.value().split() for it in transfers):
            expected.update({payer: -int(amount), payee: int(amount)})
        results = self.results(2 * len(transfers))
        self.assertEqual({it.key(): int(it.value()) for it in results}, dict(expected))
        self.assertEqual(len(results), 2 * len(transfers))
