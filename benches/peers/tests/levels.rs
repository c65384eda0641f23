//! Kills each peer right after an append, and checks the level that its adapter declares.

use std::process::{Command, Output};

fn audit(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_peers")).arg("audit").args(arguments).output().unwrap()
}

#[test]
fn each_setting_survives_what_its_adapter_declares() {
    let output = audit(&[]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let table = String::from_utf8(output.stdout).unwrap();
    let way_of = |peer: &str| {
        let mut lines = table.lines().map(|line| line.split('|').map(str::trim).collect::<Vec<_>>());
        lines.find(|cells| cells.starts_with(&["", "a kill", peer])).unwrap()[6]
    };
    assert_eq!(way_of("commitlog"), "system call");
    assert_eq!(way_of("heed+write-map"), "map");
}

#[test]
fn a_level_that_is_declared_too_high_or_too_low_fails() {
    let levels = [("power-cut", "a power cut"), ("kill", "a kill"), ("clean-end", "a clean end")];
    for (argument, real) in levels {
        let output = audit(&["--subjects", "stonelog", "--open-at", argument]);
        assert!(!output.status.success());
        let errors = String::from_utf8(output.stderr).unwrap();
        for (_, declared) in levels {
            let complaint = format!("declared to survive {declared}, but it survives {real}:");
            assert_eq!(errors.contains(&complaint), declared != real, "{errors}");
        }
    }
}
