//! A file that another program holds is no damage. A repair or a salvage fails and says so, and has its
//! usual result when it runs again.

use std::path::Path;
use std::sync::Arc;

use stonelog::disk::sim::SimDisk;
use stonelog::internals::repair::{Basis, Session, plan};
use stonelog::internals::salvage::{Salvage, Wishes};
use stonelog::{AutoRepair, DamagePolicy, Result};
use testkit::common::{DIRECTORY, append, load, open, options, path, save, stores};
use testkit::sharing::Scanned;

use crate::mended::served;

/// Has three stores and a snapshot. Two stores are damaged.
fn damaged() -> SimDisk {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 70);
    save(&log, 60, false).unwrap();
    log.put_meta("key", "value").unwrap();
    log.close().unwrap();
    let names = stores(&disk);
    disk.zero(path(&names[1]), 1536..1600).unwrap();
    disk.truncate(path(&names[0]), 2000).unwrap();
    disk
}

fn without_manifest() -> SimDisk {
    let disk = damaged();
    disk.remove_file(path("MANIFEST")).unwrap();
    disk
}

/// Runs `work` with each of its files held in turn, and again after an error. `outcome` must not differ.
fn hold_each<T: PartialEq + std::fmt::Debug>(
    disk: &SimDisk,
    work: impl Fn(&Scanned) -> Result<()>,
    outcome: impl Fn(&SimDisk) -> T,
) {
    let usual = Scanned::new(&disk.fork());
    work(&usual).unwrap();
    let (expected, mut errors) = (outcome(&usual.disk), 0);
    for file in usual.take_used() {
        let scanned = Scanned::new(&disk.fork());
        scanned.hold(&file);
        let first = work(&scanned);
        scanned.release();
        if let Err(error) = first {
            assert!(error.to_string().contains("Another program"), "{}: {error}", file.display());
            work(&scanned).unwrap_or_else(|error| panic!("after {} was busy: {error}", file.display()));
            errors += 1;
        }
        assert_eq!(outcome(&scanned.disk), expected, "{} was busy", file.display());
    }
    assert!(errors > 3, "{errors}");
}

fn repair(scanned: &Scanned) -> Result<()> {
    let session = Session::lock(Arc::new(scanned.clone()), Path::new(DIRECTORY))?;
    if session.pending()?.is_some() {
        return session.resume().map(drop);
    }
    let plan = plan(&session.survey(Basis::Manifest)?, None)?;
    session.apply(&plan, &plan.to_accept()).map(drop)
}

fn everything(disk: &SimDisk) -> impl PartialEq + std::fmt::Debug + use<> {
    let log = open(&disk.fork());
    (served(disk, DamagePolicy::Refuse).unwrap(), load(&log).unwrap(), log.meta("key").unwrap())
}

#[test]
fn a_repair_gives_up_nothing_because_a_file_is_busy() {
    hold_each(&damaged(), repair, everything);
    hold_each(&without_manifest(), repair, everything);
}

#[test]
fn an_automatic_repair_gives_up_nothing_because_a_file_is_busy() {
    let open = |scanned: &Scanned| {
        let options = options(&scanned.disk).disk(Arc::new(scanned.clone()));
        options.auto_repair(AutoRepair::AcceptLoss).open(DIRECTORY)?.close()
    };
    hold_each(&damaged(), open, everything);
}

#[test]
fn an_undo_waits_for_a_busy_file() {
    let disk = damaged();
    repair(&Scanned::new(&disk)).unwrap();
    let undo =
        |scanned: &Scanned| Session::lock(Arc::new(scanned.clone()), Path::new(DIRECTORY))?.undo().map(drop);
    hold_each(&disk, undo, crate::mended::contents);
}

#[test]
fn a_salvage_leaves_out_nothing_because_a_file_is_busy() {
    let salvage = |scanned: &Scanned| {
        // The error of a salvage that has stopped says to do this.
        for name in scanned.disk.file_names("/new") {
            scanned.disk.remove_file(format!("/new/{name}")).unwrap();
        }
        let salvage = Salvage::survey(scanned, Path::new(DIRECTORY), Wishes::default())?;
        salvage.write_log(scanned, &options(&scanned.disk), Path::new("/new"), &|| {}).map(drop)
    };
    let outcome = |disk: &SimDisk| {
        let log = options(disk).open("/new").unwrap();
        let records: Vec<_> = log.records(..).map(|record| record.ok().map(|it| it.to_vec())).collect();
        (records, load(&log).unwrap(), log.meta("key").unwrap())
    };
    hold_each(&damaged(), salvage, outcome);
    hold_each(&without_manifest(), salvage, outcome);
}
