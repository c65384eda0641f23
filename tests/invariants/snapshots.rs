//! A snapshot and the records after it always belong to the same history. `worlds` mixes snapshots
//! with all other calls, and `backup_snapshots` tests their backups.

use std::collections::BTreeMap;
use std::io::{Read, Write};

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::{Error, Log, Retention};
use testkit::common::{
    after, append, check_records, damage, files, killed, load, manual, open, options, path, save, state,
};
use testkit::losses;

fn snapshot_files(disk: &SimDisk) -> BTreeMap<String, Vec<u8>> {
    files(disk).into_iter().filter(|(name, _)| name.contains(".snapshot")).collect()
}

/// The name of the one file that `change` adds.
fn added(disk: &SimDisk, change: impl FnOnce()) -> String {
    let before = snapshot_files(disk);
    change();
    snapshot_files(disk).into_keys().find(|name| !before.contains_key(name)).unwrap()
}

#[test]
fn snapshots_of_any_length_come_back_with_the_records_after_them() {
    const BLOCK: usize = 256 << 10;
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 5);
    assert_eq!(load(&log).unwrap(), (None, 0..5));
    for length in [0, 1, BLOCK - 1, BLOCK, BLOCK + 1, 3 * BLOCK + 17] {
        let (offset, bytes) =
            (log.offsets().end, (0..length).map(|at| (at % 251) as u8).collect::<Vec<u8>>());
        let mut writer = log.save_snapshot(offset).unwrap();
        for piece in bytes.chunks(100_003) {
            writer.write_all(piece).unwrap();
            append(&log, 1);
        }
        writer.commit().unwrap();
        let reader = options(&disk).open_read_only("/log").unwrap();
        let (snapshot, records) = reader.load_snapshot().unwrap();
        let mut read = Vec::new();
        snapshot.unwrap().read_to_end(&mut read).unwrap();
        assert!(read == bytes, "{length}");
        assert_eq!(
            records.map(|it| it.unwrap().offset()).collect::<Vec<_>>(),
            Vec::from_iter(offset..log.offsets().end)
        );
        assert!(matches!(reader.save_snapshot(offset), Err(Error::ReadOnly { .. })));
    }
    assert_eq!(snapshot_files(&disk).len(), 2);
    let before = snapshot_files(&disk);
    log.save_snapshot(log.offsets().end).unwrap().write_all(&[1; BLOCK + 1]).unwrap();
    assert!(snapshot_files(&disk) == before, "a dropped writer leaves nothing");
}

#[test]
fn a_crash_leaves_a_snapshot_and_its_records() {
    let mut outcomes = BTreeMap::new();
    for step in 1.. {
        let disk = SimDisk::new(step);
        let log = manual(&disk).open("/log").unwrap();
        append(&log, 30);
        save(&log, 20, true).unwrap();
        append(&log, 40);
        disk.crash_mid_write(step % 2 == 0);
        disk.crash_at_mutation(step);
        let saved = save(&log, 60, true);
        let worlds = losses(disk.pending(), 3).into_iter().map(|loss| after(&disk, loss));
        for world in worlds.chain([killed(&disk)]) {
            let log = open(&world);
            let (snapshot, records) = load(&log).unwrap();
            assert_eq!(
                snapshot,
                Some(log.offsets().start),
                "one step drops the records and lists the snapshot"
            );
            assert!(snapshot == Some(60) && records == (60..70) || saved.is_err() && snapshot == Some(20));
            *outcomes.entry(snapshot).or_insert(0) += 1;
            save(&log, log.offsets().end, true).unwrap();
            assert!(snapshot_files(&world).len() <= 2 && !files(&world).contains_key("DELETING"));
        }
        if !disk.has_crashed() {
            break;
        }
    }
    assert!(outcomes.len() == 2 && outcomes.values().all(|count| *count > 10), "{outcomes:?}");
}

#[test]
fn damage_is_a_fallback_or_an_error() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 30);
    let older = added(&disk, || save(&log, 10, false).unwrap());
    let newer = added(&disk, || save(&log, 20, false).unwrap());
    log.close().unwrap();
    let bytes = disk.read_file(path(&newer)).unwrap();
    let flipped =
        (0..bytes.len()).step_by(7).map(|at| [&bytes[..at], &[bytes[at] ^ 4], &bytes[at + 1..]].concat());
    let others = [bytes[..bytes.len() - 1].to_vec(), Vec::new(), disk.read_file(path(&older)).unwrap()];
    for damaged in flipped.chain(others) {
        let world = disk.fork();
        world.write_file(path(&newer), &damaged).unwrap();
        assert_eq!(load(&open(&world)).unwrap(), (Some(10), 10..30));
    }

    let log = open(&disk);
    let mut loaded = log.load_snapshot().unwrap().0.unwrap();
    disk.flip_bit(path(&newer), 520, 1).unwrap();
    assert!(loaded.read(&mut [0; 8]).is_err() && loaded.read(&mut [0; 8]).is_err(), "damage after the load");
    assert_eq!(load(&log).unwrap(), (Some(10), 10..30));
    let newest = added(&disk, || save(&log, 25, false).unwrap());
    assert!(snapshot_files(&disk).contains_key(&older), "the damaged snapshot goes first");
    disk.remove_file(path(&newest)).unwrap();
    disk.remove_file(path(&older)).unwrap();
    assert_eq!(load(&log).unwrap(), (None, 0..30));
    log.truncate_front(5).unwrap();
    assert!(matches!(load(&log), Err(Error::Damaged(damage)) if damage.file.ends_with(&newest)));
}

/// Without the snapshot, this cut would look like a crash.
#[test]
fn a_snapshot_proves_that_its_records_were_durable() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 6);
    save(&log, 6, false).unwrap();
    let world = killed(&disk);
    world.remove_file(path("WATERMARK")).unwrap();
    let (store, bytes) = files(&world).into_iter().find(|(name, _)| name.ends_with(".store")).unwrap();
    world.write_file(path(&store), &bytes[..1024]).unwrap();
    assert_eq!(damage(options(&world).open("/log")).offsets, Some(0..6));
}

#[test]
fn a_full_disk_keeps_the_old_snapshot() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 30);
    save(&log, 10, true).unwrap();
    let before = snapshot_files(&disk);
    disk.set_capacity(Some(disk.used_bytes() + (300 << 10)));
    let mut writer = log.save_snapshot(30).unwrap();
    assert!(writer.write_all(&vec![7; 1 << 20]).is_err());
    assert!(snapshot_files(&disk) == before, "the space is free again");
    assert!(matches!(writer.commit_and_truncate(), Err(Error::NoSpace { .. })));
    append(&log, 1);
    assert_eq!(load(&log).unwrap(), (Some(10), 10..31));
}

#[test]
fn truncations_withdraw_exactly_the_snapshots_above_them() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 30);
    save(&log, 10, true).unwrap();
    save(&log, 20, false).unwrap();
    log.truncate_back(20).unwrap();
    assert_eq!(load(&log).unwrap(), (Some(20), 20..20));
    log.truncate_back(19).unwrap();
    // The log forgets its oldest epochs. That must not change which snapshot is valid.
    for _ in 0..260 {
        append(&log, 3);
        log.truncate_back(21).unwrap();
    }
    assert_eq!(load(&log).unwrap(), (Some(10), 10..21));
    log.reset_to(10).unwrap();
    assert!(matches!(load(&log), Err(Error::NoSnapshot { .. })));
}

#[test]
fn a_snapshot_of_replaced_records_is_refused() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 30);
    let (stale, slow) = (log.save_snapshot(25).unwrap(), log.save_snapshot(5).unwrap());
    log.truncate_back(20).unwrap();
    append(&log, 10);
    assert!(matches!(stale.commit_and_truncate(), Err(Error::PositionMismatch { .. })));
    save(&log, 8, false).unwrap();
    assert!(matches!(slow.commit(), Err(Error::OutOfRange { offset: 5, .. })));
    assert!(matches!(log.save_snapshot(31), Err(Error::OutOfRange { offset: 31, .. })));
    assert_eq!(
        (load(&log).unwrap(), log.offsets(), snapshot_files(&disk).len()),
        ((Some(8), 8..30), 0..30, 1)
    );
}

#[test]
fn the_newest_snapshot_holds_its_records_against_retention_only() {
    let disk = SimDisk::new(1);
    let open = |disk| options(disk).retention(Retention::new().max_records(2)).open("/log").unwrap();
    let log = open(&disk);
    append(&log, 1);
    save(&log, 1, false).unwrap();
    append(&log, 4);
    let restarted = testkit::common::killed(&disk);
    for log in [&log, &open(&restarted)] {
        log.retain().unwrap();
        assert_eq!((load(log).unwrap(), log.offsets()), ((Some(1), 1..5), 1..5));
        assert_eq!(log.stats().expired_after_snapshot, 2);
    }
    save(&log, 4, false).unwrap();
    log.retain().unwrap();
    assert_eq!((log.offsets(), log.stats().expired_after_snapshot), (3..5, 0));
    // A snapshot that is cut off holds nothing.
    log.truncate_front(5).unwrap();
    append(&log, 4);
    log.retain().unwrap();
    assert!(matches!(load(&log), Err(Error::NoSnapshot { offsets }) if offsets == (7..9)));
}

#[test]
fn removed_snapshots_hold_nothing_and_no_crash_leaves_a_list_without_its_files() {
    let disk = SimDisk::new(1);
    let open =
        |disk: &SimDisk| options(disk).retention(Retention::new().max_records(2)).open("/log").unwrap();
    let log = open(&disk);
    append(&log, 5);
    save(&log, 0, false).unwrap();
    save(&log, 1, false).unwrap();
    disk.record_moments(true);
    log.remove_snapshots().unwrap();
    for moment in disk.take_moments() {
        for loss in losses(moment.disk.pending(), 3) {
            let log = testkit::common::open(&testkit::common::after(&moment.disk, loss));
            assert!([(Some(1), 1..5), (None, 0..5)].contains(&load(&log).unwrap()), "{loss:?}");
        }
    }
    log.retain().unwrap();
    assert_eq!((log.offsets(), log.snapshots().unwrap().len()), (3..5, 0));
    log.close().unwrap();
    assert!(snapshot_files(&disk).is_empty());
}

#[test]
fn retention_can_stop_at_the_newest_snapshot() {
    let retained = |retention: Retention| {
        let log: Log = options(&SimDisk::new(1)).retention(retention.max_records(5)).open("/log").unwrap();
        append(&log, 3);
        save(&log, 2, false).unwrap();
        append(&log, 60);
        log.retain().unwrap();
        load(&log)
    };
    let held_age = |millis| Retention::new().max_held_age(std::time::Duration::from_millis(millis));
    for tight in [Retention::new().max_held_bytes(1000), held_age(1)] {
        assert!(matches!(retained(tight), Err(Error::NoSnapshot { .. })));
        assert_eq!(retained(tight.keep_after_snapshot()).unwrap(), (Some(2), 2..63));
    }
    for roomy in [Retention::new().max_held_bytes(1 << 20), held_age(1 << 30)] {
        assert_eq!(retained(roomy).unwrap(), (Some(2), 2..63));
    }
}

#[test]
fn a_state_can_be_loaded_after_any_retention_and_crash() {
    testkit::search::seeds(0..30, |seed| {
        let (mut disk, mut dice) = (SimDisk::new(seed), testkit::dice::Dice::new(seed));
        let limits = [
            Retention::new().max_records(3),
            Retention::new().max_bytes(2000),
            Retention::new().max_age(std::time::Duration::from_millis(300)),
        ];
        let open = |disk: &SimDisk| options(disk).retention(limits[seed as usize % 3]).open("/log").unwrap();
        let (mut log, mut newest) = (open(&disk), 0);
        save(&log, newest, false).unwrap();
        for _ in 0..40 {
            match dice.roll(6) {
                0..=2 => append(&log, 1 + dice.roll(30)),
                3 => _ = log.retain().unwrap(),
                4 => {
                    newest += dice.roll(log.offsets().end - newest + 1);
                    save(&log, newest, dice.roll(4) == 0).unwrap();
                }
                _ => {
                    disk = testkit::common::after(&disk, Loss::LoseAll);
                    log = open(&disk);
                }
            }
            assert_eq!(load(&log).unwrap(), (Some(newest), newest..log.offsets().end));
        }
    });
}

#[test]
fn retention_keeps_the_records_that_the_older_snapshot_needs() {
    let disk = SimDisk::new(1);
    let retention = Retention::new().keep_after_snapshot().max_records(50);
    let log = options(&disk).retention(retention).open("/log").unwrap();
    let grow = |offset| {
        append(&log, 100);
        let name = added(&disk, || save(&log, offset, false).unwrap());
        log.retain().unwrap();
        name
    };
    grow(100);
    let newer = grow(200);
    disk.flip_bit(path(&newer), 600, 0).unwrap();
    assert_eq!((load(&log).unwrap(), log.offsets()), ((Some(100), 100..200), 100..200));
    // The next snapshot replaces the damaged one, and the one after it lets retention go on.
    grow(300);
    assert_eq!(log.offsets(), 100..300);
    grow(400);
    assert_eq!(log.offsets(), 300..400);
    // A snapshot that a truncation has passed holds nothing.
    log.truncate_front(301).unwrap();
    log.retain().unwrap();
    assert_eq!(log.offsets(), 350..400);
}

#[test]
fn a_log_remembers_the_offset_at_which_it_began() {
    let disk = SimDisk::new(1);
    let log = options(&disk).first_offset(1000).open("/log").unwrap();
    append(&log, 5);
    log.close().unwrap();
    for log in [options(&disk).open_read_only("/log").unwrap(), open(&disk)] {
        let (snapshot, records) = log.load_snapshot().unwrap();
        assert_eq!((snapshot.is_none(), records.count()), (true, 5));
        log.close().unwrap();
    }
    let log = open(&disk);
    log.truncate_front(1001).unwrap();
    assert!(matches!(log.load_snapshot(), Err(Error::NoSnapshot { .. })));
}

#[test]
fn a_program_can_list_its_snapshots() {
    let disk = SimDisk::new(1);
    let listed = |log: &Log| Vec::from_iter(log.snapshots().unwrap().iter().map(|it| (it.offset, it.bytes)));
    let saved = |offset| (offset, state(offset).len() as u64);
    let log = open(&disk);
    append(&log, 30);
    assert_eq!(listed(&log), []);
    [2, 8, 20].into_iter().for_each(|offset| save(&log, offset, false).unwrap());
    assert_eq!(listed(&log), [saved(8), saved(20)]);
    assert_eq!(listed(&options(&disk).open_read_only("/log").unwrap()), [saved(8), saved(20)]);
    log.truncate_front(9).unwrap();
    assert_eq!(listed(&log), [saved(20)]);
    log.truncate_back(19).unwrap();
    assert_eq!(listed(&log), []);
}

#[test]
fn a_snapshot_leaves_held_records_and_the_values_of_the_program() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 30);
    log.put_meta("snapshots/list", "mine").unwrap();
    assert!(matches!(save(&log, 20, true), Err(Error::InvalidOption { .. })));
    log.truncate_back(29).unwrap();
    assert_eq!(log.meta("snapshots/list").unwrap().unwrap(), b"mine");
    log.remove_meta("snapshots/list").unwrap();
    for (consumer, offset) in [(log.consumer("inside"), 7), (log.outside_consumer("outside"), 12)] {
        let consumer = consumer.unwrap();
        consumer.commit(None, log.position(offset)).unwrap();
        consumer.hold(true).unwrap();
        save(&log, 20, true).unwrap();
        assert_eq!(log.offsets(), offset..29);
        check_records(&log, offset..29);
        consumer.remove().unwrap();
    }
}

/// A reader that follows only docs/FORMAT.md.
#[test]
fn the_files_are_as_the_format_says() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 3);
    let name = added(&disk, || save(&log, 2, false).unwrap());
    let (id, data, position) = (u64::from_str_radix(&name[..16], 16).unwrap(), state(2), log.position(2));
    let entry = [id, position.epoch(), 2, data.len() as u64].map(u64::to_le_bytes).concat();
    assert_eq!(log.meta("snapshots/list").unwrap().unwrap(), [b"STONESNL", &entry[..]].concat());
    let with_crc =
        |bytes: &[u8], seed: &[u8]| [bytes, &crc32fast::hash(&[bytes, seed].concat()).to_le_bytes()].concat();
    let head = with_crc(&[&b"STONESNP\x01\0\0\0\0\0\0\0"[..], &position.uuid(), &entry].concat(), &[]);
    let block = with_crc(&data, &[id, 0].map(u64::to_le_bytes).concat());
    assert_eq!(disk.read_file(path(&name)).unwrap(), [head, vec![0; 444], block].concat());

    log.outside_consumer("a").unwrap().commit(None, position).unwrap();
    let slot = with_crc(&[&b"STONECON"[..], &[0; 8], &position.to_bytes(), b"\x01\x01a"].concat(), &[]);
    assert_eq!(
        disk.read_file("/log/consumers/af63dc4c8601ec8c").unwrap(),
        [slot, vec![0; 8192 - 55]].concat()
    );
}
