//! Tests `Log::install_snapshot`, which replaces the whole log by a snapshot in one step.

use stonelog::disk::sim::SimDisk;
use stonelog::{Backups, Error, MAX_OFFSET};

use testkit::common::{
    DIRECTORY, append, crash_everywhere, files, install, killed, load, open, options, save,
};

#[test]
fn a_crash_leaves_the_old_log_or_the_new_one() {
    crash_everywhere("durability=manual ops=batch:3:20,snapshot:4:0,submit:9,lazy:0:1,install,append:9", 5);
}

#[test]
fn the_log_its_readers_and_its_backups_go_on_at_the_snapshot() {
    for offset in [3, 100] {
        let disk = SimDisk::new(1);
        let log = open(&disk);
        append(&log, 3);
        save(&log, 3, false).unwrap();
        log.put_meta("vote", "7").unwrap();
        Backups::new("/backup").save(&log).unwrap();
        let beside = options(&disk).open_read_only(DIRECTORY).unwrap();
        install(&log, offset).unwrap();
        append(&log, 2);
        Backups::new("/backup").save(&log).unwrap();
        for log in [beside, open(&killed(&disk)), options(&disk).open("/backup").unwrap(), log] {
            assert_eq!(load(&log).unwrap(), (Some(offset), offset..offset + 2));
            assert_eq!((log.snapshots().unwrap().len(), log.meta("vote").unwrap()), (1, Some(b"7".to_vec())));
        }
    }
}

#[test]
fn a_hold_refuses_the_snapshot() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    for holder in [log.consumer("inside").unwrap(), log.outside_consumer("outside").unwrap()] {
        append(&log, 3);
        holder.hold(true).unwrap();
        let (offsets, before) = (log.offsets(), load(&log).unwrap());
        let snapshots = || files(&disk).into_keys().filter(|name| name.contains("snap")).count();
        let count = snapshots();
        let refused = install(&log, offsets.end + 100);
        assert!(
            matches!(&refused, Err(Error::HeldBack { consumer, .. }) if consumer == holder.name()),
            "{refused:?}"
        );
        assert_eq!((load(&log).unwrap(), snapshots()), (before, count));
        // A consumer that has all records holds none.
        holder.commit(None, log.position(offsets.end)).unwrap();
        install(&log, offsets.end + 100).unwrap();
        holder.remove().unwrap();
    }
}

#[test]
fn records_after_the_snapshot_are_never_removed() {
    let log = open(&SimDisk::new(1));
    let overtaken = log.install_snapshot(4).unwrap();
    append(&log, 5);
    for refused in [overtaken.commit(), install(&log, 4), install(&log, MAX_OFFSET + 1)] {
        assert!(
            matches!(refused, Err(Error::InvalidOption { option: "install_snapshot", .. })),
            "{refused:?}"
        );
    }
    assert_eq!(load(&log).unwrap(), (None, 0..5));
}
