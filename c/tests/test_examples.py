"""Builds copies of the examples and the manual's programs as a user would, and runs them."""

import os
import re
import shutil
import socket
from pathlib import Path

import stonelog
from support import (
    CRATE,
    PATIENCE,
    PREFIX,
    SANITIZERS,
    Case,
    build,
    needs_shared_library,
    output_of,
    run,
    started,
)


def receive(server, answer):
    server.settimeout(PATIENCE)
    link, _ = server.accept()
    with link, link.makefile() as upload:
        lines = upload.readlines()
        link.sendall(answer)
    return lines


def start_device(program, server):
    return started(program, f"{program}.queue", "127.0.0.1", str(server.getsockname()[1]))


class Device(Case):
    def setUp(self):
        super().setUp()
        shutil.copytree(CRATE / "examples/device", ".", dirs_exist_ok=True)

    def check_device(self, program, *, is_shared, kills=1):
        self.assertEqual(needs_shared_library(program), is_shared)
        for life in range(kills):
            with socket.create_server(("127.0.0.1", 0)) as server, start_device(program, server) as device:
                print("too large" * 9000, file=device.stdin)
                for id in range(life * 5, life * 5 + 5):
                    print(f"{id} degrees", file=device.stdin, flush=True)
                    self.assertEqual(device.stdout.readline(), f"stored {id}\n")
                self.assertEqual(receive(server, b"no")[0], "0 0 degrees\n")
        expected = [f"{id} {id} degrees\n" for id in range(kills * 5)]
        with socket.create_server(("127.0.0.1", 0)) as server, start_device(program, server) as device:
            self.assertEqual(receive(server, b""), expected)
            self.assertEqual(receive(server, b"ok"), expected)
            device.terminate()
            self.assertEqual(device.wait(PATIENCE), 0)
            self.assertIn("is tried again", output_of(device))
        with stonelog.Queue(f"{program}.queue") as queue:
            self.assertEqual(list(queue.jobs()), [])

    def test_with_pkg_config(self):
        # These are more kills than a job has attempts.
        self.check_device(build("shared", "device.c", *SANITIZERS), is_shared=True, kills=7)
        self.check_device(build("static", "device.c", package="stonelog-static"), is_shared=False)

    def test_with_cmake(self):
        run("cmake", "-B", "build", f"-DCMAKE_PREFIX_PATH={PREFIX}")
        run("cmake", "--build", "build")
        self.check_device("build/device", is_shared=True)
        self.check_device("build/device-static", is_shared=False)
        project = Path("CMakeLists.txt")
        project.write_text(project.read_text().replace("stonelog 0.1", "stonelog 99"))
        self.assertIn("not accepted", run("cmake", "-B", "build", status=1))


class Go(Case):
    def test_it_appends_reads_and_truncates(self):
        shutil.copytree(CRATE / "examples/go", ".", dirs_exist_ok=True)
        with_cgo = os.environ | {"CGO_ENABLED": "1", "CC": "cc"}
        self.assertEqual(run("gofmt", "-d", "."), "")
        run("go", "vet", env=with_cgo)
        for kind in "shared", "static":
            run("go", "build", "-tags", kind, "-o", kind, env=with_cgo)
            self.assertEqual(needs_shared_library(kind), kind == "shared")
        self.assertEqual(run("./shared", "log", "a", "b"), '0 "a"\n1 "b"\n')
        self.assertEqual(run("./static", "log", "", "d"), '1 "b"\n2 ""\n3 "d"\n')
        with stonelog.Log("log") as log:
            self.assertEqual(log.read(3), b"d")
            self.assertRaises(stonelog.OffsetError, log.read, 0)
            self.assertIn("has the log open for writing", run("./static", "log", status=1))


class Manual(Case):
    def program(self, language):
        page = (CRATE / "../docs/library/C.md").read_text()
        (source,) = re.findall(f"```{language}\n(.*?)```", page, flags=re.S)
        Path(f"main.{language}").write_text(source)
        return f"main.{language}"

    def test_the_log_in_c_also_without_any_shared_library(self):
        source = self.program("c")
        self.assertEqual(run(build("first", source, *SANITIZERS)), "0 paid 42\n")
        static = build("second", source, "-static", package="--static stonelog")
        self.assertEqual(run(static), "0 paid 42\n1 paid 42\n")

    def test_the_queue_in_cpp(self):
        program = build("mails", self.program("cpp"), *SANITIZERS, compiler=("c++", "-std=c++17"))
        self.assertEqual(run(program), "reset password\nnewsletter\n")
