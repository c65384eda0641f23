//! A log may have a snapshot, and no record. After the loss of its MANIFEST, the snapshot comes back.

use std::path::Path;

use stonelog::disk::sim::SimDisk;
use stonelog::internals::repair::Basis;
use stonelog::internals::salvage::{Salvage, Wishes};
use stonelog::{AutoRepair, Backups, Log};
use testkit::common::{DIRECTORY, append, damage, killed, load, open, options, path, save, stores};

use crate::mended::{contents, repair, undo};

/// A log that was restarted, and one that was killed. Each with a deleted MANIFEST, and with a zeroed one.
fn damaged_logs() -> Vec<SimDisk> {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 50);
    save(&log, 20, true).unwrap();
    save(&log, 50, true).unwrap();
    log.close().unwrap();
    let log = open(&disk);
    let was_killed = killed(&disk);
    log.close().unwrap();
    assert_eq!(stores(&disk), [] as [String; 0]);
    let mut damaged = Vec::new();
    for intact in [disk, was_killed] {
        let (deleted, zeroed) = (intact.fork(), intact.fork());
        deleted.remove_file(path("MANIFEST")).unwrap();
        let length = zeroed.read_file(path("MANIFEST")).unwrap().len();
        zeroed.zero(path("MANIFEST"), 0..length as u64).unwrap();
        damaged.extend([deleted, zeroed]);
    }
    damaged
}

#[track_caller]
fn assert_goes_on_at_50(log: &Log) {
    assert_eq!(load(log).unwrap(), (Some(50), 50..50));
    append(log, 3);
    Backups::new("/backup").save(log).unwrap();
    assert_eq!(load(log).unwrap(), (Some(50), 50..53));
}

#[test]
fn a_repair_brings_back_the_snapshot() {
    for disk in damaged_logs() {
        damage(options(&disk).open(DIRECTORY));
        let before = contents(&disk);
        let plan = repair(&disk, Basis::Manifest, None).unwrap();
        assert_eq!((plan.to_accept(), plan.offsets.end), (vec![0..plan.offsets.start], 50));
        assert_goes_on_at_50(&open(&disk.fork()));
        undo(&disk, &before, "only a snapshot");
    }
}

#[test]
fn a_salvage_brings_back_the_snapshot() {
    for disk in damaged_logs() {
        let salvage = Salvage::survey(&disk, Path::new(DIRECTORY), Wishes::default()).unwrap();
        salvage.write_log(&disk, &options(&disk), Path::new("/new"), &|| {}).unwrap();
        assert_goes_on_at_50(&options(&disk).open("/new").unwrap());
    }
}

#[test]
fn an_automatic_repair_brings_back_the_snapshot() {
    for disk in damaged_logs() {
        assert_goes_on_at_50(&options(&disk).auto_repair(AutoRepair::AcceptLoss).open(DIRECTORY).unwrap());
    }
}
