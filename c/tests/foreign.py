"""Runs the tests in C and the example on another platform. .ci/foreign sets CC for it.

The other tests need the package for Python or the sanitizers, which only this machine has.
"""

import os
import socket
import unittest
from pathlib import Path

from support import CRATE, PATIENCE, TESTS, Case, build, output_of, run, started

STATIC = {"package": "stonelog-static", "compiler": (os.environ["CC"], "-std=c2x")}


class Foreign(Case):
    def run_each_test(self, *sources: Path) -> None:
        program = build("tests", "-D_GNU_SOURCE", TESTS / "check.c", *sources, **STATIC)
        names = run(program).split()
        self.assertTrue(names)
        for name in names:
            os.mkdir(name)
        self.assertEqual({name: run(program, name, cwd=name) for name in names}, dict.fromkeys(names, ""))

    def test_calls(self) -> None:
        self.run_each_test(*TESTS.glob("calls/*.c"))

    @unittest.skipIf("QEMU_LD_PREFIX" in os.environ, "qemu aborts when a forked child starts a thread")
    def test_processes(self) -> None:
        self.run_each_test(TESTS / "processes.c")

    def test_the_device_uploads_what_it_has_stored_before_a_kill(self) -> None:
        program = build("device", CRATE / "examples/device/device.c", **STATIC)
        with socket.socket() as server:
            server.bind(("127.0.0.1", 0))
            command = program, "queue", "127.0.0.1", str(server.getsockname()[1])
            with started(*command) as device:
                for id in range(5):
                    print(f"{id} degrees", file=device.stdin, flush=True)
                    self.assertEqual(device.stdout.readline(), f"stored {id}\n")
            server.listen()
            server.settimeout(PATIENCE)
            with started(*command) as device:
                link, _ = server.accept()
                with link, link.makefile() as upload:
                    self.assertEqual(upload.readlines()[-5:], [f"{id} {id} degrees\n" for id in range(5)])
                    link.sendall(b"ok")
                device.terminate()
                output_of(device)
