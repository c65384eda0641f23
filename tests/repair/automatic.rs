//! `Options::auto_repair`: the log starts without a person, and the program learns exactly what is lost.

use std::ops::Range;

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::{AutoRepair, DamagePolicy, Error, Log, Result};
use testkit::common::{
    DIRECTORY, after, append, check, check_records, content, damage, files, open, options, path, stores,
    take_apart,
};
use testkit::cuts::{assert_settled, power_cuts, tree};

use crate::golden;
use crate::mended::{contents, repair, served};

fn open_with(disk: &SimDisk, repair: AutoRepair) -> Result<Log> {
    options(disk).auto_repair(repair).open(DIRECTORY)
}

/// A closed log with 100 records in several stores, and a named value.
fn intact() -> SimDisk {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 100);
    log.put_meta("key", "value").unwrap();
    log.close().unwrap();
    disk
}

/// Deletes the second store that has records. Returns their offsets.
fn lose_a_store(disk: &SimDisk) -> Range<u64> {
    let store = take_apart(disk).stores.into_iter().filter(|store| !store.frames.is_empty()).nth(1).unwrap();
    disk.remove_file(path(&store.name)).unwrap();
    store.frames[0].offset.unwrap()..store.seal.unwrap()
}

fn zero_manifest(disk: &SimDisk) {
    let length = disk.read_file(path("MANIFEST")).unwrap().len();
    disk.zero(path("MANIFEST"), 0..length as u64).unwrap();
}

#[test]
fn every_golden_log_starts_and_reports_each_record_that_it_lacks() {
    let mut repaired = 0;
    for name in golden::names().iter().filter(|name| !name.contains("later-version")) {
        let disk = golden::load(name);
        let readable = served(&disk, DamagePolicy::Serve).map(|(_, records, _)| records).unwrap_or_default();
        let log = open_with(&disk, AutoRepair::AcceptLoss).unwrap_or_else(|error| panic!("{name}: {error}"));
        log.append(b"and on").unwrap_or_else(|error| panic!("{name}: {error}"));
        let Some(report) = log.repaired().unwrap() else { continue };
        repaired += 1;
        for (offset, bytes) in readable.range(log.offsets().start..) {
            assert_eq!(*log.read(*offset).unwrap(), **bytes, "{name}: record {offset} could be read before");
        }
        let mut offset = log.offsets().start;
        for lost in &report.lost {
            assert!((offset..lost.start).all(|offset| log.read(offset).is_ok()), "{name}: before {lost:?}");
            assert!(matches!(log.read(lost.start), Err(Error::Lost { .. })), "{name}: {lost:?}");
            offset = log.readable_from(lost.start);
            assert_eq!(offset, lost.end, "{name}");
        }
        assert!((offset..log.offsets().end).all(|offset| log.read(offset).is_ok()), "{name}");
    }
    assert!(repaired > 20, "{repaired}");
}

#[test]
fn a_lossless_repair_loses_nothing_or_changes_nothing() {
    let (mut repaired, mut refused) = (0, 0);
    for name in golden::names().iter().filter(|name| !golden::REFUSED.contains(&name.as_str())) {
        let disk = golden::load(name);
        let before = contents(&disk);
        match open_with(&disk, AutoRepair::Lossless) {
            Ok(log) => {
                let Some(report) = log.repaired().unwrap() else { continue };
                assert!(report.is_lossless(), "{name}: {report:?}");
                assert!(log.records(..).all(|record| record.is_ok()), "{name}");
                repaired += 1;
            }
            Err(error) => {
                assert!(matches!(error, Error::Damaged(_)), "{name}: {error}");
                assert!(contents(&disk) == before, "{name} has changed");
                refused += 1;
            }
        }
    }
    assert!(repaired > 2 && refused > 10, "{repaired} {refused}");
}

#[test]
fn a_log_starts_without_its_manifest() {
    let remove = |disk: &SimDisk| disk.remove_file(path("MANIFEST")).unwrap();
    for lose in [remove, zero_manifest] {
        let disk = intact();
        lose(&disk);
        damage(open_with(&disk, AutoRepair::Never));
        damage(open_with(&disk, AutoRepair::Lossless));
        let log = open_with(&disk, AutoRepair::AcceptLoss).unwrap();
        let report = log.repaired().unwrap().unwrap();
        assert_eq!((report.lost, report.uncertain_from, report.lost_values), (vec![], Some(100), true));
        append(&log, 5);
        check(&log, 0..105);
    }
}

#[test]
fn the_report_survives_a_power_cut_at_any_step() {
    let damaged = intact();
    let lost = lose_a_store(&damaged);
    for step in 1.. {
        let disk = damaged.fork();
        disk.crash_at_mutation(step);
        let opened = open_with(&disk, AutoRepair::AcceptLoss);
        let has_crashed = disk.has_crashed();
        for loss in [Loss::KeepAll, Loss::LoseAll, Loss::Seeded(step), Loss::Seeded(step + 1000)] {
            let log = open_with(&after(&disk, loss), AutoRepair::AcceptLoss).unwrap();
            let report = log.repaired().unwrap().unwrap_or_else(|| panic!("no report: {step} {loss:?}"));
            assert_eq!(report.lost, std::slice::from_ref(&lost), "{step} {loss:?}");
            assert_eq!((report.uncertain_from, report.lost_values), (None, false), "{step} {loss:?}");
            check_records(&log, 0..lost.start);
            check_records(&log, lost.end..100);
            assert_eq!(log.meta("key").unwrap().unwrap(), b"value");
        }
        if opened.is_ok() && !has_crashed {
            return assert!(step > 20);
        }
    }
}

#[test]
fn reports_add_up_until_the_program_acknowledges_them() {
    let disk = intact();
    let lost = lose_a_store(&disk);
    open_with(&disk, AutoRepair::AcceptLoss).unwrap().close().unwrap();
    zero_manifest(&disk);
    let log = open_with(&disk, AutoRepair::AcceptLoss).unwrap();
    let report = log.repaired().unwrap().unwrap();
    assert_eq!((report.lost, report.lost_values), (vec![lost], true));
    let reader = options(&disk).open_read_only(DIRECTORY).unwrap();
    assert!(reader.repaired().unwrap().is_some());
    assert!(matches!(reader.acknowledge_repair(), Err(Error::ReadOnly { .. })));
    log.acknowledge_repair().unwrap();
    assert_eq!(open(&after(&disk, Loss::LoseAll)).repaired().unwrap(), None);
}

#[test]
fn old_files_stay_within_a_bound_and_a_persons_repair_stays() {
    let disk = intact();
    lose_a_store(&disk);
    repair(&disk, stonelog::internals::repair::Basis::Manifest, None).unwrap();
    let of_a_person: Vec<String> =
        files(&disk).into_keys().filter(|name| name.starts_with("repair/")).collect();
    for _ in 0..12 {
        zero_manifest(&disk);
        open_with(&disk, AutoRepair::AcceptLoss).unwrap().close().unwrap();
    }
    let all = files(&disk);
    assert!(of_a_person.iter().all(|name| all.contains_key(name)));
    let folders = all.keys().filter_map(|name| name.strip_prefix("repair/")?.split_once('/'));
    let folders: std::collections::BTreeSet<&str> = folders.map(|(folder, _)| folder).collect();
    assert_eq!(folders.len(), 1 + 4, "{folders:?}");
    assert!(open(&disk).repaired().unwrap().unwrap().lost_values);
}

/// A finished repair without a report is a person's, and the log would never delete it.
#[test]
fn a_cut_while_the_oldest_repair_is_deleted_leaves_it_recognisable() {
    let disk = intact();
    let repair_again = || {
        zero_manifest(&disk);
        open_with(&disk, AutoRepair::AcceptLoss).unwrap().close().unwrap();
    };
    (0..4).for_each(|_| repair_again());
    for cut in power_cuts(&disk, repair_again) {
        let names = cut.disk.file_names(path("repair/1"));
        let has = |name: &str| names.iter().any(|it| it.starts_with(name));
        assert!(!has("undo") || has("report"), "{}: {names:?}", cut.story);
    }
    assert!(tree(&disk, &path("repair/1")).is_empty());
    assert_settled(&disk, &path("repair/1/old"));
}

#[test]
fn a_repair_needs_no_free_space() {
    let damaged = SimDisk::new(1);
    let log = options(&damaged).segment_bytes(1 << 20).open(DIRECTORY).unwrap();
    append(&log, 1500);
    log.close().unwrap();
    // With enough space, the repair writes this store again.
    damaged.zero(path(&stores(&damaged)[0]), 0..512).unwrap();
    let expected = open_with(&damaged.fork(), AutoRepair::Lossless).unwrap().repaired().unwrap();
    assert!(expected.is_some());
    for pages in (0..90).step_by(3) {
        let disk = damaged.fork();
        disk.set_capacity(Some(disk.used_bytes() + pages * 4096));
        let log = open_with(&disk, AutoRepair::Lossless).unwrap();
        assert_eq!(log.repaired().unwrap(), expected, "{pages}");
        check(&log, 0..1500);
    }
}

#[test]
fn an_offset_is_not_reused_after_the_last_store_is_lost() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 100);
    let disk = testkit::common::killed(&disk);
    let last = take_apart(&disk).stores.into_iter().rfind(|store| !store.frames.is_empty()).unwrap();
    disk.remove_file(path(&last.name)).unwrap();
    let log = open_with(&disk, AutoRepair::AcceptLoss).unwrap();
    assert_eq!(log.repaired().unwrap().unwrap().uncertain_from, last.frames[0].offset);
    assert!(log.append(content(0)).unwrap() >= 100);
}

#[test]
fn the_first_offset_of_the_program_stays_valid() {
    let disk = SimDisk::new(1);
    let options = || options(&disk).first_offset(7).auto_repair(AutoRepair::AcceptLoss);
    let log = options().open(DIRECTORY).unwrap();
    append(&log, 100);
    log.truncate_front(80).unwrap();
    log.close().unwrap();
    zero_manifest(&disk);
    options().open(DIRECTORY).unwrap().close().unwrap();
    check_records(&options().open(DIRECTORY).unwrap(), 80..107);
}

#[test]
fn the_files_of_another_program_or_of_a_later_version_are_not_repaired() {
    let foreign = SimDisk::new(1);
    foreign.write_file(path("MANIFEST"), "Name: another program\n".repeat(20)).unwrap();
    for disk in [foreign, golden::load("manifest-later-version"), golden::load("store-of-a-later-version")] {
        let before = contents(&disk);
        let opened = open_with(&disk.fork(), AutoRepair::Never).map(drop).map_err(|error| error.to_string());
        assert_eq!(
            open_with(&disk, AutoRepair::AcceptLoss).map(drop).map_err(|error| error.to_string()),
            opened
        );
        assert!(opened.is_ok() || contents(&disk) == before);
    }
}
