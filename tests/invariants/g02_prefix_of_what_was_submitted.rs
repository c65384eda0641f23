//! Promise G2: a crash can remove only the last submitted records. The remaining records are in the
//! submitted order, without a gap. The log never contains a record that was not submitted.
//!
//! These tests fail if:
//!
//! - the log returns old bytes as a record, for example the bytes of a failed group or of a
//!   truncated record;
//! - the log skips a missing record;
//! - the log accepts later records although earlier records are missing.

use stonelog::Error;
use stonelog::disk::sim::{Fault, Loss, SimDisk};
use stonelog::internals::SimInternals;

use testkit::common::{DIRECTORY, after, killed, manual, open};
use testkit::losses;
use testkit::search;

/// Each run writes different bytes. So the test notices if the log returns a record of an earlier
/// run.
fn record(life: u64, offset: u64) -> Vec<u8> {
    let mut bytes = format!("life {life}, record {offset};").into_bytes();
    bytes.resize(30 + (offset * 53 % 150) as usize, b'a' + (life % 26) as u8);
    bytes
}

/// Each run ends with a power cut. The power cut may remove only the last records of the run.
#[test]
fn life_after_life() {
    search::seeds(0..25, |seed| {
        let mut disk = SimDisk::new(seed);
        let mut truth: Vec<Vec<u8>> = Vec::new();
        let mut durable = 0;
        for life in 0..6 {
            let log = manual(&disk).open(DIRECTORY).unwrap();
            let found: Vec<Vec<u8>> = log.records(..).map(|record| record.unwrap().to_vec()).collect();
            assert!(
                truth.starts_with(&found),
                "world {seed}, life {life}: {} of {}",
                found.len(),
                truth.len()
            );
            assert_eq!(log.offsets(), 0..found.len() as u64);
            assert!(found.len() >= durable, "world {seed}, life {life}: {durable} were acknowledged");
            truth = found;
            durable = truth.len();
            for round in 0..4 {
                for _ in 0..(7 + (seed + round) % 9) {
                    let bytes = record(life, truth.len() as u64);
                    log.append(&bytes).unwrap();
                    truth.push(bytes);
                }
                match (seed + life + round) % 3 {
                    0 => {
                        log.sync().unwrap();
                        durable = truth.len();
                    }
                    1 => {
                        let end = truth.len() as u64 - 2;
                        log.truncate_back(end).unwrap();
                        truth.truncate(end as usize);
                        durable = truth.len();
                    }
                    _ => {}
                }
            }
            // Crash during a sync. Then the power cut can lose any part of the written bytes.
            if life % 2 == 0 {
                disk.crash_at_mutation(1 + (seed + life) % 4);
                let _ = log.sync();
            }
            disk =
                after(&disk, [Loss::Seeded(seed ^ life), Loss::KeepAll, Loss::LoseAll][(life % 3) as usize]);
        }
    });
}

/// A commit writes one large group of records to several segments. A power cut can remove any part
/// of this group.
#[test]
fn any_part_of_a_group_may_be_missing() {
    search::seeds(0..8, |seed| {
        let disk = SimDisk::new(seed);
        let log = manual(&disk).open(DIRECTORY).unwrap();
        for offset in 0..20 {
            log.append(record(0, offset)).unwrap();
        }
        log.sync().unwrap();
        for offset in 20..36 {
            log.append(record(0, offset)).unwrap();
        }
        // The machine stops at the first fsync of the commit. At this moment, the log has written
        // all bytes, but has not synced any bytes.
        disk.record_trace(true);
        disk.crash_at_mutation(2 + seed % 3);
        let _ = log.sync();
        for loss in losses(disk.pending(), 40) {
            let world = after(&disk, loss);
            let log = open(&world);
            let end = log.offsets().end;
            assert!((20..=36).contains(&end), "{loss:?}: {end}");
            for (offset, found) in log.records(..).enumerate() {
                assert_eq!(&*found.unwrap(), record(0, offset as u64), "{loss:?}");
            }
            // New records get the offsets of the records that the power cut removed. The removed
            // records must never reappear.
            for offset in end..end + 4 {
                assert_eq!(log.append(record(1, offset)).unwrap(), offset);
            }
            let log = open(&after(&world, Loss::Seeded(seed)));
            assert_eq!(log.offsets().end, end + 4, "{loss:?}: strangers behind the end");
            for (offset, found) in (0..).zip(log.records(..)) {
                assert_eq!(&*found.unwrap(), record(u64::from(offset >= end), offset), "{loss:?}");
            }
        }
    });
}

/// A write of two records fails after the first record. The log removes both records, and another
/// record gets the first offset. After a power cut, the removed records must never reappear. The
/// test tries many combinations of surviving writes.
#[test]
fn records_of_a_failed_write_never_reappear() {
    let mut cuts = 0;
    for seed in 0..60 {
        let disk = SimDisk::new(seed);
        let log = open(&disk);
        for offset in 0..3 {
            log.append(record(0, offset)).unwrap();
        }
        disk.inject(Fault::ShortWrite { nth: 1 });
        disk.inject(Fault::write_error(2));
        let (Ok(_), Ok(_)) = (log.submit(record(1, 3)).wait(), log.submit(vec![b'x'; 1800]).wait()) else {
            continue;
        };
        let failed = log.sync();
        disk.clear_faults();
        // Sometimes the fault hits another write, such as the preparation of a segment or the first
        // record. Skip these cases.
        if failed.is_ok() || log.offsets() != (0..3) || log.truncate_front(0).is_err() {
            continue;
        }
        cuts += 1;
        disk.record_moments(true);
        assert_eq!(log.append(record(2, 3)).unwrap(), 3);
        for moment in disk.take_moments() {
            let mut worlds: Vec<SimDisk> =
                losses(moment.disk.pending(), 20).into_iter().map(|loss| after(&moment.disk, loss)).collect();
            worlds.push(killed(&moment.disk));
            for world in worlds {
                let log = open(&world);
                match log.read(3) {
                    Ok(found) => assert_eq!(&*found, record(2, 3), "world {seed}: a stranger"),
                    Err(Error::OutOfRange { .. }) => assert_eq!(log.offsets(), 0..3),
                    Err(error) => panic!("world {seed}: {error}"),
                }
            }
        }
    }
    assert!(cuts > 5, "{cuts}");
}
