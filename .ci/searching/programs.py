"""Builds the programs that contain searches, and knows the command line of each kind.

A *case* is the text that repeats a failure: a seed, or for a fuzz target the path of an input.
"""

import contextlib
import json
import os
import random
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from .catalog import ROOT, TARGET, Unusable

# These are the flags of `cargo fuzz -s none`, which so need not be installed.
COVERAGE = ["level=4", "inline-8bit-counters", "pc-table", "trace-compares"]
FUZZ_FLAGS = ["--cfg fuzzing", "-Cpasses=sancov-module"] + [
    f"-Cllvm-args=-sanitizer-coverage-{feature}" for feature in COVERAGE
]
CORPUS = TARGET / "search/corpus"
#: A target runs all its inputs before it tries a new one, and ignores its time limit meanwhile.
#: So a turn starts from a sample of this size.
MOST_INPUTS = 1000
MOST_INPUTS_OF_SLOW_TARGETS = {"mend": 400, "repair": 24}


@dataclass(frozen=True)
class Command:
    words: list[str]
    environment: dict[str, str]


@dataclass(frozen=True)
class Progress:
    """How many cases a process has begun, and the last of them."""

    cases: int
    last_case: str


def environment(**variables: object) -> dict[str, str]:
    """A search must not depend on the variables of the shell that has started it."""
    inherited = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("STONELOG_", "PROPTEST_"))
    }
    return inherited | {name: str(value) for name, value in variables.items()}


@dataclass(frozen=True)
class Program:
    """A test binary whose searches use the driver in tests/support/search.rs."""

    executable: Path
    directory: Path

    def repeat(self, test: str, case: str) -> Command:
        if not case.isdecimal():
            raise Unusable(f"the case of {test} must be a seed, but is {case!r}")
        words = [str(self.executable), "--exact", test, "--include-ignored", "--nocapture"]
        return Command(words, environment(STONELOG_SLOW=1, **self.variables(int(case))))

    def variables(self, seed: int) -> dict[str, object]:
        return {"STONELOG_SEED": seed}

    def search(self, test: str, seed: int, seconds: int, place: Path) -> Command:
        command = self.repeat(test, str(seed))
        limits = {
            "STONELOG_SEARCH_SECONDS": str(seconds),
            "STONELOG_SEARCH_PROGRESS": str(place / "progress"),
            # The end of the time could otherwise stop a test that is shrinking its failure.
            "PROPTEST_MAX_SHRINK_TIME": "1",
        }
        return Command(command.words, command.environment | limits)

    def progress(self, seed: int, place: Path) -> Progress:
        path = place / "progress"
        text = path.read_text() if path.exists() else ""
        lines = re.findall(r"(\d+) (\d+)\n", text)
        last_case = lines[-1][0] if lines else str(seed)
        return Progress(sum(int(cases) for _, cases in lines), last_case)


class Simulation(Program):
    """The simulation of the cluster or of the server. A process runs one seed."""

    def variables(self, seed: int) -> dict[str, object]:
        return {
            "STONELOG_FULL": 1,
            "STONELOG_CLUSTER_SEEDS": f"{seed}..{seed + 1}",
            "STONELOG_SERVER_SEEDS": seed,
            "STONELOG_SERVER_SHRINK": 0,
        }

    def progress(self, seed: int, place: Path) -> Progress:
        has_begun = "running 1 test" in (place / "output").read_text(errors="replace")
        return Progress(int(has_begun), str(seed))


class Bindings(Program):
    """The tests in c/tests, with the libraries for C and Python. A process runs one seed."""

    def repeat(self, test: str, case: str) -> Command:
        places = {"STONELOG_PREFIX": self.executable / "c", "PYTHONPATH": self.executable / "python"}
        words = [sys.executable, "-B", "-m", "unittest", test]
        return Command(words, environment(STONELOG_SEED=case, **places))

    def progress(self, seed: int, place: Path) -> Progress:
        has_run = "Ran 1 test" in (place / "output").read_text(errors="replace")
        return Progress(int(has_run), str(seed))


class Fuzzer(Program):
    """The folder with the fuzz targets. Their corpus grows from run to run."""

    def repeat(self, test: str, case: str) -> Command:
        return Command([str(self.executable / test), str(ROOT / case)], environment())

    def copy_sample(self, test: str, seed: int, sample: Path) -> None:
        folders = [ROOT / "tests/fuzz/seeds" / test, CORPUS / test]
        inputs = [path for folder in folders for path in folder.rglob("*") if path.is_file()]
        random.Random(seed).shuffle(inputs)
        sample.mkdir()
        for path in inputs[: MOST_INPUTS_OF_SLOW_TARGETS.get(test, MOST_INPUTS)]:
            # Another turn deletes an input when it finds a shorter one.
            with contextlib.suppress(FileNotFoundError):
                shutil.copy(path, sample)

    def search(self, test: str, seed: int, seconds: int, place: Path) -> Command:
        self.copy_sample(test, seed, place / "sample")
        new_inputs = CORPUS / test / str(seed)
        new_inputs.mkdir(parents=True)
        words = [
            str(self.executable / test),
            f"-seed={1 + seed % (2**32 - 1)}",
            # A target first runs its sample, so a short run would try little that is new.
            f"-max_total_time={6 * seconds}",
            "-timeout=120",
            f"-artifact_prefix={place}/",
            str(new_inputs),
            str(place / "sample"),
        ]
        return Command(words, environment())

    def progress(self, seed: int, place: Path) -> Progress:
        output = (place / "output").read_text(errors="replace")
        counts = re.findall(r"^#(\d+)\s", output, re.MULTILINE)
        inputs = re.findall(r"Test unit written to (\S+)", output)
        last_case = os.path.relpath(inputs[-1], ROOT) if inputs else "(no input was saved)"
        return Progress(int(counts[-1]) if counts else 0, last_case)


def cargo(*arguments: str, **variables: str) -> dict[str, Program]:
    """Runs cargo, and returns the programs that it has built, by the names of their targets."""
    result = subprocess.run(
        ["cargo", *arguments, "--message-format=json-render-diagnostics"],
        cwd=ROOT,
        env=os.environ | variables,
        stdout=subprocess.PIPE,
        text=True,
    )
    if result.returncode != 0:
        raise Unusable(f"this build has failed: cargo {' '.join(arguments)}")
    messages = [json.loads(line) for line in result.stdout.splitlines()]
    return {
        message["target"]["name"]: Program(
            Path(message["executable"]), Path(message["manifest_path"]).parent
        )
        for message in messages
        if message.get("executable")
    }


def build_schedules() -> Program:
    selection = ["-p", "stonelog-tests", "--no-default-features", "--test", "concurrency"]
    place = ["--profile", "search", "--target-dir", str(TARGET / "shuttle")]
    return cargo("test", "--no-run", *selection, *place, RUSTFLAGS="--cfg shuttle")["concurrency"]


def build_openraft() -> Program:
    selection = ["--manifest-path", "openraft/Cargo.toml", "--all-features", "--test", "store"]
    return cargo("test", "--no-run", *selection)["store"]


def install(program: str, package: str, purpose: str) -> None:
    if shutil.which(program):
        return
    if os.geteuid() != 0 or not shutil.which("apt-get"):
        raise Unusable(f"install {program}, which {purpose}")
    subprocess.run(["apt-get", "update", "-qq"], check=True)
    subprocess.run(["apt-get", "install", "-y", "-qq", package], check=True)


def build_fuzzers() -> Program:
    install("c++", "g++", "builds libFuzzer")
    # With a target, the flags do not apply to build scripts and macros.
    host = subprocess.check_output(["rustc", "--print", "host-tuple"], text=True).strip()
    place = ["--release", "--target", host, "--target-dir", str(TARGET / "fuzz")]
    built = cargo(
        "build",
        "--manifest-path=tests/fuzz/Cargo.toml",
        *place,
        RUSTFLAGS=" ".join(FUZZ_FLAGS),
        CARGO_PROFILE_RELEASE_DEBUG="0",
        CARGO_PROFILE_RELEASE_OPT_LEVEL="2",
    )
    return Fuzzer(built["frame"].executable.parent, ROOT)


def build_simulations() -> dict[str, Program]:
    selection = ["-p", "stonelog-cluster", "-p", "stonelogd", "--lib"]
    built = cargo("test", "--no-run", "--profile", "simulation", *selection)
    return {name: Simulation(it.executable, it.directory) for name, it in built.items()}


def build_bindings() -> Program:
    install("strace", "strace", "records the programs")
    install("pkg-config", "pkg-config", "finds the library for C")
    place = TARGET / "search/bindings"
    for command in (
        [".ci/python", "--unpack", str(place / "python")],
        ["c/install", "--debug", str(place / "c")],
    ):
        if subprocess.call(command, cwd=ROOT) != 0:
            raise Unusable(f"this build has failed: {' '.join(command)}")
    return Bindings(place, ROOT / "c/tests")


def build(binaries: set[str]) -> dict[str, Program]:
    """Builds only what these binaries need."""
    apart = {
        "concurrency": build_schedules,
        "store": build_openraft,
        "fuzz": build_fuzzers,
        "bindings": build_bindings,
    }
    simulations = {"stonelog_cluster", "stonelogd"}
    programs: dict[str, Program] = {}
    usual = sorted(binaries - apart.keys() - simulations)
    if usual:
        programs |= cargo("test", "--no-run", "--profile=search", *(f"--test={it}" for it in usual))
    for binary in sorted(binaries & apart.keys()):
        programs[binary] = apart[binary]()
    if binaries & simulations:
        programs |= build_simulations()
    return programs
