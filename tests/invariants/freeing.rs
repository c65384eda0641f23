//! Tests that removed records leave the disk, even if they are in the active segment.
//! `tests/system/ordinary/small_disks.rs` does the same on real filesystems.

use std::collections::BTreeSet;
use std::sync::Arc;

use stonelog::disk::sim::SimDisk;
use stonelog::internals::LogInternals;
use stonelog::{Backups, Log, Options, RestorePoint, Retention};

use testkit::common::{
    DIRECTORY, append, append_batch, check, content, crash_everywhere, damage, killed, manual, no_space,
    open, options, path, stores, take_apart,
};
use testkit::neighbour::Neighbour;

/// With these segments, the log frees removed records once they have 128 KiB.
fn roomy(disk: &SimDisk) -> Options {
    options(disk).segment_bytes(256 << 10)
}

/// A log with about 220 KiB in its active segment.
fn one_segment() -> (SimDisk, Log) {
    let disk = SimDisk::new(1);
    let log = roomy(&disk).open(DIRECTORY).unwrap();
    (0..20).for_each(|_| _ = append_batch(&log, 100).unwrap());
    assert_eq!(log.segments().len(), 1);
    (disk, log)
}

fn bytes(log: &Log) -> u64 {
    log.segments().iter().map(|segment| segment.length).sum()
}

#[test]
fn a_crash_while_space_is_freed_loses_nothing() {
    for mode in ["always", "manual"] {
        // The segment is dropped, copied, and sealed.
        for ops in ["batch:3:20,front:8", "batch:3:20,front:4", "batch:3:6000,front:2"] {
            crash_everywhere(&format!("durability={mode} segment=65536 ops=append:33000,{ops},append:9"), 3);
        }
    }
    crash_everywhere("ops=append:9,front:8,reopen,append:9", 3);
}

#[test]
fn a_queue_stays_small_and_seldom_starts_a_segment() {
    for backlog in [0, 1, 500] {
        let log = roomy(&SimDisk::new(1)).open(DIRECTORY).unwrap();
        let mut ids = BTreeSet::new();
        for _ in 0..200 {
            let end = append_batch(&log, 20).unwrap().end;
            ids.extend(log.segments().iter().map(|segment| segment.id));
            log.truncate_front(end.saturating_sub(backlog)).unwrap();
            assert!(bytes(&log) < (132 << 10) + backlog * 230, "backlog {backlog}: {}", bytes(&log));
        }
        assert!(ids.len() <= 8, "backlog {backlog}: {ids:?}");
        check(&log, 4000 - backlog..4000);
    }
}

#[test]
fn readers_positions_times_and_backups_survive_a_copy() {
    let (disk, log) = one_segment();
    let beside = Options::new().disk(Arc::new(Neighbour(disk.clone()))).open_read_only(DIRECTORY).unwrap();
    let mut followers = [log.follow(1990), beside.follow(1990)];
    followers.iter_mut().for_each(|follower| drop(follower.try_next().unwrap().unwrap()));
    let (position, time) = (log.position(1995), log.written_at(1990).unwrap());
    let backups = Backups::new("/backups").options(roomy(&disk));
    backups.save(&log).unwrap();
    append(&log, 5);

    log.truncate_front(1990).unwrap();
    assert!(bytes(&log) < 4096);
    assert!(take_apart(&disk).stores[0].length < 100 << 10, "the copy reserves space for removed records");
    append(&log, 15);
    for mut follower in followers {
        (1991..2020).for_each(|offset| assert_eq!(*follower.try_next().unwrap().unwrap(), content(offset)));
    }
    assert_eq!((log.position(1995), log.written_at(1990).unwrap()), (position, time));
    backups.save(&log).unwrap();
    backups.restore("/newest", RestorePoint::newest()).unwrap();
    check(&roomy(&disk).open("/newest").unwrap(), 1990..2020);
    // This restore joins the old store and the copy.
    backups.restore("/joined", RestorePoint::newest().offset(2010)).unwrap();
    check(&roomy(&disk).open("/joined").unwrap(), 0..2010);
}

#[test]
fn every_failed_sync_during_a_copy_poisons_the_log() {
    // The syncs are those of the truncation, of the copy, and of the edit that names the copy.
    for nth in 1..=3 {
        let (disk, log) = one_segment();
        disk.inject(stonelog::disk::sim::Fault::sync_error(nth));
        log.truncate_front(1990).unwrap_err();
        testkit::common::poisoned(log.append("late"));
        testkit::common::check_records(&open(&killed(&disk)), 1990..2000);
    }
}

#[test]
fn a_damaged_record_is_not_copied() {
    let (disk, log) = one_segment();
    let store = take_apart(&disk).stores.remove(0);
    disk.flip_bit(path(&store.name), store.frames[1995].position + 17, 1).unwrap();
    log.truncate_front(1990).unwrap();
    assert!(damage(log.read(1995)).file.ends_with(&store.name));
    append(&log, 1);
    log.truncate_front(1996).unwrap();
    assert!(bytes(&log) < 4096);
    check(&log, 1996..2001);
}

#[test]
fn a_size_limit_keeps_the_newest_records_of_a_large_segment() {
    for is_sealed in [false, true] {
        let (disk, log) = one_segment();
        if is_sealed {
            log.seal().unwrap();
        }
        append(&log, 1);
        log.close().unwrap();
        let log = roomy(&disk).retention(Retention::new().max_bytes(20_000)).open(DIRECTORY).unwrap();
        let front = log.retain().unwrap().end;
        // The limit falls inside a batch, which stays whole.
        let one_batch = (0..100).map(|offset| content(front + offset).len() as u64).sum::<u64>();
        assert_eq!(front, 1800);
        assert!((20_000..=20_100 + one_batch).contains(&bytes(&log)), "{}", bytes(&log));
        check(&log, front..2001);
    }
}

#[test]
fn a_full_disk_frees_even_a_small_segment_of_an_empty_log() {
    let disk = SimDisk::new(1);
    disk.set_capacity(Some(900 << 10));
    let log = options(&disk).segment_bytes(64 << 20).open(DIRECTORY).unwrap();
    no_space((0..).try_for_each(|_| append_batch(&log, 100).map(drop)));
    let end = log.offsets().end;
    log.truncate_front(end).unwrap();
    (0..40).for_each(|_| _ = append_batch(&log, 100).unwrap());
    check(&log, end..end + 4000);
}

/// Earlier releases let one segment fill the disk.
#[test]
fn a_size_limit_frees_a_segment_that_fills_the_disk() {
    let disk = SimDisk::new(1);
    let options = options(&disk).segment_bytes(64 << 20);
    let append = |log: &Log| (0..110).for_each(|_| _ = log.append(vec![7; 64 << 10]).unwrap());
    append(&options.clone().open(DIRECTORY).unwrap());
    // This was the space of the spare segments.
    disk.set_capacity(Some(disk.used_bytes() + (300 << 10)));
    let log = options.retention(Retention::new().max_bytes(2 << 20)).open(DIRECTORY).unwrap();
    assert_eq!(log.retain().unwrap().end, 110 - 31);
    append(&log);
    assert_eq!(log.records(205..).map(Result::unwrap).count(), 15);
}

#[test]
fn a_restart_removes_the_segment_of_an_empty_log() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 3);
    log.truncate_front(3).unwrap();
    let crashed = killed(&disk);
    log.close().unwrap();
    for disk in [disk, crashed] {
        open(&disk).close().unwrap();
        assert_eq!(stores(&disk), [""; 0]);
        check(&open(&disk), 3..3);
    }
}

#[test]
fn sealing_syncs_and_makes_no_empty_segment() {
    let log = manual(&SimDisk::new(1)).open(DIRECTORY).unwrap();
    for count in [0, 3, 0, 2] {
        append(&log, count);
        log.seal().unwrap();
    }
    let segments: Vec<_> = log.segments().iter().map(|segment| (segment.end, segment.sealed)).collect();
    assert_eq!((segments, log.durable_end()), (vec![(3, true), (5, true)], 5));
}
