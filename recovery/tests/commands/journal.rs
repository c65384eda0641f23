//! The commands on a log whose last records are only in its shared journal, after a power cut.

use std::fs;
use std::path::Path;

use stonelog::Log;

use crate::support::{Bench, codes, copy, picture, run};

const RECORDS: u64 = 12;
/// The power cut has also taken the mark after the last record.
const PROVEN: u64 = 11;

/// The journal is in the folder `shared`.
fn after_power_cut() -> Bench {
    let bench = Bench::empty();
    copy(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/golden/journal-power-cut"), &bench.directory);
    bench
}

fn records_in(directory: &Path) -> u64 {
    let log = Log::open(directory).unwrap();
    log.records(..).map(Result::unwrap).count() as u64
}

#[test]
fn each_reading_command_sees_all_records_and_changes_nothing() {
    let bench = after_power_cut();
    let before = picture(&bench.directory);
    let beside = |name: &str| bench.directory.with_file_name(name).to_str().unwrap().to_string();

    let (_, check) = bench.check_json();
    assert_eq!(check["summary"]["records_intact"], RECORDS);
    assert!(codes(&check).contains(&"N-JOURNAL".to_string()), "{check:#}");
    assert_eq!(bench.run("dump", &["--format", "json"]).stdout.lines().count() as u64, PROVEN);

    let salvaged = bench.run("salvage", &["--out", &beside("salvaged")]);
    assert_eq!(records_in(beside("salvaged").as_ref()), RECORDS, "{salvaged:?}");

    assert_eq!(bench.run("backup", &[&beside("backups")]).code, 0);
    assert_eq!(run(&["restore", &beside("backups"), &beside("restored")]).code, 0);
    assert_eq!(records_in(beside("restored").as_ref()), RECORDS);
    assert_eq!(picture(&bench.directory), before);
}

#[test]
fn a_log_without_its_journal_is_damaged_until_the_journal_is_back() {
    let bench = after_power_cut();
    let elsewhere = bench.directory.with_file_name("elsewhere");
    fs::rename(bench.path("shared"), &elsewhere).unwrap();

    let (exit_code, check) = bench.check_json();
    assert!(exit_code == 4 && codes(&check).contains(&"E-JOURNAL".to_string()), "{check:#}");
    let backups = bench.directory.with_file_name("backups");
    assert_ne!(bench.run("backup", &[backups.to_str().unwrap()]).code, 0);
    let before = picture(&bench.directory.join("MANIFEST"));
    let refused = bench.run("repair", &["--apply"]);
    assert!(refused.stdout.contains("shared journal"), "{refused:?}");
    assert_eq!(picture(&bench.directory.join("MANIFEST")), before);

    fs::rename(&elsewhere, bench.path("shared")).unwrap();
    assert_eq!(records_in(&bench.directory), RECORDS);
}

#[test]
fn a_repair_without_the_journal_never_reuses_an_offset_that_the_operator_names() {
    let bench = after_power_cut();
    fs::remove_dir_all(bench.path("shared")).unwrap();
    let plan: serde_json::Value = serde_json::from_str(&bench.run("plan", &["--json"]).stdout).unwrap();
    let lost_from = plan["lost_from"].as_u64().unwrap();
    assert!(lost_from < RECORDS, "{plan:#}");

    let repaired = bench.run("repair", &["--apply", "--accept-loss", &format!("{lost_from}..100")]);
    assert_eq!(Log::open(&bench.directory).unwrap().append("next").unwrap(), 100, "{repaired:?}");
}

#[test]
fn the_first_advice_is_to_put_back_a_journal_that_was_beside_the_log() {
    let bench = Bench::empty();
    let (disk, _) = testkit::members::after_power_cut();
    let log = Path::new(testkit::members::LOGS[0]);
    fs::create_dir_all(&bench.directory).unwrap();
    for name in disk.file_names(log) {
        fs::write(bench.path(&name), disk.read_file(log.join(&name)).unwrap()).unwrap();
    }

    for command in ["check", "plan", "repair"] {
        let ran = bench.run(command, &[]);
        let first_line = ran.stdout.lines().next().unwrap_or_default();
        assert!(first_line.contains("shared journal") && first_line.contains("put it back"), "{ran:?}");
        assert_eq!(ran.code, 4, "{ran:?}");
    }
}
