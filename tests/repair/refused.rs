//! A read that the system refuses is no damage. A repair or a salvage fails, or gives its usual result.

use std::collections::BTreeMap;
use std::path::Path;

use stonelog::disk::sim::{Fault, FaultError, Operation, SimDisk};
use stonelog::internals::salvage::{Salvage, Wishes};
use stonelog::repair::{Basis, plan};
use stonelog::{Error, Result};
use testkit::common::{DIRECTORY, append, open, options, path, save, stores};
use testkit::property::size;

use crate::mended::contents;
use crate::snapshots::searching;

/// The MANIFEST, and the indexes of a repair, must be right too, so this compares all files.
type Files = BTreeMap<String, Vec<u8>>;

/// Refuses each call of `work` in turn. Expects an error, or the result without a refusal.
fn refuse_each<T: PartialEq>(
    disk: &SimDisk,
    work: impl Fn(&SimDisk) -> Result<T>,
    failed: impl Fn(&SimDisk),
) {
    let usual = disk.fork();
    usual.record_trace(true);
    let (expected, mut errors) = (work(&usual).unwrap(), 0);
    for operation in [Operation::List, Operation::Open, Operation::Length, Operation::Read] {
        let calls = usual.trace().iter().filter(|entry| entry.operation == operation).count() as u64;
        // The last calls write the result, so the small search takes all of them.
        for nth in (1..=calls).filter(|nth| nth % size(23, 1) == 0 || calls - nth < 4) {
            let disk = disk.fork();
            disk.inject(Fault::Error { operation, nth, error: FaultError::OutOfMemory });
            match work(&disk) {
                Ok(result) => assert!(result == expected, "{operation:?} {nth} changes the result"),
                Err(error) => {
                    let is_told = matches!(error, Error::Io { .. } | Error::RepairRefused { .. });
                    assert!(is_told && error.to_string().contains("memory"), "{operation:?} {nth}: {error}");
                    disk.clear_faults();
                    failed(&disk);
                    errors += 1;
                }
            }
        }
    }
    assert!(errors > 10, "{errors}");
}

/// Has three stores and a snapshot, and a backup.
fn log() -> SimDisk {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 70);
    save(&log, 20, false).unwrap();
    log.backup_to("/backup").unwrap();
    log.close().unwrap();
    disk
}

#[test]
fn a_repair_gives_up_no_record_because_a_read_was_refused() {
    let disk = log();
    let names = stores(&disk);
    disk.zero(path(&names[0]), 0..512).unwrap();
    disk.zero(path(&names[1]), 1536..2048).unwrap();
    disk.remove_file(path(&names[0].replace("store", "index"))).unwrap();
    let before = contents(&disk);
    let repair = |disk: &SimDisk| -> Result<Files> {
        let session = searching(disk)?;
        let plan = plan(&session.survey(Basis::Manifest)?, None)?;
        session.apply(&plan, &plan.to_accept())?;
        disk.clear_faults();
        Ok(contents(disk))
    };
    refuse_each(&disk, repair, |disk| assert!(contents(disk) == before));
}

#[test]
fn a_salvage_leaves_out_no_record_because_a_read_was_refused() {
    for carve in [false, true] {
        let salvage = |disk: &SimDisk| {
            let salvage = Salvage::survey(disk, Path::new(DIRECTORY), Wishes { carve, ..Wishes::default() })?;
            let built = salvage.write_log(disk, &options(disk), Path::new("/new"), &|| {})?.built;
            let files = disk.file_names("/new").len();
            Ok((built.offsets, built.records, built.lost, files))
        };
        refuse_each(&log(), salvage, |disk| assert!(disk.read_file("/new/MANIFEST").is_none()));
    }
}
