"""The files in deploy/: their usual validators, and real nodes with their commands and variables.

The validators are dockerfile-utils, `docker-compose config`, kubernetes-validate and promtool. As
root, the commands also run in namespaces, with names that resolve late, new addresses, and a lost
volume. `.ci/deep containers` runs the files in podman and Kubernetes.
"""

import json
import os
import re
import shutil
import unittest

import kubernetes_validate
import yaml

from containers import DEPLOY, REPOSITORY, Container, Network, instructions
from harness import PATIENCE, STONELOGD, Case, run, until

OBJECTS = {it["kind"]: it for it in yaml.safe_load_all((DEPLOY / "kubernetes.yaml").read_text())}
SET = OBJECTS["StatefulSet"]["spec"]
POD = SET["template"]["spec"]
(CONTAINER,) = POD["containers"]
DOMAIN = f".{SET['serviceName']}.default.svc"
MANUAL = (REPOSITORY / "docs/server/DEPLOY.md").read_text()


def variables_of(pod):
    fields, variables = {"metadata.name": pod, "metadata.namespace": "default"}, {}
    for entry in CONTAINER["env"]:
        value = entry.get("value") or fields[entry["valueFrom"]["fieldRef"]["fieldPath"]]
        variables[entry["name"]] = re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], value)
    return variables


class Files(unittest.TestCase):
    def test_the_dockerfile_is_valid_and_not_for_root(self):
        linted = run(f"{os.environ['NODE_PATH']}/.bin/dockerfile-utils", "lint", DEPLOY / "Dockerfile")
        self.assertEqual((linted.returncode, linted.stdout.strip()), (0, ""))
        # Kubernetes can check runAsNonRoot only for a number.
        self.assertRegex(instructions("USER")[-1], r"^[1-9]\d*:")

    def test_the_objects_are_valid_and_let_a_cluster_form(self):
        for one in OBJECTS.values():
            kubernetes_validate.validate(one, "1.34", strict=True)
        service, budget = OBJECTS["Service"], OBJECTS["PodDisruptionBudget"]["spec"]
        selectors = [
            service["spec"]["selector"],
            budget["selector"]["matchLabels"],
            SET["selector"]["matchLabels"],
        ]
        self.assertEqual(selectors, [SET["template"]["metadata"]["labels"]] * 3)
        self.assertEqual(
            [SET["serviceName"], SET["podManagementPolicy"]], [service["metadata"]["name"], "Parallel"]
        )
        self.assertTrue(service["spec"]["publishNotReadyAddresses"])
        self.assertLess(budget["maxUnavailable"] * 2, SET["replicas"])

    def test_no_secret_is_readable_by_others_or_in_the_arguments_of_a_program(self):
        modes = [it["secret"].get("defaultMode", 0o644) for it in POD["volumes"] if "secret" in it]
        self.assertEqual(modes, [0o440])
        self.assertEqual(re.findall(r"--from-literal=(\w+)", MANUAL), ["STONELOGD_USER"])

    def test_each_alert_fires_only_when_it_should(self):
        tested = run("promtool", "test", "rules", DEPLOY / "alerts.test.yaml")
        self.assertEqual(tested.returncode, 0, tested.stdout + tested.stderr)
        rules, tests = ({*re.findall(r"Stonelogd\w+", path.read_text())} for path in DEPLOY.glob("alerts*"))
        self.assertEqual(rules, tests)


class Nodes(Case):
    def setUp(self):
        super().setUp()
        if run("unshare", "--net", "--uts", "--mount", "true").returncode:
            self.assertIn("namespaces", os.environ.get("STONELOG_MAY_SKIP", "namespaces"), "run as root")
            self.skipTest("it needs namespaces")
        self.network = Network(self)

    def kcat(self, *words, **options):
        done = self.network.run("kcat", *words, **options)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    def test_compose(self):
        config = run(
            "docker-compose", "-f", DEPLOY / "compose.yaml", "config", "--format", "json", check=True
        )
        services, nodes, published = json.loads(config.stdout)["services"], [], {}
        for number, service in enumerate(services.values(), 1):
            (volume,), (port,) = service["volumes"], service["ports"]
            nodes.append(
                Container(self.network, service["hostname"], service["environment"], volume["target"], {})
            )
            nodes[-1].start(service.get("command") or [])
            published[number] = f"{port['host_ip']}:{port['published']}"
        self.network.publish(nodes)
        check = service["healthcheck"]["test"][1:]
        until("all are healthy", lambda: all(node.execute(*check).returncode == 0 for node in nodes))
        self.kcat("-b", "stonelogd-1:9092", "-P", "-t", "orders", input="paid\n")
        self.assertEqual(self.kcat("-b", "stonelogd-3:9092", "-C", "-c1", "-t", "orders"), "paid\n")
        listed = json.loads(self.kcat("-b", f"{nodes[-1].address}:{port['target']}", "-L", "-J"))
        self.assertEqual({it["id"]: it["name"] for it in listed["brokers"]}, published)
        self.assertEqual(nodes[0].stop(), 0)
        until("the others are healthy", lambda: all(node.execute(*check).returncode == 0 for node in nodes[1:]))
        self.assertEqual(nodes[1].execute(check[0], "status").returncode, 1)
        self.assertEqual(nodes[1].stop(), 0)
        until("the last one is unhealthy", lambda: nodes[2].execute(*check).returncode == 1)

    def test_a_volume_that_root_owns_is_named_with_the_user(self):
        node = Container(self.network, "one", {}, "/var/lib/stonelogd", {})
        os.chown(node.volume, 0, 0)
        node.start([])
        self.assertEqual(node.process.wait(PATIENCE), 1)
        self.assertIn("the user 65532 cannot use the data directory /var/lib/stonelogd/data", node.output.read_text())

    def pods(self):
        """Makes the secret as the manual says."""
        script, home = re.search(r"(?s)## Create certificates.*?```sh\n(.*?)```", MANUAL)[1], self.network.home
        # The next block needs these files, in the same shell.
        script += "ls " + re.search(r"secrets/\{.*\}", MANUAL)[0]
        variables = {"PATH": f"{os.path.dirname(STONELOGD)}:{os.environ['PATH']}"}
        variables["NAMES"] = re.search("NAMES='(.*?)'", MANUAL)[1]
        run("bash", "-ec", script, cwd=home, env=variables, input="sesame\n", check=True)
        names = re.search(r"secrets/\{(.*)\}", MANUAL)[1].split(",")
        secret = {name: (home / "secrets" / name).read_text() for name in names}
        mounts, files = {it["name"]: it["mountPath"] for it in CONTAINER["volumeMounts"]}, {}
        for volume in POD["volumes"]:
            content = secret if "secret" in volume else OBJECTS["ConfigMap"]["data"]
            files |= {f"{mounts[volume['name']]}/{name}": text for name, text in content.items()}
        data = mounts[SET["volumeClaimTemplates"][0]["metadata"]["name"]]
        names = [f"{OBJECTS['StatefulSet']['metadata']['name']}-{it}" for it in range(SET["replicas"])]
        return [Container(self.network, name, variables_of(name), data, files) for name in names]

    def probe(self, pod, kind):
        self.assertIsNone(pod.process.poll(), pod.output.read_text())
        get = CONTAINER[f"{kind}Probe"]["httpGet"]
        (port,) = [it["containerPort"] for it in CONTAINER["ports"] if it["name"] == get["port"]]
        url = f"{get['scheme']}://{pod.address}:{port}{get['path']}"
        return self.network.run("curl", "--fail", "--insecure", "--noproxy", "*", url).returncode == 0

    def until_whole(self, pods):
        self.network.publish(pods, DOMAIN)
        until("all are ready", lambda: all(self.probe(pod, "readiness") for pod in pods))
        words = "/usr/local/bin/stonelogd status --strict --user admin".split()

        def is_whole():
            done = pods[1].execute(*words, STONELOGD_PASSWORD="sesame")
            return done.returncode == 0 and "leads orders-2" in done.stdout and "joining" not in done.stdout

        until("the cluster is whole", is_whole)

    def test_kubernetes(self):
        pods, arguments = self.pods(), CONTAINER["args"]
        first, second, third = pods
        for pod in pods:
            pod.start(arguments)
        until("all live", lambda: all(self.probe(pod, "liveness") for pod in pods))
        until("a node waits for the names", lambda: "waits for the other nodes" in first.output.read_text())
        self.assertFalse(self.probe(first, "readiness"))
        self.until_whole(pods)
        login = (
            "security.protocol=SASL_SSL sasl.mechanism=SCRAM-SHA-256 sasl.username=admin sasl.password=sesame"
        )
        client = [
            f"-X{it}" for it in [*login.split(), f"ssl.ca.location={self.network.home}/secrets/authority.pem"]
        ]
        client += ["-b", f"stonelogd-0{DOMAIN}:9092", "-t", "orders", "-p", "2"]
        self.kcat(*client, "-P", input="paid\n")

        self.assertEqual([third.stop(), second.stop()], [0, 0])
        self.network.publish([first], DOMAIN)
        until("the last one is not ready", lambda: not self.probe(first, "readiness"))
        until("it lives", lambda: self.probe(first, "liveness"))
        second.start(arguments)
        third.start(arguments)
        self.until_whole(pods)

        first.stop()
        shutil.rmtree(first.volume / "data")
        first.start(arguments)
        self.network.publish(pods, DOMAIN)
        self.assertEqual(until("the empty pod is refused", first.process.poll), 1)
        lines = [json.loads(line) for line in first.output.read_text().splitlines()]
        self.assertEqual([it["id"] for it in lines if it["message"] == "stonelogd is ready"], [0])
        self.assertIn("stonelogd replace", lines[-1]["why"])
        first.start(["replace", *arguments])
        self.until_whole(pods)
        self.assertEqual(self.kcat(*client, "-C", "-c1"), "paid\n")
        self.restore(pods)
        self.assertEqual(self.kcat(*client, "-C", "-c1"), "paid\n")

    def restore(self, pods):
        """Only a backup of the second pod survives."""
        program, backup = "/usr/local/bin/stonelogd", "/var/lib/stonelogd/backup"
        until(
            "the backup works", lambda: pods[1].execute(program, "backup", backup, "--share").returncode == 0
        )
        for pod in pods:
            pod.stop()
            shutil.rmtree(pod.volume / "data")
        restored = run(*pods[1].command([program, "restore", backup]))
        self.assertEqual(restored.returncode, 0, restored.stderr)
        for pod in pods:
            pod.start(CONTAINER["args"])
        self.until_whole(pods)
