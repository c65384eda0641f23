//! Tests `Options::save_space`, `Log::shrink_to_fit` and `Log::limit_segments`.
//!
//! These tests fail if the log reserves much more than it stores, or frees space that an accepted
//! record or a recovery needs.

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::LogInternals;
use stonelog::internals::SimInternals;
use stonelog::{Error, Log, Options};

use testkit::common::{DIRECTORY, after, killed, options};

const KIB: u64 = 1 << 10;

fn saving(disk: &SimDisk) -> Options {
    options(disk).segment_bytes(4096 * KIB).save_space(true)
}

fn payload(offset: u64) -> Vec<u8> {
    vec![offset as u8 | 1; [150_000, 70_000, 100, 5_000][offset as usize % 4]]
}

/// Appends, becomes idle, and changes the size of its segments now and then.
fn step(log: &Log, offset: u64) -> Result<u64, Error> {
    log.limit_segments([u64::MAX, 300 * KIB, 0][offset as usize / 3 % 3]);
    let appended = log.append(payload(offset));
    log.shrink_to_fit();
    appended
}

fn check(log: &Log, ends: std::ops::RangeInclusive<u64>) {
    assert!(ends.contains(&log.offsets().end), "{:?}, not {ends:?}", log.offsets());
    assert!(log.records(..).map(|record| record.unwrap().to_vec()).eq(log.offsets().map(payload)));
}

#[test]
fn a_busy_log_reserves_little_and_an_idle_one_less() {
    let disk = SimDisk::new(1);
    let log = saving(&disk).open(DIRECTORY).unwrap();
    let waste = || disk.used_bytes() - log.segments().iter().map(|segment| segment.length).sum::<u64>();
    for _ in 0..100 {
        log.append(vec![1; 100_000]).unwrap();
        assert!(waste() < 1400 * KIB, "{}", waste());
    }
    log.append(vec![1; 1 << 20]).unwrap();
    log.append("small").unwrap();
    let busy = waste();
    log.shrink_to_fit();
    assert!(waste() + 900 * KIB < busy, "{} of {busy}", waste());
}

#[test]
fn a_limit_ends_the_active_segment_and_can_be_lifted() {
    let log = saving(&SimDisk::new(1)).open(DIRECTORY).unwrap();
    for limit in [u64::MAX, u64::MAX, 20 * KIB, u64::MAX, u64::MAX] {
        log.limit_segments(limit);
        log.append(vec![1; 10_000]).unwrap();
    }
    assert_eq!(log.segments().iter().map(|segment| segment.base).collect::<Vec<_>>(), [0, 2]);
}

#[test]
fn no_crash_while_space_is_freed_loses_a_record() {
    let disk = SimDisk::new(2);
    let log = saving(&disk).open(DIRECTORY).unwrap();
    for offset in 0..7 {
        disk.record_moments(true);
        step(&log, offset).unwrap();
        for moment in disk.take_moments() {
            for world in [killed(&moment.disk), after(&moment.disk, Loss::Seeded(offset))] {
                check(&saving(&world).open(DIRECTORY).unwrap(), offset..=offset + 1);
            }
        }
    }
}

#[test]
fn a_log_that_has_freed_its_space_recovers_on_a_full_disk() {
    let disk = SimDisk::new(3);
    let log = saving(&disk).open(DIRECTORY).unwrap();
    for offset in 0..14 {
        step(&log, offset).unwrap();
        for world in [killed(&disk), after(&disk, Loss::LoseAll), after(&disk, Loss::KeepAll)] {
            world.set_capacity(Some(disk.used_bytes()));
            check(&saving(&world).open(DIRECTORY).unwrap(), offset + 1..=offset + 1);
        }
    }
}
