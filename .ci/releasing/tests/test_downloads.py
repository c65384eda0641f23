"""Uses the files in dist/ as a user would. .ci/release runs this in an empty directory."""

import contextlib
import os
import re
import shlex
import shutil
import socket
import subprocess
import tarfile
import time
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
DIST = Path(os.environ["DIST"])
CPU = os.environ["CPU"]
VERSION = os.environ["VERSION"]
SOURCE_PACKAGE = DIST / f"stonelog-{VERSION}.tar.gz"
PATIENCE = 300
LICENCES = {"LICENSE-APACHE", "LICENSE-MIT"}
SYSTEM_LIBRARIES = r"(libc|libm|libdl|librt|libutil|libpthread|libgcc_s|ld-linux-[\w-]+)\.so\.\d"

SHOP = """
import os
import celery
import stonelog.celery

app = celery.Celery("shop", broker=f"stonelog://{os.getcwd()}/tasks", backend="rpc://")

@app.task
def add(a, b):
    return a + b
"""


def run(*command, status=0, timeout=PATIENCE, **options):
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=timeout, check=False, **options
    )
    assert done.returncode == status, f"{command}: {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


@contextlib.contextmanager
def running(*command, **options):
    with subprocess.Popen(command, **options) as process:
        try:
            yield process
            process.terminate()
            assert process.wait(PATIENCE) == 0, command
        finally:
            process.kill()


def download(pattern):
    (found,) = DIST.glob(pattern)
    return found


def unpack(pattern):
    archive = download(pattern)
    run("tar", "-xf", archive)
    return Path(archive.name.removesuffix(".tar.gz")).resolve()


def install(*packages):
    run(os.environ["USERS_PYTHON"], "-m", "venv", "environment")
    run("environment/bin/pip", "install", "--no-compile", *packages, timeout=None)


def keep_only_on_the_path(*programs):
    folder = Path("path").resolve()
    folder.mkdir()
    for program in programs:
        (folder / program).symlink_to(shutil.which(program, path=os.defpath))
    os.environ["PATH"] = str(folder)


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


def numbers(version):
    return [int(part) for part in version.split(".")]


def check_the_readme():
    readme = (ROOT / "python/README.md").read_text(encoding="utf-8")
    example = re.findall(r"^```python\n(.*?)^```", readme, re.MULTILINE | re.DOTALL)[-1]
    assert run("environment/bin/python", "-c", example) == "b'paid 42'\n"


def check_a_repair(program, log):
    run(program, "demo", log, "flipped-byte")
    run(program, "check", log, status=4)
    run(program, "repair", log, "--apply", "--accept-guess", "17", status=1)
    run(program, "check", log)


class Binaries(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        keep_only_on_the_path("tar", "gzip", "readelf", "pkg-config", "as", "ld")
        cls.programs = unpack(f"stonelog-*-linux-{CPU}.tar.gz")
        cls.prefix = unpack(f"libstonelog-*-linux-{CPU}.tar.gz")
        install("--only-binary=:all:", download(f"stonelog-*linux*_{CPU}.whl"), "celery")
        (cls.packages,) = Path("environment/lib").glob("*/site-packages")

    def test_each_file_needs_only_the_oldest_glibc(self):
        for file in [
            self.programs / "log-repair",
            self.programs / "stonelogd",
            self.prefix / "lib/libstonelog.so",
            self.packages / "stonelog/_native.abi3.so",
        ]:
            needs = run("readelf", "--wide", "--dynamic", "--version-info", file)
            newest = max(map(numbers, re.findall(r"GLIBC_([\w.]+)", needs)))
            assert newest <= numbers(os.environ["GLIBC"]), (file, newest)
            for library in re.findall(r"Shared library: \[(.*)\]", needs):
                assert re.fullmatch(SYSTEM_LIBRARIES, library), (file, library)
            assert not re.search("RPATH|RUNPATH", needs), file

    def test_each_download_has_its_licences(self):
        (wheel,) = self.packages.glob("stonelog-*.dist-info/licenses")
        for folder in [self.programs, self.prefix / "share/doc/stonelog", wheel]:
            for name in LICENCES:
                assert (folder / name).read_bytes() == (ROOT / name).read_bytes()
            assert b"crc32fast" in (folder / "LICENSE-THIRD-PARTY").read_bytes()

    def test_the_python_example_of_the_readme(self):
        check_the_readme()

    def test_a_celery_task(self):
        Path("shop.py").write_text(SHOP)
        sender = f"import shop; print(shop.add.delay(40, 2).get({PATIENCE}))"
        with running("environment/bin/celery", "--quiet", "-A", "shop", "worker", "-c", "1"):
            assert run("environment/bin/python", "-c", sender) == "42\n"

    def test_a_repair(self):
        check_a_repair(self.programs / "log-repair", "orders")
        check_a_repair("environment/bin/log-repair", "invoices")

    def test_the_c_example(self):
        shutil.copy(ROOT / "c/examples/device/device.c", ".")
        libraries = self.prefix / "lib"
        compiler = [*shlex.split(os.environ["USERS_CC"]), "-pthread", f"-Wl,-rpath,{libraries}"]
        for package in ["stonelog", "stonelog-static"]:
            flags = run("pkg-config", "--cflags", "--libs", libraries / f"pkgconfig/{package}.pc")
            run(*compiler, "device.c", "-o", "device", *shlex.split(flags))
            upload = self.upload_of_the_device(package, b"21.5\n")
            # The first line is the queue's identity.
            assert re.fullmatch(rb"[0-9a-f]{32}\n0 21\.5\n", upload), upload

    def upload_of_the_device(self, name, reading):
        with socket.create_server(("127.0.0.1", 0)) as receiver:
            receiver.settimeout(PATIENCE)
            address = map(str, receiver.getsockname())
            with running("./device", f"{name}-queue", *address, stdin=subprocess.PIPE) as device:
                device.stdin.write(reading)
                device.stdin.close()
                with receiver.accept()[0] as link, link.makefile("rb") as stream:
                    upload = stream.read()
                    link.sendall(b"ok")
        return upload

    def test_a_record_through_the_server(self):
        program = self.programs / "stonelogd"
        address = free_address()
        with running(program, "--listen", address, "--peer-listen", free_address()) as server:
            deadline = time.monotonic() + PATIENCE
            health = [program, "health", "--server", address]
            while subprocess.run(health, capture_output=True, check=False).returncode != 0:
                assert server.poll() is None
                assert time.monotonic() < deadline
                time.sleep(0.2)
            run(program, "produce", "orders", "--server", address, input="paid 42\n")
            assert run(program, "consume", "orders", "--server", address) == "paid 42\n"


class Sources(unittest.TestCase):
    def test_the_source_package_builds_and_runs(self):
        install(SOURCE_PACKAGE)
        check_the_readme()

    def test_each_package_has_its_licences(self):
        for package in [SOURCE_PACKAGE, *DIST.glob("*.crate")]:
            with tarfile.open(package) as archive:
                top = archive.getnames()[0].split("/")[0]
                for name in LICENCES:
                    text = archive.extractfile(f"{top}/{name}").read()
                    assert text == (ROOT / name).read_bytes(), package

    def test_our_crates_need_each_other_exactly(self):
        needs = []
        for crate in DIST.glob("*.crate"):
            with tarfile.open(crate) as archive:
                manifest = archive.extractfile(f"{crate.stem}/Cargo.toml").read().decode()
            needs += re.findall(r'\[dependencies\.stonelog.*\]\nversion = "(.*)"', manifest)
        assert set(needs) == {f"={VERSION}"}


if __name__ == "__main__":
    unittest.main()
