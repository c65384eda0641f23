"""Builds and runs programs against the library in STONELOG_PREFIX. .ci/c installs it there."""

import contextlib
import os
import shlex
import signal
import subprocess
import tempfile
import unittest
from pathlib import Path

TESTS = Path(__file__).resolve().parent
CRATE = TESTS.parent
PREFIX = Path(os.environ["STONELOG_PREFIX"]).resolve()
WARNINGS = ["-Wall", "-Wextra", "-Werror", "-pedantic"]
# With some kernels, the sanitizer's fixed addresses can collide with a position-independent program.
SANITIZERS = ["-fsanitize=address,undefined", "-fno-sanitize-recover=all", "-g", "-no-pie"]
# Only a program that hangs takes this long.
PATIENCE = 300

os.environ["PKG_CONFIG_PATH"] = str(PREFIX / "lib/pkgconfig")
os.environ["LD_LIBRARY_PATH"] = str(PREFIX / "lib")
os.environ["ASAN_OPTIONS"] = "detect_leaks=1"


class Case(unittest.TestCase):
    """Each test works in an empty directory outside the checkout."""

    maxDiff = None

    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(directory.name)


@contextlib.contextmanager
def started(*command, **options):
    """At the end, it kills a program that still runs, with its children."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, text=True, start_new_session=True, **pipes, **options) as program:
        try:
            yield program
        finally:
            if program.returncode is None:
                os.killpg(program.pid, signal.SIGKILL)


def output_of(program, status=0):
    output, errors = program.communicate(timeout=PATIENCE)
    assert program.returncode == status, f"{program.args}: {program.returncode}\n{output}{errors}"
    return output + errors


def run(*command, status=0, **options):
    with started(*command, **options) as program:
        return output_of(program, status)


def build(name, *arguments, package="stonelog", compiler=("cc", "-std=c23")):
    flags = shlex.split(run("pkg-config", "--cflags", "--libs", *package.split())) if package else []
    warnings = run(*compiler, *WARNINGS, "-pthread", "-o", name, *arguments, *flags)
    assert not warnings, warnings
    return Path(name).resolve()


def build_tests(*arguments):
    return build("tests", "-D_GNU_SOURCE", TESTS / "check.c", *arguments)


def needs_shared_library(program):
    return "[libstonelog.so.0]" in run("readelf", "--dynamic", program)
