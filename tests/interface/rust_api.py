"""The API of the libraries as their users see it, which is without `internals` and hidden names.

Each crate has its own run of cargo, because the cluster would turn `internals` on in the library.
"""

import json
import os
import subprocess

from rust_lines import Crate, public_paths

# The cluster's default feature adds no name, and would build a C library.
CRATES = {
    "stonelog": ["--package=stonelog", "--features=metrics,object-store,sim"],
    "stonelog_cluster": ["--package=stonelog-cluster", "--no-default-features"],
    "stonelog_openraft": ["--manifest-path=openraft/Cargo.toml"],
}


def rustdoc(crate, root, target):
    # The JSON is unstable, so it needs RUSTC_BOOTSTRAP. Build scripts watch that variable, so in the
    # usual directory, it would make cargo build everything again.
    variables = {**os.environ, "CARGO_TARGET_DIR": str(target), "RUSTC_BOOTSTRAP": ",".join(CRATES)}
    command = ["cargo", "rustdoc", "--quiet", "--locked", "--lib", *CRATES[crate]]
    # rustdoc would also leave out a public type whose definition is in a hidden module.
    flags = ["-Zunstable-options", "--output-format=json", "--document-hidden-items", "--cap-lints=allow"]
    subprocess.run([*command, "--", *flags], cwd=root, env=variables, check=True)
    return json.loads((target / f"doc/{crate}.json").read_text())


def lines(root, target):
    documents = [rustdoc(crate, root, target) for crate in CRATES]
    paths = {}
    for document in documents:
        paths |= public_paths(document)
    return [line for document in documents for line in Crate(document, paths).lines()]
