//! Tests opening a directory that has no log.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stonelog::disk::Disk;
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::Importer;
use stonelog::internals::OptionsInternals;
use stonelog::internals::SimInternals;
use stonelog::{Backups, Error, Log, Options, QueueOptions, RestorePoint};

use testkit::common::{crash_everywhere, damage};
use testkit::search;

fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

#[test]
fn the_files_of_another_program_stay_as_they_are() {
    let home = tempfile::tempdir().unwrap();
    let source = Log::open(home.path()).unwrap();
    let cases: [&[(&str, &[u8])]; 6] = [
        &[("LOCK", b"mine\n")],
        &[("LOCK", &[0xff; 64])],
        &[("MANIFEST.next", b"x")],
        &[("MANIFEST.next", &[7; 4096])],
        &[("MANIFEST", b"include README")],
        &[("MANIFEST", b"Bdgr"), ("LOCK", b"1\n")],
    ];
    for files in cases {
        let directory = tempfile::tempdir().unwrap();
        files.iter().for_each(|(name, bytes)| fs::write(directory.path().join(name), bytes).unwrap());
        let before = contents(directory.path());
        let message = Log::open(directory.path()).unwrap_err().to_string();
        assert!(message.contains(files[0].0) && message.contains("Nothing was changed"), "{message}");
        Backups::new(directory.path()).save(&source).unwrap_err();
        Options::new().mend(directory.path(), &[(0, "")]).unwrap_err();
        assert_eq!(contents(directory.path()), before);
    }
}

#[test]
fn what_a_crash_during_the_creation_leaves_opens() {
    const DEVICES: [&str; 7] = [
        "",
        "sector=1",
        "unwritten=stale",
        "unwritten=stale no-fallocate",
        "unwritten=never",
        "sector=1 unwritten=stale",
        "sector=1 unwritten=stale no-fallocate",
    ];
    let count = DEVICES.len() as u64;
    search::seeds(0..count, |seed| {
        let device = DEVICES[(seed % count) as usize];
        crash_everywhere(&format!("seed={} {device}", seed / count), 0);
    });
}

type Work<'a> = &'a dyn Fn(Arc<dyn Disk>);

/// The disks that a kill can leave while `work` runs, or right after it.
fn killed_during(disk: &SimDisk, work: Work<'_>) -> Vec<SimDisk> {
    disk.record_moments(true);
    work(Arc::new(disk.clone()));
    let mut disks: Vec<SimDisk> = disk.take_moments().into_iter().map(|moment| moment.disk).collect();
    disks.push(disk.fork());
    disks.iter().for_each(SimDisk::process_crash);
    disks
}

/// Whether `/new/LOCK` has content. If so, checks that a durable file shows whose directory this is.
fn has_process_id(disk: &SimDisk) -> bool {
    let list = |disk: &SimDisk| disk.list(Path::new("/new")).unwrap_or_default();
    if !list(disk).iter().any(|entry| entry.name == "LOCK" && entry.length > 0) {
        return false;
    }
    let after_power_cut = disk.fork();
    after_power_cut.power_loss(Loss::LoseAll);
    let durable = list(&after_power_cut);
    let proofs = ["MANIFEST", "BACKUP.unfinished", "IMPORT.unfinished"];
    assert!(durable.iter().any(|entry| proofs.contains(&entry.name.as_str())), "{durable:?}");
    true
}

/// A power cut can replace the id by any text, and such a `LOCK` alone would count as another program's.
#[test]
fn a_new_lock_gets_its_process_id_only_after_a_durable_manifest_or_marker() {
    let on = |disk: Arc<dyn Disk>| Options::new().disk(disk);
    let prepared = SimDisk::new(0);
    let source = on(Arc::new(prepared.clone())).open("/source").unwrap();
    source.append("one").unwrap();
    Backups::new("/backup").save(&source).unwrap();
    drop(source);
    let creations: [Work<'_>; 5] = [
        &|disk| drop(on(disk).open("/new")),
        &|disk| drop(QueueOptions::new().disk(disk).open("/new")),
        &|disk| drop(Importer::begin(&on(disk), "/new", 0)),
        &|disk| drop(Backups::new("/new").save(&on(disk).open("/source").unwrap())),
        &|disk| drop(Backups::new("/backup").options(on(disk)).restore("/new", RestorePoint::newest())),
    ];
    for create in creations {
        let first_attempts = killed_during(&prepared.fork(), create);
        assert!(has_process_id(first_attempts.last().unwrap()));
        for disk in first_attempts.iter().filter(|disk| !has_process_id(disk)) {
            for disk in killed_during(disk, create) {
                has_process_id(&disk);
            }
        }
    }
}

#[test]
fn without_create_if_missing_only_an_existing_log_opens() {
    let home = tempfile::tempdir().unwrap();
    let open = |directory: &Path| Options::new().create_if_missing(false).open(directory);
    for missing in [home.path(), &home.path().join("typo/log")] {
        assert!(matches!(open(missing), Err(Error::NoLog { directory }) if directory == missing));
    }
    assert_eq!(contents(home.path()), BTreeMap::new());
    drop(Log::open(home.path()).unwrap());
    open(home.path()).unwrap().append("one").unwrap();
    fs::remove_file(home.path().join("MANIFEST")).unwrap();
    assert!(damage(open(home.path())).what.contains("MANIFEST is missing"));
}
