//! Each run verifies a share of a backup directory. It heals the damage that it finds, or fails.

use std::io::Write;
use std::ops::ControlFlow;
use std::time::Duration;

use stonelog::disk::Disk;
use stonelog::disk::sim::{Operation, SimDisk};
use stonelog::internals::{SimInternals, names};
use stonelog::{Backups, Log, RestorePoint};
use testkit::common::{append, check, damage, files, manual, open, options};

use crate::backup_rules::put_back;
use crate::shelf::Shelf;

const HOUR: u64 = 60 * 60 * 1000;

fn begin() -> (SimDisk, Backups, Log) {
    let disk = SimDisk::new(1);
    let (backups, log) = (Shelf::new().backups(&disk), open(&disk));
    (disk, backups, log)
}

fn stores(disk: &SimDisk) -> Vec<String> {
    Shelf::new().stores(disk)
}

fn flip(disk: &SimDisk, file: &str) {
    let length = disk.read_file(file).unwrap().len() as u64;
    disk.flip_bit(file, length - 10, 0).unwrap();
}

#[test]
fn the_next_run_heals_any_file_of_a_small_backup() {
    for appended in [0, 3] {
        for file in 0.. {
            let (disk, backups, log) = begin();
            append(&log, 100);
            let mut snapshot = log.save_snapshot(50).unwrap();
            snapshot.write_all(&[7; 100]).unwrap();
            snapshot.commit().unwrap();
            backups.save(&log).unwrap();
            let Some(name) = stores(&disk).get(file).cloned() else {
                assert!(file > 3);
                break;
            };
            flip(&disk, &name);
            append(&log, appended);
            assert_eq!(backups.save(&log).unwrap().healed.len(), 1, "{name}");
            assert_eq!(backups.verify(None).unwrap().damage, [], "{name}");
            backups.restore("/restored", RestorePoint::newest()).unwrap();
            check(&options(&disk).open("/restored").unwrap(), 0..100 + appended);
        }
    }
}

#[test]
fn runs_fail_until_a_backup_that_the_log_cannot_heal_is_gone() {
    let (disk, backups, log) = begin();
    for _ in 0..2 {
        append(&log, 50);
        backups.save(&log).unwrap();
    }
    flip(&disk, &stores(&disk)[0]);
    log.truncate_front(90).unwrap();
    log.close().unwrap();
    drop(log);
    let log = open(&disk);
    for _ in 0..2 {
        append(&log, 1);
        let found = damage(backups.save(&log));
        assert!(
            found.what.contains("Backup 2 is the newest") && found.what.contains("backup 1 is the oldest")
        );
        assert_eq!(backups.list().unwrap().pop().unwrap().offsets, log.offsets());
    }
    disk.set_now_millis(disk.now_millis() + 8 * 24 * HOUR);
    backups.save(&log).unwrap();
    assert_eq!(backups.verify(None).unwrap().damage, []);
}

#[test]
fn a_large_backup_is_covered_over_several_runs() {
    let disk = SimDisk::new(1);
    let (backups, log) =
        (Shelf::new().backups(&disk), manual(&disk).segment_bytes(4 << 20).open("/log").unwrap());
    let record = vec![7; 3 << 20];
    (0..14).for_each(|_| _ = log.append(&record).unwrap());
    backups.save(&log).unwrap();
    let all = stores(&disk);
    let old = &all[..all.len() - 1];
    for _pass in 0..2 {
        old.iter().for_each(|name| flip(&disk, name));
        let mut healed = Vec::new();
        for _run in 0..3 {
            log.append(b"new").unwrap();
            healed.push(backups.save(&log).unwrap().healed.len());
        }
        assert!(healed.iter().all(|count| *count > 0), "{healed:?}");
        assert_eq!(healed.iter().sum::<usize>(), old.len(), "{healed:?}");
    }
}

#[test]
fn shipping_verifies_once_an_hour() {
    let (disk, backups, log) = begin();
    append(&log, 100);
    backups.save(&log).unwrap();
    let mut healed = Vec::new();
    let on_round = |round: stonelog::Result<stonelog::Backup>| {
        healed.push(round.unwrap().healed.len());
        match healed.len() {
            1 => flip(&disk, &stores(&disk)[0]),
            3 => disk.set_now_millis(disk.now_millis() + HOUR),
            4 => return ControlFlow::Break(()),
            _ => {}
        }
        append(&log, 1);
        ControlFlow::Continue(())
    };
    backups.follow(&log, Duration::ZERO, on_round).unwrap();
    assert_eq!(healed, [0, 0, 0, 1]);
}

#[test]
fn a_run_reads_the_old_bytes_of_the_active_segment_only_in_its_share() {
    let disk = SimDisk::new(1);
    let (backups, log) =
        (Shelf::new().backups(&disk), manual(&disk).segment_bytes(16 << 20).open("/log").unwrap());
    (0..10_000).for_each(|offset| _ = log.append(vec![7; 500 + offset % 100]).unwrap());
    backups.save(&log).unwrap();
    let length = disk.read_file(&stores(&disk)[0]).unwrap().len() as u64;
    log.append(b"new").unwrap();
    disk.record_trace(true);
    assert_eq!(backups.save(&log).unwrap().offsets, 0..10_001);
    let read_in = |directory: &str| -> u64 {
        let reads = disk.trace().into_iter().filter(|step| step.operation == Operation::Read);
        reads.filter(|read| read.path.starts_with(directory)).map(|read| read.length).sum()
    };
    let (in_log, in_backups) = (read_in("log"), read_in("backups"));
    assert!((1..length / 8).contains(&in_log), "{in_log} of {length}");
    assert!((length..length + length / 8).contains(&in_backups), "{in_backups} of {length}");

    // The extended index is the one that a scan gives.
    Backups::new("/whole").options(options(&disk)).save(&log).unwrap();
    let index = |directory: &str| disk.read_file(format!("{directory}/{}", names::index(1))).unwrap();
    assert_eq!(index("/backups/log"), index("/whole"));
}

#[test]
fn another_history_is_refused_although_it_ends_in_the_same_records() {
    // The second size of the batch puts the differing record before the last time.
    for records in [100, 1000] {
        let disk = SimDisk::new(1);
        let open = || manual(&disk).segment_bytes(16 << 20).open("/log").unwrap();
        let backups = Shelf::new().backups(&disk);
        let log = open();
        // A small segment would be compared completely.
        log.append(vec![0; 5 << 20]).unwrap();
        log.close().unwrap();
        let old = files(&disk);
        let save_after = |first: u8| {
            disk.set_now_millis(disk.now_millis() + HOUR);
            let log = open();
            log.append_batch((0..records).map(|number| [if number == 0 { first } else { 7 }; 4000])).unwrap();
            let saved = backups.save(&log);
            log.close().unwrap();
            saved
        };
        save_after(1).unwrap();
        put_back(&disk, &old);
        let refusal = save_after(2).unwrap_err().to_string();
        assert!(refusal.contains("record 1 differs"), "{refusal}");
    }
}
