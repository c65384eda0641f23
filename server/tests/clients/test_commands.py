"""`stonelogd topic`, `group`, `acl`, `produce` and `consume`. librdkafka checks what they do.

`produce` and `consume` must pass each line exactly once while nodes are killed.
"""

import json
import os
import pty
import re
import signal
import subprocess
import time

from confluent_kafka import KafkaException, Producer, TopicPartition

from containers import REPOSITORY
from guarded import Guarded, command
from harness import PATIENCE, STONELOGD, Case, address, run, spoil, until
from journals import also_without_journal

HOSTILE = "a\x1b[2J\x9b\n"


class Commanding(Case):
    def words(self, line, *more):
        return [STONELOGD, *line.split(), *more, "--server", self.cluster.nodes[-1].address]

    def attempt(self, line, *more, input=b""):
        return subprocess.run(self.words(line, *more), input=input, capture_output=True, timeout=PATIENCE)

    def ok(self, line, *more, **options):
        ended = self.attempt(line, *more, **options)
        self.assertEqual(ended.returncode, 0, ended.stderr)
        return ended.stdout

    def json(self, line, *more, **options):
        fields = json.loads(self.ok(line, *more, "--json", **options))
        self.assertIsNone(fields.pop("error"))
        return fields

    def refused(self, line, why, **options):
        ended = self.attempt(line, **options)
        self.assertNotEqual(ended.returncode, 0)
        self.assertIn(why, " ".join(ended.stderr.decode().split()))
        self.assertLessEqual(max(map(len, ended.stderr.splitlines())), 100)
        return ended.stdout.decode()

    def on_terminal(self, line, *more):
        screen, terminal = pty.openpty()
        subprocess.run(self.words(line, *more), stdout=terminal, check=True, timeout=PATIENCE)
        text = os.read(screen, 4096).decode()
        os.close(screen), os.close(terminal)
        return text

    def fill(self, topic, partitions):
        """Each partition gets the values 0 to 4, at the seconds 100 to 104."""
        self.cluster.create(topic, partitions)
        producer = Producer(self.cluster.config({"enable.idempotence": True}))
        for partition in range(partitions):
            for number in range(5):
                producer.produce(topic, str(number), partition=partition, timestamp=(100 + number) * 1000)
        self.assertEqual(producer.flush(PATIENCE), 0)


class Topics(Commanding):
    def offsets(self, topic):
        return [(it["first_offset"], it["next_offset"]) for it in self.json(f"topic describe {topic}")["partitions"]]

    def test_a_topic_is_created_grown_and_configured(self):
        self.cluster.start(3)
        self.assertEqual(self.json("topic create t --partitions 2 retention.ms=5000000"), {"created": True})
        self.refused("topic create t", "already exists")
        self.assertEqual(self.json("topic create t --if-not-exists"), {"created": False})
        self.refused("topic create u retention=5", 'no topic config "retention"')
        self.refused("topic create retention.ms=5 u", "write a config as NAME=VALUE")
        self.refused("topic add-partitions t --total 1", "the number of partitions must be above")
        for _ in range(2):
            self.ok("topic add-partitions t --total 3")
        self.assertEqual(self.json("topic list"), {"topics": [{"name": "t", "partitions": 3, "replicas": 3}]})

        self.ok("topic set-config t retention.ms=6000000 max.message.bytes=5000")
        self.assertIn("6000000  1000", self.refused("topic set-config t retention.ms=1000", "add --yes"))
        self.refused("topic set-config t retention.ms=soon", "whole number")
        self.ok("topic set-config t --unset max.message.bytes retention.bytes=70000000 --yes")
        own = {it["config"]: it["value"] for it in self.json("topic describe t")["configs"] if it["source"] == "topic"}
        self.assertEqual(own, {"retention.ms": "6000000", "retention.bytes": "70000000"})
        for line in "topic describe u", "topic trim u --offset end", "topic delete t u --yes", "consume u":
            self.refused(line, '"u": it does not exist')
        self.assertEqual(list(self.cluster.admin().list_topics().topics), ["t"])

    def test_trim_and_delete_show_what_they_remove_and_ask(self):
        self.cluster.start(3)
        self.fill("t", 2)
        self.refused("topic trim t --yes", "--offset or --time")
        self.refused("topic trim t --offset 2 --yes", "Name one with --partition")
        self.refused("topic trim t --offset 6 --partition 1 --yes", "from 0 to 5, not 6")
        self.refused("topic trim t --offset 1 --partition 2 --yes", "no partition 2")
        self.assertRegex(self.refused("topic trim t --offset 2 --partition 1", "add --yes"), r"\n1 +0 +1 +3\n")
        self.assertIn('"t": 2 partitions, up to 10 records', self.refused("topic delete t", "add --yes", input=b"y\n"))
        self.assertEqual(self.offsets("t"), [(0, 5), (0, 5)])

        self.ok("topic trim t --offset 3 --partition 1 --yes")
        self.assertEqual(self.json("topic trim t --time 1970-01-01T00:01:42Z --yes")["trimmed"], [0])
        self.assertEqual([self.cluster.values("t", it) for it in (0, 1)], [[b"2", b"3", b"4"], [b"3", b"4"]])
        self.ok("topic set-config t cleanup.policy=compact --yes")
        self.refused("topic trim t --offset end --yes", "a compacted topic")
        self.assertEqual(self.json("topic delete t --yes"), {"deleted": ["t"], "planned": []})
        self.assertEqual(self.json("topic list"), {"topics": []})

    def test_a_failure_has_json_too_and_says_what_to_do(self):
        self.cluster.add()
        failed = self.attempt("topic list --json")
        self.assertEqual(failed.returncode, 1)
        self.assertIn("Start it, or set --server", json.loads(failed.stdout)["error"])

    def test_any_of_several_servers_will_do(self):
        self.cluster.start(1)
        for line in "topic list", "status":
            ended = run(STONELOGD, *line.split(), "--server", f"{address()},{self.cluster.servers}")
            self.assertEqual(ended.returncode, 0, ended.stderr)

    def test_completions_know_the_commands(self):
        script = run(STONELOGD, "completions", "bash", check=True).stdout
        script += "COMP_WORDS=(stonelogd topic tr); COMP_CWORD=2; _stonelogd stonelogd tr topic; echo ${COMPREPLY[*]}"
        self.assertEqual(run("bash", input=script).stdout, "trim\n")


class Groups(Commanding):
    def test_groups_of_both_protocols_are_described_and_reset(self):
        self.cluster.start(3)
        self.fill("t", 2)
        for protocol in "classic", "consumer":
            options = {"group.protocol": protocol, "client.id": HOSTILE, "enable.auto.commit": False}
            member = self.cluster.consumer(protocol, options)
            member.subscribe(["t"])
            until("it has joined", lambda it=member: it.poll(0.1) and it.assignment())
            member.commit(offsets=[TopicPartition("t", 0, 1)], asynchronous=False)
            group = self.json(f"group describe {protocol}")
            self.assertEqual((group["state"], group["protocol"], group["lag"]), ("Stable", protocol, 9))
            rows = [(it["offset"], it["next_offset"], it["lag"], it["client"]) for it in group["partitions"]]
            self.assertEqual(rows, [(1, 5, 4, HOSTILE), (None, 5, 5, HOSTILE)])
            self.assertIn(r"a\u{1b}[2J\u{9b}\n", self.on_terminal(f"group describe {protocol}"))
            self.refused(f"group reset {protocol} --offset start --yes", "has members")
            member.close()

            def offsets(group=protocol):
                wanted = [TopicPartition("t", it) for it in (0, 1)]
                return [it.offset for it in self.cluster.consumer(group).committed(wanted, PATIENCE)]

            self.assertRegex(self.refused(f"group reset {protocol} --offset end", "add --yes"), r"\nt +0 +1 +5 +0\n")
            self.assertEqual(offsets()[0], 1)
            self.ok(f"group reset {protocol} --time 1970-01-01T00:01:43Z --yes")
            self.assertEqual(offsets(), [3, 3])
            self.ok(f"group reset {protocol} --time now --yes")
            self.ok(f"group reset {protocol} --topic t --partition 1 --offset 2 --yes")
            self.assertEqual(offsets(), [5, 2])

        self.refused("group describe t", "there is no group")
        self.refused("group reset t --topic classic --offset start --yes", '"classic": it does not exist')
        self.assertIn(b"creates the group", self.ok("group reset new --topic t --offset end --yes"))
        groups = [{"name": name, "state": "Empty"} for name in ("classic", "consumer", "new")]
        self.assertEqual(self.json("group list"), {"groups": groups})

    def test_trimmed_records_are_no_lag(self):
        self.cluster.start(1)
        self.fill("t", 1)
        self.ok("group reset g --topic t --offset start --yes")
        for offset, lag in (1, 4), ("end", 0):
            self.ok(f"topic trim t --offset {offset} --yes")
            self.assertEqual(self.json("group describe g")["lag"], lag)
            gauge = re.compile(rf"\nstonelogd_group_lag_records\S* {lag}\n")
            until("the gauge agrees", lambda it=gauge: it.search(self.cluster.nodes[0].get("/metrics")))


class Transactions(Commanding):
    def test_an_open_transaction_is_noted_listed_and_aborted(self):
        self.cluster.start(3)
        self.cluster.create("t")
        self.assertEqual(self.json("transaction list"), {"transactions": []})
        producer = Producer(self.cluster.config({"transactional.id": "x", "transaction.timeout.ms": 600_000}))
        producer.init_transactions(PATIENCE)
        self.refused("transaction abort x --yes", "has no open transaction")
        self.refused("transaction abort y --yes", '"y"')
        producer.begin_transaction()
        producer.produce("t", "open")
        producer.flush(PATIENCE)
        self.ok("produce t", input=b"later")
        self.refused("transaction abort x", "add --yes")
        self.assertIn(b"an open transaction holds back", self.attempt("consume t").stderr)
        (listed,) = self.json("transaction list")["transactions"]
        self.assertEqual((listed["id"], listed["state"], listed["topics"]), ("x", "Ongoing", ["t"]))
        self.assertEqual(self.json("transaction abort x --yes"), {"is_changed": True})
        ended = self.attempt("consume t")
        self.assertEqual((ended.stdout, ended.stderr), (b"later\n", b""))
        self.assertRaises(KafkaException, producer.commit_transaction, PATIENCE)


class Records(Commanding):
    def test_lines_that_are_sent_back_keep_their_partitions(self):
        self.cluster.start(1)
        self.cluster.create("t", 4)
        for key in range(20):
            self.cluster.produce("t", ["v"], key=f"k{key}")
        lines = self.ok("consume t --json").replace(b'"v"', b"null")
        self.assertEqual(self.attempt("produce t --json-input", input=lines).stderr, b"")
        last = {(number, it.key()): it.value() for number in range(4) for it in self.cluster.read("t", number)}
        self.assertEqual(list(last.values()), [None] * 20)
        self.refused("produce t --json-input", "no partition 4", input=b'{"value":"","partition":4}')

    def test_a_refused_line_is_named_with_all_that_is_stored(self):
        self.cluster.start(1)
        lines = b"".join(b"%d:%s\n" % (line, b"x" * (9000 if line == 501 else 1)) for line in range(1, 1002))
        for partitions in 1, 4:
            self.cluster.create(f"t{partitions}", partitions, **{"max.message.bytes": "8000"})
            told = json.loads(self.attempt(f"produce t{partitions} --key-separator : --json", input=lines).stdout)
            self.assertEqual((told["failed_line"], told["uncertain_lines"]), (501, []))
            later = [line for first, last in told["later_lines"] for line in range(first, last + 1)]
            stored = [int(it.key()) for number in range(partitions) for it in self.cluster.read(f"t{partitions}", number)]
            self.assertEqual((sorted(stored), len(stored)), ([*range(1, 501), *later], told["records"]))
            self.assertEqual(bool(later), partitions > 1)

    def test_keys_go_where_other_clients_send_them(self):
        self.cluster.start(1)
        keys = ["k" * length + str(length) for length in range(24)]
        for topic in "ours", "theirs":
            self.cluster.create(topic, 7)
        lines = "".join(f"{key}=a=b\r\n" for key in keys).encode("utf-8-sig")
        self.assertEqual(self.json("produce ours --key-separator = --header h=1", input=lines), {"records": 24})
        for key in keys:
            self.cluster.produce("theirs", ["a=b"], {"partitioner": "murmur2"}, key=key, headers={"h": "1"})
        for partition in range(7):
            ours, theirs = (self.cluster.read(topic, partition) for topic in ("ours", "theirs"))
            self.assertEqual(*([(it.key(), it.value(), it.headers()) for it in read] for read in (ours, theirs)))

    def test_json_copies_each_byte_and_a_terminal_gets_text(self):
        self.cluster.start(1)
        values = [HOSTILE.encode(), b"\xff\0", b"", None]
        for codec in "none", "gzip", "snappy", "lz4", "zstd":
            options = {"compression.type": codec, "linger.ms": 50}
            self.cluster.produce("t", values, options, key=codec * 50, headers=[("h", None), ("h", b"x")])
        self.ok("produce copy --json-input", input=self.ok("consume t --json"))
        parts = [[(it.key(), it.value(), it.headers(), it.timestamp()) for it in self.cluster.read(name)] for name in ("t", "copy")]
        self.assertEqual(*parts)
        self.assertEqual(len(parts[0]), 20)
        self.assertEqual(self.ok("consume t --offset 1 --count 2"), b"\xff\0\n\n")
        self.refused("consume t", "--json")
        self.assertEqual(self.on_terminal("consume t --offset 3 --count 1"), "(null)\r\n")
        self.assertEqual(self.on_terminal("consume t --count 2"), "a\\u{1b}[2J\\u{9b}\\n\r\n\\xff\\u{0}\r\n")
        details = self.ok("consume t --offset 3 --count 1 --details").decode()
        self.assertRegex(details, r"^0:3  \S+Z  key=none\w+  header:h=\(null\)  header:h=x  value=\(null\)\n$")

    def test_bad_input_names_its_line_and_keeps_those_before(self):
        self.cluster.start(1)
        self.cluster.create("t", **{"max.message.bytes": "300"})
        many = b"".join(b"k:%d\n" % number for number in range(500))
        self.refused("produce t --key-separator :", "line 503: it lacks", input=many + b"\n  \noops\nk:late\n")
        self.refused("produce t --json-input", "line 1: missing field `value`", input=b'{"key": "a"}\n')
        self.refused("produce t", "max.message.bytes", input=b"x" * 400)
        self.refused("produce t", "at most", input=b"x" * (16 << 20))
        self.refused("produce t", "UTF-16", input="paid".encode("utf-16"))
        self.assertEqual(self.ok("consume t --key-separator :"), many)

    def test_consume_starts_anywhere_follows_and_hides_what_is_not_committed(self):
        self.cluster.start(1)
        self.fill("t", 1)
        self.assertEqual(self.ok("consume t --time 1970-01-01T00:01:43Z"), b"3\n4\n")
        self.assertEqual(self.ok("consume t --offset end"), b"")
        self.assertEqual([self.ok(f"consume t --last {it}") for it in (2, 9)], [b"3\n4\n", b"0\n1\n2\n3\n4\n"])
        follower = subprocess.Popen(self.words("consume t --offset 4 --follow --count 4"), stdout=subprocess.PIPE)
        self.addCleanup(follower.kill)
        self.assertEqual(follower.stdout.readline(), b"4\n")
        producer = Producer(self.cluster.config({"transactional.id": "x"}))
        producer.init_transactions(PATIENCE)
        for value, end in [("kept", "commit"), ("aborted", "abort"), ("too", "commit"), ("open", None)]:
            producer.begin_transaction()
            producer.produce("t", value)
            producer.flush(PATIENCE)
            if end:
                getattr(producer, f"{end}_transaction")(PATIENCE)
        self.assertEqual(self.ok("consume t --offset 5"), b"kept\ntoo\n")
        self.ok("topic add-partitions t --total 2")
        self.ok("produce t --partition 1", input=b"new")
        self.assertEqual(sorted(follower.stdout.read().split()), [b"kept", b"new", b"too"])

    @also_without_journal
    def test_consume_stops_at_damage(self):
        self.cluster.start(1)
        for value in b"first", b"spoilt", b"last":
            self.ok("produce t", input=value)
        (node,) = self.cluster.nodes
        node.stop(15)
        spoil(node, "t-0", b"spoilt")
        node.start(), node.wait()
        self.assertIn(self.refused("consume t", "stonelogd status"), ["", "first\n"])

    def test_each_line_is_stored_once_and_read_once_while_nodes_are_killed(self):
        def kill(node, write, has_all):
            node.fail()
            write()
            until("both go on without that node", has_all)
            node.recover(), node.wait()

        self.write_and_read_through(kill)

    def test_each_line_is_stored_once_and_read_once_while_nodes_are_frozen(self):
        def freeze(node, write, has_all):
            node.process.send_signal(signal.SIGSTOP)
            write()
            until("both go on without that node", has_all)
            node.process.send_signal(signal.SIGCONT)
            node.wait()

        self.write_and_read_through(freeze)

    def write_and_read_through(self, fault):
        self.cluster.start(3)
        self.cluster.create("t", 3)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        source = subprocess.Popen(["seq", "-f", "%.0f:v", "99999999"], stdout=subprocess.PIPE)
        writer = subprocess.Popen(self.words("produce t --key-separator : --json"), **pipes)
        with open(f"{self.cluster.home}/read", "wb") as output:
            reader = subprocess.Popen(self.words("consume t --follow --key-separator :"), stdout=output)
        for process in source, writer, reader:
            self.addCleanup(process.kill)
        written = []

        def write():
            for _ in range(20):
                written.extend(source.stdout.readline() for _ in range(50))
                writer.stdin.writelines(written[-50:])
                writer.stdin.flush()
                time.sleep(0.01)

        def read():
            assert reader.poll() is None and writer.poll() in (None, 0)
            with open(output.name, "rb") as lines:
                return sorted(lines)

        write()
        until("both have started", read)
        for node in self.cluster.nodes:
            write()
            fault(node, write, lambda: len(read()) >= len(written))
        self.assertEqual(json.loads(writer.communicate(timeout=PATIENCE)[0]), {"error": None, "records": len(written)})
        until("the reader has all", lambda: len(read()) >= len(written))
        self.assertEqual(read(), sorted(written))
        self.assertEqual(sum(len(self.cluster.read("t", it)) for it in range(3)), len(written))


class Permissions(Guarded):
    def admin(self, line, code=0):
        ended = command(self.node, "admin", *line.split())
        self.assertEqual(ended.returncode, code, ended.stderr)
        return ended.stdout + ended.stderr

    def rules(self, user=""):
        listed = json.loads(self.admin(f"acl list {user} --json"))["acls"]
        return {" ".join(it[name] for name in ("permission", "operation", "name", "pattern")) for it in listed}

    def bob(self, line):
        variables = {"STONELOGD_SERVER": self.node.address, "STONELOGD_USER": "bob"}
        ended = run(STONELOGD, *line.split(), input="paid\n", env=variables | {"STONELOGD_PASSWORD": "password-of-bob"})
        return ended.stdout + ended.stderr

    def test_grants_and_revocations_take_effect_and_are_logged(self):
        self.start()
        self.assertIn("lacks a permission", self.bob("produce orders"))
        self.admin("acl grant bob --producer --topic orders")
        self.assertEqual(self.bob("produce orders"), 'Stored 1 record.\nstonelogd: created the topic "orders", with 1 partition\n')
        self.assertIn("DescribeConfigs", self.bob("topic describe orders"))
        for line in "consume orders", "topic delete orders --yes", "acl grant bob --operation all --cluster":
            self.assertIn("lacks", self.bob(line))
        self.admin("acl grant User:bob --consumer --topic ord --group g --prefix")
        self.assertEqual(self.bob("consume orders"), "paid\n")
        self.assertIn("Set 1 offset", self.bob("group reset g1 --topic orders --offset end --yes"))
        self.admin("acl grant eve --deny --operation describe-configs --topic *")
        self.assertEqual(self.rules("eve"), {"Deny DescribeConfigs * Literal"})

        for flags, why in [
            ("--producer --topic ord*", "is no pattern"),
            ("--operation write --group g", "Write means nothing"),
            ("--deny --operation write --topic pay,wages", "no topic can be called"),
            ("--topic t", "no flag names a right"),
            ("--operation read", "name a --topic"),
            ("--operation read --topic t --host here", "IP address"),
        ]:
            self.assertIn(why, self.admin(f"acl grant bob {flags}", 1))
        self.assertIn("no such rule", self.admin("acl revoke bob --producer --topic other --yes", 1))
        self.admin("acl revoke bob --all --topic orders --yes", 2)
        self.assertIn("This removes 3 rules", self.admin("acl revoke bob --producer --topic orders", 1))
        self.assertEqual(len(self.rules("bob")), 6)
        self.admin("acl revoke bob --producer --topic orders --yes")
        self.assertEqual(self.rules("bob"), {f"Allow {it} Prefixed" for it in ("Read ord", "Describe ord", "Read g")})
        self.assertIn("lacks a permission", self.bob("produce orders"))
        self.admin("acl revoke bob --all --yes")
        self.assertEqual(self.rules(), self.rules("eve"))
        self.admin("topic delete orders --yes")
        for event in "an ACL is", "a topic is deleted":
            self.assertRegex(self.node.messages(), f'{event}.* user="User:admin"')

    def test_the_blocks_of_the_manual_work(self):
        self.start()
        blocks = re.findall(r"(?s)```sh\n(.*?)```", (REPOSITORY / "docs/server/COMMANDS.md").read_text())
        variables = {"PATH": f"{os.path.dirname(STONELOGD)}:{os.environ['PATH']}", "STONELOGD_USER": "admin"}
        variables |= {"STONELOGD_SERVER": self.node.address, "STONELOGD_PASSWORD": "password-of-admin"}
        keyboard, terminal = pty.openpty()
        os.write(keyboard, b"y\n" * 10)
        ended = run("bash", "-eo", "pipefail", "-c", "".join(blocks), env=variables, stdin=terminal)
        os.close(keyboard), os.close(terminal)
        self.assertEqual(ended.returncode, 0, ended.stderr)
        self.assertEqual(self.rules(), {"Allow Describe kafka-cluster Literal"})
        self.assertEqual(sum(len(self.cluster.read("orders-copy", it)) for it in range(6)), 3)
