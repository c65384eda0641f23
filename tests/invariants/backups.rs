//! Tests backups. A backup contains the records of a log up to a certain offset. If the process
//! crashes during a backup, the directory contains either the earlier backup or the new backup.
//! Changes of the log never affect the files of a backup. Changes of a backup never affect the
//! files of the log.
//!
//! These tests fail if copied files are not durable, or if a backup writes the MANIFEST too early
//! or too late. These tests fail if a backup contains a link to a store that still grows. These
//! tests fail if a restored log continues the epoch of the original log.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::sim::{Capabilities, Loss, SimDisk};
use stonelog::internals::manifest::Reading;
use stonelog::internals::recovery::verdict::Verdict;
use stonelog::internals::recovery::{Depth, inspect};
use stonelog::internals::{LogInternals, SimInternals, names};
use stonelog::{Backups, Error, Log, RestorePoint};

use testkit::common::{
    after, append, append_batch, check, content, killed, manual, open, options, path, stores,
};
use testkit::losses;
use testkit::search;

const BACKUP: &str = "/backups/log";

fn linking() -> Backups {
    Backups::new(BACKUP).hard_links(true)
}

fn without_links(seed: u64) -> SimDisk {
    let mut capabilities = Capabilities::default();
    capabilities.hard_links = false;
    SimDisk::with_capabilities(seed, capabilities)
}

/// Returns the offsets of an intact backup. Returns `None` if there is no complete backup.
fn backed_up(disk: &SimDisk, directory: &str, what: &str) -> Option<Range<u64>> {
    let disk = disk.fork();
    let log = match options(&disk).open_read_only(directory) {
        Ok(log) => log,
        Err(Error::NoLog { .. }) => return None,
        Err(Error::BackupUnfinished { .. }) => {
            let opened = options(&disk).open(directory);
            assert!(matches!(opened, Err(Error::BackupUnfinished { .. })), "{what}: {opened:?}");
            return None;
        }
        Err(error) => panic!("{what}: {error}"),
    };
    let offsets = log.offsets();
    check(&log, offsets.clone());
    let findings = inspect(&disk, Path::new(directory), Depth::Everything).unwrap();
    let assessment = findings.assessment.as_ref().unwrap();
    assert_eq!((assessment.verdict, assessment.damage.len()), (Verdict::Clean, 0), "{what}");
    let Reading::Whole { state, .. } = &findings.manifest else { panic!("{what}: no manifest") };
    assert!(state.closed.is_some() && state.unsealed().count() == 0, "{what}: closed and sealed");
    Some(offsets)
}

/// Like [`backed_up`]. In addition, checks that `log-repair check` would find no problem in the
/// backup.
fn clean(disk: &SimDisk, what: &str) -> Range<u64> {
    clean_in(disk, BACKUP, what)
}

fn clean_in(disk: &SimDisk, directory: &str, what: &str) -> Range<u64> {
    let offsets = backed_up(disk, directory, what).unwrap_or_else(|| panic!("{what}: no backup"));
    let findings = inspect(disk, Path::new(directory), Depth::Everything).unwrap();
    assert!(findings.unnamed.is_empty(), "{what}: {:?}", findings.unnamed);
    assert!(findings.listing.strange.is_empty(), "{what}: {:?}", findings.listing);
    assert!(findings.listing.temporary.iter().all(|name| name == "MANIFEST.next"), "{what}");
    for segment in &findings.segments {
        assert_eq!(segment.index_defect, None, "{what}: segment {}", segment.id);
    }
    offsets
}

#[test]
fn a_backup_is_a_valid_log_and_later_backups_are_incremental() {
    for disk in [SimDisk::new(1), without_links(1)] {
        let log = manual(&disk).open("/log").unwrap();
        append(&log, 100);
        log.put_meta("vote", b"me").unwrap();
        append_batch(&log, 5).unwrap();
        let first = Backups::new(BACKUP).save(&log).unwrap();
        assert_eq!(first.offsets, 0..105, "also what was not synced");
        assert_eq!(clean(&disk, "the first"), 0..105);

        append(&log, 45);
        log.truncate_front(40).unwrap();
        let second = Backups::new(BACKUP).save(&log).unwrap();
        assert_eq!(clean(&disk, "the second"), 40..150);
        assert!(second.kept_files > 0 && second.copied_bytes < first.copied_bytes + first.linked_bytes);
        let steps = disk.mutations();
        let third = Backups::new(BACKUP).save(&log).unwrap();
        assert_eq!((third.copied_files, third.linked_files), (0, 0), "nothing is new");
        assert!(disk.mutations() - steps < 8, "{}", disk.mutations() - steps);

        let restored = options(&disk).open(BACKUP).unwrap();
        check(&restored, 40..150);
        assert_eq!(restored.meta("vote").unwrap().as_deref(), Some(&b"me"[..]));
        append(&restored, 3);
    }
}

#[test]
fn backup_links_complete_segments_and_copies_the_active_one() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 200);
    let before = disk.used_bytes();
    let backup = linking().save(&log).unwrap();
    assert!(backup.linked_files > 6 && backup.linked_bytes > 12 << 10, "{backup:?}");
    assert_eq!(backup.copied_files, backup.linked_files + 2, "the indexes and the last store");
    assert!(disk.used_bytes() - before < (150 << 10), "{}", disk.used_bytes() - before);
}

/// By default a backup shares no block with the log. A later run replaces old links, if there is
/// ample space.
#[test]
fn damage_in_the_log_does_not_reach_a_backup_on_the_same_disk() {
    for had_links in [false, true] {
        let disk = SimDisk::new(1);
        let log = open(&disk);
        append(&log, 200);
        if had_links {
            linking().save(&log).unwrap();
            disk.set_capacity(Some(disk.used_bytes() + (1 << 20)));
            assert_eq!(Backups::new(BACKUP).save(&log).unwrap().copied_files, 0);
            disk.set_capacity(None);
        }
        assert_eq!(Backups::new(BACKUP).save(&log).unwrap().linked_files, 0);
        Backups::new(BACKUP).options(options(&disk)).restore("/restored", RestorePoint::newest()).unwrap();
        stores(&disk).iter().for_each(|store| disk.zero(path(store), 1024..2048).unwrap());
        assert_eq!(clean(&disk, "the backup"), 0..200);
        disk.zero(format!("{BACKUP}/{}", stores(&disk)[0]), 1024..2048).unwrap();
        assert_eq!(clean_in(&disk, "/restored", "the restored log"), 0..200);
    }
}

/// Another directory has a hard link to the backup's last store, which the next run extends.
#[test]
fn a_shared_store_is_not_extended_in_place() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 5);
    Backups::new(BACKUP).save(&log).unwrap();
    let beside = options(&disk).open_read_only(BACKUP).unwrap();
    assert_eq!(Backups::new("/second").hard_links(true).save(&beside).unwrap().linked_files, 1);
    let shared = format!("/second/{}", stores(&disk)[0]);
    let before = disk.read_file(&shared);
    append(&log, 5);
    Backups::new(BACKUP).save(&log).unwrap();
    assert_eq!((clean(&disk, "extended"), disk.read_file(&shared)), (0..10, before));
}

#[test]
fn a_backup_without_its_manifest_is_restored_and_mended() {
    let disk = SimDisk::new(1);
    let (log, backups) = (open(&disk), Backups::new(BACKUP).options(options(&disk)));
    append(&log, 100);
    backups.save(&log).unwrap();
    disk.zero(format!("{BACKUP}/MANIFEST"), 0..512).unwrap();
    assert_eq!(backups.restore("/restored", RestorePoint::newest()).unwrap().offsets, 0..100);
    assert_eq!(backups.verify(None).unwrap().damage.len(), 1);
    assert_eq!(backups.verify(Some(&log)).unwrap().healed.len(), 1);
    assert_eq!(clean(&disk, "healed"), 0..100);

    // After a program has written to the backup, its stores are the only copy of the new records.
    append(&options(&disk).open(BACKUP).unwrap(), 3);
    disk.remove_file(format!("{BACKUP}/MANIFEST")).unwrap();
    assert!(matches!(backups.save(&log), Err(Error::BackupRefused { .. })));
}

#[test]
fn shipping_goes_on_after_a_full_disk() {
    let disk = SimDisk::new(1);
    let (log, backups) = (open(&disk), Backups::new(BACKUP));
    let mut rounds = Vec::new();
    let on_round = |round: stonelog::Result<stonelog::Backup>| {
        rounds.push(round.ok().map(|made| made.offsets.end));
        disk.set_capacity(None);
        append(&log, if rounds.len() == 2 { 2000 } else { 10 });
        disk.set_capacity((rounds.len() == 2).then_some(disk.used_bytes()));
        if rounds.len() < 4 { std::ops::ControlFlow::Continue(()) } else { std::ops::ControlFlow::Break(()) }
    };
    backups.follow(&log, std::time::Duration::ZERO, on_round).unwrap();
    assert_eq!(rounds, [Some(0), Some(10), None, Some(2020)]);
}

/// Simulates a crash at every step of a backup, with every kind of data loss. Tests both the first
/// backup and a later backup.
#[test]
fn a_crash_leaves_the_earlier_backup_or_the_new_one() {
    for (links, seed) in [(true, 1), (false, 2)] {
        let start = if links { SimDisk::new(seed) } else { without_links(seed) };
        let log = open(&start);
        append(&log, 70);
        log.close().unwrap();
        drop(log);
        crash_at_every_step(&start, None, std::slice::from_ref(&(0..70)));

        let log = open(&start);
        Backups::new(BACKUP).save(&log).unwrap();
        append(&log, 45);
        log.truncate_front(33).unwrap();
        log.close().unwrap();
        drop(log);
        let start = after(&start, Loss::KeepAll);
        crash_at_every_step(&start, Some(0..70), &[0..70, 33..115]);
    }
}

/// Crashes a backup at every step. After each crash, the directory must contain one of the backups
/// in `allowed`. If `earlier` is `None`, a directory with no backup is also accepted.
fn crash_at_every_step(start: &SimDisk, earlier: Option<Range<u64>>, allowed: &[Range<u64>]) {
    assert_eq!(backed_up(start, BACKUP, "before"), earlier);
    for step in 1.. {
        let disk = start.fork();
        let log = open(&disk);
        disk.crash_mid_write(step % 2 == 0);
        disk.crash_at_mutation(step);
        let outcome = linking().save(&log);
        if !disk.has_crashed() {
            assert_eq!(&outcome.unwrap().offsets, allowed.last().unwrap());
            assert!(step > 21, "{step}");
            break;
        }
        drop(log);
        // Try three kinds of loss: all unsynced changes are lost, all unsynced changes survive, or
        // a random part of the changes survives.
        let mut ways = losses(disk.pending(), 2);
        let others = ways.split_off(2);
        ways.push(others[step as usize % others.len()]);
        let mut worlds: Vec<(String, SimDisk)> =
            ways.into_iter().map(|loss| (format!("step {step}, {loss:?}"), after(&disk, loss))).collect();
        worlds.push((format!("step {step}, killed"), killed(&disk)));
        for (what, world) in worlds {
            let found = backed_up(&world, BACKUP, &what);
            assert!(
                found.as_ref().map_or(earlier.is_none(), |found| allowed.contains(found)),
                "{what}: {found:?}"
            );
            // Open the backup for writing. The backup must still have the same records.
            if let Some(found) = found {
                let restored = options(&world.fork()).open(BACKUP).unwrap_or_else(|e| panic!("{what}: {e}"));
                check(&restored, found);
            }
            // The log itself is intact. The next backup finishes the work of the interrupted
            // backup.
            let log = open(&world);
            let wanted = allowed.last().unwrap();
            check(&log, wanted.clone());
            Backups::new(BACKUP).save(&log).unwrap_or_else(|error| panic!("{what}, again: {error}"));
            assert_eq!(&clean(&world, &what), wanted);
            let verified = Backups::new(BACKUP).options(options(&world)).verify(None).unwrap();
            assert!(
                verified.backups as usize >= allowed.len() && verified.damage.is_empty(),
                "{what}: {verified:?}"
            );
        }
    }
}

/// A finished backup never changes, even if the log is changed later. Crashes and recoveries of the
/// log do not change the backup either.
#[test]
fn the_log_never_changes_its_backup() {
    search::seeds(0..12, |seed| {
        let mut disk = SimDisk::new(seed);
        let mut log = manual(&disk).open("/log").unwrap();
        append(&log, 60 + seed % 12);
        linking().save(&log).unwrap();
        let mut rounds = 0;
        while rounds < 8 {
            rounds += 1;
            append(&log, 7 + seed % 30 * rounds % 30);
            match (seed + rounds) % 4 {
                0 => log.truncate_back(log.offsets().end - 5).unwrap(),
                1 => log.truncate_front(log.offsets().start + 9).unwrap(),
                2 => log.close().unwrap(),
                _ => {}
            }
            drop(log);
            disk = after(&disk, [Loss::LoseAll, Loss::KeepAll, Loss::Seeded(rounds)][rounds as usize % 3]);
            assert_eq!(clean(&disk, &format!("seed {seed}, round {rounds}")), 0..60 + seed % 12);
            log = manual(&disk).open("/log").unwrap();
        }
    });
}

/// A backup is opened for writing, and gets new records. The log and the other backups must not
/// change.
#[test]
fn a_restored_backup_never_changes_the_log() {
    search::seeds(0..12, |seed| {
        let disk = SimDisk::new(seed);
        let log = open(&disk);
        append(&log, 90);
        linking().save(&log).unwrap();
        let second = options(&disk).open_read_only(BACKUP).unwrap();
        Backups::new("/restored").hard_links(true).save(&second).unwrap();
        drop((log, second));
        let mut world = disk;
        for round in 0..6 {
            let restored = options(&world).open("/restored").unwrap();
            append(&restored, 11);
            match (seed + round) % 3 {
                0 => restored.truncate_back(restored.offsets().end - 25).unwrap(),
                1 => restored.truncate_front(restored.offsets().start + 9).unwrap(),
                _ => restored.close().unwrap(),
            }
            drop(restored);
            world = after(&world, [Loss::LoseAll, Loss::KeepAll, Loss::Seeded(round)][round as usize % 3]);
            assert_eq!(clean(&world, "the backup"), 0..90);
            check(&open(&world.fork()), 0..90);
        }
    });
}

/// While a writer works, another process makes a backup. The test repeats this for every step of
/// the writer's work. Then the power fails, and the writer recovers. The backup must be intact. The
/// backup must contain every record that was acknowledged before the backup began.
#[test]
fn a_backup_is_intact_at_every_step_of_a_concurrent_writer() {
    search::seeds(0..2, |seed| {
        let disk = SimDisk::new(seed);
        let log = open(&disk);
        append(&log, 12);
        let mut backups = 0;
        for round in 0..14u64 {
            let acknowledged = log.offsets();
            disk.record_moments(true);
            append(&log, 2);
            log.put_meta("processed", log.offsets().end.to_string()).unwrap();
            if round % 5 == 4 {
                log.truncate_front(log.offsets().start + 3).unwrap();
            }
            let moments = disk.take_moments();
            disk.record_moments(false);
            for moment in moments {
                let what = format!("seed {seed}, round {round}, mutation {}", moment.mutation);
                let world = moment.disk;
                let beside = match options(&world).open_read_only("/log") {
                    Ok(beside) => beside,
                    Err(Error::Busy { .. }) => continue,
                    Err(error) => panic!("{what}: {error}"),
                };
                let made =
                    Backups::new(BACKUP).save(&beside).unwrap_or_else(|error| panic!("{what}: {error}"));
                assert!(made.offsets.end >= acknowledged.end, "{what}: {made:?}, not {acknowledged:?}");
                drop(beside);
                backups += 1;
                for loss in [Loss::LoseAll, Loss::KeepAll] {
                    let dark = after(&world, loss);
                    drop(open(&dark));
                    assert_eq!(clean(&dark, &what), made.offsets);
                    let restored = options(&dark).open(BACKUP).unwrap();
                    let processed = restored.meta("processed").unwrap().unwrap_or_else(|| b"0".to_vec());
                    let processed: u64 = String::from_utf8(processed).unwrap().parse().unwrap();
                    assert!(processed <= made.offsets.end, "{what}: a value without its records");
                }
            }
        }
        assert!(backups > 60, "{backups}");
    });
}

/// A truncation seals a large segment, but the power fails before the seal is durable. So the next
/// recovery copies the last records of this segment, and shortens its store. A backup may contain a
/// hard link to this store. The backup must not lose these records.
#[test]
fn a_link_needs_a_durable_seal() {
    let disk = SimDisk::new(4);
    let log = manual(&disk).segment_bytes(4 << 20).open("/log").unwrap();
    let record = |offset: u64| vec![offset as u8 | 1; 60 << 10];
    for offset in 0..40 {
        log.append(record(offset)).unwrap();
        if offset % 20 == 19 {
            log.sync().unwrap();
        }
    }
    disk.record_moments(true);
    log.truncate_back(39).unwrap();
    let mut linked = 0;
    for moment in disk.take_moments() {
        let world = moment.disk;
        let beside = options(&world).open_read_only("/log").unwrap();
        linked += linking().save(&beside).unwrap().linked_files;
        let dark = after(&world, Loss::LoseAll);
        drop(manual(&dark).open("/log").unwrap());
        let restored = options(&dark).open(BACKUP).unwrap_or_else(|e| panic!("{}: {e}", moment.mutation));
        for read in restored.records(..) {
            let read = read.unwrap();
            assert_eq!(*read, record(read.offset()));
        }
    }
    assert!(linked > 0);
}

#[test]
fn a_restore_can_end_at_a_given_offset() {
    for disk in [SimDisk::new(1), without_links(1)] {
        let log = open(&disk);
        append(&log, 100);
        log.truncate_back(80).unwrap();
        append(&log, 40);
        log.truncate_front(20).unwrap();
        let backups = Backups::new(BACKUP).options(options(&disk));
        backups.save(&log).unwrap();
        let until = |end| RestorePoint::newest().offset(end).records_only();
        for end in [20, 21, 37, 79, 80, 81, 119, 120] {
            let directory = format!("/until/{end}");
            let made = backups.restore(&directory, until(end)).unwrap();
            assert_eq!((made.offsets, clean_in(&disk, &directory, "cut")), (20..end, 20..end));
            let restored = options(&disk).open(&directory).unwrap();
            append(&restored, 7);
            check(&restored, 20..end + 7);
            // Before the offset `end`, the log and the restored log have the same records. The
            // later records of the two logs differ.
            assert!(log.resume(restored.position(end + 1)).is_err());
            restored.resume(log.position(end)).unwrap();
            assert!(restored.resume(log.position(end + 1)).is_err());
        }
        for end in [19, 121] {
            let outcome = backups.restore("/refused", until(end));
            assert!(matches!(outcome, Err(Error::OutOfRange { .. })), "{outcome:?}");
        }
        assert!(disk.file_names("/refused").is_empty());
        check(&log, 20..120);
    }
}

#[test]
fn a_restored_log_has_an_epoch_of_its_own() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 30);
    let before = log.position(20);
    Backups::new(BACKUP).save(&log).unwrap();
    append(&log, 5);
    let after_it = log.position(33);
    let restored = options(&disk).open(BACKUP).unwrap();
    append(&restored, 10);
    restored.resume(before).unwrap();
    // The log and the restored log have different records at offset 33.
    assert!(matches!(restored.resume(after_it), Err(Error::PositionMismatch { .. })));
    assert!(matches!(log.resume(restored.position(33)), Err(Error::PositionMismatch { .. })));
}

#[test]
fn a_new_store_of_the_original_does_not_pass_for_one_of_the_restored_log() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 1);
    // Without spare segments, both logs have the same next id.
    log.seal().and_then(|()| log.close()).unwrap();
    let backups = Backups::new(BACKUP).options(options(&disk));
    backups.save(&options(&disk).open_read_only("/log").unwrap()).unwrap();
    backups.restore("/restored", RestorePoint::newest()).unwrap();
    let [theirs, ours] = ["/log", "/restored"].map(|directory| {
        let log = options(&disk).open(directory).unwrap();
        assert_eq!(log.append(directory).unwrap(), 1);
        let store = names::store(log.segments()[1].id);
        log.close().unwrap();
        format!("{directory}/{store}")
    });
    disk.copy_file(theirs, ours).unwrap();
    let read = options(&disk).open("/restored").and_then(|log| log.read(1).map(|record| record.to_vec()));
    assert!(matches!(read, Err(Error::Damaged(_))), "{read:?}");
}

#[test]
fn only_an_earlier_backup_of_the_same_log_is_replaced() {
    let refused = |log: &Log, directory: &str| {
        let outcome = Backups::new(directory).save(log);
        assert!(matches!(outcome, Err(Error::BackupRefused { .. })), "{outcome:?}");
    };
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 30);
    Backups::new(BACKUP).save(&log).unwrap();
    let other = options(&disk).open("/other").unwrap();
    refused(&other, BACKUP);
    disk.write_file("/documents/letter", b"dear").unwrap();
    refused(&log, "/documents");
    assert_eq!(disk.file_names("/documents"), ["letter"]);
    assert!(matches!(Backups::new("/log").save(&log), Err(Error::Locked { .. })));
    assert!(matches!(Backups::new("/other").save(&log), Err(Error::Locked { .. })));
    other.close().unwrap();
    refused(&log, "/other");

    // A backup becomes a separate log when it is opened for writing.
    let restored = options(&disk).open(BACKUP).unwrap();
    append(&restored, 1);
    restored.close().unwrap();
    refused(&log, BACKUP);
    Backups::new("/second").save(&restored).unwrap_err();
    let restored = options(&disk).open(BACKUP).unwrap();
    Backups::new("/second").save(&restored).unwrap();
    refused(&log, "/second");
}

#[test]
fn a_log_recognises_its_backup_after_many_truncations() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 30);
    log.truncate_back(29).unwrap();
    Backups::new(BACKUP).save(&log).unwrap();
    for _ in 0..300 {
        append(&log, 2);
        log.truncate_back(30).unwrap();
    }
    Backups::new(BACKUP).save(&log).unwrap();
    assert_eq!(clean(&disk, "the second"), 0..30);
}

#[test]
fn an_unfinished_backup_of_another_log_is_not_replaced() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 90);
    let other = options(&disk).open("/other").unwrap();
    append(&other, 90);
    let full = disk.fork();
    full.set_capacity(Some(disk.used_bytes() + (12 << 10)));
    let world = full.fork();
    let log = {
        drop(log);
        options(&world).open_read_only("/log").unwrap()
    };
    assert!(matches!(Backups::new(BACKUP).save(&log), Err(Error::NoSpace { .. })));
    assert_eq!(backed_up(&world, BACKUP, "unfinished"), None);
    world.set_capacity(None);
    let other = {
        drop(other);
        options(&world).open_read_only("/other").unwrap()
    };
    assert!(matches!(Backups::new(BACKUP).save(&other), Err(Error::BackupRefused { .. })));
    Backups::new(BACKUP).save(&log).unwrap();
    assert_eq!(clean(&world, "finished"), 0..90);
}

#[test]
fn a_full_disk_is_reported_and_the_earlier_backup_is_kept() {
    let disk = without_links(1);
    let log = open(&disk);
    append(&log, 60);
    Backups::new(BACKUP).save(&log).unwrap();
    append(&log, 200);
    let used = disk.used_bytes();
    let mut refusals = 0;
    for room in 0.. {
        let world = disk.fork();
        let log = options(&world).open_read_only("/log").unwrap();
        world.set_capacity(Some(used + room * 8192));
        match Backups::new(BACKUP).save(&log) {
            Ok(_) => break,
            Err(Error::NoSpace { path, .. }) => assert!(path.starts_with(BACKUP), "{path:?}"),
            Err(error) => panic!("{error}"),
        }
        refusals += 1;
        assert_eq!(backed_up(&world, BACKUP, "full"), Some(0..60));
        world.set_capacity(None);
        Backups::new(BACKUP).save(&log).unwrap();
        assert_eq!(clean(&world, "with space"), 0..260);
    }
    assert!(refusals > 3, "{refusals}");
}

/// Several threads append, truncate and make backups at the same time. The log has background
/// threads.
#[test]
fn backup_works_during_concurrent_appends_and_truncations() {
    for links in [true, false] {
        let disk = if links { SimDisk::new(3) } else { without_links(3) };
        let disk = disk.with_background(stonelog::disk::Background::Threads);
        let log = open(&disk);
        let is_done = Arc::new(std::sync::atomic::AtomicBool::new(false));
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_done.load(std::sync::atomic::Ordering::Relaxed) {
                    let next = log.offsets().end;
                    log.append(content(next)).unwrap();
                    if next % 50 == 49 {
                        log.truncate_front(next - 30).unwrap();
                    }
                }
            });
            for round in 0..12 {
                let acknowledged = log.durable_end();
                let made = Backups::new(BACKUP).save(&log).unwrap();
                assert!(made.offsets.end >= acknowledged);
                assert_eq!(clean(&disk, &format!("round {round}")), made.offsets);
            }
            is_done.store(true, std::sync::atomic::Ordering::Relaxed);
        });
    }
}
