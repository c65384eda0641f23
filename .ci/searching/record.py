"""Keeps the result of each process that has searched, under the hash of the code.

Each result is appended as soon as it is known, so that a stopped run loses nothing.
"""

import json
import subprocess
from dataclasses import asdict, dataclass

from .catalog import ROOT, TARGET


@dataclass(frozen=True)
class Run:
    name: str
    cases: int
    seconds: float
    processor_seconds: float
    #: What went wrong, and how to repeat it.
    failure: str | None


class Record:
    def __init__(self) -> None:
        code = subprocess.check_output([ROOT / ".ci/code-hash"], text=True).strip()
        self.directory = TARGET / "search/results" / code
        self.directory.mkdir(parents=True, exist_ok=True)
        self.path = self.directory / "runs.jsonl"
        self.path.touch()
        self.runs = []
        for line in self.path.read_text().splitlines():
            try:
                self.runs.append(Run(**json.loads(line)))
            except ValueError:
                # A full disk or a power cut has torn this line.
                continue

    def add(self, run: Run) -> None:
        self.runs.append(run)
        with self.path.open("a") as file:
            file.write("\n" + json.dumps(asdict(run)))
