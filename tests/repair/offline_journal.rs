//! What a command that works on many closed logs does with their shared journal.

use std::path::Path;
use std::sync::Arc;

use stonelog::disk::sim::SimDisk;
use stonelog::disk::{Disk, Entered};
use stonelog::internals::recovery::{Depth, JournalCache, abandon_journal, inspect, uncopied_journal_file};
use stonelog::internals::repair::{Basis, Plan, Session, plan};
use testkit::JOURNAL;
use testkit::common::content;
use testkit::members::{LOGS, after_power_cut, check_all, is_linked};

fn on(disk: &SimDisk) -> Arc<dyn Disk> {
    Arc::new(disk.clone())
}

fn planned(disk: &SimDisk, log: &str, cache: &JournalCache) -> Plan {
    let session = Session::lock(on(disk), Path::new(log)).unwrap().journal_cache(cache);
    plan(&session.survey(Basis::Manifest).unwrap(), None).unwrap()
}

fn journal_files(disk: &SimDisk) -> Vec<String> {
    disk.file_names(JOURNAL).into_iter().map(|name| format!("{JOURNAL}/{name}")).collect()
}

#[test]
fn a_cache_reads_the_journal_once_for_all_logs() {
    let (disk, records) = after_power_cut();
    let cache = JournalCache::default();
    for log in LOGS {
        let plan = planned(&disk, log, &cache);
        assert_eq!(plan.offsets, 0..records, "{log}");
        assert!(plan.loss.is_nothing(), "{log}: {:?}", plan.loss);
        journal_files(&disk).iter().for_each(|file| disk.remove_file(file).unwrap());
    }
    assert!(planned(&disk, LOGS[0], &JournalCache::default()).loss.open_from.is_some());
}

#[test]
fn a_doubted_journal_gives_its_records_but_proves_no_end() {
    let (disk, records) = after_power_cut();
    let plan = planned(&disk, LOGS[0], &JournalCache::doubted());
    assert_eq!(plan.loss.open_from, Some(records));
    assert!(plan.loss.offsets.is_empty());
}

#[test]
fn a_log_that_is_read_through_the_cache_has_all_its_records() {
    let (disk, records) = after_power_cut();
    let log = Entered { disk: on(&disk), directory: LOGS[0].into() };
    let (view, frames_of_lost_stores) = JournalCache::default().through(&disk, &log).unwrap();
    assert!(frames_of_lost_stores.is_empty());
    journal_files(&disk).iter().for_each(|file| disk.remove_file(file).unwrap());
    let findings = inspect(view.disk.as_ref(), &view.directory, Depth::Everything).unwrap();
    assert_eq!(findings.assessment.unwrap().valid_end, records);
}

#[test]
fn a_log_that_abandons_its_journal_keeps_the_records_from_it() {
    let (disk, records) = after_power_cut();
    for log in LOGS {
        assert!(is_linked(&disk, log));
        abandon_journal(&on(&disk), Path::new(log)).unwrap();
        assert!(!is_linked(&disk, log));
        let manifest = disk.read_file(format!("{log}/MANIFEST"));
        abandon_journal(&on(&disk), Path::new(log)).unwrap();
        assert!(disk.read_file(format!("{log}/MANIFEST")) == manifest);
    }
    journal_files(&disk).iter().for_each(|file| disk.remove_file(file).unwrap());
    check_all(&disk, [records; 3]);
}

#[test]
fn a_partial_copy_of_a_journal_names_the_file_that_it_lacks() {
    let (whole, records) = after_power_cut();
    let uncopied = |disk: &SimDisk| uncopied_journal_file(disk, Path::new(JOURNAL)).unwrap();
    assert_eq!(uncopied(&whole), None);
    let files = journal_files(&whole);
    let last = content(records - 1);
    let has_last = |file: &&String| whole.read_file(file).unwrap().windows(last.len()).any(|it| it == last);
    let store = files.iter().find(has_last).unwrap();
    for file in [store, &format!("{JOURNAL}/MANIFEST")] {
        let disk = whole.fork();
        disk.remove_file(file).unwrap();
        assert_eq!(uncopied(&disk), Some(file.into()));
    }
    let bytes = whole.read_file(store).unwrap();
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap() as u64;
    for length in [0, 1024, (1024 + used) / 2] {
        let disk = whole.fork();
        disk.truncate(store, length).unwrap();
        assert_eq!(uncopied(&disk), Some(store.into()), "{length} of {used} bytes");
    }
}
