//! Backups keep snapshots, and a restore gives one that fits its records. tests/objects runs the
//! same tests against object storage.

use stonelog::disk::Disk;
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::{Backups, Error, Log, RestorePoint};
use testkit::common::{append, damage, files, load, open, options, path, save, state};

use crate::shelf::Shelf;

fn restored(disk: &SimDisk, backups: &Backups, point: RestorePoint) -> Log {
    let directory = format!("/restored/{}", disk.random());
    backups.restore(&directory, point).unwrap();
    options(disk).open(&directory).unwrap()
}

/// The stored files or objects that contain the snapshot at `offset`.
fn copies(disk: &SimDisk, shelf: &Shelf, offset: u64) -> Vec<String> {
    let has_it =
        |name: &String| shelf.read(disk, name).get(512..).is_some_and(|it| it.starts_with(&state(offset)));
    shelf.stores(disk).into_iter().filter(has_it).collect()
}

#[test]
fn a_restore_takes_the_snapshots_of_the_backup_that_gives_its_values() {
    let (disk, shelf) = (SimDisk::new(1), Shelf::new());
    let (backups, log) = (shelf.backups(&disk), open(&disk));
    for offset in [15, 35, 55, 75] {
        append(&log, 20);
        save(&log, offset, false).unwrap();
        backups.save(&log).unwrap();
    }
    assert_eq!(backups.save(&log).unwrap().copied_bytes, 0);
    for (end, snapshot) in
        [(80, Some(75)), (75, Some(55)), (74, Some(55)), (40, Some(35)), (30, Some(15)), (14, None)]
    {
        let log = restored(&disk, &backups, RestorePoint::newest().offset(end));
        assert_eq!(load(&log).unwrap(), (snapshot, snapshot.unwrap_or(0)..end));
    }
    assert_eq!(backups.verify(None).unwrap().damage, []);
    backups.prune(&[1, 2]).unwrap();
    assert_eq!([15, 35, 55].map(|offset| copies(&disk, &shelf, offset).len()), [0, 1, 1]);
    assert_eq!(load(&restored(&disk, &backups, RestorePoint::backup(3))).unwrap(), (Some(55), 55..60));

    // The snapshot at 35 describes records that a truncation has replaced.
    log.truncate_back(30).unwrap();
    append(&log, 20);
    backups.save(&log).unwrap();
    assert_eq!(load(&restored(&disk, &backups, RestorePoint::newest())).unwrap(), (None, 0..50));
}

#[test]
fn an_interrupted_run_leaves_a_backup_with_its_snapshot() {
    for step in 1.. {
        let (disk, shelf) = (SimDisk::new(step), Shelf::new());
        let (backups, log) = (shelf.backups(&disk), open(&disk));
        append(&log, 20);
        save(&log, 15, true).unwrap();
        backups.save(&log).unwrap();
        append(&log, 20);
        save(&log, 35, true).unwrap();
        shelf.interrupt(&disk, step);
        let is_done = backups.save(&log).is_ok() && !disk.has_crashed();
        shelf.interrupt(&disk, 1 << 40);
        disk.power_loss(Loss::Seeded(step));
        let loaded = load(&restored(&disk, &backups, RestorePoint::newest())).unwrap();
        assert!(
            loaded == (Some(35), 35..40) || !is_done && loaded == (Some(15), 15..20),
            "{step}: {loaded:?}"
        );
        backups.save(&open(&disk)).unwrap();
        assert_eq!(load(&restored(&disk, &backups, RestorePoint::backup(1))).unwrap(), (Some(15), 15..20));
        assert_eq!(backups.verify(None).unwrap().damage, []);
        if is_done {
            return assert!(step > 3);
        }
    }
}

#[test]
fn a_damaged_snapshot_neither_enters_nor_leaves_a_backup() {
    let (disk, shelf) = (SimDisk::new(1), Shelf::new());
    let (backups, log) = (shelf.backups(&disk), open(&disk));
    append(&log, 20);
    save(&log, 15, true).unwrap();
    backups.save(&log).unwrap();

    let copy = copies(&disk, &shelf, 15).remove(0);
    let mut bytes = shelf.read(&disk, &copy);
    bytes[520] ^= 1;
    shelf.write(&disk, &copy, Some(bytes));
    assert!(
        damage(backups.restore("/refused", RestorePoint::newest())).what.contains("snapshot at offset 15")
    );
    shelf.backups(&disk).force(true).restore("/forced", RestorePoint::newest()).unwrap();
    assert!(matches!(load(&options(&disk).open("/forced").unwrap()), Err(Error::NoSnapshot { .. })));
    assert_eq!(backups.verify(None).unwrap().damage.len(), 1);
    assert_eq!(backups.verify(Some(&log)).unwrap().healed.len(), 1);

    save(&log, 18, true).unwrap();
    let name = files(&disk).into_keys().find(|name| name.ends_with(".snapshot")).unwrap();
    disk.flip_bit(path(&name), 530, 0).unwrap();
    assert!(damage(backups.save(&log)).what.contains("It lacks this snapshot"));
    assert!(backups.list().unwrap()[0].is_pinned);
    assert_eq!(load(&restored(&disk, &backups, RestorePoint::backup(1))).unwrap(), (Some(15), 15..20));
}
