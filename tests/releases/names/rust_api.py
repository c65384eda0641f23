"""The API of the crates, as lines of Rust that compile only while a program of the release does.

Only the listing reads rustdoc's JSON, whose format changes between versions of Rust. The check
needs nothing but the compiler. Hidden items are left out: `tests/released/` has their paths.
"""

import json
import os
import shutil
import subprocess

from rust_lines import Crate, public_paths

CRATES = ["stonelog", "stonelog-cluster", "stonelog-openraft"]
MANIFEST = """\
[package]
name = "names"
edition = "2024"
[workspace]
[dependencies]
bytes = "1"
futures-core = {{ version = "0.3", default-features = false }}
openraft = {{ version = "0.10", default-features = false }}
serde = "1"
stonelog = {{ path = "{source}", features = ["metrics", "object-store", "sim"] }}
stonelog-cluster = {{ path = "{source}/cluster", default-features = false }}
stonelog-openraft = {{ path = "{source}/openraft" }}
tokio = "1"
[profile.dev]
debug = false
"""


def cargo(arguments, source, place, lines=(), **variables):
    """Runs cargo on a crate that depends on `source`. Line N + 2 of its code is `lines[N]`."""
    (place / "src").mkdir(parents=True, exist_ok=True)
    (place / "Cargo.toml").write_text(MANIFEST.format(source=source))
    shutil.copy(source / "Cargo.lock", place)
    code = ["#![allow(warnings)]", *(f"const _: () = {{ {line} }};" for line in lines)]
    (place / "src/lib.rs").write_text("\n".join(code))
    variables = {**os.environ, "CARGO_TARGET_DIR": str(place / "target"), **variables}
    # Only rustdoc's JSON needs this. But build scripts watch it, so a change would build all again.
    variables["RUSTC_BOOTSTRAP"] = ",".join(name.replace("-", "_") for name in CRATES)
    command = ["cargo", *arguments]
    return subprocess.run(command, cwd=place, env=variables, stdout=subprocess.PIPE, text=True, check=False)


def names(source, place):
    unstable = {"RUSTDOCFLAGS": "-Z unstable-options --output-format json"}
    packages = [f"--package={name}" for name in CRATES]
    cargo(["doc", "--no-deps", "--lib", *packages], source, place, **unstable).check_returncode()
    files = [place / f"target/doc/{name.replace('-', '_')}.json" for name in CRATES]
    documents = [json.loads(file.read_text()) for file in files]
    paths = {}
    for document in documents:
        paths |= public_paths(document)
    return [line for document in documents for line in Crate(document, paths).lines()]


def broken(lines, source, place):
    done = cargo(["check", "--quiet", "--message-format=json"], source, place, lines)
    events = [json.loads(line) for line in done.stdout.splitlines()]
    found = {}
    for event in events:
        error = event.get("message", {})
        if error.get("level") != "error":
            continue
        assert event["target"]["name"] == "names", error["rendered"]
        for span in error["spans"]:
            if span["is_primary"] and span["file_name"] == "src/lib.rs":
                found.setdefault(lines[span["line_start"] - 2], error["message"])
    assert found or done.returncode == 0, "cargo has failed before it came to the names"
    return [f"{line}\n    {reason}" for line, reason in found.items()]
