"""Reads the lists of searches in tests/searches."""

import os
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")


class Unusable(Exception):
    """The search cannot begin. The message says why."""


@dataclass(frozen=True)
class Search:
    group: str
    binary: str
    test: str
    #: Its share of the time.
    weight: float

    @property
    def name(self) -> str:
        return f"{self.group}/{self.test}"


#: This search must fail when the library has this mutant.
CANARY = Search("log", "invariants", "worlds::random::random_worlds", 1)
CANARY_MUTANT = "ack-before-fsync"


def load() -> list[Search]:
    searches = []
    for path in sorted((ROOT / "tests/searches").glob("*.txt")):
        for line in path.read_text().splitlines():
            if not line.strip() or line.startswith("#"):
                continue
            try:
                binary, test, weight = line.split()
                searches.append(Search(path.stem, binary, test, float(weight)))
            except ValueError:
                raise Unusable(f"{path}: expected BINARY TEST WEIGHT, but found {line!r}") from None
    return [search for search in searches if search.weight > 0]
