//! Guards the flags and the function that commit 5e246bc1 added. Never edit this file.

#![allow(deprecated, reason = "a deprecated name must keep working")]

use std::process::Command;

const _: fn() = log_repair::cancel;

#[test]
fn a_script_of_5e246bc1_runs() {
    let home = tempfile::tempdir().unwrap();
    let log = stonelog::Log::open(home.path().join("log")).unwrap();
    log.append_batch(["a", "b", "c"]).unwrap();
    for (line, code, part) in [
        ("--version", 0, "log-repair 0.1."),
        ("backup log copy --hold 1GiB", 0, ""),
        ("backup log copy --hold much", 16, ""),
        ("history copy --json", 0, "\"restorable\""),
        ("restore copy part --offset 2 --records-only", 0, ""),
        ("dump part --format lines", 0, "a\nb\n"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_log-repair"));
        let output = command.args(line.split(' ')).current_dir(&home).output().unwrap();
        let has_part = String::from_utf8_lossy(&output.stdout).contains(part);
        assert!(output.status.code() == Some(code) && has_part, "{line}: {output:?}");
    }
    assert!(log.consumers().unwrap().iter().any(|consumer| consumer.is_outside));
}
