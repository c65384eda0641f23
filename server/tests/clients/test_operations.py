"""What an operator does: TLS and users, more and fewer nodes, backups, and a full disk."""

import os
import shutil
import signal
import subprocess
import threading

import kafka
from confluent_kafka import KafkaException, Producer, TopicPartition

from harness import PATIENCE, STONELOGD, Case, refusal, run, until
from processing import only_full

TOOL = os.path.join(os.path.dirname(STONELOGD), "stonelog-cluster")


class Security(Case):
    def start(self, count, *flags):
        self.authority = self.certificate("authority")
        own = self.certificate("node", self.authority)
        flags += ("--tls-cert", f"{own}.pem", "--tls-key", f"{own}.key", "--peer-ca", f"{self.authority}.pem")
        peers = ",".join(self.cluster.add(*flags, "--log-level", "debug").peer for _ in range(count))
        for node in self.cluster.nodes:
            node.flags += ["--peers", peers]
            node.start()
        until(
            "the nodes are ready", lambda: all("is ready" in node.messages() for node in self.cluster.nodes)
        )
        self.cluster.options = {"ssl.ca.location": f"{self.authority}.pem"}

    def assert_refused(self, options):
        with self.assertRaises(KafkaException):
            Producer(self.cluster.config(options)).list_topics(timeout=2)

    def test_tls_with_passwords(self):
        users, password = f"{self.cluster.home}/users", "open sesame"
        for each in ["old", password]:
            run(STONELOGD, "add-user", "anna", "--users", users, input=each + "\n", check=True)
        self.start(3, "--users", users)
        self.cluster.options |= {
            "security.protocol": "sasl_ssl",
            "sasl.username": "anna",
            "sasl.password": password,
        }
        for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]:
            self.cluster.options["sasl.mechanism"] = mechanism
            self.assertEqual(self.cluster.produce("secret", [b"a"]), [None])
            options = [f"-X{name}={value}" for name, value in self.cluster.options.items()]
            self.assertEqual(
                run("kcat", "-b", self.cluster.servers, *options, "-Ct", "secret", "-c1").stdout, "a\n"
            )
            self.assert_refused({"sasl.password": "old"})
        self.assert_refused({"security.protocol": "ssl"})
        producer = kafka.KafkaProducer(
            bootstrap_servers=self.cluster.servers.split(","),
            security_protocol="SASL_SSL",
            ssl_cafile=f"{self.authority}.pem",
            sasl_mechanism="SCRAM-SHA-512",
            sasl_plain_username="anna",
            sasl_plain_password=password,
        )
        self.assertEqual(producer.send("secret", b"b").get(PATIENCE).offset, 3)
        producer.close()
        flags = ["--server", self.cluster.nodes[0].address, "--ca", f"{self.authority}.pem", "--user", "anna"]
        status = run(STONELOGD, "status", *flags, env={"STONELOGD_PASSWORD": password})
        self.assertIn("leads secret-0: offsets 0..4", status.stdout, status.stderr)
        self.assertFalse([node for node in self.cluster.nodes if "sesame" in node.messages()])

    def test_tls_with_client_certificates(self):
        clients, strangers = self.certificate("clients"), self.certificate("strangers")
        self.start(1, "--client-ca", f"{clients}.pem")
        self.cluster.options["security.protocol"] = "ssl"
        holding = lambda it: {"ssl.certificate.location": f"{it}.pem", "ssl.key.location": f"{it}.key"}
        self.assertEqual(
            self.cluster.produce("secret", [b"a"], holding(self.certificate("anna", clients))), [None]
        )
        self.assert_refused(holding(self.certificate("eve", strangers)))
        self.assert_refused({})


class Members(Case):
    def status(self, node):
        return run(STONELOGD, "status", "--server", node.address)

    def until_whole(self, node, count):
        def is_whole():
            status = self.status(node)
            lines = [line for line in status.stdout.splitlines() if "leads" in line]
            is_led = len(lines) == 2 and all(line.count("node") == count - 1 for line in lines)
            return (
                status.returncode == 0
                and is_led
                and not any(it in status.stdout for it in ["joining", "heal"])
            )

        until(f"{count} nodes are whole", is_whole)

    @only_full
    def test_one_node_grows_to_three_and_members_come_and_go_under_load(self):
        self.cluster.start(1)
        first, errors, done = self.cluster.nodes[0], [], threading.Event()
        self.cluster.create("orders")
        producer = Producer(self.cluster.config({"enable.idempotence": True}))

        def load():
            for number in range(10**9):
                producer.produce("orders", b"%d" % number, on_delivery=lambda error, _: errors.append(error))
                producer.poll(0)
                if done.wait(0.005):
                    return

        loading = threading.Thread(target=load)
        loading.start()
        try:
            second, third = (self.cluster.add("--peers", first.peer) for _ in range(2))
            second.start(), third.start()
            self.until_whole(first, 3)
            until("the producer knows all nodes", lambda: len(producer.list_topics().brokers) == 3)

            third.stop()
            shutil.rmtree(third.data)
            self.assertIn("1 of 3 nodes did not answer", self.status(first).stderr)
            third.start()
            self.assertEqual(third.process.wait(PATIENCE), 1)
            self.assertIn("stonelogd replace", third.messages())
            third.start("replace")
            third.wait()
            self.until_whole(first, 3)

            until(
                "node 1 is removed",
                lambda: run(STONELOGD, "remove", "1", "--server", second.address).returncode == 0,
            )
            self.assertEqual(first.stop(signal.SIGTERM), 0)
            self.until_whole(second, 2)
        finally:
            done.set()
            loading.join()
        self.assertEqual((producer.flush(PATIENCE), set(errors)), (0, {None}))
        self.assertEqual(self.cluster.values("orders"), [b"%d" % number for number in range(len(errors))])
        admin = self.cluster.admin()
        until("clients forget node 1", lambda: set(admin.list_topics().brokers) == {2, 3})


class Disks(Case):
    def commit(self, topic, offset):
        consumer = self.cluster.consumer("billing")
        consumer.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)
        self.assertEqual(consumer.committed([TopicPartition(topic, 0)], PATIENCE)[0].offset, offset)
        consumer.close()

    def test_a_backup_of_a_running_node_has_records_and_offsets(self):
        self.cluster.start(1)
        node, backup = self.cluster.nodes[0], f"{self.cluster.home}/backup"
        self.cluster.produce("orders", [b"paid 42"], key=b"k", headers=[("a", b"1")], timestamp=7)
        self.commit("orders", 1)
        self.assertRegex(
            run(TOOL, "dump", node.data, "orders-0").stdout, r"^0 \w+ paid 42\ttime=7\tkey=k\theader=a=1\n$"
        )
        run(TOOL, "backup", node.data, backup, check=True)
        node.stop()
        shutil.rmtree(node.data)
        run(TOOL, "restore", backup, node.data, check=True)
        run(TOOL, "start-alone", node.data, check=True)
        node.start()
        node.wait()
        self.assertEqual(self.cluster.values("orders"), [b"paid 42"])
        self.assertIn('group "billing": 0 members, 0 records behind', node.get("/status"))
        self.cluster.produce("orders", [b"paid 43"])
        self.assertIn('group "billing": 0 members, 1 records behind', node.get("/status"))

    def fill_the_disks(self, count):
        for number in range(1, count + 1):
            os.mkdir(data := f"{self.cluster.home}/n{number}")
            if run("mount", "-t", "tmpfs", "-o", "size=96m", "none", data).returncode != 0:
                self.assertIn("mounts", os.environ.get("STONELOG_MAY_SKIP", "mounts"), "run as root")
                self.skipTest("mounting a small disk needs root")
            self.addCleanup(subprocess.run, ["umount", "--lazy", data])
        self.cluster.start(count, "--segment-bytes", str(4 << 20))
        self.cluster.create("big"), self.cluster.create("small")
        value, written = os.urandom(500_000), 0
        once = {"enable.idempotence": False, "retries": 0}
        while (error := self.cluster.produce("big", [value], once)[0]) != "KAFKA_STORAGE_ERROR":
            written += error is None
            self.assertLess(written, 200)
        self.assertGreaterEqual(len(self.cluster.values("big")), written)
        for offset in range(5):
            self.commit("big", offset)
        admin = self.cluster.admin()
        until(
            "the topic is deleted",
            lambda: refusal(admin.delete_topics(["big"])["big"]) in (None, "UNKNOWN_TOPIC_OR_PART"),
        )
        self.assertEqual(self.cluster.produce("small", [value]), [None])

    def test_one_full_disk_stops_only_producers(self):
        self.fill_the_disks(1)

    def test_three_full_disks_stop_only_producers(self):
        self.fill_the_disks(3)
