//! Readers know each record's batch and time. The searches in `worlds`, `repair` and `backup_program` check
//! the same through crashes, repairs and restores.

use std::ops::Range;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, UNIX_EPOCH};

use stonelog::disk::sim::{Fault, FaultError, Operation, SimDisk};
use stonelog::internals::repair::{Basis, Session, plan};
use stonelog::internals::salvage::{Salvage, Wishes};
use stonelog::internals::{Importer, SimInternals};
use stonelog::{Backups, Error, Log, ReadMode, Record, RestorePoint, Retention};
use testkit::batches;
use testkit::common::{DIRECTORY, append, append_batch, manual, open, options, path, take_apart};

use crate::backup_moments::named_points;

/// Appends a debit and its credit, `count` times.
fn transfers(log: &Log, count: u64) {
    (0..count).for_each(|_| _ = append_batch(log, 2).unwrap());
}

fn offsets_of(batch: &[Record]) -> Range<u64> {
    batch[0].offset()..batch[batch.len() - 1].offset() + 1
}

/// The offsets of each batch, or of each error.
fn read(log: &Log, range: Range<u64>) -> Vec<Result<Range<u64>, Range<u64>>> {
    let offsets = |batch: stonelog::Result<Vec<Record>>| match batch {
        Ok(batch) => Ok(offsets_of(&batch)),
        Err(Error::IncompleteBatch { offsets, .. }) => Err(offsets),
        Err(error) => panic!("{error}"),
    };
    log.records(range).batches().map(offsets).collect()
}

fn overwrite(disk: &SimDisk, offset: u64) {
    for store in take_apart(disk).stores {
        if let Some(frame) = store.frames.iter().find(|frame| frame.offset == Some(offset)) {
            disk.overwrite(path(&store.name), frame.position, [0xaa; 16]).unwrap();
        }
    }
}

#[test]
fn each_kind_of_reader_returns_whole_batches() {
    for mode in [ReadMode::Buffered, ReadMode::Mapped] {
        let disk = SimDisk::new(1);
        let log = options(&disk).read_mode(mode).open(DIRECTORY).unwrap();
        let written = [2, 1, 600, 3, 1, 1, 40].map(|count| append_batch(&log, count).unwrap());
        batches::check(&log, &written).unwrap();
        let mut reader = log.reader(0);
        let mut follower = log.follow(0);
        for batch in &written {
            assert_eq!(offsets_of(&follower.wait_batch(Duration::MAX).unwrap().unwrap()), *batch);
            assert_eq!(follower.position().offset(), batch.end);
            for offset in batch.clone() {
                let record = reader.next().unwrap().unwrap();
                let expected = (offset + 1 == batch.end, log.written_at(offset).unwrap());
                assert_eq!((record.ends_batch(), record.time()), expected);
                let record = log.read(offset).unwrap();
                assert_eq!((record.ends_batch(), record.time()), expected);
            }
        }
        assert!(follower.try_next_batch().unwrap().is_none());
    }
}

#[test]
fn a_part_of_a_batch_is_an_error() {
    let log = open(&SimDisk::new(1));
    transfers(&log, 4);
    assert_eq!(read(&log, 1..7), [Err(1..2), Ok(2..4), Ok(4..6), Err(6..7)]);
    let mut reader = log.reader(2);
    reader.next_batch().unwrap();
    reader.next().unwrap();
    let error = reader.next_batch().unwrap_err();
    assert!(matches!(&error, Error::IncompleteBatch { offsets, cause: None, .. } if *offsets == (5..6)));
}

#[test]
fn what_a_truncation_leaves_of_a_batch_is_whole_and_is_never_joined() {
    let disk = SimDisk::new(1);
    let log = options(&disk).segment_bytes(1 << 20).open(DIRECTORY).unwrap();
    // The log merges the small segments that these truncations leave.
    let mut expected = Vec::new();
    for _ in 0..7 {
        let batch = append_batch(&log, 4).unwrap();
        log.truncate_back(batch.end - 1).unwrap();
        expected.push(batch.start..batch.end - 1);
        batches::check(&log, &expected).unwrap();
    }
    assert!(log.segments().len() < 7);
    expected.push(append_batch(&log, 2).unwrap());
    log.truncate_front(1).unwrap();
    expected[0].start = 1;
    batches::check(&log, &expected).unwrap();
    log.close().unwrap();

    let salvage = Salvage::survey(&disk, Path::new(DIRECTORY), Wishes::default()).unwrap();
    salvage.write_log(&disk, &options(&disk), Path::new("/salvaged"), &|| ()).unwrap();
    batches::check(&options(&disk).open("/salvaged").unwrap(), &expected).unwrap();
}

#[test]
fn a_lost_record_spoils_the_batches_that_it_may_belong_to() {
    for (lost, expected) in [
        (2, vec![Ok(0..2), Err(2..4), Ok(4..6), Ok(6..8), Ok(8..10)]),
        (3, vec![Ok(0..2), Err(2..6), Ok(6..8), Ok(8..10)]),
        (7, vec![Ok(0..2), Ok(2..4), Ok(4..6), Err(6..8), Ok(8..10)]),
    ] {
        let disk = SimDisk::new(1);
        let log = open(&disk);
        transfers(&log, 4);
        log.close().unwrap();
        overwrite(&disk, lost);
        repair(&disk);
        let log = open(&disk);
        assert_eq!(log.lost_offsets(), [lost..lost + 1]);
        transfers(&log, 1);
        assert_eq!(read(&log, 0..10), expected, "{lost}");
        let error = log.reader(lost).next_batch().unwrap_err();
        let Error::IncompleteBatch { cause: Some(cause), .. } = error else { panic!("{error}") };
        assert!(matches!(*cause, Error::Lost { offset } if offset == lost));
        if lost < 7 {
            assert!(read(&log, lost + 1..10)[0].is_err(), "a reader that begins after the gap");
        }
    }
}

fn repair(disk: &SimDisk) {
    let session = Session::lock(Arc::new(disk.clone()), Path::new(DIRECTORY)).unwrap();
    let plan = plan(&session.survey(Basis::Manifest).unwrap(), None).unwrap();
    session.apply(&plan, &plan.to_accept()).unwrap();
}

#[test]
fn a_refused_read_leaves_the_reader_before_the_batch() {
    let disk = SimDisk::new(1);
    let log = options(&disk).segment_bytes(1 << 20).open(DIRECTORY).unwrap();
    let large = vec![7; 100_000];
    log.append_batch([&large; 3]).unwrap();
    let mut refusals = 0;
    for nth in 1..10 {
        let mut reader = log.reader(0);
        disk.inject(Fault::Error { operation: Operation::Read, nth, error: FaultError::OutOfMemory });
        let first = reader.next_batch();
        disk.clear_faults();
        refusals += u32::from(first.is_err());
        let batch = first.or_else(|_| reader.next_batch());
        assert_eq!(offsets_of(&batch.unwrap().unwrap()), 0..3, "{nth}");
    }
    assert!(refusals >= 3, "{refusals}");
}

#[test]
fn retention_deletes_only_whole_batches() {
    let disk = SimDisk::new(1);
    let retention = |most| options(&disk).retention(Retention::new().max_records(most));
    let log = retention(3).open(DIRECTORY).unwrap();
    transfers(&log, 2);
    assert_eq!((log.retain().unwrap(), log.offsets()), (0..0, 0..4));
    transfers(&log, 1);
    log.retain().unwrap();
    assert_eq!(log.offsets(), 2..6);

    // A consumer that has committed a debit holds the whole transfer.
    let billing = log.consumer("billing").unwrap();
    billing.hold(true).unwrap();
    billing.commit(None, log.position(5)).unwrap();
    transfers(&log, 3);
    log.retain().unwrap();
    assert_eq!(log.offsets(), 4..12);
    billing.remove().unwrap();
    log.close().unwrap();

    // Damage hides where the batch begins, and must not stop retention.
    overwrite(&disk, 8);
    repair(&disk);
    let log = retention(3).open(DIRECTORY).unwrap();
    log.retain().unwrap();
    assert_eq!(log.offsets(), 9..12);
}

#[test]
fn a_restore_ends_between_two_batches() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    let written = [2, 5, 2].map(|count| append_batch(&log, count).unwrap());
    let backups = Backups::new("/backups").options(options(&disk));
    backups.save(&log).unwrap();
    for end in 1..=9 {
        let directory = format!("/restored-{end}");
        let restored = backups.restore(&directory, RestorePoint::newest().offset(end));
        match written.iter().find(|batch| batch.start < end && end < batch.end) {
            Some(batch) => {
                assert_eq!(named_points(&restored.unwrap_err()), [(1, batch.start), (1, batch.end)])
            }
            None => batches::check(&options(&disk).open(&directory).unwrap(), &written).unwrap(),
        }
    }
    let forced = backups.restore("/records", RestorePoint::newest().offset(3).records_only());
    assert_eq!(forced.unwrap().offsets, 0..3);
}

#[test]
fn a_restore_to_a_time_before_the_backups_names_the_earliest_time() {
    let disk = SimDisk::new(1);
    disk.set_tick_millis(0);
    let log = open(&disk);
    for hour in 1..=3 {
        disk.set_now_millis(hour * 3_600_000);
        append(&log, 10);
    }
    log.truncate_front(15).unwrap();
    let backups = Backups::new("/backups").options(options(&disk));
    backups.save(&log).unwrap();
    let at = |millis| RestorePoint::newest().time(UNIX_EPOCH + Duration::from_millis(millis));
    for millis in [0, 7_199_999] {
        let refusal = backups.restore("/restored", at(millis)).unwrap_err().to_string();
        assert!(refusal.contains("The earliest time that works is 1970-01-01T02:00:00.000Z"), "{refusal}");
    }
    assert_eq!(backups.restore("/restored", at(7_200_000)).unwrap().offsets, 15..20);
}

#[test]
fn records_without_times_count_from_their_import_in_a_restore() {
    let disk = SimDisk::new(1);
    disk.set_tick_millis(0);
    disk.set_now_millis(3_600_000);
    let mut importer = Importer::begin(&options(&disk), DIRECTORY, 0).unwrap();
    (0..4).for_each(|offset| importer.push(offset, true, b"imported").unwrap());
    importer.finish(0).unwrap();
    disk.set_now_millis(7_200_000);
    let log = open(&disk);
    append(&log, 2);
    let backups = Backups::new("/backups").options(options(&disk));
    backups.save(&log).unwrap();
    let at = |millis| RestorePoint::newest().time(UNIX_EPOCH + Duration::from_millis(millis));
    let refusal = backups.restore("/restored", at(3_599_999)).unwrap_err().to_string();
    assert!(refusal.contains("The earliest time that works is 1970-01-01T01:00:00.000Z"), "{refusal}");
    assert_eq!(backups.restore("/restored", at(3_600_000)).unwrap().offsets, 0..4);
}

#[test]
fn a_record_never_gets_the_time_of_the_one_that_has_replaced_it() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    transfers(&log, 1);
    let credit = log.read(1).unwrap();
    assert!(credit.time().is_some());
    log.truncate_back(0).unwrap();
    transfers(&log, 1);
    assert_eq!(credit.time(), None);
}

struct Wakes(AtomicU64);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn a_follower_that_is_behind_yields_regularly() {
    for (size, count, most_in_a_turn) in [(10, 2000, 256), (1 << 20, 4, 1)] {
        let disk = SimDisk::new(1);
        let log = manual(&disk).segment_bytes(8 << 20).open(DIRECTORY).unwrap();
        (0..count).for_each(|_| _ = log.append(vec![7; size]).unwrap());
        log.sync().unwrap();
        let mut follower = log.follow(0);
        let wakes = Arc::new(Wakes(AtomicU64::new(0)));
        let waker = Waker::from(wakes.clone());
        let mut context = Context::from_waker(&waker);
        let mut in_this_turn = 0;
        let mut turns = 0;
        while follower.offset() < count {
            match pin!(follower.next()).poll(&mut context) {
                Poll::Ready(record) => in_this_turn += record.unwrap().map(|_| 1).unwrap(),
                Poll::Pending => {
                    in_this_turn = 0;
                    turns += 1;
                }
            }
            assert!(in_this_turn <= most_in_a_turn, "{size}");
        }
        assert_eq!(wakes.0.load(Ordering::Relaxed), turns, "the task must run again");
    }
}
