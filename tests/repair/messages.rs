//! What a repair tells the operator: its refusals, its steps and its report.

use std::path::Path;
use std::sync::Arc;

use stonelog::disk::sim::SimDisk;
use stonelog::internals::Importer;
use stonelog::internals::repair::{Basis, Session, plan};
use stonelog::{Error, MAX_OFFSET, Repaired};
use testkit::common::{DIRECTORY, append, damage, open, options, path, stores};

use crate::mended::{repair, session};

fn closed_log() -> SimDisk {
    let disk = SimDisk::new(1);
    let log = options(&disk).segment_bytes(1 << 20).open(DIRECTORY).unwrap();
    append(&log, 200);
    log.close().unwrap();
    disk
}

fn refusal<T: std::fmt::Debug>(outcome: stonelog::Result<T>) -> String {
    match outcome {
        Err(Error::RepairRefused { why }) => why,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_report_names_each_kind_of_loss_and_at_most_ten_ranges() {
    let mut report = Repaired::default();
    assert_eq!(report.to_string(), "the log was repaired, and nothing is lost");
    report.lost = vec![3..4, 7..9];
    report.uncertain_from = Some(20);
    report.lost_values = true;
    assert_eq!(
        report.to_string(),
        "the log was repaired; lost: record 3; lost: records 7..9; it is unknown whether the log had records \
         from offset 20 on; named values and consumers are lost or older"
    );
    report.lost = (0..12).map(|n| 2 * n..2 * n + 1).collect();
    assert!(report.to_string().contains("; lost: record 18; 2 more ranges are lost;"), "{report}");
}

#[test]
fn a_session_refuses_a_missing_directory_and_has_nothing_to_resume() {
    let disk = closed_log();
    assert!(refusal(Session::lock(Arc::new(disk.clone()), Path::new("/other"))).contains("does not exist"));
    assert!(refusal(session(&disk).resume()).contains("no interrupted repair"));
}

#[test]
fn a_plan_counts_the_unreadable_bytes_that_become_zeros() {
    let disk = closed_log();
    disk.set_unreadable(path(&stores(&disk)[0]), 8192..12_288).unwrap();
    let plan = plan(&session(&disk).survey(Basis::Manifest).unwrap(), None).unwrap();
    let steps: Vec<String> = plan.actions.iter().map(ToString::to_string).collect();
    assert!(steps.iter().any(|step| step.ends_with("with zeros for 4096 unreadable bytes")), "{steps:#?}");
    assert!(!plan.loss.is_nothing());
}

#[test]
fn a_manifest_above_the_longest_length_is_damage_that_a_repair_removes() {
    let disk = closed_log();
    disk.truncate(path("MANIFEST"), (64 << 20) + 1).unwrap();
    let found = damage(options(&disk).open(DIRECTORY));
    assert!(found.what.contains("the maximum length of a MANIFEST"), "{found:?}");
    repair(&disk, Basis::Manifest, None).unwrap();
    assert_eq!(open(&disk).offsets(), 0..200);
}

#[test]
fn an_import_refuses_an_impossible_first_offset() {
    let disk = SimDisk::new(1);
    for (first_offset, front, name) in [(0, MAX_OFFSET + 1, "start offset"), (5, 4, "first_offset")] {
        let error = Importer::begin(&options(&disk).first_offset(first_offset), "/new", front).unwrap_err();
        assert!(matches!(error, Error::InvalidOption { option, .. } if option == name), "{error}");
    }
    assert!(disk.file_names("/new").is_empty());
}
