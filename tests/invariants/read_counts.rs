//! Counts the reads of the calls that must stay fast without memory maps, which is the default.

use std::sync::Arc;
use std::time::SystemTime;

use stonelog::disk::sim::{Operation, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::{Durability, Log, Options};
use testkit::common::{DIRECTORY, content};

const RECORDS: u64 = 20_000;

fn options(disk: &SimDisk) -> Options {
    Options::new().disk(Arc::new(disk.clone())).durability(Durability::Manual)
}

/// A closed log with one segment. Each `together` records share a time.
fn filled(together: u64) -> SimDisk {
    let disk = SimDisk::new(1);
    disk.set_tick_millis(1);
    let log = options(&disk).open(DIRECTORY).unwrap();
    for offset in 0..RECORDS {
        log.append(content(offset)).unwrap();
        if (offset + 1).is_multiple_of(together) {
            log.flush().unwrap();
        }
    }
    log.close().unwrap();
    disk
}

/// Opens the log, and seals its segment, so that the index is a file. The last record goes.
fn sealed(disk: &SimDisk) -> Log {
    let log = options(disk).open(DIRECTORY).unwrap();
    log.truncate_back(RECORDS - 1).unwrap();
    log
}

/// Returns the result of `call`, the number of its reads, and their bytes.
fn counted<T>(disk: &SimDisk, call: impl FnOnce() -> T) -> (T, usize, u64) {
    let first = disk.steps();
    disk.record_trace(true);
    let result = call();
    let mut reads = disk.trace();
    disk.record_trace(false);
    reads.retain(|entry| entry.step >= first && entry.operation == Operation::Read);
    (result, reads.len(), reads.iter().map(|entry| entry.length).sum())
}

#[test]
fn opening_and_truncating_read_an_index_in_large_pieces() {
    let disk = filled(1000);
    let (log, reads, _) = counted(&disk, || options(&disk).open(DIRECTORY).unwrap());
    assert!((1..60).contains(&reads), "{reads} reads");
    for end in [RECORDS - 2, RECORDS - 4] {
        let ((), reads, _) = counted(&disk, || log.truncate_back(end).unwrap());
        assert!(reads < 40, "{reads} reads");
        assert_eq!(*log.read(end - 1).unwrap(), content(end - 1));
    }
}

#[test]
fn a_random_read_is_one_read_of_its_frame() {
    let disk = filled(1000);
    let log = sealed(&disk);
    log.records(..).rev().for_each(|record| drop(record.unwrap()));
    for offset in (0..RECORDS - 1).step_by(93).chain([1023, RECORDS - 2]) {
        let (record, reads, bytes) = counted(&disk, || log.read(offset).unwrap());
        assert_eq!((&*record, reads), (&*content(offset), 1), "{offset}");
        assert!(bytes < record.len() as u64 + 32, "{bytes} bytes for record {offset}");
    }
}

#[test]
fn reading_backwards_loads_many_records_at_once() {
    let disk = filled(1000);
    let log = sealed(&disk);
    let scan = || {
        let records = log.records(..).rev().map(Result::unwrap);
        assert!(records.map(|record| record.to_vec()).eq((0..RECORDS - 1).rev().map(content)));
    };
    let ((), reads, bytes) = counted(&disk, scan);
    assert!(reads < 80 && bytes < RECORDS * 140, "{reads} reads of {bytes} bytes");
    let (_, reads, bytes) = counted(&disk, || log.records(..).next_back().unwrap().unwrap());
    assert!(reads < 5 && bytes < 16 << 10, "with its time: {reads} reads of {bytes} bytes");
}

#[test]
fn a_scan_knows_each_time_and_a_search_finds_it_in_few_reads() {
    for together in [1, 7, 1000] {
        let disk = filled(together);
        let log = options(&disk).open(DIRECTORY).unwrap();
        let times_from = |start| {
            let mut reader = log.reader(start);
            let next = || reader.next().unwrap().map(|record| record.time().unwrap());
            std::iter::from_fn(next).collect::<Vec<SystemTime>>()
        };
        let (times, reads, _) = counted(&disk, || times_from(0));
        assert!(reads < 30, "{together}: {reads} reads");
        assert_eq!(times_from(303), times[303..]);
        let backwards = || log.records(..).rev().map(|record| record.unwrap().time().unwrap()).collect();
        let (backwards, reads, _): (Vec<SystemTime>, _, _) = counted(&disk, backwards);
        assert!(backwards.iter().rev().eq(&times) && reads < 40, "{together}: {reads} reads");
        for offset in (0..RECORDS).step_by(61) {
            let time = times[offset as usize];
            let (found, reads, _) = counted(&disk, || log.written_at(offset).unwrap());
            assert!(found == Some(time) && reads < 10, "{together}, {offset}: {reads} reads");
            let (first, reads, _) = counted(&disk, || log.offset_at(time).unwrap());
            assert_eq!(first, offset - offset % together);
            assert!(reads < 20, "{together}, {offset}: {reads} reads");
            let (again, reads, _) = counted(&disk, || log.offset_at(time).unwrap());
            assert!(again == first && reads < 12, "{together}, {offset}: {reads} reads");
        }
    }
}
