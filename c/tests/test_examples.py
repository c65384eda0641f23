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
    TESTS,
    Case,
    build,
    build_tests,
    needs_shared_library,
    output_of,
    run,
    started,
)


def receive_with_identity(server, answer):
    server.settimeout(PATIENCE)
    link, _ = server.accept()
    with link, link.makefile() as upload:
        identity, *lines = upload.readlines()
        link.sendall(answer)
    return identity.strip(), lines


def receive(server, answer):
    return receive_with_identity(server, answer)[1]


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

    def test_a_receiver_gets_the_new_readings_after_all_files_are_emptied(self):
        program = build("device", "device.c")
        arrived = {}
        for reading in "before", "after":
            with socket.create_server(("127.0.0.1", 0)) as server, start_device(program, server) as device:
                print(reading, file=device.stdin, flush=True)
                for answer in b"no", b"ok":
                    identity, (line,) = receive_with_identity(server, answer)
                    arrived.setdefault((identity, line.split()[0]), line)
            for file in filter(Path.is_file, Path("device.queue").iterdir()):
                file.write_bytes(b"")
        self.assertEqual(list(arrived.values()), ["0 before\n", "0 after\n"])

    def test_it_shrinks_the_larger_queue_of_an_earlier_firmware(self):
        with stonelog.Queue("device.queue", max_bytes=2 << 20) as queue:
            for _ in range(10):
                queue.push_batch([b"7" * 8000] * 10)
        program = build("device", "device.c")
        with socket.create_server(("127.0.0.1", 0)) as server, start_device(program, server):
            ids = []
            while 99 not in ids:
                ids += [int(line.split()[0]) for line in receive(server, b"ok")]
        self.assertEqual(ids, list(range(ids[0], 100)))
        self.assertIn(len(ids), range(50, 100))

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

    def test_500_goroutines_with_slow_syncs_need_few_threads(self):
        shutil.copytree(CRATE / "examples/go", ".", dirs_exist_ok=True)
        shutil.copy(TESTS / "programs/slow_syncs.c", ".")
        shutil.copy(TESTS / "programs/many_goroutines.go", "main.go")
        run("go", "build", "-o", "many", env=os.environ | {"CGO_ENABLED": "1", "CC": "cc"})
        records, threads = map(int, run("./many", env=os.environ | {"GOMAXPROCS": "2"}).split())
        self.assertEqual(records, 500)
        self.assertLess(threads, 80)


class Manual(Case):
    def programs(self, language):
        page = (CRATE / "../docs/library/C.md").read_text()
        for number, source in enumerate(re.findall(f"```{language}\n(.*?)```", page, flags=re.S)):
            file = Path(f"main{number}.{language}")
            file.write_text(source)
            yield file

    def test_the_log_in_c_also_without_any_shared_library(self):
        source, _ = self.programs("c")
        self.assertEqual(run(build("first", source, *SANITIZERS)), "0 paid 42\n")
        static = build("second", source, "-static", package="--static stonelog")
        self.assertEqual(run(static), "0 paid 42\n1 paid 42\n")

    def test_the_batches_in_c(self):
        _, source = self.programs("c")
        printed = run(build("transfers", source, *SANITIZERS))
        self.assertRegex(printed, r"^batch at 0, written at \d{13}\n  anna -3\n  bert \+3\n$")

    def test_the_queue_in_cpp(self):
        (source,) = self.programs("cpp")
        program = build("mails", source, *SANITIZERS, compiler=("c++", "-std=c++23"))
        self.assertEqual(run(program), "reset password\nnewsletter\n")

    def test_the_event_loop_of_the_header(self):
        header = (PREFIX / "include/stonelog.h").read_text().split("---- An event loop")[1]
        Path("from_header.h").write_text("".join(re.findall(r"^ \*     (.*\n)", header, flags=re.M)))
        program = build_tests(TESTS / "programs/event_loop.c", "-I.", "-DFROM_HEADER")
        for kind in "unshared", "shared":
            os.mkdir(kind)
            run(program, f"the_loop_goes_on_while_no_sync_ends_{kind}", cwd=kind)
