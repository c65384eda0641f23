//! Tests that no ordinary mistake destroys a good backup. tests/objects runs the same tests against
//! object storage.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::time::{Duration, UNIX_EPOCH};

use stonelog::disk::Disk;
use stonelog::disk::sim::SimDisk;
use stonelog::internals::BackupsInternals;
use stonelog::internals::repair::{self, Basis, Places, Session};
use stonelog::{Backup, Backups, Error, Log, RestorePoint};

use crate::shelf::Shelf;
use testkit::common::{append, check, damage, files, manual, open, options, path, serve, stores, take_apart};

const DAY: u64 = 24 * 60 * 60 * 1000;

fn begin() -> (SimDisk, Shelf, Backups, Log) {
    let (disk, shelf) = (SimDisk::new(1), Shelf::new());
    let (backups, log) = (shelf.backups(&disk), open(&disk));
    (disk, shelf, backups, log)
}

/// Restores into a new directory, and opens the log.
fn restore(disk: &SimDisk, backups: &Backups, point: RestorePoint) -> (Backup, Log) {
    let directory = format!("/restored/{}", disk.random());
    (backups.restore(&directory, point).unwrap(), options(disk).open(&directory).unwrap())
}

#[track_caller]
fn holds(disk: &SimDisk, backups: &Backups, point: RestorePoint, offsets: Range<u64>) {
    check(&restore(disk, backups, point).1, offsets);
}

/// All stores and catalogs of the backups.
fn contents(disk: &SimDisk, shelf: &Shelf) -> BTreeMap<String, Vec<u8>> {
    let names = shelf.stores(disk).into_iter().chain(shelf.catalogs(disk));
    names.map(|name| (name.clone(), shelf.read(disk, &name))).collect()
}

fn numbers(backups: &Backups) -> Vec<u64> {
    backups.list().unwrap().iter().map(|backup| backup.number).collect()
}

/// Replaces the files of the log.
pub fn put_back(disk: &SimDisk, old: &BTreeMap<String, Vec<u8>>) {
    files(disk).keys().for_each(|name| disk.remove_file(path(name)).unwrap());
    old.iter().for_each(|(name, bytes)| disk.write_file(path(name), bytes).unwrap());
}

/// Flips a bit in the frame of a record. Returns the store's name and the position.
fn damage_record(disk: &SimDisk, offset: u64) -> (String, u64) {
    let all = take_apart(disk).stores;
    let mut frames = all.iter().flat_map(|store| store.frames.iter().map(move |frame| (store, frame)));
    let (store, frame) = frames.find(|(_, frame)| frame.offset == Some(offset)).unwrap();
    disk.overwrite(path(&store.name), frame.position + 16, b"damage").unwrap();
    (store.name.clone(), frame.position + 16)
}

#[track_caller]
fn refusal<T: std::fmt::Debug>(outcome: stonelog::Result<T>) -> String {
    assert!(matches!(outcome, Err(Error::BackupRefused { .. })), "{outcome:?}");
    outcome.unwrap_err().to_string()
}

#[test]
fn a_restore_needs_an_empty_directory() {
    let (disk, _, backups, log) = begin();
    append(&log, 72);
    backups.save(&log).unwrap();
    Backups::new("/another").save(&log).unwrap();
    log.close().unwrap();
    backups.restore("/earlier", RestorePoint::newest()).unwrap();
    disk.write_file("/documents/letter", b"dear").unwrap();
    for directory in ["/log", "/another", "/earlier", "/documents"] {
        let steps = disk.mutations();
        let why = refusal(backups.restore(directory, RestorePoint::newest().offset(10)));
        assert!(why.starts_with(&format!("cannot restore to {directory}: ")), "{why}");
        assert_eq!(disk.mutations(), steps, "{directory}");
    }
    check(&options(&disk).open_read_only("/another").unwrap(), 0..72);
}

#[test]
fn an_older_copy_of_the_log_is_refused_until_the_run_is_forced() {
    let (disk, shelf, backups, log) = begin();
    append(&log, 100);
    let old = files(&disk);
    append(&log, 900);
    let good = backups.save(&log).unwrap().number;
    drop(log);
    put_back(&disk, &old);
    let (log, before) = (open(&disk), contents(&disk, &shelf));
    let why = refusal(backups.save(&log));
    assert!(why.contains("ends at offset 100") && why.contains("up to 1000"), "{why}");
    assert_eq!(contents(&disk, &shelf), before);

    let backups = backups.keep(Duration::from_secs(60));
    assert_eq!(backups.clone().force(true).save(&log).unwrap().offsets, 0..100);
    for _ in 0..3 {
        disk.set_now_millis(disk.now_millis() + DAY);
        append(&log, 1);
        backups.save(&log).unwrap();
    }
    assert!(
        matches!(numbers(&backups)[..], [pinned, 4, _] if pinned == good),
        "the pinned backup does not expire"
    );
    holds(&disk, &backups, RestorePoint::backup(good), 0..1000);
    assert!(backups.prune(&[good]).unwrap() > 90_000);
    holds(&disk, &backups, RestorePoint::newest(), 0..103);
}

/// The new records have the same sizes, so the new stores have the old ids and lengths.
#[test]
fn records_of_two_histories_are_never_mixed() {
    for (rolled_back, end) in [(10, 200), (10, 260), (190, 200), (150, 201)] {
        let (disk, _, backups, log) = begin();
        let fill = |log: &Log, end: u64, byte: u8| {
            (log.offsets().end..end).for_each(|_| _ = log.append([byte; 40]).unwrap());
            log.close().unwrap();
        };
        fill(&log, rolled_back, 1);
        let old = files(&disk);
        fill(&open(&disk), 200, 2);
        backups.save(&open(&disk)).unwrap();
        put_back(&disk, &old);
        fill(&open(&disk), end, 3);
        let log = open(&disk);
        assert!(refusal(backups.save(&log)).contains("differs"));
        backups.clone().force(true).save(&log).unwrap();
        for (number, end, byte) in [(1, 200, 2), (2, end, 3)] {
            let restored = restore(&disk, &backups, RestorePoint::backup(number)).1;
            let read: Vec<u8> = restored.records(..).map(|record| record.unwrap()[0]).collect();
            let wanted: Vec<u8> =
                (0..end).map(|offset| if offset < rolled_back { 1 } else { byte }).collect();
            assert_eq!(read, wanted, "backup {number}");
        }
    }
}

#[test]
fn a_mistaken_truncation_can_be_undone_until_the_backup_expires() {
    let (disk, shelf, backups, log) = begin();
    let backups = backups.keep(Duration::from_millis(7 * DAY));
    append(&log, 200);
    backups.save(&log).unwrap();
    disk.set_now_millis(disk.now_millis() + 30 * DAY);
    log.truncate_back(20).unwrap();
    assert!(backups.save(&log).unwrap().history_bytes > 15_000);
    disk.set_now_millis(disk.now_millis() + 6 * DAY);
    backups.save(&log).unwrap();
    holds(&disk, &backups, RestorePoint::backup(1), 0..200);
    holds(&disk, &backups, RestorePoint::newest().offset(150), 0..150);
    disk.set_now_millis(disk.now_millis() + 2 * DAY);
    backups.save(&log).unwrap();
    assert_eq!((numbers(&backups), shelf.stores(&disk).len()), (vec![2], 1));
    holds(&disk, &backups, RestorePoint::newest(), 0..20);
    refusal(backups.prune(&[2]));
    refusal(backups.prune(&[1]));
}

#[test]
fn a_restored_log_pins_the_backup_that_has_more() {
    let (disk, _, backups, log) = begin();
    append(&log, 200);
    backups.save(&log).unwrap();
    let restored = restore(&disk, &backups, RestorePoint::newest().offset(50)).1;
    append(&restored, 300);
    backups.save(&restored).unwrap();
    restored.truncate_back(60).unwrap();
    backups.save(&restored).unwrap();
    let pinned: Vec<bool> = backups.list().unwrap().iter().map(|backup| backup.is_pinned).collect();
    assert_eq!(pinned, [true, false, false]);
}

#[test]
fn a_restored_log_is_backed_up_before_its_first_opening() {
    let (disk, _, backups, log) = begin();
    append(&log, 50);
    Backups::new("/stale").save(&log).unwrap();
    append(&log, 150);
    backups.save(&log).unwrap();
    let stale = options(&disk).open_read_only("/stale").unwrap();
    assert!(refusal(backups.save(&stale)).contains("older copy"), "another backup is no restored log");

    backups.restore("/restored", RestorePoint::newest().offset(50)).unwrap();
    let unopened = options(&disk).open_read_only("/restored").unwrap();
    assert_eq!(backups.save(&unopened).unwrap().offsets, 0..50);
    assert_eq!(backups.save(&unopened).unwrap().number, 2);
    let restored = options(&disk).open("/restored").unwrap();
    append(&restored, 10);
    backups.save(&restored).unwrap();

    let pinned: Vec<bool> = backups.list().unwrap().iter().map(|backup| backup.is_pinned).collect();
    assert_eq!(pinned, [true, false, false]);
    for (number, end) in [(1, 200), (2, 50), (3, 60)] {
        holds(&disk, &backups, RestorePoint::backup(number), 0..end);
    }
}

#[test]
fn a_prune_keeps_what_the_other_backups_need() {
    let (disk, _, backups, log) = begin();
    for round in 0..4 {
        append(&log, 100);
        log.truncate_front(round * 90).unwrap();
        backups.save(&log).unwrap();
    }
    assert!(backups.prune(&[1, 3]).unwrap() > 5000);
    assert_eq!(numbers(&backups), [2, 4]);
    holds(&disk, &backups, RestorePoint::backup(2), 90..200);
    holds(&disk, &backups, RestorePoint::backup(4), 270..400);
}

#[test]
fn damage_behind_an_old_reader_is_reported_and_the_backup_is_kept() {
    let (disk, shelf) = (SimDisk::new(1), Shelf::new());
    let (backups, log) = (shelf.backups(&disk), manual(&disk).segment_bytes(8 << 20).open("/log").unwrap());
    append(&log, 10);
    log.sync().unwrap();
    let readers = [(); 2].map(|()| options(&disk).open_read_only("/log").unwrap());
    append(&log, 19_990);
    log.sync().unwrap();
    assert_eq!(backups.save(&readers[0]).unwrap().offsets, 0..20_000);
    damage_record(&disk, 50);
    let fresh = options(&disk).on_damage(stonelog::DamagePolicy::Serve).open_read_only("/log").unwrap();
    for reader in [&readers[0], &readers[1], &fresh] {
        assert_eq!(damage(backups.save(reader)).offsets, Some(50..51));
        assert_eq!(backups.list().unwrap().pop().unwrap().offsets, 0..20_000);
    }
    holds(&disk, &backups, RestorePoint::newest(), 0..20_000);
    // The backup goes on with the newer records.
    append(&log, 10);
    log.sync().unwrap();
    damage(backups.save(&fresh));
    holds(&disk, &backups, RestorePoint::newest(), 0..20_010);
}

#[test]
fn a_damaged_log_is_backed_up_around_the_damage() {
    let (disk, _, backups, log) = begin();
    append(&log, 60);
    backups.save(&log).unwrap();
    append(&log, 140);
    drop(log);
    // The backup has record 59, and its segment has grown since. The backup lacks record 120.
    damage_record(&disk, 59);
    let log = serve(&disk).unwrap();
    let found = damage(backups.save(&log));
    assert!(found.offsets == Some(59..60) && found.what.contains("All its records are intact"), "{found}");
    holds(&disk, &backups, RestorePoint::newest(), 0..200);
    append(&log, 100);
    let intact = files(&disk);
    let (store, _) = damage_record(&disk, 220);
    assert_eq!(damage(backups.save(&log)).offsets, Some(220..221));
    assert_eq!(damage(backups.restore("/partial", RestorePoint::newest())).offsets, Some(220..221));
    let partial = options(&disk).on_damage(stonelog::DamagePolicy::Serve).open("/partial").unwrap();
    assert_eq!((0..300).filter(|offset| partial.read(*offset).is_err()).collect::<Vec<_>>(), [220]);

    disk.overwrite(path(&store), 0, &intact[&store]).unwrap();
    backups.save(&log).unwrap();
    holds(&disk, &backups, RestorePoint::newest(), 0..300);
}

#[test]
fn records_that_a_repair_gave_up_stay_in_the_backup() {
    let (disk, _, backups, log) = begin();
    append(&log, 200);
    backups.save(&log).unwrap();
    drop(log);
    damage_record(&disk, 7);
    disk.remove_file(path(&stores(&disk)[2])).unwrap();
    let session = Session::lock(std::sync::Arc::new(disk.clone()), "/log".as_ref()).unwrap();
    let plan = repair::plan(&session.survey(Basis::Manifest).unwrap(), None).unwrap();
    session.apply(&plan, &plan.to_accept()).unwrap();
    drop(session);
    let log = open(&disk);
    for end in [210, 220] {
        append(&log, 10);
        assert_eq!((backups.save(&log).unwrap().preserved, plan.to_accept().len()), (plan.to_accept(), 2));
        holds(&disk, &backups, RestorePoint::newest(), 0..end);
    }
}

#[test]
fn one_damaged_catalog_blocks_nothing() {
    for damaged in 0..3 {
        let (disk, shelf, backups, log) = begin();
        for round in 0..3 {
            append(&log, 100);
            log.truncate_front(round * 90).unwrap();
            backups.save(&log).unwrap();
        }
        let name = &shelf.catalogs(&disk)[damaged];
        shelf.write(&disk, name, Some(b"stonelog backup, version 9\n".to_vec()));
        // Only the newest catalog matters to this restore.
        let (made, restored) = restore(&disk, &backups.clone().force(damaged == 2), RestorePoint::newest());
        assert!(made.offsets == (180..300) || made.offsets == (90..200) && made.skipped == [3], "{made:?}");
        check(&restored, made.offsets);
        append(&log, 5);
        match Shelf::IS_VERIFIED_BY_RUNS {
            true => assert!(damage(backups.save(&log)).file.ends_with(name)),
            false => _ = backups.save(&log).unwrap(),
        }
        holds(&disk, &backups, RestorePoint::newest(), 180..305);
        assert_eq!(backups.verify(None).unwrap().damage.len(), 1);
        backups.prune(&[damaged as u64 + 1]).unwrap();
        assert_eq!(backups.verify(None).unwrap().damage, []);
    }
}

#[test]
fn an_older_backup_is_restored_only_on_request() {
    let (disk, shelf, backups, log) = begin();
    append(&log, 10);
    let before = UNIX_EPOCH + Duration::from_millis(disk.now_millis());
    disk.set_now_millis(disk.now_millis() + 1000);
    backups.save(&log).unwrap();
    append(&log, 10);
    backups.save(&log).unwrap();
    let after = UNIX_EPOCH + Duration::from_millis(disk.now_millis());
    shelf.write(&disk, &shelf.catalogs(&disk)[1], Some(b"noise".to_vec()));
    // In a directory, the MANIFEST describes the newest backup too.
    let _ = disk.remove_file("/backups/log/MANIFEST");

    let newest = RestorePoint::newest();
    for (point, request) in [
        (newest, "(--backup 1)"),
        (newest.records_only(), "(--backup 1)"),
        (newest.offset(5), "(--backup 1 --offset 5)"),
        (newest.offset(15), "(--backup 1 --offset 10)"),
        (newest.time(after), "(--backup 1 --offset 10)"),
    ] {
        let found = damage(backups.restore("/never", point));
        assert!(found.what.contains(request), "{point:?}: {found}");
        assert!(!disk.exists("/never".as_ref()).unwrap());
    }
    holds(&disk, &backups, RestorePoint::backup(1), 0..10);
    holds(&disk, &backups, RestorePoint::backup(1).offset(5), 0..5);
    holds(&disk, &backups, newest.time(before), 0..10);
    let forced = restore(&disk, &backups.force(true), newest).0;
    assert_eq!((forced.offsets, forced.skipped), (0..10, vec![2]));
}

#[test]
fn an_earlier_point_gets_the_values_of_its_time() {
    let (disk, _, backups, log) = begin();
    let mut times = Vec::new();
    for round in 1..=4u64 {
        append(&log, 50);
        times.push(UNIX_EPOCH + Duration::from_millis(disk.now_millis()));
        disk.set_now_millis(disk.now_millis() + 1000);
        append(&log, 50);
        log.put_meta("total", [round as u8]).unwrap();
        log.truncate_front((round - 1) * 100).unwrap();
        backups.save(&log).unwrap();
    }
    let newest = RestorePoint::newest();
    for (point, offsets, total) in [
        (newest, 300..400, 4),
        (newest.offset(399), 200..399, 3),
        (newest.offset(300), 200..300, 3),
        (newest.time(times[2]), 100..250, 2),
        (RestorePoint::backup(2).offset(150), 0..150, 1),
        (RestorePoint::backup(3).time(times[2]), 100..250, 2),
        // No backup is that old, so the nearest one counts.
        (newest.time(times[0]), 0..50, 1),
    ] {
        let (made, restored) = restore(&disk, &backups, point);
        check(&restored, offsets);
        assert_eq!(restored.meta("total").unwrap(), Some(vec![total]), "{point:?}");
        assert_eq!(made.values_from.unwrap().number, u64::from(total));
    }
    refusal(backups.restore("/never", newest.time(UNIX_EPOCH)));
    refusal(backups.restore("/never", RestorePoint::backup(9)));
    assert!(!disk.exists("/never".as_ref()).unwrap());
}

#[test]
fn a_time_before_a_truncation_brings_back_the_removed_records() {
    let (disk, _, backups, log) = begin();
    append(&log, 100);
    backups.save(&log).unwrap();
    let before = UNIX_EPOCH + Duration::from_millis(disk.now_millis());
    disk.set_now_millis(disk.now_millis() + 1000);
    log.truncate_back(10).unwrap();
    append(&log, 5);
    let after = UNIX_EPOCH + Duration::from_millis(disk.now_millis());
    disk.set_now_millis(disk.now_millis() + 1000);
    append(&log, 200);
    backups.save(&log).unwrap();
    holds(&disk, &backups, RestorePoint::newest().time(before), 0..100);
    holds(&disk, &backups, RestorePoint::newest().time(after), 0..15);
}

#[test]
fn verify_finds_and_heals_damage_in_every_store() {
    let (disk, shelf, backups, log) = begin();
    for _ in 0..4 {
        append(&log, 25);
        backups.save(&log).unwrap();
    }
    let intact = contents(&disk, &shelf);
    assert_eq!(backups.verify(None).unwrap().backups, 4);
    for name in shelf.stores(&disk) {
        let bytes = intact[&name].clone();
        let zeroed = [&bytes[..bytes.len() - 40], &[0; 40]].concat();
        for broken in [None, Some(bytes[..30].to_vec()), Some(zeroed)] {
            shelf.write(&disk, &name, broken);
            assert!(!backups.verify(None).unwrap().damage.is_empty(), "{name}");
            damage(backups.restore(format!("/damaged/{}", disk.random()), RestorePoint::newest()));
            let verified = backups.verify(Some(&log)).unwrap();
            assert_eq!((verified.healed.len(), verified.damage), (1, vec![]), "{name}");
            assert_eq!(contents(&disk, &shelf), intact);
        }
    }
}

#[test]
fn verify_heals_if_both_copies_are_damaged_but_not_from_another_history() {
    let (disk, shelf, backups, log) = begin();
    let empty = files(&disk);
    append(&log, 100);
    backups.save(&log).unwrap();
    let (name, intact) = (shelf.stores(&disk).remove(0), contents(&disk, &shelf));
    let mut broken = intact[&name].clone();
    broken[1050] ^= 1;
    shelf.write(&disk, &name, Some(broken.clone()));
    damage_record(&disk, 9);
    assert_eq!(backups.verify(Some(&log)).unwrap().healed.len(), 1);
    assert_eq!(contents(&disk, &shelf), intact);

    drop(log);
    put_back(&disk, &empty);
    let log = open(&disk);
    append(&log, 100);
    shelf.write(&disk, &name, Some(broken));
    assert_eq!(backups.verify(Some(&log)).unwrap().damage[0].offsets, Some(0..1));
    damage(backups.clone().force(true).restore("/forced", RestorePoint::newest()));
    let forced = options(&disk).on_damage(stonelog::DamagePolicy::Serve).open("/forced").unwrap();
    testkit::common::check_records(&forced, 1..100);
}

/// Ships the log. Calls `between` after each round, until it returns `false`.
fn ship(backups: &Backups, log: &Log, mut between: impl FnMut(stonelog::Result<Backup>) -> bool) {
    let on_round = |round| if between(round) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) };
    backups.follow(log, Duration::ZERO, on_round).unwrap();
}

/// Each round is a second, with one record of 1 KiB and a new named value. The log seals 7
/// segments.
#[test]
fn an_hour_of_shipping_stores_little_more_than_was_appended() {
    if testkit::skips_slow_test() {
        return;
    }
    let (disk, shelf) = (SimDisk::new(1), Shelf::new());
    let (backups, log) = (shelf.backups(&disk), manual(&disk).segment_bytes(512 << 10).open("/log").unwrap());
    let (mut appended, mut sent) = (0, 0);
    ship(&backups, &log, |round| {
        let round = round.unwrap();
        assert_eq!(round.offsets, log.offsets());
        sent += round.copied_bytes;
        disk.set_now_millis(disk.now_millis() + 1000);
        appended += 1024;
        log.put_meta("last", appended.to_string()).unwrap();
        log.append([7; 1024]).unwrap() < 3700
    });
    let stored: usize = contents(&disk, &shelf).values().map(Vec::len).sum();
    assert!(
        stored as u64 * 100 < appended * 105 && sent < appended * 3,
        "{stored} and {sent} for {appended}"
    );
    assert_eq!((numbers(&backups).len(), backups.verify(None).unwrap().damage), (3, vec![]));
    assert_eq!(restore(&disk, &backups, RestorePoint::newest()).1.records(..).flatten().count(), 3700);
}

#[test]
fn shipping_keeps_every_record_that_retention_removes() {
    let (disk, _, backups, log) = begin();
    ship(&backups, &log, |round| {
        assert!(round.unwrap().missed.is_empty());
        append(&log, 7);
        log.truncate_front(log.offsets().end.saturating_sub(100)).unwrap();
        log.offsets().end <= 700
    });
    let all = backups.list().unwrap();
    assert!(all.len() < 12, "{all:?}");
    let mut covered = 0;
    for backup in all {
        assert!(backup.offsets.start <= covered, "{backup:?} after {covered}");
        covered = backup.offsets.end;
        holds(&disk, &backups, RestorePoint::backup(backup.number), backup.offsets);
    }
    assert_eq!(covered, 700);
}

#[test]
fn a_repair_takes_records_values_and_consumers_from_the_backups() {
    let (disk, _, backups, log) = begin();
    append(&log, 100);
    log.truncate_back(90).unwrap();
    append(&log, 60);
    log.put_meta("vote", b"me").unwrap();
    log.consumer("billing").unwrap().commit(None, log.position(120)).unwrap();
    backups.save(&log).unwrap();
    append(&log, 30);
    log.consumer("billing").unwrap().commit(Some(log.position(120)), log.position(170)).unwrap();
    drop(log);
    let unknown = |basis, places: &Places| {
        let survey = repair::survey_with(&disk, "/log".as_ref(), basis, places).unwrap();
        repair::plan(&survey, None).unwrap().unknown.join("\n")
    };
    let mut places = Places::default();
    assert!(unknown(Basis::Stores, &places).contains("consumer \"billing\" is lost"));
    backups.add_to(&mut places).unwrap();
    assert!(
        unknown(Basis::Stores, &places).contains("consumer \"billing\" moves back from offset 170 to 120")
    );

    disk.remove_file(path("MANIFEST")).unwrap();
    disk.remove_file(path(&stores(&disk)[1])).unwrap();
    assert!(unknown(Basis::Manifest, &places).contains("consumer \"billing\" continues at offset 120"));
    let session = Session::lock_with(std::sync::Arc::new(disk.clone()), "/log".as_ref(), places).unwrap();
    session.apply(&repair::plan(&session.survey(Basis::Manifest).unwrap(), None).unwrap(), &[]).unwrap();
    drop(session);
    let log = open(&disk);
    check(&log, 0..180);
    assert_eq!(log.meta("vote").unwrap().as_deref(), Some(&b"me"[..]));
    let position = log.consumers().unwrap().remove(0).position.unwrap();
    assert_eq!(log.resume(position).unwrap().offset(), 120);
    backups.save(&log).unwrap();
}

#[test]
fn a_repair_finds_records_that_only_the_history_has() {
    let (disk, _, backups, log) = begin();
    append(&log, 200);
    backups.save(&log).unwrap();
    let old = files(&disk);
    log.truncate_back(10).unwrap();
    append(&log, 5);
    backups.save(&log).unwrap();
    drop(log);
    put_back(&disk, &old);
    damage_record(&disk, 100);
    let mut places = Places::default();
    backups.add_to(&mut places).unwrap();
    let plan =
        repair::plan(&repair::survey_with(&disk, "/log".as_ref(), Basis::Manifest, &places).unwrap(), None)
            .unwrap();
    assert_eq!((plan.to_accept(), plan.recovered[0].offsets.clone()), (vec![], 100..101));
}
