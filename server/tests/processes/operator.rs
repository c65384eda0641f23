//! What an operator does with the directory of a stopped server.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::server::{Server, stonelogd, until};

pub fn restart(server: &mut Server) {
    server.start();
    server.wait();
}

pub fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in std::fs::read_dir(directory).unwrap().map(Result::unwrap) {
        match entry.path() {
            path if path.is_dir() => all.extend(files(&path)),
            path if path.ends_with("reserve") => {}
            path => drop(all.insert(path.clone(), std::fs::read(path).unwrap())),
        }
    }
    all
}

pub fn data(server: &Server) -> PathBuf {
    server.home.path().join("data")
}

/// Runs a command line, which must end with `code`. Returns its output on one line.
pub fn run(server: &Server, line: &str, code: i32) -> String {
    let words = line.split_whitespace().skip(1);
    let output = stonelogd().args(words).current_dir(server.home.path()).output().unwrap();
    // A slow command reports its progress on standard error.
    let is_progress = |line: &&str| line.starts_with('[');
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}\n{text}");
    text.lines()
        .filter(|line| !is_progress(line))
        .flat_map(str::split_whitespace)
        .collect::<Vec<_>>()
        .join(" ")
}

/// Waits until the status advises a repair. Returns the command.
pub fn advice(server: &Server) -> &'static str {
    let status = until("the status advises a repair", || {
        server.http("GET /status", "").filter(|status| status.contains("stonelogd repair --data"))
    });
    assert!(!status.contains("truncate_front"), "{status}");
    "stonelogd repair --data data"
}

/// Shows the plan, and then runs the command that the plan advises. Returns the plan.
pub fn repair(server: &Server, command: &str) -> String {
    let before = files(&data(server));
    let plan = run(server, command, 4);
    assert!(files(&data(server)) == before, "the plan has changed a file");
    run(server, plan.rsplit_once("run: ").unwrap().1, 1);
    run(server, "stonelogd repair", 0);
    plan
}
