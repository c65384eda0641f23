"""Runs the wheel's `log-repair crash-test` on programs that use our log and our queue.

Unlike the simulation, this sees the real system calls. `.ci/search` sets STONELOG_SEED.
"""

import json
import os
import shutil
import sys
from pathlib import Path

from support import PATIENCE, TESTS, Case, build, run, started

SEED = os.environ.get("STONELOG_SEED", "1")
BUDGET = "4" if "STONELOG_SEED" in os.environ else "1"
TOOL = sys.executable, "-c", "import sys, stonelog._tool as tool; sys.exit(tool.main())"
PROGRAMS = {"C": ["./orders"], "Python": [sys.executable, "orders.py"]}


class Crashes(Case):
    def setUp(self):
        super().setUp()
        build("orders", "-D_GNU_SOURCE", TESTS / "programs/orders.c")
        shutil.copy(TESTS / "programs/orders.py", ".")

    def crash_test(self, program, kind, durability, budget):
        command = [*TOOL, "crash-test", "--json", "--seed", SEED, "--budget", budget]
        command += ["--check", f"./orders check {kind}", "--", *program, "write", kind, durability, SEED]
        with started(*command) as tool:
            output, errors = tool.communicate(timeout=PATIENCE)
        self.assertIn(tool.returncode, (0, 4), errors)
        report = json.loads(output)
        self.assertEqual(report["warnings"], [])
        self.assertGreaterEqual(report["promises"], 12)
        return report

    def assert_passes(self, kind):
        for language, program in PROGRAMS.items():
            for durability in "always", "synced":
                with self.subTest(language=language, durability=durability):
                    report = self.crash_test(program, kind, durability, BUDGET)
                    self.assertTrue(report["passed"], json.dumps(report["failure"], indent=2))

    def assert_loses_an_order(self, kind):
        for language, program in PROGRAMS.items():
            with self.subTest(language):
                failure = self.crash_test(program, kind, "unsynced", "200")["failure"]
                self.assertRegex(failure["output"], r"^order \d+ is (lost|back)\n$")
                self.assertTrue(Path(failure["directory"], "state/data/MANIFEST").exists())
                shutil.rmtree(failure["directory"])

    def test_a_log_keeps_its_promises(self):
        self.assert_passes("log")

    def test_a_queue_keeps_its_promises(self):
        self.assert_passes("queue")

    def test_a_shared_queue_keeps_its_promises(self):
        self.assert_passes("shared")

    def test_a_burst_of_appends_is_recorded_although_it_would_use_a_map(self):
        build("burst", TESTS / "programs/burst.c")
        report = run(*TOOL, "crash-test", "--budget", "0.1", "--check", "./orders check log", "--", "./burst")
        self.assertIn("Passed", report)

    def test_a_manual_log_without_sync_loses_a_record(self):
        self.assert_loses_an_order("log")

    def test_a_queue_with_an_interval_without_sync_loses_a_job(self):
        self.assert_loses_an_order("queue")
