"""Runs stonelogd as deploy/Dockerfile describes it, without a container engine.

Each container has its own network, host name and read-only root. The networks reach only each other.
"""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

from harness import PATIENCE, STONELOGD, run

REPOSITORY = Path(__file__).resolve().parents[3]
DEPLOY = REPOSITORY / "deploy"


def instructions(name):
    return re.findall(rf"(?m)^{name} (.*)", (DEPLOY / "Dockerfile").read_text().split("\nFROM ")[-1])


def ip(line):
    run("ip", *line.split(), check=True)


class Network:
    def __init__(self, case):
        self.case, self.home, self.count = case, Path(case.cluster.home), 1
        self.hosts, self.resolver = self.home / "hosts", self.home / "nsswitch.conf"
        self.hosts.write_text("127.0.0.1 localhost\n")
        self.resolver.write_text("hosts: files\n")
        self.name = self.namespace()
        for step in "link add hub type bridge", "address add 10.0.0.1/24 dev hub", "link set hub up":
            ip(f"-n {self.name} {step}")

    def namespace(self):
        name = f"{self.home.name}-{self.count}"
        ip(f"netns add {name}")
        self.case.addCleanup(ip, f"netns delete {name}")
        ip(f"-n {name} link set lo up")
        return name

    def attach(self):
        """Returns a new namespace, and its address."""
        self.count += 1
        name, address, link = self.namespace(), f"10.0.0.{self.count}", f"to{self.count}"
        ip(f"-n {self.name} link add {link} type veth peer name eth0 netns {name}")
        ip(f"-n {self.name} link set {link} master hub up")
        ip(f"-n {name} address add {address}/24 dev eth0")
        ip(f"-n {name} link set eth0 up")
        return name, address

    def publish(self, containers, domain=""):
        lines = [f"{it.address} {it.hostname}{domain}\n" for it in containers]
        self.hosts.write_text("".join(["127.0.0.1 localhost\n", *lines]))

    def run(self, *command, **options):
        script = f"mount -B {self.hosts} /etc/hosts; mount -B {self.resolver} /etc/nsswitch.conf"
        return run(
            "ip", "netns", "exec", self.name, "sh", "-ec", f'{script}; exec "$@"', "-", *command, **options
        )


class Container:
    def __init__(self, network, hostname, variables, volume, files):
        """`files` has the text for each path."""
        self.network, self.hostname, self.root = network, hostname, network.home / hostname
        self.variables = dict(line.split("=", 1) for line in instructions("ENV")) | variables
        self.volume, self.output = self.path(volume), network.home / f"{hostname}.log"
        for *flags, source, target in map(str.split, instructions("COPY")):
            if source.endswith("/release/stonelogd"):
                shutil.copy(STONELOGD, self.path(target))
            else:
                self.path(target).mkdir()
                os.chown(self.path(target), *map(int, flags[-1].removeprefix("--chown=").split(":")))
        for library in re.findall(r"(/\S+) \(", run("ldd", STONELOGD).stdout):
            assert re.search(r"/(libc|libm|libgcc_s)\.|/ld-linux", library), f"the base image lacks {library}"
            shutil.copy(library, self.path(library))
        # A compiler can have its own libgcc_s, outside the loader's usual directories.
        shutil.copy("/etc/ld.so.cache", self.path("/etc/ld.so.cache"))
        for path, text in files.items():
            self.path(path).write_text(text)
        self.path("/proc").mkdir()
        os.link(network.hosts, self.path("/etc/hosts"))
        os.link(network.resolver, self.path("/etc/nsswitch.conf"))

    def path(self, inner):
        path = self.root / inner.lstrip("/")
        path.parent.mkdir(parents=True, exist_ok=True)
        return path

    def command(self, words, **more):
        root, (user,) = self.root, instructions("USER")
        script = f"""hostname {self.hostname}; mount -B {root} {root}; mount -B {self.volume} {self.volume}
            mount -t proc proc {root}/proc; mount -o remount,bind,ro {root}; exec "$@" """
        variables = [f"{name}={value}" for name, value in (self.variables | more).items()]
        inner = ["env", "-i", *variables, shutil.which("chroot"), f"--userspec={user}", root, *words]
        return ["ip", "netns", "exec", self.namespace, "unshare", "--uts", "sh", "-ec", script, "-", *inner]

    def start(self, arguments):
        """Each start gets a new address, as a pod does."""
        self.namespace, self.address = self.network.attach()
        command = self.command([*json.loads(instructions("ENTRYPOINT")[0]), *arguments])
        with open(self.output, "a") as output:
            self.process = subprocess.Popen(command, stdout=output, stderr=output)
        self.network.case.addCleanup(self.process.wait)
        self.network.case.addCleanup(self.process.kill)

    def stop(self):
        self.process.terminate()
        return self.process.wait(PATIENCE)

    def execute(self, *words, **variables):
        assert self.process.poll() is None, self.output.read_text()
        return run(*self.command(words, **variables))
