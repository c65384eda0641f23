"""Unpacks the stored tasks of the releases."""

import os
from pathlib import Path

RELEASES = Path(__file__).parents[2] / "tests/releases"
# The first release with tasks has tests of its own.
STORED_TASKS = sorted({file.name for file in RELEASES.glob("*-tasks.files")} - {"117555e3-tasks.files"})
assert STORED_TASKS


def unpack(name, program):
    """Fills the current directory with a program of a release, and its data. See data.rs."""
    file = None
    for line in (RELEASES / name).read_text().splitlines():
        path, _, rest = line.partition(" ")
        if not path and file:
            position, digits = rest.split()
            with file.open("r+b") as opened:
                opened.seek(int(position))
                opened.write(bytes.fromhex(digits))
        elif not path.startswith(f"{program}/"):
            file = None
        elif path.endswith("/"):
            Path(path).relative_to(program).mkdir(exist_ok=True)
        else:
            file = Path(path).relative_to(program)
            file.touch()
            os.truncate(file, int(rest))
