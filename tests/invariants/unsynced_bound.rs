//! Tests `Options::max_unsynced_bytes`.
//!
//! These tests fail if appends run further ahead of the disk than the bound allows, or if a recovery
//! relies on the default bound.

use std::sync::Arc;

use stonelog::disk::Background;
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::{Durability, Error, Log, Options};

use testkit::common::{DIRECTORY, after, killed, manual, open};
use testkit::gated::Gated;

const MIB: u64 = 1 << 20;

/// Four records fill one write.
fn record(offset: u64) -> Vec<u8> {
    vec![offset as u8 | 1; 256 << 10]
}

fn append(log: &Log, count: u64) {
    for _ in 0..count {
        log.append(record(log.offsets().end)).unwrap();
    }
}

fn check(log: &Log) {
    for found in log.records(..).map(Result::unwrap) {
        assert!(*found == *record(found.offset()), "record {}", found.offset());
    }
}

#[test]
fn a_bound_outside_the_range_is_refused() {
    let disk = SimDisk::new(1);
    for bytes in [0, 4 * MIB - 1, 4096 * MIB + 1, u64::MAX] {
        let error = manual(&disk).max_unsynced_bytes(bytes).open(DIRECTORY).unwrap_err();
        assert!(matches!(error, Error::InvalidOption { option: "max_unsynced_bytes", .. }), "{error}");
    }
    for bytes in [4 * MIB, 4096 * MIB] {
        manual(&disk).max_unsynced_bytes(bytes).open(DIRECTORY).unwrap();
    }
}

#[test]
fn at_the_bound_an_append_waits_for_the_disk() {
    let (disk, _) = Gated::open(Background::Threads, Durability::Manual);
    let options = Options::new().disk(Arc::new(disk.clone())).durability(Durability::Manual);
    let log = options.max_unsynced_bytes(4 * MIB).open("/bounded").unwrap();
    append(&log, 1);
    log.sync().unwrap();
    let before = log.stats().written_bytes;
    let (began, release) = disk.hold("0000000000000001.store");
    append(&log, 4);
    began.recv().unwrap();

    let appending = log.clone();
    let appender = std::thread::spawn(move || {
        append(&appending, 12);
        appending.durable_end()
    });
    while log.stats().written_bytes < before + 4 * MIB {
        std::thread::yield_now();
    }
    release.send(()).unwrap();
    assert!(appender.join().unwrap() >= 5, "the last append waits for the commit");
}

/// The log that recovers has the default bound, and no free space.
#[test]
fn more_than_the_default_stays_unsynced_and_recovers_on_a_full_disk() {
    const RECORDS: u64 = 4 * 66;
    let disk = SimDisk::new(1);
    let log = manual(&disk).max_unsynced_bytes(512 * MIB).segment_bytes(128 * MIB).open(DIRECTORY).unwrap();
    append(&log, RECORDS);
    assert_eq!(log.durable_end(), 0);

    let left = killed(&disk);
    left.set_capacity(Some(left.used_bytes()));
    let recovered = open(&left);
    assert_eq!(recovered.recovery().copied, 0..RECORDS);
    check(&recovered);
    check(&open(&after(&disk, Loss::Seeded(1))));
}

#[test]
fn a_raised_bound_still_starts_a_sync_for_each_segment() {
    let disk = SimDisk::new(1);
    let log = manual(&disk).max_unsynced_bytes(4096 * MIB).segment_bytes(17 * MIB).open(DIRECTORY).unwrap();
    append(&log, 4 * 16);
    assert_eq!(log.durable_end(), 0);
    append(&log, 4 * 8);
    assert!(log.durable_end() >= 4 * 17, "{}", log.durable_end());
}
