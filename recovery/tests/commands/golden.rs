//! Compares the result of `log-repair check` for each golden log with
//! `tests/golden/NAME.check.json`.
//!
//! These files contain only the stable parts of the result, such as codes and positions. After an
//! intended change, run `STONELOG_BLESS=verdicts cargo test -p log-repair golden` to write
//! the files again. Then read the differences between the old and the new files.

use std::collections::BTreeSet;
use std::fs;
use std::path::{MAIN_SEPARATOR, Path, PathBuf};

use serde_json::{Value, json};

use crate::support::copy;

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/golden");

fn names() -> Vec<String> {
    let entries = fs::read_dir(GOLDEN).unwrap().map(|entry| entry.unwrap());
    let directories = entries.filter(|entry| entry.path().is_dir());
    let mut names: Vec<_> = directories.map(|entry| entry.file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// Returns the exit code, and the parts of the JSON output that do not contain message texts.
fn check(name: &str) -> Value {
    let home = tempfile::tempdir().unwrap();
    let directory = home.path().join("log");
    copy(&Path::new(GOLDEN).join(name), &directory);
    let before = crate::support::picture(&directory);
    let ran = crate::support::run(&["check", directory.to_str().unwrap(), "--json"]);
    assert_eq!(crate::support::picture(&directory), before, "{name} was changed by being checked");
    let Ok(document) = serde_json::from_str::<Value>(&ran.stdout) else {
        return json!({ "exit_code": ran.code });
    };
    let finding = |finding: &Value| {
        let file = finding["file"].as_str().map(|file| {
            let within = Path::new(file).strip_prefix(&directory);
            let name = within.map_or(file, |within| within.to_str().unwrap());
            name.replace(MAIN_SEPARATOR, "/")
        });
        json!({
            "code": finding["code"],
            "sure": finding["sure"],
            "file": file,
            "position": finding["position"],
            "position_end": finding["position_end"],
            "offsets": finding["offsets"],
        })
    };
    json!({
        "exit_code": ran.code,
        "next_opening": document["next_opening"],
        "records_intact": document["summary"]["records_intact"],
        "findings": document["findings"].as_array().unwrap().iter().map(finding).collect::<Vec<_>>(),
    })
}

fn verdict_path(name: &str) -> PathBuf {
    Path::new(GOLDEN).join(format!("{name}.check.json"))
}

#[test]
fn check_gives_the_expected_result_for_every_golden_log() {
    let bless = std::env::var("STONELOG_BLESS").is_ok_and(|what| what == "verdicts");
    let mut wrong = Vec::new();
    for name in names() {
        let found = check(&name);
        if bless {
            let text = serde_json::to_string_pretty(&found).unwrap() + "\n";
            fs::write(verdict_path(&name), text).unwrap();
        }
        let wanted: Value = serde_json::from_str(&fs::read_to_string(verdict_path(&name)).unwrap()).unwrap();
        if wanted != found {
            wrong.push(format!("{name}: must be {wanted:#}\nand is {found:#}"));
        }
    }
    assert!(
        wrong.is_empty(),
        "{} golden logs are checked differently:\n{}\nreplay: cargo test -p log-repair golden; if they \
         are meant to change: STONELOG_BLESS=verdicts cargo test -p log-repair golden, and read the \
         difference",
        wrong.len(),
        wrong.join("\n")
    );
}

/// `check --help` lists a code for each kind of problem. For each code, there is a golden log with
/// this problem. The exceptions are a few problems that damaged files alone cannot cause.
#[test]
fn every_code_has_a_golden_log() {
    // These problems occur only if the disk fails, or if a program uses the log during the check.
    // The module `saved_state` tests the codes for snapshots, and `queue` those for queues.
    let not_in_files = BTreeSet::from([
        "E-SNAPSHOT",
        "E-SNAPSHOT-CUT",
        "W-SNAPSHOT",
        "E-QUEUE-JOBS",
        "W-QUEUE-FOREIGN",
        "E-UNREADABLE",
        "N-IN-USE",
        "N-CHANGED",
    ]);
    let help = crate::support::run(&["check", "--help"]).stdout;
    let listed: BTreeSet<&str> = help
        .lines()
        .filter_map(|line| line.split_whitespace().next())
        .filter(|word| ["E-", "W-", "N-"].iter().any(|severity| word.starts_with(severity)))
        .collect();
    assert!(listed.len() > 20, "{listed:?}");
    let mut given = BTreeSet::new();
    for name in names() {
        let verdict: Value = serde_json::from_str(&fs::read_to_string(verdict_path(&name)).unwrap()).unwrap();
        if verdict["findings"].is_array() {
            given.extend(crate::support::codes(&verdict));
        }
    }
    let given: BTreeSet<&str> = given.iter().map(String::as_str).collect();
    let missing: Vec<_> = listed.difference(&not_in_files).filter(|code| !given.contains(**code)).collect();
    assert!(missing.is_empty(), "no golden log gives {missing:?}");
    assert!(given.is_disjoint(&not_in_files), "{given:?}");
}
