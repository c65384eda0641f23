//! The version of a program tells which format level it can write.

use std::process::Command;

/// For each level since 7, the last number of the first version 0.1.x that has it. Only add rows.
const FIRST_VERSIONS: &[(u32, u32)] = &[(7, 0), (8, 1), (9, 2), (10, 5)];

#[test]
fn a_new_level_has_a_new_version() {
    let output = Command::new(env!("CARGO_BIN_EXE_stonelog-cluster")).arg("--version").output().unwrap();
    let line = String::from_utf8(output.stdout).unwrap();
    let number_after = |words: &str| -> u32 {
        let number = line.split_once(words).and_then(|(_, rest)| rest.split([' ', ')']).next()?.parse().ok());
        number.unwrap_or_else(|| panic!("{line:?} lacks a number after {words:?}"))
    };
    let (level, version) = (number_after("format level "), number_after("stonelog-cluster 0.1."));
    assert!(
        FIRST_VERSIONS.iter().any(|&(listed, first)| listed == level && first <= version),
        "level {level} is new. Raise the version in Cargo.toml, and add a row to FIRST_VERSIONS"
    );
    let each_rises = FIRST_VERSIONS.is_sorted_by(|old, new| old.0 + 1 == new.0 && old.1 < new.1);
    assert!(each_rises, "each level needs a row, and a version of its own");
}
