//! A repair takes a damaged snapshot from a copy, and only from an intact one.

use std::path::Path;
use std::sync::Arc;

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::repair::{Basis, Places, Plan, Session, plan};
use stonelog::{Backups, Error};
use testkit::common::{DIRECTORY, after, append, files, load, open, options, path, save};

use crate::mended::{contents, repair, session};

/// A log with the records 90..100 and a snapshot at 90, and its backup. Returns the snapshot's name.
fn backed_up() -> (SimDisk, String) {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 100);
    save(&log, 90, true).unwrap();
    Backups::new("/backup").options(options(&disk)).save(&log).unwrap();
    log.close().unwrap();
    let name = files(&disk).into_keys().find(|name| name.ends_with(".snapshot")).unwrap();
    (disk, name)
}

pub fn searching(disk: &SimDisk) -> stonelog::Result<Session> {
    let mut places = Places::default();
    places.add(Arc::new(disk.clone()), "/backup");
    Session::lock_with(Arc::new(disk.clone()), Path::new(DIRECTORY), places)
}

fn planned(session: &Session) -> Plan {
    plan(&session.survey(Basis::Manifest).unwrap(), None).unwrap()
}

#[test]
fn a_damaged_or_missing_snapshot_comes_from_a_backup() {
    for (damage, loses_manifest) in (0..4).flat_map(|damage| [(damage, false), (damage, true)]) {
        let (disk, name) = backed_up();
        match damage {
            0 => disk.flip_bit(path(&name), 600, 1),
            1 => disk.flip_bit(path(&name), 40, 1),
            2 => disk.truncate(path(&name), 700),
            _ => disk.remove_file(path(&name)),
        }
        .unwrap();
        if loses_manifest {
            disk.remove_file(path("MANIFEST")).unwrap();
        }
        let (before, session) = (contents(&disk), searching(&disk).unwrap());
        let plan = planned(&session);
        let found: Vec<_> = plan.recovered_snapshots().map(|(at, file)| (at, file.path())).collect();
        assert_eq!(found, [(90, &*Path::new("/backup").join(&name))], "{damage} {loses_manifest}");
        session.apply(&plan, &[]).unwrap();
        assert!(planned(&session).is_nothing());
        assert_eq!(load(&open(&after(&disk, Loss::KeepAll))).unwrap(), (Some(90), 90..100));
        session.undo().unwrap();
        assert!(contents(&disk) == before);
    }
}

#[test]
fn a_damaged_copy_is_not_taken() {
    let (disk, name) = backed_up();
    disk.flip_bit(path(&name), 600, 1).unwrap();
    let session = searching(&disk).unwrap();
    let (before, plan) = (contents(&disk), planned(&session));
    disk.flip_bit(format!("/backup/{name}"), 700, 1).unwrap();
    assert!(planned(&session).is_nothing());
    assert!(matches!(session.apply(&plan, &[]), Err(Error::RepairRefused { .. })));
    assert!(contents(&disk) == before);
}

#[test]
fn a_repair_of_a_snapshot_survives_a_power_cut_at_any_step() {
    let (damaged, name) = backed_up();
    damaged.flip_bit(path(&name), 600, 1).unwrap();
    let mend = |disk: &SimDisk| {
        let session = searching(disk)?;
        if session.pending()?.is_some() {
            return session.resume().map(drop);
        }
        let plan = plan(&session.survey(Basis::Manifest)?, None)?;
        if plan.is_nothing() { Ok(()) } else { session.apply(&plan, &[]).map(drop) }
    };
    for step in 1.. {
        let disk = damaged.fork();
        disk.crash_at_mutation(step);
        if mend(&disk).is_ok() && !disk.has_crashed() {
            return assert!(step > 10);
        }
        disk.power_loss(Loss::Seeded(step));
        mend(&disk).unwrap();
        assert_eq!(load(&open(&disk)).unwrap(), (Some(90), 90..100), "{step}");
    }
}

#[test]
fn a_rebuilt_log_does_not_pass_its_last_records_off_as_all() {
    let (disk, name) = backed_up();
    disk.flip_bit(path(&name), 40, 1).unwrap();
    disk.remove_file(path("MANIFEST")).unwrap();
    assert!(planned(&session(&disk)).offsets.start > 0);
    repair(&disk, Basis::Manifest, None).unwrap();
    assert!(matches!(open(&disk).load_snapshot(), Err(Error::NoSnapshot { .. })));
}
