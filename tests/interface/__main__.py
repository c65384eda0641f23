"""Keeps a snapshot of the public interface in this folder, so that a diff shows each change of it.

usage: python3 tests/interface update [KIND...]    writes KIND.txt
       python3 tests/interface check [KIND...]     fails with the diff if KIND.txt is out of date

Without a KIND, both commands take all kinds:

  rust                     runs rustdoc on the three libraries
  python, celery, django   build the package, unless STONELOG_PYTHON names a directory that has it
  log-repair, stonelogd    read the help of that program, which must be built in target/debug
"""

import difflib
import functools
import os
import shutil
import subprocess
import sys
from pathlib import Path

sys.dont_write_bytecode = True

import commands  # noqa: E402
import python_api  # noqa: E402
import rust_api  # noqa: E402

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
WORKPLACE = TARGET / "interface"
PROGRAMS = ["log-repair", "stonelogd"]
KINDS = ["rust", *python_api.MODULES, *PROGRAMS]


@functools.cache
def python_package():
    if given := os.environ.get("STONELOG_PYTHON"):
        return Path(given).resolve()
    package = WORKPLACE / "package"
    # A module that the package no longer has must not stay behind.
    shutil.rmtree(package, ignore_errors=True)
    subprocess.run([ROOT / ".ci/python", "--unpack", package], check=True)
    return package


@functools.cache
def python_with_frameworks():
    environment = WORKPLACE / "environment"
    if not (environment / "bin/pip").exists():
        subprocess.run([sys.executable, "-m", "venv", environment], check=True)
    flags = ["--quiet", "--no-compile", "--disable-pip-version-check"]
    subprocess.run([environment / "bin/pip", "install", *flags, "celery", "django>=6,<7"], check=True)
    return environment / "bin/python"


def lines_of(kind):
    if kind == "rust":
        return rust_api.lines(ROOT, WORKPLACE)
    if kind in PROGRAMS:
        program = TARGET / "debug" / kind
        if not program.exists():
            sys.exit(f"{program} does not exist. Run `cargo build --workspace` first.")
        return commands.lines(program)
    variables = {**os.environ, "PYTHONPATH": str(python_package())}
    command = [python_with_frameworks(), "-B", HERE / "python_api.py", kind]
    return subprocess.check_output(command, env=variables, text=True).splitlines()


def snapshot(kind):
    lines = sorted(set(lines_of(kind)))
    assert lines, f"the listing of {kind} has found nothing"
    return [f"{line}\n" for line in lines]


def update(kinds):
    for kind in kinds:
        (HERE / f"{kind}.txt").write_text("".join(snapshot(kind)))


def check(kinds):
    changed = []
    for kind in kinds:
        name = f"tests/interface/{kind}.txt"
        stored = (ROOT / name).read_text().splitlines(keepends=True)
        if diff := list(difflib.unified_diff(stored, snapshot(kind), name, "today", n=0)):
            print("".join(diff), flush=True)
            changed.append(kind)
    if changed:
        command = f"python3 tests/interface update {' '.join(changed)}"
        sys.exit(f"The public interface has changed. If you intend that, run this and commit:\n  {command}")
    print(f"These snapshots are up to date: {', '.join(kinds)}.")


match sys.argv[1:]:
    case ["update", *kinds] if set(kinds) <= set(KINDS):
        update(kinds or KINDS)
    case ["check", *kinds] if set(kinds) <= set(KINDS):
        check(kinds or KINDS)
    case _:
        sys.exit(__doc__)
