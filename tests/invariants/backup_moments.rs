//! A backup and a restored log take all but their end from one moment of the log. tests/objects
//! runs the same tests against object storage.
//!
//! A fold at N stores the balance N and removes the records below N. The total is the balance plus
//! the number of records.

use std::io::Write;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use stonelog::disk::Disk;
use stonelog::disk::sim::{Fault, FaultError, Operation, SimDisk};
use stonelog::{Backup, Backups, Change, Error, Log, RestorePoint, Retention};
use testkit::common::{append, check, damage, files, load, manual, options, path, save};

use crate::backup_rules::put_back;
use crate::shelf::Shelf;

struct Bench {
    disk: SimDisk,
    shelf: Shelf,
    backups: Backups,
    log: Log,
}

impl Bench {
    fn new() -> Bench {
        let (disk, shelf) = (SimDisk::new(1), Shelf::new());
        Bench { backups: shelf.backups(&disk), log: manual(&disk).open("/log").unwrap(), disk, shelf }
    }

    fn grow_to(&self, end: u64) {
        append(&self.log, end - self.log.offsets().end);
        self.log.sync().unwrap();
    }

    fn save(&self) -> Backup {
        self.backups.save(&self.log).unwrap()
    }

    fn restore(&self, point: RestorePoint) -> (Backup, Log) {
        let directory = format!("/restored/{}", self.disk.random());
        (self.backups.restore(&directory, point).unwrap(), options(&self.disk).open(&directory).unwrap())
    }

    /// Returns the points that the refusal names.
    #[track_caller]
    fn refused(&self, point: RestorePoint) -> Vec<(u64, u64)> {
        let error = self.backups.restore("/refused", point).unwrap_err();
        assert!(matches!(error, Error::BackupRefused { .. }), "{error}");
        assert!(!self.disk.exists("/refused".as_ref()).unwrap());
        named_points(&error)
    }

    /// Returns a time between two steps.
    fn pause(&self) -> SystemTime {
        let millis = self.disk.now_millis() + 1000;
        self.disk.set_now_millis(millis + 1000);
        UNIX_EPOCH + Duration::from_millis(millis)
    }

    /// Ships the log. Calls `between` with 1 to `rounds`, each time before a round.
    fn ship(&self, backups: &Backups, rounds: u64, mut between: impl FnMut(u64)) {
        let mut rounds = 1..=rounds;
        let on_round = |round: stonelog::Result<Backup>| {
            round.unwrap();
            rounds.next().map(&mut between).map_or(ControlFlow::Break(()), ControlFlow::Continue)
        };
        backups.follow(&self.log, Duration::ZERO, on_round).unwrap();
    }
}

/// The backups and offsets that a refusal names.
pub fn named_points(refusal: &Error) -> Vec<(u64, u64)> {
    let point = |text: &str| {
        let (number, rest) = text.split_once(" --offset ")?;
        Some((number.parse().ok()?, rest.split(',').next()?.parse().ok()?))
    };
    refusal.to_string().split("--backup ").filter_map(point).collect()
}

fn fold(log: &Log, offset: u64) {
    log.change(Change::truncate_front(offset).put("balance", offset.to_string())).unwrap();
    delete_files(log);
}

/// On a simulated disk, each change runs the background tasks only by chance.
fn delete_files(log: &Log) {
    (0..20).for_each(|_| log.truncate_front(log.offsets().start).unwrap());
}

fn total(log: &Log) -> u64 {
    let balance = log.meta("balance").unwrap().map(|it| String::from_utf8(it).unwrap().parse().unwrap());
    balance.unwrap_or(0) + log.records(..).map(Result::unwrap).count() as u64
}

fn offset(end: u64) -> RestorePoint {
    RestorePoint::newest().offset(end)
}

/// Returns backups that call `race` when their first run begins to copy.
fn racing(backups: &Backups, race: impl Fn() + Send + Sync + 'static) -> Backups {
    let is_first = AtomicBool::new(true);
    backups.clone().on_progress(move |_, _| _ = is_first.swap(false, Ordering::Relaxed).then(&race))
}

#[test]
fn a_fold_during_a_run_does_not_change_the_total() {
    let bench = Bench::new();
    bench.grow_to(1000);
    fold(&bench.log, 100);
    let log = bench.log.clone();
    assert_eq!(racing(&bench.backups, move || fold(&log, 900)).save(&bench.log).unwrap().offsets, 100..1000);
    assert_eq!(total(&bench.restore(RestorePoint::newest()).1), 1000);
}

#[test]
fn an_overtaken_run_starts_again_and_keeps_its_copies() {
    for (front, end, kept) in [(900, 1000, 0), (200, 800, 5)] {
        let bench = Bench::new();
        bench.grow_to(1000);
        fold(&bench.log, 100);
        let (log, is_first) = (bench.log.clone(), AtomicBool::new(true));
        let backups = bench.backups.clone().on_progress(move |done, total| {
            if done > total / 2 && is_first.swap(false, Ordering::Relaxed) {
                log.truncate_back(end).unwrap();
                fold(&log, front);
            }
        });
        // After this error, the run opens only a few stores ahead.
        bench.disk.inject(Fault::Error {
            operation: Operation::Open,
            nth: 10,
            error: FaultError::OutOfMemory,
        });
        let made = backups.save(&bench.log).unwrap();
        assert!(
            made.offsets == (front..end) && made.missed == (100..front) && made.kept_files >= kept,
            "{made:?}"
        );
        assert_eq!(total(&bench.restore(RestorePoint::newest()).1), end);
    }
}

/// Each step of the copy replaces the whole log.
#[test]
fn a_run_finishes_although_retention_is_faster() {
    let (disk, shelf) = (SimDisk::new(1), Shelf::new());
    let writer = manual(&disk).retention(Retention::new().max_records(100)).open("/log").unwrap();
    let turn_over = |log: &Log| {
        append(log, 150);
        log.sync().and_then(|()| log.retain()).unwrap();
        delete_files(log);
    };
    turn_over(&writer);
    for log in [writer.clone(), options(&disk).open_read_only("/log").unwrap()] {
        let (before, racing) = (writer.offsets(), writer.clone());
        let made = shelf.backups(&disk).on_progress(move |_, _| turn_over(&racing)).save(&log).unwrap();
        assert!(made.offsets == before && writer.offsets().start > before.end, "{made:?}");
        let directory = format!("/restored/{}", made.number);
        shelf.backups(&disk).restore(&directory, RestorePoint::newest()).unwrap();
        check(&options(&disk).open(&directory).unwrap(), before);
    }
}

#[test]
fn an_offset_takes_the_front_and_the_values_from_one_backup() {
    let bench = Bench::new();
    for (front, end) in [(2, 10), (12, 20), (19, 130), (125, 200)] {
        bench.grow_to(end);
        fold(&bench.log, front);
        bench.save();
    }
    // The records 10 and 11 are in no backup.
    for (end, front, is_newer) in
        [(10, 2, false), (12, 12, true), (15, 12, true), (129, 12, false), (199, 19, false)]
    {
        let (made, log) = bench.restore(offset(end));
        assert_eq!((total(&log), made.has_newer_values), (end, is_newer));
        check(&log, front..end);
    }
    assert_eq!(bench.refused(offset(11)), [(1, 10), (2, 12)]);
    let (made, log) = bench.restore(offset(11).records_only());
    assert_eq!((made.missed, total(&log)), (10..12, 10));

    // The restored log begins before the newest backup, and goes on with the same history.
    let log = bench.restore(offset(199)).1;
    append(&log, 50);
    bench.backups.save(&log).unwrap();
    check(&bench.restore(offset(240)).1, 19..240);
    assert_eq!(bench.backups.verify(None).unwrap().damage, []);
}

#[test]
fn an_offset_before_the_snapshot_takes_an_earlier_backup_or_is_refused() {
    let bench = Bench::new();
    bench.grow_to(130);
    bench.save();
    bench.grow_to(200);
    save(&bench.log, 150, false).unwrap();
    bench.log.truncate_front(110).unwrap();
    bench.save();
    for end in [120, 140] {
        let (made, log) = bench.restore(offset(end));
        assert_eq!((load(&log).unwrap(), made.values_from.unwrap().number), ((None, 0..end), 1));
    }
    assert_eq!(bench.backups.list().unwrap()[1].restorable, [110..=200]);

    bench.backups.prune(&[1]).unwrap();
    assert_eq!(bench.backups.list().unwrap()[0].restorable, [150..=200]);
    assert_eq!(bench.refused(offset(120)), [(2, 150)]);
    let (made, log) = bench.restore(offset(120).records_only());
    assert!(made.lacks_snapshot && matches!(load(&log), Err(Error::NoSnapshot { .. })));
    check(&log, 110..120);
}

#[test]
fn a_backup_without_its_snapshot_is_reported_everywhere() {
    let bench = Bench::new();
    bench.grow_to(20);
    save(&bench.log, 15, true).unwrap();
    let name = files(&bench.disk).into_keys().find(|name| name.ends_with(".snapshot")).unwrap();
    bench.disk.flip_bit(path(&name), 530, 0).unwrap();
    damage(bench.backups.save(&bench.log));
    let found = bench.backups.verify(Some(&bench.log)).unwrap().damage;
    assert!(found.len() == 1 && found[0].what.contains("backup 1 begins at offset 15"), "{found:?}");
    assert_eq!(bench.backups.list().unwrap()[0].restorable, []);
    assert_eq!(bench.refused(offset(20)), []);
    let (made, log) = bench.restore(RestorePoint::newest());
    assert!(made.lacks_snapshot);
    check(&log, 15..20);

    // The records have outrun an intact snapshot.
    save(&bench.log, 17, true).unwrap();
    assert!(!bench.save().lacks_snapshot);
    bench.log.truncate_front(18).unwrap();
    assert!(bench.save().lacks_snapshot);
    assert_eq!(load(&bench.restore(offset(20)).1).unwrap(), (Some(17), 17..20));
}

#[test]
fn a_time_in_missed_records_is_refused() {
    let bench = Bench::new();
    let at = |time| RestorePoint::newest().time(time);
    let mut times = Vec::new();
    bench.ship(&bench.backups, 2, |round| {
        for end in if round == 1 { vec![100] } else { vec![150, 300, 320] } {
            bench.pause();
            bench.grow_to(end);
            times.push(bench.pause());
        }
        fold(&bench.log, (round - 1) * 300);
    });
    assert_eq!(bench.refused(at(times[1])), [(2, 100), (3, 300)]);
    assert_eq!(bench.refused(RestorePoint::backup(3).time(times[1])), [(2, 100), (3, 300)]);
    let (made, log) = bench.restore(at(times[1]).records_only());
    assert_eq!((made.missed, total(&log)), (100..300, 100));
    for (time, end) in [(times[0], 100), (times[2], 300), (times[3], 320)] {
        assert_eq!(total(&bench.restore(at(time)).1), end);
    }
}

#[test]
fn backups_are_not_joined_across_a_truncation_or_a_reset() {
    for is_reset in [false, true] {
        let bench = Bench::new();
        bench.grow_to(50);
        bench.save();
        if is_reset {
            bench.log.change(Change::reset_to(50).put("balance", "7000")).unwrap();
        } else {
            bench.log.truncate_back(40).unwrap();
            fold(&bench.log, 30);
        }
        bench.grow_to(70);
        bench.save();
        let (made, log) = bench.restore(offset(60));
        assert_eq!((made.values_from.unwrap().number, total(&log)), (2, if is_reset { 7010 } else { 60 }));
    }
}

/// The log goes back to an older copy. It then has other records under the same epoch.
#[test]
fn backups_are_not_joined_across_a_forced_run() {
    let Bench { disk, shelf, backups, log } = Bench::new();
    let old = files(&disk);
    (0..50).for_each(|_| _ = log.append("old").unwrap());
    backups.save(&log).unwrap();
    drop(log);
    put_back(&disk, &old);
    let bench = Bench { log: manual(&disk).open("/log").unwrap(), disk, shelf, backups };
    bench.grow_to(70);
    fold(&bench.log, 30);
    bench.backups.clone().force(true).save(&bench.log).unwrap();
    bench.grow_to(80);
    bench.save();
    check(&bench.restore(offset(60)).1, 30..60);
}

#[test]
fn consumers_resume_in_a_restored_log() {
    let bench = Bench::new();
    bench.grow_to(100);
    let reader = options(&bench.disk).open_read_only("/log").unwrap();
    let (billing, audit) =
        (bench.log.consumer("billing").unwrap(), reader.outside_consumer("audit").unwrap());
    billing.commit(None, bench.log.position(80)).unwrap();
    audit.commit(None, reader.position(30)).unwrap();
    audit.hold(true).unwrap();
    // Only the outside consumer changes between these rounds.
    bench.ship(&bench.backups, 1, |_| audit.commit(audit.position().unwrap(), reader.position(90)).unwrap());
    let resumed = |log: Log| {
        let resume =
            |it: stonelog::ConsumerInfo| (it.holds, log.resume(it.position.unwrap()).unwrap().offset());
        log.consumers().unwrap().into_iter().map(resume).collect::<Vec<_>>()
    };
    assert_eq!(resumed(bench.restore(RestorePoint::newest()).1), [(true, 90), (false, 80)]);
    assert_eq!(resumed(bench.restore(RestorePoint::backup(1).offset(50)).1), [(true, 30), (false, 50)]);
    assert_eq!(resumed(bench.restore(offset(85)).1), [(true, 30), (false, 80)]);
    assert_eq!(resumed(bench.restore(offset(20)).1), [(true, 20), (false, 20)]);
    audit.remove().unwrap();
    bench.save();
    assert_eq!(resumed(bench.restore(RestorePoint::newest()).1), [(false, 80)]);
}

#[test]
fn a_hold_keeps_every_offset_restorable() {
    let bench = Bench::new();
    bench.ship(&bench.backups.clone().hold(1 << 20), 10, |round| {
        bench.grow_to(round * 30);
        save(&bench.log, round * 30 - 3, true).unwrap();
    });
    assert_eq!(bench.log.offsets(), 270..300, "the records that were sent are not held");
    for end in (1..=300).step_by(7) {
        let log = bench.restore(offset(end)).1;
        assert_eq!((load(&log).unwrap().1.end, log.consumers().unwrap()), (end, vec![]));
    }
}

/// No run follows, as after a kill.
#[test]
fn a_hold_ends_at_its_limit() {
    let bench = Bench::new();
    bench.grow_to(10);
    bench.backups.clone().hold(16 << 10).save(&bench.log).unwrap();
    bench.grow_to(50);
    save(&bench.log, 50, true).unwrap();
    assert_eq!(bench.log.offsets(), 10..50);
    bench.grow_to(1000);
    save(&bench.log, 1000, true).unwrap();
    assert!((850..920).contains(&bench.log.offsets().start), "{:?}", bench.log.offsets());
}

#[test]
fn shipping_stores_only_the_snapshots_of_its_backups() {
    const BYTES: usize = 64 << 10;
    let bench = Bench::new();
    bench.ship(&bench.backups, 30, |round| {
        bench.grow_to(round);
        let mut snapshot = bench.log.save_snapshot(round).unwrap();
        snapshot.write_all(&[round as u8; BYTES]).unwrap();
        snapshot.commit().unwrap();
    });
    let stored: usize =
        bench.shelf.stores(&bench.disk).iter().map(|it| bench.shelf.read(&bench.disk, it).len()).sum();
    assert_eq!((stored / BYTES, bench.backups.verify(None).unwrap().damage), (2, vec![]));
}

/// A gap separates the later rounds from the first backup.
#[test]
fn shipping_keeps_the_only_snapshot_for_an_offset() {
    let bench = Bench::new();
    bench.ship(&bench.backups, 5, |round| {
        bench.grow_to(round * 10);
        save(&bench.log, round * 10 - 5, round == 1).unwrap();
    });
    assert_eq!(load(&bench.restore(offset(8)).1).unwrap(), (Some(5), 5..8));
}

/// The restored MANIFEST can have the generation of the old one, and its segments the same ids.
#[test]
fn shipping_catches_up_after_a_restore_into_the_logs_directory() {
    for (reopenings, end) in (0..3).flat_map(|it| [(it, 20), (it, 60)]) {
        let Bench { disk, backups, mut log, .. } = Bench::new();
        for _ in 0..reopenings {
            drop(log);
            log = manual(&disk).open("/log").unwrap();
        }
        append(&log, 60);
        log.sync().unwrap();
        let (reader, mut writer, mut ends) =
            (options(&disk).open_read_only("/log").unwrap(), Some(log), Vec::new());
        let on_round = |round: stonelog::Result<Backup>| {
            ends.push(round.unwrap().offsets.end);
            if ends.len() == 1 {
                writer = None;
                put_back(&disk, &Default::default());
                backups.restore("/log", offset(end)).unwrap();
            }
            let log = writer.get_or_insert_with(|| manual(&disk).open("/log").unwrap());
            append(log, 5);
            log.sync().unwrap();
            if ends.len() < 3 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        backups.follow(&reader, Duration::ZERO, on_round).unwrap();
        assert_eq!(ends, [60, end + 5, end + 10], "{reopenings}");
        reader.refresh().unwrap();
        check(&reader, 0..end + 15);
    }
}

#[test]
fn a_prune_works_although_the_storage_is_full() {
    for step in 1.. {
        let bench = Bench::new();
        for end in [100, 200] {
            bench.grow_to(end);
            fold(&bench.log, end - 50);
            bench.save();
        }
        // An interrupted run leaves work for the prune.
        bench.grow_to(210);
        bench.shelf.interrupt(&bench.disk, step);
        let is_done = bench.backups.save(&bench.log).is_ok() && !bench.disk.has_crashed();
        bench.shelf.interrupt(&bench.disk, 0);
        bench.disk.process_crash();
        bench.shelf.set_full(&bench.disk, true);
        assert!(bench.backups.prune(&[1]).unwrap() > 5000, "{step}");
        bench.shelf.set_full(&bench.disk, false);
        check(&bench.restore(RestorePoint::backup(2)).1, 150..200);
        assert_eq!(bench.backups.save(&manual(&bench.disk).open("/log").unwrap()).unwrap().offsets, 150..210);
        assert_eq!(bench.backups.verify(None).unwrap().damage, []);
        if is_done {
            return assert!(step > 3);
        }
    }
}
