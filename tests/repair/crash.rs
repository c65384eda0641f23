//! Interrupts repairs at every I/O step, on a simulated disk. Also interrupts the undo of a repair
//! at every I/O step.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::repair::{Basis, Pending, Plan, pending};
use stonelog::{Error, Options};

use crate::golden::load;
use crate::mended::{check, contents, lock, repair, session, undo};
use testkit::common::{files, path, stores};
use testkit::cuts::{Cut, assert_settled, kills, power_cuts};
use testkit::dice::Dice;
use testkit::search;

type Contents = BTreeMap<String, Vec<u8>>;

/// Golden logs for these tests. There is one log for each kind of repair step.
const LOGS: &[&str] = &[
    "head-zeroed-sealed",
    "frame-crc-unclean",
    "store-missing-sealed",
    "store-short-sealed",
    "manifest-missing",
    "several-unsealed",
    "unnamed-leftovers",
    "seal-names-too-many",
];

/// The kinds of crash. With `Everything`, only the process ends, and all writes survive.
fn losses() -> Vec<Loss> {
    let seeded = (0..6).map(Loss::Seeded);
    [Loss::LoseAll, Loss::KeepAll].into_iter().chain(seeded).collect()
}

/// Runs `deed` on copies of `disk`. Interrupts `deed` before every change and in the middle of
/// every write. Returns the disks after the interruptions.
fn killed(disk: &SimDisk, deed: impl Fn(&SimDisk)) -> Vec<(String, SimDisk)> {
    let mut states = Vec::new();
    for partly in [false, true] {
        for step in 1.. {
            let world = disk.fork();
            world.crash_mid_write(partly);
            world.crash_at_mutation(step);
            let before = world.mutations();
            deed(&world);
            let ended = world.mutations() - before < step;
            for loss in losses() {
                let after = world.fork();
                after.power_loss(loss);
                states.push((format!("killed at mutation {step} (partly: {partly}), {loss:?}"), after));
            }
            if ended {
                break;
            }
        }
    }
    states
}

fn begun(disk: &SimDisk) -> Option<Pending> {
    pending(disk, Path::new("/log")).unwrap()
}

fn try_repair(disk: &SimDisk) {
    let _ = repair(disk, Basis::Manifest, None);
}

fn refuses_to_open(disk: &SimDisk, name: &str) {
    let options = || Options::new().disk(Arc::new(disk.fork()));
    for opened in [options().open("/log"), options().open_read_only("/log")] {
        let error = opened.expect_err(name).to_string();
        assert!(error.contains("was interrupted"), "{name}: {error}");
    }
}

/// After a crash, starts the repair again, or continues the interrupted repair. Then undoes the
/// repair.
fn mend_and_undo(disk: &SimDisk, before: &Contents, plan: &Plan, name: &str) -> &'static str {
    let outcome = match begun(disk) {
        Some(Pending::Repair { .. }) => {
            refuses_to_open(disk, name);
            // An unfinished repair can also be undone.
            undo(&disk.fork(), before, &format!("{name}, taken back half done"));
            let session = session(disk);
            assert!(matches!(session.survey(Basis::Manifest), Err(Error::RepairUnfinished { .. })), "{name}");
            session.resume().unwrap_or_else(|error| panic!("{name}: does not go on: {error}"));
            "went on"
        }
        Some(Pending::Undo { .. }) => panic!("{name}: nothing was undone"),
        None if contents(disk) == *before => {
            repair(disk, Basis::Manifest, None).unwrap_or_else(|error| panic!("{name}: anew: {error}"));
            "anew"
        }
        None => "done",
    };
    assert_eq!(begun(disk), None, "{name}");
    let records = check(&disk.fork(), plan, name);
    assert!(!records.is_empty(), "{name}");
    undo(disk, before, name);
    outcome
}

/// Tests promise G7 for repairs. If a kill interrupts a repair, either the repair has not begun
/// yet, or it can be finished.
#[test]
fn a_repair_killed_at_any_step_can_be_restarted_or_resumed() {
    if testkit::skips_slow_test() {
        return;
    }
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for log in LOGS {
        let disk = load(log);
        let before = contents(&disk);
        let done = disk.fork();
        let plan = repair(&done, Basis::Manifest, None).unwrap();
        for (name, state) in killed(&disk, try_repair) {
            let outcome = mend_and_undo(&state, &before, &plan, &format!("{log}, {name}"));
            *counts.entry(outcome).or_default() += 1;
        }
    }
    let _ = writeln!(std::io::stderr(), "repairs killed: {counts:?}");
    assert!(counts["anew"] > 500 && counts["went on"] > 500 && counts["done"] > 50, "{counts:?}");
}

/// Tests promise G7 for repairs. A repair was interrupted and then continued. The continued repair
/// can be interrupted again.
#[test]
fn a_resumed_repair_survives_another_kill() {
    if search::has_fixed_seeds() && testkit::skips_slow_test() {
        return;
    }
    let mut tried = 0;
    search::seeds(0..6, |seed| {
        let log = ["frame-crc-unclean", "head-zeroed-sealed"][seed as usize % 2];
        let disk = load(log);
        let before = contents(&disk);
        let plan = repair(&disk.fork(), Basis::Manifest, None).unwrap();
        let mut half = killed(&disk, try_repair);
        half.retain(|(_, state)| matches!(begun(state), Some(Pending::Repair { .. })));
        let (first, state) = &half[Dice::new(seed).roll(half.len() as u64) as usize];
        for (second, again) in killed(state, |disk| drop(lock(disk).and_then(|session| session.resume()))) {
            mend_and_undo(&again, &before, &plan, &format!("{log}, {first}, then {second}"));
            tried += 1;
        }
    });
    assert!(tried > 50 || !search::has_fixed_seeds(), "{tried}");
}

/// If a kill interrupts the undo of a repair, the undo can be continued. In the end, every byte is
/// restored.
#[test]
fn an_undo_killed_at_any_step_can_be_resumed() {
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for log in LOGS {
        let disk = load(log);
        let before = contents(&disk);
        repair(&disk, Basis::Manifest, None).unwrap();
        let repaired = contents(&disk);
        for (name, state) in killed(&disk, |disk| drop(lock(disk).and_then(|session| session.undo()))) {
            let name = format!("{log}, undo {name}");
            match begun(&state) {
                Some(Pending::Undo { .. }) => {
                    refuses_to_open(&state, &name);
                    *counts.entry("went on").or_default() += 1;
                    undo(&state, &before, &name);
                }
                Some(Pending::Repair { .. }) => panic!("{name}: a repair goes on"),
                None if contents(&state) == repaired => {
                    *counts.entry("anew").or_default() += 1;
                    undo(&state, &before, &name);
                }
                None => {
                    *counts.entry("done").or_default() += 1;
                    assert!(contents(&state) == before, "{name}");
                }
            }
        }
    }
    let _ = writeln!(std::io::stderr(), "undos killed: {counts:?}");
    assert!(counts["anew"] > 50 && counts["went on"] > 500 && counts["done"] > 50, "{counts:?}");
}

/// A log that was repaired twice, and its files after the first repair.
fn repaired_twice() -> (SimDisk, Contents) {
    let disk = load("head-zeroed-sealed");
    repair(&disk, Basis::Manifest, None).unwrap();
    disk.zero(path(&stores(&disk)[0]), 0..512).unwrap();
    let before = contents(&disk);
    repair(&disk, Basis::Manifest, None).unwrap();
    (disk, before)
}

/// After a kill, the next run must not rely on the unsynced start of the undo.
#[test]
fn an_undo_survives_a_kill_and_then_a_power_cut() {
    let (disk, before) = repaired_twice();
    let repaired = contents(&disk);
    let mut half = kills(&disk, || drop(session(&disk).undo().unwrap()));
    half.retain(|disk| begun(disk).is_some());
    assert!(!half.is_empty());
    for disk in half {
        for Cut { disk, is_done, story } in power_cuts(&disk, || drop(session(&disk).undo().unwrap())) {
            if begun(&disk).is_some() {
                assert!(!is_done, "{story}: the undo is unfinished again");
                undo(&disk, &before, &story);
            }
            let found = contents(&disk);
            assert!(found == before || (found == repaired && !is_done), "{story}");
        }
    }
}

#[test]
fn the_files_of_an_undone_repair_stay_deleted() {
    let disk = load("head-zeroed-sealed");
    repair(&disk, Basis::Manifest, None).unwrap();
    session(&disk).undo().unwrap();
    assert_settled(&disk, "/log");
}

/// Tests promise G11. An undo needs the files that the repair saved in `old/`. If one of these
/// files is missing, the undo moves no file.
#[test]
fn an_undo_moves_nothing_if_an_old_file_is_missing() {
    let old = |name: &str| format!("/log/repair/1/old/{name}");
    let all = |disk: &SimDisk| {
        let mut files = files(disk);
        files.remove("LOCK");
        files
    };
    let mut refused = 0;
    for log in LOGS {
        let disk = load(log);
        let repaired = disk.fork();
        repair(&repaired, Basis::Manifest, None).unwrap();
        let undone = |disk: &SimDisk| drop(lock(disk).and_then(|session| session.undo()));
        let half = killed(&disk, try_repair).into_iter().chain(killed(&repaired, undone));
        for (step, state) in half.filter(|(_, state)| begun(state).is_some()).step_by(7) {
            let kept = state.file_names(old(""));
            for gone in kept.iter().map(std::slice::from_ref).chain([kept.as_slice()]) {
                let state = state.fork();
                gone.iter().for_each(|name| state.remove_file(old(name)).unwrap());
                if gone.is_empty() {
                    continue;
                }
                let (before, began) = (all(&state), begun(&state));
                let name = format!("{log}, {step}, without {gone:?}");
                let error = session(&state).undo().expect_err(&name);
                assert!(matches!(error, Error::RepairRefused { .. }), "{name}: {error}");
                assert!(all(&state) == before, "{name}: something was moved");
                assert_eq!(begun(&state), began, "{name}");
                refused += 1;
            }
        }
    }
    assert!(refused > 500, "{refused}");
}
