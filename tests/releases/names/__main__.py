"""Lists the public names of a release, and checks that today's code still has those of all releases.

usage: python3 tests/releases/names list SOURCE
       python3 tests/releases/names check KIND...

`list` prints the names of the source tree SOURCE, and `make` stores them as COMMIT.names. Each line
of such a list has a kind and a name. The kinds are:

  rust                     needs cargo
  c                        needs only the header
  python, celery, django   need the package, and the last two their framework
  log-repair, stonelogd    need that program in target/debug

Invariant: a check passes while programs of the release keep working. So it allows a deprecated
name, a hidden flag, a new optional parameter, and a parameter that accepts more types.
"""

import os
import runpy
import sys
from pathlib import Path

sys.dont_write_bytecode = True

import commands  # noqa: E402
import python_api  # noqa: E402
import rust_api  # noqa: E402

RELEASES = Path(__file__).resolve().parents[1]
ROOT = RELEASES.parents[1]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
PROGRAMS = ["log-repair", "stonelogd"]
KINDS = ["rust", "c", *python_api.MODULES, *PROGRAMS]


def names_in_c(source):
    of_header = runpy.run_path(str(ROOT / "c/tests/declarations.py"))["of_header"]
    return of_header((source / "c/include/stonelog.h").read_text())


def names_of(kind, source):
    if kind == "rust":
        return rust_api.names(source, TARGET / "names")
    if kind == "c":
        return names_in_c(source)
    if kind in PROGRAMS:
        return commands.names(source / "target/debug" / kind)
    return python_api.names(kind)


def broken_names(kind, names, source, programs):
    if kind == "rust":
        return rust_api.broken(names, source, TARGET / "names")
    if kind == "c":
        return sorted(set(names) - set(names_in_c(source)))
    if kind in PROGRAMS:
        return commands.broken(names, programs / kind)
    return python_api.broken(names, kind)


def released_names(kind):
    lines = {line for file in RELEASES.glob("*.names") for line in file.read_text().splitlines()}
    names = sorted(line.removeprefix(f"{kind} ") for line in lines if line.startswith(f"{kind} "))
    assert names, f"no list in {RELEASES} has names of the kind {kind}"
    return names


def print_list(source):
    for kind in KINDS:
        names = sorted(set(names_of(kind, source)))
        assert names, f"{source} has no names of the kind {kind}"
        # Nobody may edit the list later, so a line that the release itself fails must not get in.
        if broken := broken_names(kind, names, source, source / "target/debug"):
            sys.exit("\n".join([f"The release fails its own list, so fix the listing of {kind}:", *broken]))
        print(*(f"{kind} {name}" for name in names), sep="\n")


def check(kinds):
    broken = []
    for kind in kinds:
        names = released_names(kind)
        found = broken_names(kind, names, ROOT, TARGET / "debug")
        print(f"{kind}: {len(names) - len(found)} of {len(names)} released lines hold")
        broken += [f"{kind} {name}" for name in found]
    if broken:
        advice = "These lines no longer hold. Deprecate a released name, and never remove or change it:"
        sys.exit("\n".join([advice, *broken]))


if len(sys.argv) == 3 and sys.argv[1] == "list":
    print_list(Path(sys.argv[2]).resolve())
elif len(sys.argv) > 2 and sys.argv[1] == "check" and set(sys.argv[2:]) <= set(KINDS):
    check(sys.argv[2:])
else:
    sys.exit(__doc__)
