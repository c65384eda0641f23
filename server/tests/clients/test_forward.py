"""`stonelogd forward`, with Python programs that push. librdkafka reads what arrives."""

import importlib
import json
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import jvm
from containers import REPOSITORY
from guarded import Guarded, command
from harness import PATIENCE, STONELOGD, run, until
from processing import only_full

# It prints each job whose push has returned.
PUSHER = """
import itertools, json, os, sys, time, stonelog
queue = stonelog.Queue(sys.argv[1], shared=True)
for number in itertools.count():
    value = f"{os.getpid()}-{number}"
    queue.push(json.dumps({"key": str(number % 9) if number % 2 else None, "value": value}).encode())
    os.write(1, f"{value}\\n".encode())
    time.sleep(0.005)
"""


def origin(message):
    identity, job, millis = dict(message.headers())["stonelog-job"].decode().split(":")
    return identity, int(job), int(millis)


class Forward(Guarded):
    @classmethod
    def setUpClass(cls):
        cls.package = cls.enterClassContext(tempfile.TemporaryDirectory())
        subprocess.run([REPOSITORY / ".ci/python", "--unpack", cls.package], check=True)
        sys.path.append(cls.package)
        cls.stonelog = importlib.import_module("stonelog")

    def setUp(self):
        super().setUp()
        self.directory = f"{self.cluster.home}/queue"
        self.log = Path(self.cluster.home, "forward.log")

    def open(self):
        """With one attempt, a job would be set aside if the forwarder used any."""
        return self.enterContext(self.stonelog.Queue(self.directory, shared=True, max_attempts=1))

    def spawn(self, *words, **options):
        process = subprocess.Popen(words, **options)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def forwarder(self, *flags, **options):
        words = [STONELOGD, "forward", self.directory, "t", "--server", self.cluster.servers, *flags]
        with self.log.open("a") as log:
            return self.spawn(*words, stderr=log, **options)

    def drain(self, *flags, code=0):
        self.assertEqual(self.forwarder("--until-empty", *flags).wait(PATIENCE), code, self.logged())

    def logged(self):
        return " ".join(self.log.read_text().split())

    def check_records_and_refusals(self):
        self.cluster.create("t", **{"max.message.bytes": "2000"})
        queue = self.open()
        before = time.time() * 1000 - 1
        first = queue.push(b"\xff\n")
        after = time.time() * 1000 + 1
        self.drain()
        whole = {"key": "k", "value": None, "timestamp": int(before) - 5000}
        large = {"value": "x" * 3000}
        queue.push_batch([json.dumps(whole).encode(), b"{", json.dumps(large).encode(), b'{"value":"last"}'])
        self.drain("--json-input", code=1)

        read = self.cluster.read("t")
        pairs = [(it.key(), it.value()) for it in read]
        self.assertEqual(pairs, [(None, b"\xff\n"), (b"k", None), (None, b"last")])
        identity, job, millis = origin(read[0])
        self.assertEqual((job, origin(read[2])[0]), (first, identity))
        self.assertTrue(before <= millis <= after)
        self.assertEqual([it.timestamp()[1] for it in read[:2]], [millis, whole["timestamp"]])
        bad, too_large = queue.jobs("failed")
        self.assertIn("EOF", bad.reason)
        self.assertIn("max.message.bytes", too_large.reason)
        self.assertEqual(len(queue), 0)

    def check_compression(self):
        """The topic takes these records only while they are compressed."""
        queue, expected = self.open(), []
        self.cluster.create("t", **{"max.message.bytes": "2000"})
        for codec in "gzip", "snappy", "lz4", "zstd":
            values = [f"{codec} {number} " * 500 for number in range(50)]
            queue.push_batch([value.encode() for value in values])
            self.drain("--compression", codec)
            flags = ["--server", self.cluster.servers, "--compression", codec]
            run(STONELOGD, "produce", "t", *flags, input="\n".join(values), check=True)
            expected += 2 * values
        read = run("kcat", "-b", self.cluster.servers, "-C", "-t", "t", "-e", "-X", "check.crcs=true", check=True)
        self.assertEqual(read.stdout.splitlines(), expected)

    def test_kcat_reads_each_codec(self):
        self.cluster.start(1)
        self.check_compression()

    def start_kafka(self):
        kafka = jvm.Kafka()
        self.addCleanup(kafka.close)
        kafka.start()
        kafka.wait()
        self.cluster.add().address = kafka.address

    def test_apache_kafka_takes_each_codec(self):
        self.start_kafka()
        self.check_compression()

    def test_jobs_become_records_and_impossible_ones_are_set_aside(self):
        self.cluster.start(1)
        self.check_records_and_refusals()

    def test_it_works_with_apache_kafka(self):
        self.start_kafka()
        self.check_records_and_refusals()

    def test_apache_kafka_gets_old_jobs_and_those_that_it_will_not_decompress(self):
        self.start_kafka()
        self.cluster.create("t", **{"max.decompressed.message.bytes": "1000"})
        old = json.dumps({"value": "x" * 2000, "timestamp": 5})
        refused = run(STONELOGD, "produce", "t", "--json-input", "--server", self.cluster.servers, input=old)
        self.assertEqual(refused.returncode, 1)
        self.assertIn("would delete it early", " ".join(refused.stderr.split()))

        before = time.time() * 1000 - 1
        self.open().push(old.encode())
        self.drain("--json-input", "--compression", "zstd")
        (record,) = self.cluster.read("t")
        self.assertEqual(record.value(), b"x" * 2000)
        self.assertGreater(record.timestamp()[1], before)

    def test_it_outlasts_outages_and_logs_each_once(self):
        node, queue = self.cluster.add(), self.open()
        forwarder = self.forwarder()
        for count in 1, 2:
            queue.push(b"%d" % count)
            until("it says so", lambda it=count: self.logged().count("cannot forward") == it)
            time.sleep(5)
            node.start()
            until("it goes on", lambda it=count: self.logged().count("forwarding again") == it)
            until("the queue is empty", lambda: not list(queue.jobs()))
            self.assertEqual(self.cluster.values("t"), [b"1", b"2"][:count])
            self.assertEqual(self.logged().count("cannot forward"), count)
            node.stop()
        queue.push(b"3")
        until("it has the job", lambda: list(queue.jobs("running")))
        forwarder.terminate()
        self.assertEqual(forwarder.wait(PATIENCE), 0)
        with queue.take(PATIENCE) as job:
            self.assertEqual(job.attempts, 1)

    def test_a_missing_right_or_topic_sets_nothing_aside(self):
        self.start()
        self.open().push(b"paid")
        forwarder = self.forwarder("--until-empty", "--user=bob", env={"STONELOGD_PASSWORD": "password-of-bob"})
        until("it says why", lambda: "lacks a permission" in self.logged())
        command(self.node, "admin", "acl", "grant", "bob", "--operation=write", "--topic=t").check_returncode()
        time.sleep(2)
        self.assertIsNone(forwarder.poll())
        self.cluster.create("t")
        self.assertEqual(forwarder.wait(PATIENCE), 0)
        self.assertEqual(self.cluster.values("t"), [b"paid"])

    def test_wrong_calls_and_a_second_forwarder_are_refused(self):
        def refused(why, *words):
            ended = run(STONELOGD, "forward", *words, "--server", self.cluster.servers)
            self.assertEqual(ended.returncode, 1)
            self.assertIn(why, " ".join(ended.stderr.split()))

        self.cluster.start(1)
        refused("The directory comes first", "t", self.directory)
        refused("there is no queue", self.directory, "t")
        self.assertFalse(Path(self.directory).exists())
        self.stonelog.Queue(self.directory).close()
        refused("never been shared", self.directory, "t")
        queue = self.open()
        queue.push(b"1")
        self.forwarder()
        until("the first one runs", lambda: not list(queue.jobs()))
        refused("forwarder", self.directory, "t")
        queue.close()
        self.open().push(b"2")
        until("it goes on", lambda: self.cluster.values("t") == [b"1", b"2"])
        refused("forwarder", self.directory, "t")

    def test_sigterm_repeats_no_job(self):
        self.cluster.start(1)
        queue, jobs = self.open(), [b"%d" % number for number in range(40_000)]
        queue.push_batch(jobs)
        forwarder = self.forwarder()
        until("it has begun", lambda: len(queue) < len(jobs))
        forwarder.terminate()
        self.assertEqual(forwarder.wait(PATIENCE), 0)
        self.drain()
        self.assertEqual(self.cluster.values("t"), jobs)

    @only_full
    def test_it_goes_on_without_each_node(self):
        self.cluster.start(3)
        self.cluster.create("t")
        queue, jobs = self.open(), [b"first", b"second", b"third"]
        self.forwarder()
        for node, job in zip(self.cluster.nodes, jobs, strict=True):
            node.fail()
            queue.push(job)
            until("the queue is empty", lambda: not list(queue.jobs()))
            node.recover(), node.wait()
        self.assertEqual(self.cluster.values("t"), jobs)

    def test_chaos_loses_no_job_and_keeps_the_order(self):
        self.cluster.start(3)
        self.cluster.create("t", 3)
        self.open().close()
        confirmed = Path(self.cluster.home, "pushed")
        options = {"stdout": self.enterContext(confirmed.open("a")), "env": {"PYTHONPATH": self.package}}
        starts = [lambda: self.spawn(sys.executable, "-c", PUSHER, self.directory, **options)]
        starts += [lambda: self.forwarder("--json-input")]
        starts += [lambda it=node: it.start() or it.process for node in self.cluster.nodes]
        running = [starts[0](), starts[1](), *(node.process for node in self.cluster.nodes)]
        until("the pusher runs", confirmed.read_text)
        end = time.monotonic() + int(os.environ.get("CHAOS_SECONDS", "1"))
        while time.monotonic() < end:
            self.kill_and_freeze_each(running, starts)
        running[0].kill()
        queue = self.open()
        until("the queue is empty", lambda: not list(queue.jobs()))

        values = {}
        for partition in range(3):
            jobs = {origin(it): it.value().decode() for it in self.cluster.read("t", partition)}
            self.assertEqual(list(jobs), sorted(jobs))
            self.assertFalse(jobs.keys() & values.keys())
            values |= jobs
        self.assertEqual(len(set(values.values())), len(values), "a repeated job has another header")
        self.assertEqual(set(confirmed.read_text().split()) - set(values.values()), set())

    def kill_and_freeze_each(self, running, starts):
        faults = [(index, how) for index in range(len(running)) for how in (signal.SIGKILL, signal.SIGSTOP)]
        random.shuffle(faults)
        for index, how in faults:
            self.assertIsNone(running[index].poll(), self.logged())
            running[index].send_signal(how)
            time.sleep(random.uniform(0, 2))
            if how == signal.SIGKILL:
                running[index].wait()
                running[index] = starts[index]()
            running[index].send_signal(signal.SIGCONT)
            time.sleep(random.uniform(0, 2))
