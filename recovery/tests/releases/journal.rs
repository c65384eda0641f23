//! `check` understands the shared journal that each release has left after a crash.

use std::path::Path;
use std::process::Command;

use crate::data::{since, unpack};

#[track_caller]
fn assert_finding(data: &Path, exit_code: i32, finding: &str) {
    let mut check = Command::new(env!("CARGO_BIN_EXE_log-repair"));
    let output = check.args(["check", "logs/orders-0", "--json"]).current_dir(data).output().unwrap();
    assert_eq!(output.status.code(), Some(exit_code), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains(finding), "{output:?}");
}

#[test]
fn a_stored_log_is_damaged_only_without_its_journal() {
    for release in since("754884cf") {
        println!("{release}");
        let data = unpack(&format!("{release}-journal"), "server/data");
        assert_finding(data.path(), 0, "N-JOURNAL");
        std::fs::remove_dir_all(data.path().join("journal")).unwrap();
        assert_finding(data.path(), 4, "E-JOURNAL");
    }
}
