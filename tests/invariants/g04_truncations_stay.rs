//! Promise G4: an acknowledged truncation is never undone. The truncation can be at the front or at
//! the back of the log.
//!
//! These tests fail if:
//!
//! - the log deletes files before the edit in the MANIFEST is durable;
//! - a new MANIFEST does not contain the truncation;
//! - the durable end is too high after a truncation;
//! - the log returns records after the end of a recovered segment.

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::{Error, Log, Options, ReadMode};

use testkit::common::{DIRECTORY, after, append, check, content, killed, open, options};
use testkit::losses;
use testkit::search;

fn worlds(disk: &SimDisk) -> Vec<(String, SimDisk)> {
    let mut worlds: Vec<_> =
        losses(disk.pending(), 4).into_iter().map(|loss| (format!("{loss:?}"), after(disk, loss))).collect();
    worlds.push(("killed".to_string(), killed(disk)));
    worlds
}

/// `truncate_front` rejects an offset after the end of the log. Use `reset_to` for such an offset.
fn cut_front(log: &Log, front: u64) -> stonelog::Result<()> {
    if front <= log.offsets().end {
        return log.truncate_front(front);
    }
    assert!(matches!(log.truncate_front(front), Err(Error::OutOfRange { .. })));
    log.reset_to(front)
}

#[test]
fn the_front() {
    for front in 0..61 {
        let disk = SimDisk::new(front);
        let log = open(&disk);
        append(&log, 55);
        cut_front(&log, front).unwrap();
        let end = 55.max(front);
        assert_eq!(log.offsets(), front..end);
        for (how, world) in worlds(&disk) {
            let log = open(&world);
            assert_eq!(log.offsets(), front..end, "{how}");
            check(&log, front..end);
            assert!(matches!(log.read(front.wrapping_sub(1)), Err(Error::OutOfRange { .. })));
            append(&log, 2);
            log.close().unwrap();
            check(&open(&world), front..end + 2);
        }
    }
}

#[test]
fn the_back() {
    for end in 0..55 {
        let disk = SimDisk::new(end);
        let log = open(&disk);
        append(&log, 55);
        log.truncate_back(end).unwrap();
        check(&log, 0..end);
        for (how, world) in worlds(&disk) {
            let log = open(&world);
            assert_eq!(log.offsets(), 0..end, "{how}");
            check(&log, 0..end);
            // New records get the offsets of the truncated records. The truncated records must
            // never reappear.
            let fresh = |offset: u64| {
                format!("another record {offset}, in place of the one that was cut").into_bytes()
            };
            for offset in end..end + 5 {
                assert_eq!(log.append(fresh(offset)).unwrap(), offset);
            }
            for (how_again, world) in
                [("nothing", after(&world, Loss::LoseAll)), ("everything", after(&world, Loss::KeepAll))]
            {
                let log = open(&world);
                assert_eq!(log.offsets(), 0..end + 5, "{how}, then {how_again}");
                for offset in 0..end + 5 {
                    let wanted = if offset < end { content(offset) } else { fresh(offset) };
                    assert_eq!(&*log.read(offset).unwrap(), wanted, "{how}, then {how_again}: {offset}");
                }
            }
        }
    }
}

/// Appends and truncates again and again. Some truncations remove records that an earlier
/// truncation has copied. After a crash, the log must be in the same state as before the crash.
#[test]
fn again_and_again() {
    search::seeds(0..30, |seed| {
        let disk = SimDisk::new(seed);
        let log = open(&disk);
        let mut truth: Vec<Vec<u8>> = Vec::new();
        let mut front = 0;
        for round in 0..12u64 {
            for _ in 0..(5 + (seed * 7 + round) % 20) {
                let bytes =
                    format!("round {round}, {}", "x".repeat((truth.len() * 31 + round as usize) % 200))
                        .into_bytes();
                log.append(&bytes).unwrap();
                truth.push(bytes);
            }
            let span = truth.len() as u64 - front;
            if round % 3 == 2 {
                front += (seed + round) % span;
                log.truncate_front(front).unwrap();
            } else {
                let end = front + (seed * 13 + round * 5) % span;
                log.truncate_back(end).unwrap();
                truth.truncate(end as usize);
            }
            for loss in [Loss::LoseAll, Loss::KeepAll, Loss::Seeded(round)] {
                let found = options(&after(&disk, loss)).open(DIRECTORY).unwrap();
                assert_eq!(
                    found.offsets(),
                    front..truth.len() as u64,
                    "world {seed}, round {round}, {loss:?}"
                );
                for offset in found.offsets() {
                    assert_eq!(
                        &*found.read(offset).unwrap(),
                        truth[offset as usize],
                        "world {seed}, round {round}"
                    );
                }
            }
        }
    });
}

/// A truncation copies small segments into one new store. The new store must be durable before the
/// log deletes the old stores.
#[test]
fn a_merged_store_is_durable_before_the_old_stores_are_deleted() {
    let disk = SimDisk::new(5);
    let log = open(&disk);
    for round in 0..12 {
        append(&log, 3);
        log.truncate_back(log.offsets().end - 1).unwrap();
        let end = log.offsets().end;
        assert_eq!(end, 2 * (round + 1));
        for (how, world) in worlds(&disk) {
            let found = open(&world);
            assert_eq!(found.offsets(), 0..end, "{how}");
            check(&found, 0..end);
        }
    }
    assert!(log.segments().len() < 5, "{:?}", log.segments());
}

/// A program has saved a position. After a truncation, a new record can get the offset of this
/// position. Then the log must reject the saved position, even after a crash.
#[test]
fn a_saved_position_is_rejected_after_truncation() {
    let disk = SimDisk::new(6);
    let log = open(&disk);
    append(&log, 20);
    let (below, above) = (log.position(9), log.position(11));
    log.truncate_back(10).unwrap();
    append(&log, 10);
    for (how, world) in worlds(&disk) {
        let log = open(&world);
        log.resume(below).unwrap();
        let refused = log.resume(above).map(drop);
        assert!(matches!(refused, Err(Error::PositionMismatch { .. })), "{how}: {refused:?}");
    }
}

/// If the log crashes during a truncation, either the whole truncation has happened, or nothing has
/// changed.
#[test]
fn a_truncation_is_atomic_across_a_crash() {
    for back in [false, true] {
        for cut in [0u64, 7, 23, 40, 54, 70] {
            for step in 1.. {
                let disk = SimDisk::new(cut);
                let log = open(&disk);
                append(&log, 55);
                disk.crash_at_mutation(step);
                let outcome = if back { log.truncate_back(cut) } else { cut_front(&log, cut) };
                let (old, new) = (0..55, if back { 0..cut.min(55) } else { cut..cut.max(55) });
                let finished = outcome.is_ok() && !disk.has_crashed();
                for (how, world) in worlds(&disk) {
                    let found = open(&world);
                    let offsets = found.offsets();
                    assert!(
                        offsets == new || (outcome.is_err() && offsets == old),
                        "{back}, {cut}, step {step}, {how}: {offsets:?}"
                    );
                    check(&found, offsets);
                }
                if finished {
                    break;
                }
            }
        }
    }
}

/// A truncation does not erase the removed frames from the file. A sequential reader must not
/// return these frames. The reader must stop at the new end of the log.
#[test]
fn a_sequential_reader_stops_at_the_truncation_point() {
    for mode in [ReadMode::Mapped, ReadMode::Buffered] {
        for reopened in [false, true] {
            let directory = tempfile::tempdir().unwrap();
            let open = || Options::new().read_mode(mode).open(directory.path()).unwrap();
            let mut log = open();
            for offset in 0..10u64 {
                log.append(format!("old {offset}")).unwrap();
            }
            log.truncate_back(4).unwrap();
            if reopened {
                log.close().unwrap();
                drop(log);
                log = open();
            }
            for offset in 4..8u64 {
                log.append(format!("new {offset}")).unwrap();
            }
            let mut reader = log.reader(0);
            for offset in 0..8u64 {
                let wanted = format!("{} {offset}", if offset < 4 { "old" } else { "new" });
                let record = reader.next().unwrap().unwrap();
                assert_eq!(String::from_utf8_lossy(record.bytes()), wanted, "{mode:?}, reopened: {reopened}");
                assert_eq!(String::from_utf8_lossy(&log.read(offset).unwrap()), wanted);
            }
            assert!(reader.next().unwrap().is_none());
            let listed: Vec<String> =
                log.records(..).map(|r| String::from_utf8_lossy(&r.unwrap()).into_owned()).collect();
            assert_eq!(listed[3..5], ["old 3", "new 4"]);
        }
    }
}
