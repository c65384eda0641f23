"""Kafka Connect in distributed mode. It copies a file to a topic, and the topic to another file."""

import json
import urllib.request
from pathlib import Path

import jvm
from harness import PATIENCE, address
from processing import Processing, only_full

TOPICS = {kind: f"connect-{kind}" for kind in ("config", "offset", "status")}
TEXT = "org.apache.kafka.connect.storage.StringConverter"


class Worker(Processing):
    def start(self, more=None):
        config = {
            "bootstrap.servers": self.cluster.servers,
            "group.id": "connect",
            "listeners": f"http://{self.rest}",
            "key.converter": TEXT,
            "value.converter": TEXT,
            "offset.flush.interval.ms": 200,
            # On a very busy machine, Connect would not wait for its 30 partitions.
            "offset.storage.partitions": 3,
            "status.storage.partitions": 2,
            "plugin.discovery": "service_load",
            **(more or {}),
        }
        for kind, topic in TOPICS.items():
            config |= {f"{kind}.storage.topic": topic, f"{kind}.storage.replication.factor": -1}
        file = self.home / "worker.properties"
        file.write_text("".join(f"{key}={value}\n" for key, value in config.items()))
        flags = [*jvm.FLAGS, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
        jars = jvm.jars("connect.xml", "connect-jars") / "*"
        self.spawn("java", *flags, "-cp", jars, "org.apache.kafka.connect.cli.ConnectDistributed", file)

    def ask(self, path, body=None):
        """Puts `body`, or gets the path. Returns None after an error."""
        data, headers = body and json.dumps(body).encode(), {"Content-Type": "application/json"}
        request = urllib.request.Request(f"http://{self.rest}{path}", data, headers, method=body and "PUT")
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with direct.open(request, timeout=PATIENCE) as answer:
                return json.load(answer)
        except OSError as error:
            # While the worker starts, nothing listens, and then the path is unknown.
            self.assertNotEqual(getattr(error, "code", None), 400, error)

    def write(self, count):
        lines = [f"line {len(self.lines) + number}" for number in range(count)]
        with open(self.source, "a") as source:
            source.write("".join(f"{line}\n" for line in lines))
        self.lines += lines


@only_full
class Connect(Worker):
    def expect_all(self):
        copied = lambda: self.sink.read_text().splitlines()
        self.until("the sink has the last line", lambda: self.lines[-1] in copied())
        self.assertEqual(copied(), self.lines)

    def has_gaps(self, topic):
        partitions = [self.cluster.read(topic, partition) for partition in self.partitions(topic)]
        return any(records and len(records) <= records[-1].offset() for records in partitions)

    def test_a_file_is_copied_across_the_loss_of_a_node_and_a_restart(self):
        self.home, self.rest, self.lines = Path(self.cluster.home), address(), []
        self.source, self.sink = self.home / "source", self.home / "sink"
        self.cluster.create("lines"), self.write(100), self.sink.touch(), self.start()
        for name, config in {
            "source": {"connector.class": "FileStreamSource", "file": str(self.source), "topic": "lines"},
            "sink": {"connector.class": "FileStreamSink", "file": str(self.sink), "topics": "lines"},
        }.items():
            self.until(f"the {name} exists", lambda: self.ask(f"/connectors/{name}/config", config))
        self.expect_all()
        self.assertEqual([self.policy(topic) for topic in TOPICS.values()], ["compact"] * 3)

        self.write(100), self.kill_leader("lines"), self.write(100), self.expect_all()
        for topic in TOPICS.values():
            self.compact_soon(topic)
        self.until("the offsets are compacted", lambda: self.has_gaps(TOPICS["offset"]) or self.write(1))
        self.expect_all(), self.stop()

        # The new worker has only the topics to tell it the connectors, and the position in the file.
        self.write(100), self.start(), self.expect_all()
        tasks = lambda name: (self.ask(f"/connectors/{name}/status") or {}).get("tasks", [])
        states = lambda name: [it["state"] for it in tasks(name)]
        self.until("both tasks run", lambda: states("source") == states("sink") == ["RUNNING"])
