"""What a start promises, and which paths the commands take."""

import os
import re
from pathlib import Path

from harness import STONELOGD, Case, run, spoil, until

TOOL = os.path.join(os.path.dirname(STONELOGD), "stonelog-cluster")


class Starts(Case):
    def restart(self, node):
        Path(node.output).write_text("")
        node.start(), until("the node is ready", lambda: "stonelogd is ready" in node.messages())
        return re.findall(r"leads t-\d+: offsets 0\.\.(\d+)", node.get("/status"))

    def test_a_node_is_ready_when_each_partition_serves_or_has_failed(self):
        self.cluster.start(1), self.cluster.create("t", 100)
        (node,) = self.cluster.nodes
        for value in b"the first record", b"the second record":
            self.assertEqual(self.cluster.produce("t", [value], partition=99), [None])
        node.stop()
        self.assertEqual(sorted(self.restart(node)), ["0"] * 99 + ["2"])
        node.stop(), spoil(node, "t-99", b"the first record"), os.remove(f"{node.data}/logs/t-99/MANIFEST")
        self.assertGreaterEqual(len(self.restart(node)), 99)

    def test_no_command_takes_a_url_for_a_path(self):
        self.cluster.start(1)
        (node,), home, url = self.cluster.nodes, Path(self.cluster.home), "s3://bucket/node1"
        run(STONELOGD, "backup", "--data", "n1", "saved", cwd=home, check=True)
        (home / "node.toml").write_text(f'data = "{url}"\n')
        shared = ["backup --data n1 URL", "backup --data URL new", "start-alone --data URL"]
        shared += ["repair --data URL", "repair --data n1 --search URL"]
        of_tool = [line.replace("--data ", "") for line in shared] + ["dump URL t", "positions URL"]
        of_tool += ["history URL", "restore URL new", "restore saved URL", "restore saved URL --to new"]
        of_server = [*shared, "restore --data URL saved"]
        of_server += [f"{verb} --users URL" for verb in ("add-user a", "remove-user a", "list-users")]
        of_server += [f"status --server {node.address} --ca URL"]
        starts = ["--data URL", "--config URL", f"--config {home}/node.toml", "--users URL"]
        starts += ["--tls-cert URL --tls-key URL", f"replace --id 2 --peers {node.peer} --data URL"]
        of_server += [f"{line} --listen 127.0.0.1:0" for line in starts]
        before = sorted(os.listdir(home))
        for program, lines in (STONELOGD, of_server), (TOOL, of_tool):
            for line in lines:
                ended = run(program, *line.replace("URL", url).split(), cwd=home, input="password")
                self.assertEqual(ended.returncode, 8 if line.startswith("repair") else 1, line)
                self.assertIn(f"{url} is a URL", ended.stderr, line)
        self.assertEqual(sorted(os.listdir(home)), before)
        run(STONELOGD, "backup", "--data", "n1", f"./{url}", cwd=home, check=True)
        self.assertTrue(os.listdir(home / "s3:/bucket/node1"))
