//! Tests for bugs that were found by attacks on the log. Each bug has a small test. The comment of
//! the test describes the bug and the fix. The comment also says which promise of
//! docs/library/GUARANTEES.md was broken.
//!
//! The tests do not measure time. So if a wake-up is lost, the test hangs.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;

use stonelog::disk::Background;
use stonelog::disk::sim::{Fault, FaultError, Loss, Operation, SimDisk};
use stonelog::internals::Importer;
use stonelog::internals::frame::{PayloadChecksum, Seed, decode_header, encode_header};
use stonelog::internals::manifest::{self, Born, Close, Edit, Reading, Seal, State};
use stonelog::internals::names::LARGEST_END;
use stonelog::{DamagePolicy, Durability, Error, Log, MAX_OFFSET, Options, ReadMode, SegmentInfo, Ticket};

use testkit::gated::Gated;

mod forged;
mod panics;

const DIRECTORY: &str = "/log";
const FIRST_STORE: &str = "0000000000000001.store";

fn options(disk: &SimDisk) -> Options {
    Options::new().disk(Arc::new(disk.clone()))
}

fn open(disk: &SimDisk) -> Log {
    options(disk).open(DIRECTORY).unwrap_or_else(|error| panic!("does not open: {error}"))
}

fn path(name: &str) -> String {
    format!("{DIRECTORY}/{name}")
}

/// Ends the process without closing the log.
fn kill(disk: &SimDisk, log: Log) {
    std::mem::forget(log);
    disk.process_crash();
}

fn append(log: &Log, what: &str, offsets: Range<u64>) {
    for offset in offsets {
        assert_eq!(log.append(format!("{what}{offset}")).unwrap(), offset);
    }
}

fn check(log: &Log, what: &str, offsets: Range<u64>) {
    for offset in offsets {
        assert_eq!(&*log.read(offset).unwrap(), format!("{what}{offset}").as_bytes());
    }
}

/// Creates a log with two records. The first record is durable, and the second record is not
/// committed yet. With some seeds of the disk, a background task commits the second record too
/// early. So this function tries several seeds.
fn with_one_under_way(readers_see_it: bool) -> (SimDisk, Log, Ticket) {
    let mut worlds = (0..64).map(|seed| {
        let disk = SimDisk::new(seed);
        let log = options(&disk).readers_see_appended(readers_see_it).open(DIRECTORY).unwrap();
        log.append("acknowledged").unwrap();
        let ticket = log.submit("under way").wait().unwrap();
        (disk, log, ticket)
    });
    worlds.find(|(_, _, ticket)| !ticket.is_durable()).unwrap()
}

fn serve(disk: &SimDisk) -> Log {
    options(disk).segment_bytes(4096).on_damage(DamagePolicy::Serve).open(DIRECTORY).unwrap()
}

/// Creates a log with small segments, closes it, and removes one store. Returns the segments.
fn with_a_store_gone(disk: &SimDisk, records: u64, gone: usize) -> Vec<SegmentInfo> {
    let log = serve(disk);
    append(&log, &"r".repeat(500), 0..records);
    log.close().unwrap();
    disk.remove_file(path(&format!("{:016x}.store", log.segments()[gone].id))).unwrap();
    log.segments()
}

/// After a truncation, the old frames are still in the file. In an old version, a reader returned
/// these truncated records (G4). Now a reader stops at the end of its segment.
#[test]
fn a_reader_does_not_return_truncated_records() {
    // This test needs memory maps. Only the real disk has memory maps.
    let directory = tempfile::tempdir().unwrap();
    let log = Options::new().open(directory.path().join("log")).unwrap();
    append(&log, "old", 0..10);
    log.truncate_back(5).unwrap();
    append(&log, "new", 5..10);
    let listed: Vec<Vec<u8>> = log.records(..).map(|record| record.unwrap().to_vec()).collect();
    let expected = (0..10).map(|at| format!("{}{at}", if at < 5 { "old" } else { "new" }).into_bytes());
    assert_eq!(listed, expected.collect::<Vec<_>>());
}

/// A truncation removed damaged records, and new records got their offsets. An old version reported
/// the new records as damaged (G1). The reason was that the manifest had kept the damaged ranges of
/// removed segments. Now `Edit::Drop` and `Edit::Create` remove these ranges.
#[test]
fn truncation_clears_the_damaged_ranges_of_removed_records() {
    let disk = SimDisk::new(1);
    let segments = with_a_store_gone(&disk, 40, 2);
    let log = serve(&disk);
    assert!(matches!(log.read(segments[2].base), Err(Error::Damaged(_))));
    let cut = segments[1].base + 1;
    log.truncate_back(cut).unwrap();
    append(&log, "again", cut..40);
    log.close().unwrap();
    drop(log);
    check(&serve(&disk), "again", cut..40);
}

/// In an old version, a log whose `close` had failed released its lock, but still accepted appends.
/// So two processes could write at the same time, and acknowledged records were lost (G1). Now
/// `close` first makes the log reject all appends. The log remembers the result of `close`.
#[test]
fn a_log_rejects_appends_after_a_failed_close() {
    let (disk, log, _ticket) = with_one_under_way(false);
    disk.inject(Fault::write_error(1));
    assert!(log.close().is_err());
    disk.clear_faults();
    assert!(log.close().is_err(), "closing again must not claim success");
    let second = open(&disk);
    assert!(log.append("without the lock").is_err());
    let next = second.append("with it").unwrap();
    drop((log, second));
    assert_eq!(&*open(&disk).read(next).unwrap(), b"with it");
}

/// A foreign file had the name of a store with the highest possible id. An old version treated this
/// id as used, so no id was left for new segments. The log did not open again (G1, G9). Now the log
/// ignores a file name with an id above 2^62, and rejects a manifest edit with such an id.
#[test]
fn a_stray_store_with_the_highest_id_uses_up_no_ids() {
    let disk = SimDisk::new(1);
    let log = options(&disk).segment_bytes(4096).open(DIRECTORY).unwrap();
    append(&log, "r", 0..10);
    kill(&disk, log);
    disk.write_file(path("fffffffffffffffe.store"), b"").unwrap();
    let log = options(&disk).segment_bytes(4096).open(DIRECTORY).unwrap();
    append(&log, "r", 10..400);
    log.close().unwrap();
    drop(log);
    check(&open(&disk), "r", 0..400);
}

/// In an old version, some logs did not open on a full disk (G10). One reason was that the recovery
/// copied all records of a small log. Another reason was that the log did not always reserve space
/// for unsynced records. Now the recovery copies as little as possible on a full disk. The log
/// accepts a record only if there is enough space to recover this record.
#[test]
fn a_log_opens_on_a_full_disk() {
    for (synced, exposed) in [(10, 0), (100, 0), (400, 0), (1000, 0), (17_000, 12_000)] {
        let disk = SimDisk::new(1);
        let log = options(&disk).durability(Durability::Manual).open(DIRECTORY).unwrap();
        for number in 0..synced + exposed {
            log.append([1; 1000]).unwrap();
            if number < synced && number % 50 == 0 || number + 1 == synced {
                log.sync().unwrap();
            }
        }
        disk.set_capacity(Some(disk.used_bytes()));
        kill(&disk, log);
        assert!(open(&disk).offsets().end >= synced);
    }
}

/// A recovery on a full disk crashed, and left an unfinished copy. In an old version, this copy
/// used the space that the next recovery needed. So the log did not open (G7, G10). Now the log
/// first frees the space of unfinished copies.
#[test]
fn an_interrupted_recovery_does_not_fill_the_disk() {
    let base = SimDisk::new(1);
    let log = open(&base);
    for number in 0..50 {
        log.append(vec![1; if number < 30 { 1000 } else { 1 }]).unwrap();
    }
    base.set_capacity(Some(base.used_bytes()));
    kill(&base, log);
    let (probe, before) = (base.fork(), base.mutations());
    assert_eq!(open(&probe).offsets(), 0..50);
    for step in 1..=probe.mutations() - before {
        let disk = base.fork();
        disk.crash_at_mutation(step);
        std::mem::forget(options(&disk).open(DIRECTORY));
        disk.process_crash();
        assert_eq!(open(&disk).offsets(), 0..50, "after a crash at step {step}");
    }
}

/// In an old version, the log could not be truncated at a damaged record (G4). The log read the
/// damaged record to find the byte position for the truncation. Now the log computes this position
/// from the previous record.
#[test]
fn the_back_can_be_truncated_at_a_damaged_record() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, "record", 0..10);
    log.close().unwrap();
    drop(log);
    let bytes = disk.read_file(path(FIRST_STORE)).unwrap();
    let at = bytes.windows(7).position(|window| window == b"record5").unwrap();
    disk.flip_bit(path(FIRST_STORE), at as u64, 0).unwrap();
    let log = open(&disk);
    assert!(matches!(log.read(5), Err(Error::Damaged(_))));
    log.truncate_back(5).unwrap();
    append(&log, "record", 5..7);
    check(&log, "record", 0..7);
}

/// A reader had seen a record that was not durable. Then a write failed, and the log removed this
/// record. A new record got the same offset. An old version of the reader skipped the new record
/// (G2). Now a reader checks its position again after the log has removed records.
#[test]
fn a_reader_skips_nothing_after_a_failed_write() {
    let (disk, log, ticket) = with_one_under_way(true);
    let mut reader = log.reader(0);
    disk.inject(Fault::write_error(1));
    assert!(reader.next().is_err(), "it has what was appended written, and that failed");
    disk.clear_faults();
    assert_eq!(reader.next().unwrap().unwrap().bytes(), b"acknowledged");
    assert!(reader.next().unwrap().is_none());
    assert!(ticket.wait().is_err());
    assert_eq!(log.append("instead").unwrap(), 1);
    assert_eq!(reader.next().unwrap().unwrap().bytes(), b"instead");
}

/// A sealed store is missing, and the log is opened with `DamagePolicy::Serve`. In this case, an
/// old version ignored the Close edit too. New records disappeared when the log was opened again
/// (G1, G5). Now damage in sealed segments does not affect the active segment.
#[test]
fn the_serve_policy_keeps_the_active_segment_after_a_clean_close() {
    let disk = SimDisk::new(1);
    let gone = with_a_store_gone(&disk, 20, 1).remove(1);
    let damaged = gone.base..gone.end;
    for next in 20..23 {
        let log = serve(&disk);
        assert_eq!(log.recovery().damaged, std::slice::from_ref(&damaged));
        assert_eq!(log.offsets(), 0..next);
        let unreadable = (0..next).filter(|offset| log.read(*offset).is_err());
        assert!(unreadable.eq(damaged.clone()));
        append(&log, "after", next..next + 1);
        check(&log, "after", 20..next + 1);
        log.close().unwrap();
    }
}

/// A truncation at the front removed all records. After a crash, the last store ended before the
/// new first offset. An old version accepted new records, but did not open the log after a kill.
/// The old version reported the truncated records as a gap (G5). Now truncated records do not count
/// as a gap.
#[test]
fn a_log_whose_front_is_past_its_last_store_reopens_after_a_kill() {
    for seed in 0..20 {
        let disk = SimDisk::new(seed);
        let log = open(&disk);
        append(&log, &"r".repeat(100), 0..3);
        log.truncate_front(3).unwrap();
        kill(&disk, log);
        disk.truncate(path(FIRST_STORE), 1024 + 150).unwrap();
        let log = open(&disk);
        append(&log, "acknowledged", 3..5);
        kill(&disk, log);
        check(&open(&disk), "acknowledged", 3..5);
    }
}

/// In an old version, the first offset could be close to `u64::MAX`. Then no offsets were left for
/// appends, and sums overflowed (G9). Now the log rejects offsets above 2^62 before it changes
/// anything.
#[test]
fn a_front_beyond_the_largest_offset_is_refused() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, "r", 0..3);
    for offset in [MAX_OFFSET + 1, u64::MAX - 1, u64::MAX] {
        assert!(matches!(log.truncate_front(offset), Err(Error::OutOfRange { .. })));
        assert!(matches!(log.reset_to(offset), Err(Error::InvalidOption { .. })));
    }
    append(&log, "r", 3..5);
    log.reset_to(MAX_OFFSET).unwrap();
    assert_eq!(log.append("last").unwrap(), MAX_OFFSET);
}

/// The manifest has lost the Create edit of a store with acknowledged records. An old version
/// noticed the lost edit only when the log was opened for writing. When the log was opened
/// read-only, it ended before this store, without an error (G5). Now the log always looks for
/// stores with ids above the last id in the manifest.
#[test]
fn a_reader_refuses_a_manifest_that_lacks_an_edit() {
    let disk = SimDisk::new(1);
    let small = || options(&disk).segment_bytes(4096);
    let log = small().open(DIRECTORY).unwrap();
    append(&log, &"r".repeat(100), 0..40);
    log.close().unwrap();
    let old = disk.read_file(path("MANIFEST")).unwrap();
    let log = small().open(DIRECTORY).unwrap();
    append(&log, &"r".repeat(100), 40..160);
    log.close().unwrap();
    disk.write_file(path("MANIFEST"), old).unwrap();
    for policy in [DamagePolicy::Refuse, DamagePolicy::Serve] {
        let refused = |outcome: stonelog::Result<Log>| match outcome {
            Err(Error::Damaged(damage)) => assert!(damage.file.ends_with("MANIFEST"), "{damage}"),
            other => panic!("under {policy:?}: {other:?}"),
        };
        refused(small().on_damage(policy).open_read_only(DIRECTORY));
        refused(small().on_damage(policy).open(DIRECTORY));
    }
}

/// Tests promise G11. Somebody had restored a store under a wrong name. The MANIFEST did not list
/// this file. The frames did not match the segment id in the file name.
///
/// So an old version deleted the file when it opened the log. But the file could be the only copy
/// of a segment. Now the log checks the head of such a file, and moves the file to quarantine/.
#[test]
fn a_store_with_an_unlisted_name_is_kept() {
    const STRAY: [&str; 2] = ["00000000000000ff.store", "0000000000000001.store"];
    let disk = SimDisk::new(1);
    let small = || options(&disk).segment_bytes(4096);
    let log = small().open(DIRECTORY).unwrap();
    append(&log, "r", 0..400);
    log.truncate_front(200).unwrap();
    log.close().unwrap();
    let state = match manifest::read(&disk, Path::new(DIRECTORY)).unwrap() {
        Reading::Whole { state, .. } => state,
        reading => panic!("{reading:?}"),
    };
    // No store ever had the name `STRAY[0]`. `STRAY[1]` is the name of a removed store.
    let second = *state.segments.keys().nth(1).unwrap();
    let store = disk.read_file(path(&format!("{second:016x}.store"))).unwrap();
    for name in STRAY {
        disk.write_file(path(name), store.clone()).unwrap();
    }
    let log = small().open(DIRECTORY).unwrap();
    let quarantined: Vec<String> = log.recovery().quarantined.clone();
    assert_eq!(quarantined, [STRAY[1], STRAY[0]], "{:?}", log.recovery());
    for name in STRAY {
        assert_eq!(disk.read_file(path(&format!("quarantine/{name}"))).unwrap(), store, "{name}");
    }
    check(&log, "r", 200..400);
}

/// Creates a closed log with sealed segments. The index of the first segment is missing.
fn with_an_index_gone() -> SimDisk {
    let disk = SimDisk::new(1);
    let log = options(&disk).segment_bytes(16 << 10).open(DIRECTORY).unwrap();
    for offset in 0..50u64 {
        log.append([b'a' + offset as u8; 700]).unwrap();
    }
    log.close().unwrap();
    disk.remove_file(path("0000000000000001.index")).unwrap();
    disk
}

/// Tests promise G5. While the log rebuilt an index, the disk could not read some bytes. An old
/// version treated these bytes as missing frames. So after one failed read, the old version kept a
/// wrong index, and reported intact records as damaged.
///
/// Now the scan reports unreadable bytes. The log retries the read when it needs the bytes.
#[test]
fn a_read_error_during_an_index_rebuild_is_not_damage() {
    let is = |log: &Log, offset: u64| match log.read(offset) {
        Ok(record) => {
            assert_eq!(&*record, [b'a' + offset as u8; 700], "{offset}");
            true
        }
        Err(Error::Io { .. }) => false,
        Err(error) => panic!("{offset}: {error}"),
    };
    let mut failed = 0;
    for nth in 1..8 {
        let disk = with_an_index_gone();
        let log = options(&disk).read_mode(ReadMode::Buffered).open(DIRECTORY).unwrap();
        // Two reads in a row must fail. After the first failure, the log tries a smaller read.
        for nth in [nth, nth + 1] {
            disk.inject(Fault::Error { operation: Operation::Read, nth, error: FaultError::Io });
        }
        failed += (0..50).filter(|offset| !is(&log, *offset)).count();
        disk.clear_faults();
        assert!((0..50).all(|offset| is(&log, offset)), "read {nth} failed, once");
    }
    assert!(failed > 3, "{failed}");
    // If a page cannot be read, only the records in this page are affected. The log does not write
    // an incomplete index.
    let disk = with_an_index_gone();
    disk.set_unreadable(path(FIRST_STORE), 8192..12288).unwrap();
    let log = options(&disk).read_mode(ReadMode::Buffered).open(DIRECTORY).unwrap();
    let unread: Vec<u64> = (0..50).filter(|offset| !is(&log, *offset)).collect();
    assert_eq!(unread, (9..16).collect::<Vec<u64>>());
    assert!(disk.read_file(path("0000000000000001.index")).is_none());
}

fn built_up_to(end: u64) -> SimDisk {
    let disk = SimDisk::new(1);
    let mut builder = Importer::begin(&options(&disk), DIRECTORY, MAX_OFFSET).unwrap();
    builder.push(end - 1, true, b"last").unwrap();
    builder.finish(0).unwrap();
    disk
}

/// Tests promise G1. In an old version, `Importer` could create a log that ended at the largest
/// possible offset. The log acknowledged new records at this offset. But the log rejected these
/// records when it was opened again. Now no segment can begin at such a high offset.
#[test]
fn appends_near_the_maximum_offset_survive_a_close() {
    let disk = built_up_to(LARGEST_END);
    let log = options(&disk).open(DIRECTORY).unwrap();
    if let Ok(offset) = log.append(b"acknowledged") {
        assert!(log.durable_end() > offset);
        log.close().unwrap();
        drop(log);
        let log = options(&disk).open(DIRECTORY).unwrap();
        assert_eq!(&*log.read(offset).unwrap(), b"acknowledged");
    }
}

#[test]
fn appends_near_the_maximum_offset_survive_a_crash() {
    let disk = built_up_to(LARGEST_END);
    let log = options(&disk).open(DIRECTORY).unwrap();
    let mut last = None;
    while log.offsets().end < LARGEST_END + 3 {
        match log.append(b"acknowledged") {
            Ok(offset) => last = Some(offset),
            Err(_) => break,
        }
    }
    disk.power_loss(Loss::KeepAll);
    drop(log);
    let log = options(&disk).open(DIRECTORY).unwrap();
    if let Some(offset) = last {
        assert_eq!(&*log.read(offset).unwrap(), b"acknowledged");
    }
}
