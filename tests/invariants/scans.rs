//! A reader walks from frame to frame, without the index. It must check each frame as a single read does.
//!
//! These tests use real files, because the simulated disk has no memory maps.

use std::path::Path;

use stonelog::{Durability, Error, Log, Options, ReadMode};

const RECORDS: u64 = 3000;
const READ_MODES: [ReadMode; 2] = [ReadMode::Mapped, ReadMode::Buffered];

/// Small records of each padding, and a few that are larger than a reader's buffer.
fn record(offset: u64) -> Vec<u8> {
    let length = if offset % 500 == 7 { offset * 120 } else { offset % 301 };
    format!("<{offset}>").bytes().cycle().take(length as usize).collect()
}

fn fill(directory: &Path) {
    let log = Options::new().durability(Durability::Manual).segment_bytes(512 << 10).open(directory).unwrap();
    for offset in 0..RECORDS {
        log.append(record(offset)).unwrap();
    }
    log.close().unwrap();
}

/// Returns the offsets that the scan reports as damaged. All other records must be right.
fn scan(log: &Log) -> Vec<u64> {
    let mut reader = log.reader(0);
    let mut damaged = Vec::new();
    for offset in 0..RECORDS {
        match reader.next() {
            Ok(Some(found)) => assert!(found.offset() == offset && *found == record(offset), "{offset}"),
            Err(Error::Damaged(_)) => damaged.push(offset),
            other => panic!("{offset}: {other:?}"),
        }
    }
    assert!(reader.next().unwrap().is_none());
    for (found, offset) in log.records(..).rev().zip((0..RECORDS).rev()) {
        match found {
            Ok(found) => assert!(!damaged.contains(&offset) && *found == record(offset), "{offset}"),
            Err(error) => assert!(damaged.contains(&offset), "{offset}, backwards: {error}"),
        }
    }
    damaged
}

#[test]
fn a_scan_returns_records_of_all_sizes() {
    let directory = tempfile::tempdir().unwrap();
    fill(directory.path());
    for mode in READ_MODES {
        for verify in [true, false] {
            let log = Options::new().read_mode(mode).verify_reads(verify).open(directory.path()).unwrap();
            assert_eq!(scan(&log), [0_u64; 0]);
        }
    }
}

#[test]
fn by_default_another_program_can_neither_change_a_record_that_was_read_nor_end_the_process() {
    let directory = tempfile::tempdir().unwrap();
    fill(directory.path());
    let log = Log::open(directory.path()).unwrap();
    let held: Vec<_> = log.records(..100).map(Result::unwrap).chain(log.read(100)).collect();
    std::fs::write(directory.path().join("0000000000000001.store"), [0xaa; 4096]).unwrap();
    assert!(held.iter().map(|held| held.to_vec()).eq((0..=100).map(record)));
    assert!(matches!(log.read(200), Err(Error::Damaged(_) | Error::Io { .. })));
}

#[test]
fn a_scan_reports_a_flipped_bit_and_goes_on() {
    const DAMAGED: u64 = 200;
    for mode in READ_MODES {
        let directory = tempfile::tempdir().unwrap();
        fill(directory.path());
        let store = directory.path().join("0000000000000001.store");
        let mut bytes = std::fs::read(&store).unwrap();
        let wanted = record(DAMAGED);
        let position = bytes.windows(wanted.len()).position(|window| window == wanted).unwrap();
        bytes[position] ^= 1;
        std::fs::write(&store, bytes).unwrap();

        let log = Options::new().read_mode(mode).open(directory.path()).unwrap();
        assert_eq!(scan(&log), [DAMAGED], "{mode:?}");
    }
}
