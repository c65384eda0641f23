"""Builds the programs in java/ and go/ into cargo's target directory, and runs them."""

import atexit
import functools
import hashlib
import select
import shutil
import subprocess
import tempfile

import jvm
from harness import PATIENCE


@functools.cache
@jvm.locked("client-classes")
def classes():
    sources = sorted((jvm.HERE / "java").glob("*.java"))
    digest = hashlib.sha256(b"".join(it.read_bytes() for it in [*sources, jvm.HERE / "java/pom.xml"]))
    place = jvm.TARGET / "client-classes" / digest.hexdigest()[:16]
    if not place.exists():
        shutil.rmtree(place.parent, ignore_errors=True)
        place.parent.mkdir(parents=True)
        new, flags = tempfile.mkdtemp(dir=place.parent), [f"-J{flag}" for flag in jvm.FLAGS]
        subprocess.run(
            ["javac", *flags, "-proc:none", "-cp", jvm.class_path(), "-d", new, *sources], check=True
        )
        shutil.move(new, place)
    return place


@functools.cache
@jvm.locked("client-go")
def go():
    """The path of the program."""
    program = jvm.TARGET / "client-go"
    subprocess.run(["go", "build", "-buildvcs=false", "-o", program], cwd=jvm.HERE / "go", check=True)
    return program


def java(main, *arguments):
    """The command that runs a class in a JVM of its own."""
    return jvm.java(main, *arguments, classes=[classes()], log="error")


@functools.cache
def _shell():
    command = jvm.java("Shell", classes=[classes()])
    shell = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    atexit.register(lambda: (shell.kill(), shell.wait()))
    return shell


def main(*words):
    """Runs a main class in the JVM that all tests share. The result is like that of `subprocess.run`."""
    shell = _shell()
    print(*words, sep="\t", file=shell.stdin, flush=True)
    line = select.select([shell.stdout], [], [], PATIENCE)[0] and shell.stdout.readline()
    if not line:
        shell.kill(), _shell.cache_clear()
        raise AssertionError(f"it never happened that this ended: {words}")
    code, *outputs = line.rstrip("\n").split("\t")
    return subprocess.CompletedProcess(words, int(code), *(bytes.fromhex(it).decode() for it in outputs))


def lines(ended):
    """The output of a program that must have succeeded."""
    assert ended.returncode == 0, f"{ended.args}: {ended.stdout[-2000:]}{ended.stderr[-4000:]}"
    return ended.stdout.splitlines()
