//! Tests the times of records. The log saves the exact time of each commit. The time of a record is
//! never earlier than the time of the previous record. The times survive a crash, a recovery, and a
//! truncation.

use std::time::{Duration, SystemTime};

use stonelog::disk::sim::SimDisk;
use stonelog::internals::SimInternals;
use stonelog::{Error, Log};

use testkit::DIRECTORY;
use testkit::common::{StoreAt, append_batch, killed, manual, open, options, path, serve, take_apart};
use testkit::model::check_times;

fn millis(millis: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(millis)
}

/// Appends `count` records at the given time.
fn append_at(disk: &SimDisk, log: &Log, at: u64, count: u64) {
    disk.set_tick_millis(0);
    disk.set_now_millis(at);
    append_batch(log, count).unwrap();
}

#[test]
fn offset_at_returns_the_first_record_for_a_time() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    assert_eq!(log.offset_at(millis(5)).unwrap(), 0);
    // Append batches of 7 and 13 records. These records fill many segments.
    for round in 0..40 {
        append_at(&disk, &log, 1_000 + round * 10, if round % 2 == 0 { 7 } else { 13 });
    }
    assert!(log.segments().len() > 5);
    let check = |log: &Log| {
        check_times(log).unwrap();
        for (time, offset) in [(0, 0), (1_000, 0), (1_001, 7), (1_010, 7), (1_011, 20), (1_390, 387)] {
            assert_eq!(log.offset_at(millis(time)).unwrap(), offset, "{time}");
        }
        assert_eq!(log.offset_at(millis(1_391)).unwrap(), 400, "after the last record");
        let between = |from, to| log.records_between(millis(from)..millis(to)).unwrap().count();
        assert_eq!((between(1_000, 1_010), between(1_005, 1_030), between(1_391, 9_999)), (7, 20, 0));
        assert_eq!(log.records_between(millis(1_380)..=millis(1_390)).unwrap().count(), 20);
        assert_eq!(log.records_between(..).unwrap().count(), 400);
        assert_eq!(log.written_at(19).unwrap(), Some(millis(1_010)));
        assert!(matches!(log.written_at(400), Err(Error::OutOfRange { .. })));
    };
    check(&log);
    check(&options(&disk).open_read_only(DIRECTORY).unwrap());
    check(&open(&killed(&disk)));
    log.close().unwrap();
    let log = open(&disk);
    check(&log);
    log.truncate_front(100).unwrap();
    assert_eq!(log.offset_at(millis(0)).unwrap(), 100);
    log.truncate_back(387).unwrap();
    assert_eq!(log.offset_at(millis(1_390)).unwrap(), 387);
    check_times(&log).unwrap();
}

#[test]
fn timestamps_stay_monotonic_when_the_clock_goes_back() {
    let disk = SimDisk::new(2);
    let log = open(&disk);
    append_at(&disk, &log, 50_000, 3);
    append_at(&disk, &log, 10_000, 3);
    assert_eq!(log.written_at(5).unwrap(), Some(millis(50_000)), "the time of the last record");
    // Open the log again, so that it must read the latest timestamp from the files.
    for crashed in [false, true] {
        let disk = if crashed { killed(&disk) } else { disk.fork() };
        if !crashed {
            open(&disk).close().unwrap();
        }
        disk.set_now_millis(20_000);
        let log = open(&disk);
        append_at(&disk, &log, 20_000, 3);
        assert_eq!(log.written_at(8).unwrap(), Some(millis(50_000)));
        append_at(&disk, &log, 60_000, 3);
        assert_eq!(log.offset_at(millis(50_001)).unwrap(), 9, "the clock has passed it");
        check_times(&log).unwrap();
    }
}

/// The clock was wrong, and showed a time far in the future. After the records with wrong times are
/// truncated, new records get the right time.
#[test]
fn timestamps_are_correct_after_truncating_future_dated_records() {
    let disk = SimDisk::new(6);
    let log = open(&disk);
    append_at(&disk, &log, 1_000, 3);
    append_at(&disk, &log, 9_000_000, 3);
    append_at(&disk, &log, 2_000, 3);
    assert_eq!(log.written_at(8).unwrap(), Some(millis(9_000_000)));
    log.truncate_back(3).unwrap();
    append_at(&disk, &log, 2_000, 3);
    assert_eq!(log.written_at(5).unwrap(), Some(millis(2_000)));
    log.reset_to(100).unwrap();
    append_at(&disk, &log, 500, 3);
    assert_eq!(log.offset_at(millis(500)).unwrap(), 100);
    check_times(&log).unwrap();
}

#[test]
fn buffered_records_get_their_timestamp_when_written() {
    let disk = SimDisk::new(3);
    let log = manual(&disk).readers_see_appended(true).open(DIRECTORY).unwrap();
    append_at(&disk, &log, 1_000, 5);
    log.sync().unwrap();
    append_at(&disk, &log, 2_000, 5);
    assert_eq!(log.offset_at(millis(1_500)).unwrap(), 5);
    disk.set_now_millis(3_000);
    log.sync().unwrap();
    assert_eq!(log.written_at(9).unwrap(), Some(millis(3_000)));
    assert_eq!(log.offset_at(millis(2_500)).unwrap(), 5, "no record after a time is left out");
}

#[test]
fn many_records_of_one_write_are_found_fast() {
    let disk = SimDisk::new(4);
    let log = options(&disk).segment_bytes(1 << 20).open(DIRECTORY).unwrap();
    for at in [1_000, 2_000, 3_000] {
        append_at(&disk, &log, at, 5_000);
    }
    let before = disk.steps();
    assert_eq!(log.offset_at(millis(2_000)).unwrap(), 5_000);
    // Each step of the search reads at most 256 records.
    assert!(disk.steps() - before < 15 * 300, "{} steps", disk.steps() - before);
}

#[test]
fn a_search_by_time_skips_no_intact_record_after_damage() {
    let disk = SimDisk::new(5);
    let log = open(&disk);
    for at in [1_000, 2_000, 3_000] {
        append_at(&disk, &log, at, 6);
    }
    log.close().unwrap();
    // Damage the first record of the second write.
    let at_rest = take_apart(&disk);
    let holds = |store: &&StoreAt| store.frames.iter().any(|frame| frame.offset == Some(6));
    let store = at_rest.stores.iter().find(holds).unwrap();
    let frame = store.frames.iter().find(|frame| frame.offset == Some(6)).unwrap();
    disk.flip_bit(path(&store.name), frame.end - 1, 0).unwrap();
    let log = serve(&disk).unwrap();
    assert!(matches!(log.read(6), Err(Error::Damaged(_))) && log.read(7).is_ok());
    assert_eq!(log.offset_at(millis(1_500)).unwrap(), 6);
    assert_eq!(log.offset_at(millis(2_500)).unwrap(), 6, "7 to 11 may be as young");
    assert_eq!(log.offset_at(millis(3_001)).unwrap(), 18);
    assert_eq!(log.written_at(5).unwrap(), Some(millis(1_000)));
}
