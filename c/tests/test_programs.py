"""Runs the tests that are written in C."""

import os
import re
import subprocess
import unittest
from pathlib import Path

import stonelog
from support import (
    CRATE,
    PATIENCE,
    PREFIX,
    SANITIZERS,
    TESTS,
    Case,
    build,
    build_tests,
    output_of,
    run,
    started,
)

slow = unittest.skipUnless(os.environ.get("STONELOG_FULL"), "it needs STONELOG_FULL=1")


class Programs(Case):
    def run_each_test(self, program):
        names = run(program).split()
        self.assertTrue(names)
        for name in names:
            with self.subTest(name):
                os.mkdir(name)
                self.assertEqual(run(program, name, cwd=name), "")

    def test_calls(self):
        self.run_each_test(build_tests(*TESTS.glob("calls/*.c"), *SANITIZERS))

    def test_processes(self):
        self.run_each_test(build_tests(TESTS / "processes.c"))

    def test_the_sanitizer_sees_a_handle_that_is_not_freed(self):
        leak = "stonelog_options_new(&(stonelog_options *){0}, NULL);"
        Path("leak.c").write_text(f'#include "check.h"\nTEST(leak) {{ {leak} }}\n')
        program = build_tests("leak.c", "-I", TESTS, *SANITIZERS)
        self.assertIn("detected memory leaks", run(program, "leak", status=1))

    @slow
    def test_the_thread_sanitizer_needs_the_suppression_of_the_manual(self):
        (rule,) = re.findall("`(called_from_lib:.*?)`", (CRATE / "../docs/library/C.md").read_text())
        Path("rules").write_text(rule)
        program = build("threads", "-D_GNU_SOURCE", TESTS / "programs/limited.c", "-fsanitize=thread", "-no-pie")
        # The sanitizer's fixed addresses can collide with random ones.
        command = "setarch", "--addr-no-randomize", program, "queue", "shared"
        if subprocess.run([*command[:2], "true"], capture_output=True, check=False).returncode != 0:
            command = command[2:]
        self.assertIn("data race", run(*command, status=66, env=os.environ | {"TSAN_OPTIONS": "symbolize=0"}))
        self.assertEqual(run(*command, env=os.environ | {"TSAN_OPTIONS": "suppressions=rules"}), "ok\n")

    @slow
    def test_valgrind_finds_no_error_and_no_lost_block(self):
        program = build("work", "-D_GNU_SOURCE", TESTS / "programs/limited.c")
        options = "--leak-check=full", "--errors-for-leak-kinds=definite,indirect", "--error-exitcode=9"
        for kind in "log", "through", "queue", "shared":
            report = run("valgrind", *options, program, kind, kind)
            self.assertTrue(report.startswith("ok\n"), report)
            self.assertLess(int(re.search(r"in use at exit: ([\d,]+)", report)[1].replace(",", "")), 200_000)

    def test_two_copies_in_plugins(self):
        plugin = TESTS / "programs/plugin.c", "-shared", "-fPIC"
        host = build("host", TESTS / "programs/plugin_host.c", "-I", PREFIX / "include", "-ldl", package=None)
        run(host, build("static.so", *plugin, package="stonelog-static"), build("shared.so", *plugin))

    def test_a_parent_and_its_child_share_a_queue_with_python(self):
        program = build_tests(TESTS / "programs/beside_python.c")
        with stonelog.Queue("queue", shared=True) as queue, started(program, "parent_and_child") as c:
            queue.push_batch([b"for the parent", b"for the child"])
            self.assertEqual(c.stdout.readline(), "taken\n")
            # Python has served the queue so far. Now one of the others takes over.
            queue.close()
            with stonelog.Queue("queue", shared=True) as queue:
                texts = []
                for _ in range(100):
                    with queue.take(PATIENCE) as job:
                        texts.append(job.data.decode())
                output_of(c)
                self.assertEqual(queue.stats().waiting, 0)
                self.assertEqual([job.reason for job in queue.failed()], ["a reason from C"])
        for name in "parent", "child":
            self.assertEqual([text for text in texts if name in text], [f"{name} {i}" for i in range(50)])
