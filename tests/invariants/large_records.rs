//! Tests buffered reads of records that do not fit into a reader's window.
//!
//! These tests fail if such a record has wrong bytes, or if the reader fetches its bytes twice.

use stonelog::disk::sim::{Operation, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::{Durability, Log};

use testkit::common::{DIRECTORY, options};

fn record(offset: usize, length: usize) -> Vec<u8> {
    (0..251).map(|at| (at + offset) as u8).collect::<Vec<u8>>().repeat(length / 251 + 1)[..length].to_vec()
}

fn log_of(disk: &SimDisk, durability: Durability, records: &[Vec<u8>]) -> Log {
    let log = options(disk).segment_bytes(8 << 20).durability(durability).open(DIRECTORY).unwrap();
    for record in records {
        log.append(record).unwrap();
    }
    log.sync().unwrap();
    log
}

/// With `Always`, each frame ends with a timestamp. With `Manual`, most do not.
#[test]
fn records_of_all_sizes_are_read_whole() {
    let lengths = [5, 1000, 1001, 1008, 1009, 65_512, 65_513, 65_520, 65_521, 0, 300_001, 70_000, 9, 20_000];
    let records: Vec<_> = lengths.into_iter().enumerate().map(|(at, length)| record(at, length)).collect();
    for durability in [Durability::Always, Durability::Manual] {
        let log = log_of(&SimDisk::new(1), durability, &records);
        let (mut reader, mut listed) = (log.reader(0), log.records(..));
        for (offset, record) in (0..).zip(&records) {
            assert!(*log.read(offset).unwrap() == **record, "read {offset}");
            assert!(reader.next().unwrap().unwrap().bytes() == record, "reader {offset}");
            assert!(*listed.next().unwrap().unwrap() == **record, "records {offset}");
        }
    }
}

#[test]
fn a_scan_fetches_large_records_once() {
    let disk = SimDisk::new(1);
    let records: Vec<_> = (0..10).map(|offset| record(offset, 300_000)).collect();
    let log = log_of(&disk, Durability::Always, &records);
    disk.record_trace(true);
    assert_eq!(log.records(..).map(Result::unwrap).count(), 10);
    let reads = disk.trace().into_iter().filter(|entry| entry.operation == Operation::Read);
    let bytes: u64 = reads.map(|entry| entry.length).sum();
    assert!((3_000_000..3_300_000).contains(&bytes), "{bytes}");
}
