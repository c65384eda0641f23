//! After a repair has given up records, programs get past the gap in one step, in both directions.

use stonelog::disk::sim::SimDisk;
use stonelog::internals::repair::Basis;
use stonelog::{Error, Log, Result, Retention};
use testkit::common::{DIRECTORY, append, open, options, path, take_apart};

use crate::mended::repair;

const GAP_END: u64 = 1_000_000_000;

/// A log that has lost its last store, and everything up to `GAP_END`. Also returns the start of the gap.
fn with_a_gap() -> (SimDisk, u64) {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 50);
    let disk = testkit::common::killed(&disk);
    let last = take_apart(&disk).stores.into_iter().rfind(|store| !store.frames.is_empty()).unwrap();
    disk.remove_file(path(&last.name)).unwrap();
    repair(&disk, Basis::Manifest, Some(GAP_END)).unwrap();
    (disk, last.frames[0].offset.unwrap())
}

/// The example of `Consumer`. Returns the offsets that it has processed, and its number of skips.
fn consume(log: &Log) -> Result<(Vec<u64>, usize)> {
    let (mut processed, mut skips) = (Vec::new(), 0);
    let billing = log.consumer("billing")?;
    let mut done = billing.position()?;
    let mut follower = match done.map(|position| log.resume(position)) {
        None => log.follow(log.offsets().start),
        Some(Err(Error::OutOfRange { offset, .. })) => log.follow(offset),
        Some(reader) => reader?.follow(),
    };
    loop {
        match follower.try_next() {
            Ok(Some(record)) => processed.push(record.offset()),
            Ok(None) => return Ok((processed, skips)),
            Err(Error::Lost { offset } | Error::OutOfRange { offset, .. }) => {
                skips += 1;
                follower = log.follow(log.readable_from(offset));
            }
            Err(error) => return Err(error),
        }
        billing.commit(done, follower.position())?;
        done = Some(follower.position());
    }
}

#[test]
fn the_consumer_of_the_guide_gets_past_lost_and_removed_records() {
    let (disk, gap_start) = with_a_gap();
    let log = open(&disk);
    append(&log, 2);
    let all: Vec<u64> = (0..gap_start).chain(GAP_END..GAP_END + 2).collect();
    assert_eq!(consume(&log).unwrap(), (all, 1));

    append(&log, 10);
    log.truncate_front(GAP_END + 11).unwrap();
    let position = log.consumer("billing").unwrap().position().unwrap().unwrap();
    let message = log.resume(position).unwrap_err().to_string();
    assert!(message.ends_with("continue at offset 1000000011"), "{message}");
    assert_eq!(consume(&log).unwrap(), (vec![GAP_END + 11], 1));
    assert_eq!(consume(&log).unwrap(), (vec![], 0));
}

#[test]
fn reading_backwards_gets_past_a_gap_in_one_step() {
    let (disk, gap_start) = with_a_gap();
    let log = open(&disk);
    append(&log, 1);
    let mut records = log.records(..).rev();
    assert_eq!(records.next().unwrap().unwrap().offset(), GAP_END);
    let Some(Err(Error::Lost { offset })) = records.next() else { panic!("no gap") };
    let before: Vec<u64> =
        log.records(..log.readable_before(offset)).rev().map(|it| it.unwrap().offset()).collect();
    assert_eq!(before, (0..gap_start).rev().collect::<Vec<_>>());

    let ends = [0, 7, gap_start, gap_start + 1, GAP_END, u64::MAX].map(|end| log.readable_before(end));
    assert_eq!(ends, [0, 7, gap_start, gap_start, gap_start, GAP_END + 1]);
    log.truncate_front(gap_start + 5).unwrap();
    assert_eq!([0, GAP_END].map(|end| log.readable_before(end)), [gap_start + 5; 2]);
}

#[test]
fn lost_offsets_do_not_count_as_records() {
    let (disk, gap_start) = with_a_gap();
    let log = options(&disk).retention(Retention::new().max_records(10)).open(DIRECTORY).unwrap();
    append(&log, 4);
    log.retain().unwrap();
    assert_eq!(log.offsets().start, gap_start - 6);
}
