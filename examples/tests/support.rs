//! Finds the programs of the examples, so that tests can run them.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the path of an example's program. `cargo test --test NAME` builds no examples, so the
/// program can be missing or stale. Then Cargo builds it first.
pub fn example(package: &str, name: &str) -> PathBuf {
    let test = std::env::current_exe().unwrap();
    let profile = test.ancestors().find(|folder| folder.join("examples").is_dir()).unwrap();
    let program = profile.join("examples").join(format!("{name}{}", std::env::consts::EXE_SUFFIX));
    if is_fresh(&program) != Some(true) {
        let folder = profile.file_name().unwrap().to_str().unwrap();
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["build", "-p", package, "--example", name]);
        cargo.args(["--profile", if folder == "debug" { "dev" } else { folder }]);
        assert!(cargo.arg("--target-dir").arg(profile.parent().unwrap()).status().unwrap().success());
    }
    program
}

/// Whether `program` is newer than all sources that Cargo lists for it, the library's included.
fn is_fresh(program: &Path) -> Option<bool> {
    let modified = |path: &Path| path.metadata().and_then(|it| it.modified()).ok();
    let built = modified(program)?;
    let rule = std::fs::read_to_string(program.with_extension("d")).ok()?;
    let mut sources = rule.split_once(": ")?.1.split_whitespace();
    Some(sources.all(|source| modified(source.as_ref()).is_some_and(|time| time <= built)))
}
