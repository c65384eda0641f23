//! A read that the system refuses is no damage. A repair or a salvage fails, or gives its usual result.
//! The same holds for a sector that becomes unreadable between the plan and the repair.

use std::collections::BTreeMap;
use std::path::Path;

use stonelog::disk::sim::{Fault, FaultError, Operation, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::internals::repair::{Basis, plan};
use stonelog::internals::salvage::{Salvage, Wishes};
use stonelog::{Backups, DamagePolicy, Error, Result};
use testkit::common::{DIRECTORY, append, open, options, path, save, stores};
use testkit::search;

use crate::mended::{contents, served, session};
use crate::snapshots::searching;

/// The MANIFEST, and the indexes of a repair, must be right too, so this compares all files.
type Files = BTreeMap<String, Vec<u8>>;

/// One seed refuses one call in this many.
const STRIDE: usize = 23;

/// Refuses a sample of the calls of `work`, one at a time. Expects an error, or the result without a
/// refusal.
fn refuse_some<T: PartialEq>(
    seed: u64,
    disk: &SimDisk,
    work: impl Fn(&SimDisk) -> Result<T>,
    failed: impl Fn(&SimDisk),
) {
    let usual = disk.fork();
    usual.record_trace(true);
    let (expected, mut errors) = (work(&usual).unwrap(), 0);
    for operation in [Operation::List, Operation::Open, Operation::Length, Operation::Read] {
        let calls = usual.trace().iter().filter(|entry| entry.operation == operation).count() as u64;
        // The last calls write the result, so each seed takes all of them.
        let early = calls.saturating_sub(4);
        for nth in search::sample(seed, STRIDE, 1..=early).chain(early + 1..=calls) {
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
    assert!(errors > 10 || !search::has_fixed_seeds(), "{errors}");
}

/// Has three stores and a snapshot, and a backup.
fn log() -> SimDisk {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 70);
    save(&log, 20, false).unwrap();
    Backups::new("/backup").save(&log).unwrap();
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
    // Few calls matter, and each change of the repair moves them. So these seeds cover all calls.
    search::seeds(0..STRIDE as u64, |seed| {
        refuse_some(seed, &disk, repair, |disk| assert!(contents(disk) == before))
    });
}

#[test]
fn a_salvage_leaves_out_no_record_because_a_read_was_refused() {
    search::seeds([22, 45], |seed| {
        let carve = seed % 2 == 1;
        let salvage = |disk: &SimDisk| {
            let salvage = Salvage::survey(disk, Path::new(DIRECTORY), Wishes { carve, ..Wishes::default() })?;
            let built = salvage.write_log(disk, &options(disk), Path::new("/new"), &|| {})?.built;
            let files = disk.file_names("/new").len();
            Ok((built.offsets, built.records, built.lost, files))
        };
        refuse_some(seed, &log(), salvage, |disk| assert!(disk.read_file("/new/MANIFEST").is_none()));
    });
}

#[test]
fn a_sector_that_fails_after_the_survey_costs_no_record_that_the_plan_keeps() {
    let damaged = log();
    let store = path(&stores(&damaged)[0]);
    damaged.zero(&store, 0..512).unwrap();
    let (_, records, _) = served(&log(), DamagePolicy::Refuse).unwrap();
    let mut errors = 0;
    for start in (0..damaged.read_file(&store).unwrap().len() as u64).step_by(512) {
        let disk = damaged.fork();
        let session = session(&disk);
        let plan = plan(&session.survey(Basis::Manifest).unwrap(), None).unwrap();
        assert_eq!(plan.to_accept(), []);
        let before = contents(&disk);
        disk.set_unreadable(&store, start..start + 512).unwrap();
        match session.apply(&plan, &[]) {
            Ok(_) => assert!(served(&disk, DamagePolicy::Serve).unwrap().1 == records, "sector at {start}"),
            Err(error) => {
                assert!(matches!(error, Error::Io { .. }), "sector at {start}: {error}");
                assert!(contents(&disk) == before, "sector at {start}");
                errors += 1;
            }
        }
    }
    assert!(errors > 0);
}
