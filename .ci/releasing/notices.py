"""Prints the licences of the other projects' crates that a download contains.

Arguments: a target of Rust, a Cargo.toml, and packages.
"""

import json
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

FILE_NAMES = ("LICENSE", "LICENCE", "COPYING", "NOTICE", "UNLICENSE")


def cargo(manifest: str, *arguments: str) -> str:
    command = ["cargo", *arguments, "--locked", "--manifest-path", manifest]
    return subprocess.check_output(command, encoding="utf-8")


def title(crate: dict[str, Any]) -> str:
    return f"{crate['name']} v{crate['version']}"


def linked_crates(target: str, manifest: str, packages: list[str]) -> list[dict[str, Any]]:
    chosen = [f"--package={package}" for package in packages]
    edges = "--edges=normal,no-proc-macro"
    tree = cargo(manifest, "tree", "--prefix=none", edges, f"--target={target}", *chosen)
    linked = {" ".join(line.split()[:2]) for line in tree.splitlines()}
    metadata = cargo(manifest, "metadata", "--format-version=1", f"--filter-platform={target}")
    crates = json.loads(metadata)["packages"]
    return [crate for crate in crates if crate["source"] and title(crate) in linked]


def licence_texts(crate: dict[str, Any]) -> set[str]:
    # A crate with a library in C has that library's licence in a subfolder.
    paths = Path(crate["manifest_path"]).parent.rglob("*")
    files = [path for path in paths if path.name.upper().startswith(FILE_NAMES) and path.is_file()]
    return {file.read_text(encoding="utf-8", errors="replace").strip() for file in files}


def main() -> None:
    target, manifest, *packages = sys.argv[1:]
    lines = ["This download contains Rust's standard library (MIT OR Apache-2.0), and:", ""]
    crates_of_text = defaultdict(list)
    for crate in linked_crates(target, manifest, packages):
        lines.append(f"{title(crate)}: {crate['license']}, {crate['repository']}")
        for text in sorted(licence_texts(crate)):
            crates_of_text[text].append(title(crate))
    for text, crates in crates_of_text.items():
        lines += ["", "=" * 100, *crates, "", text]
    sys.stdout.buffer.write("\n".join([*lines, ""]).encode())


if __name__ == "__main__":
    main()
