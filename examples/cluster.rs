//! Builds and runs the demo in `cluster/examples`.
//!
//! `cargo test` builds each example that `cargo run` can find. With this step between them, it need not
//! build the cluster.

use std::process::{Command, ExitCode};

fn main() -> std::io::Result<ExitCode> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(env!("CARGO_MANIFEST_DIR"));
    cargo.args(["run", "--package", "stonelog-cluster-examples", "--example", "three-nodes"]);
    if !cfg!(debug_assertions) {
        cargo.arg("--release");
    }
    let status = cargo.status()?;
    Ok(if status.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
