//! Tests for bugs that a review found. Each test is a minimal reproduction of one bug.

use stonelog::Error;
use stonelog::disk::sim::SimDisk;
use stonelog::internals::names;
use stonelog::internals::repair::{Basis, plan};

use crate::golden::load;
use crate::mended::{check, contents, repair, session, undo};
use testkit::common::{append, check_records, content, open, options, path, take_apart};

fn store(id: u64) -> String {
    path(&names::store(id))
}

/// A store has a damaged head. Another file is misnamed, and its correct name is the current name
/// of the damaged store. In an old version, the repair renamed the other file, and overwrote the
/// damaged store.
#[test]
fn a_rename_never_overwrites_a_store_with_a_damaged_head() {
    let stray = |disk: &SimDisk| {
        disk.copy_file(store(1), store(0xff)).unwrap();
        disk.zero(store(1), 0..512).unwrap();
    };
    let swapped = |disk: &SimDisk| {
        disk.swap_files(store(1), store(2)).unwrap();
        disk.zero(store(2), 0..512).unwrap();
    };
    let bare = |disk: &SimDisk| {
        disk.swap_files(store(1), store(2)).unwrap();
        disk.zero(store(2), 0..1024).unwrap();
    };
    for (name, damage) in
        [("stray", &stray as &dyn Fn(&SimDisk)), ("swapped", &swapped), ("swapped, base too", &bare)]
    {
        let disk = load("closed");
        damage(&disk);
        let before = contents(&disk);
        let plan = repair(&disk, Basis::Manifest, None).unwrap();
        assert!(plan.loss.is_nothing(), "{name}: {plan:?}");
        let records = check(&disk, &plan, name);
        assert!((0..70).all(|offset| records[&offset] == content(offset)), "{name}");
        undo(&disk, &before, name);
    }
}

/// An undo needs the old files of the repair, but these files are missing. In an old version, the
/// undo still removed the repaired log.
#[test]
fn an_undo_without_its_files_is_refused() {
    let disk = load("unclean");
    repair(&disk, Basis::Manifest, None).unwrap();
    let repaired = contents(&disk);
    for name in disk.file_names("/log/repair/1/old") {
        disk.remove_file(format!("/log/repair/1/old/{name}")).unwrap();
    }
    let error = session(&disk).undo().unwrap_err();
    assert!(matches!(&error, Error::RepairRefused { why } if why.contains("not kept any more")), "{error}");
    assert!(contents(&disk) == repaired);
    check_records(&open(&disk), 0..70);
}

/// The directory has an unfinished copy of a store. In an old version, a repair without the
/// MANIFEST replaced the original store with this copy.
#[test]
fn an_unfinished_copy_does_not_replace_the_original_store() {
    for manifest in [true, false] {
        let disk = load("recovery-crashed");
        // Leave only the first records in the copy.
        let copy = take_apart_of(&disk, 7);
        disk.zero(store(7), copy..disk.read_file(store(7)).unwrap().len() as u64).unwrap();
        if !manifest {
            disk.remove_file(path("MANIFEST")).unwrap();
        }
        let before = contents(&disk);
        let plan = repair(&disk, Basis::Stores, None).unwrap();
        assert_eq!(plan.offsets, 0..70, "manifest {manifest}: {plan:?}");
        let records = check(&disk, &plan, "an unfinished copy");
        assert!((0..70).all(|offset| records[&offset] == content(offset)));
        undo(&disk, &before, "an unfinished copy");
    }
}

/// Returns the position after the first four frames of a store.
fn take_apart_of(disk: &SimDisk, id: u64) -> u64 {
    let bytes = disk.read_file(store(id)).unwrap();
    let mut position = 1024;
    for _ in 0..4 {
        let header =
            stonelog::internals::frame::decode_header(bytes[position..position + 16].try_into().unwrap())
                .unwrap();
        position += header.frame_bytes() as usize;
    }
    position as u64
}

/// There are several unsealed stores, and one of them has a damaged base. In an old version, the
/// repair lost an intact segment.
#[test]
fn a_lost_base_between_two_known_ones_is_found() {
    let disk = load("several-unsealed");
    disk.zero(store(2), 512..1024).unwrap();
    let before = contents(&disk);
    let plan = repair(&disk, Basis::Manifest, None).unwrap();
    assert!(plan.loss.is_nothing() && plan.offsets == (0..80), "{plan:?}");
    let records = check(&disk, &plan, "a lost base");
    assert!((0..80).all(|offset| records[&offset] == content(offset)));
    undo(&disk, &before, "a lost base");
}

/// Somebody has restored an old MANIFEST. According to this MANIFEST, the log ends before the last
/// records. In an old version, opening the log then overwrote these records.
#[test]
fn an_old_manifest_does_not_hide_records_after_its_close_edit() {
    let disk = SimDisk::new(1);
    let log = options(&disk).segment_bytes(1 << 20).open("/log").unwrap();
    append(&log, 20);
    log.close().unwrap();
    let older = disk.read_file(path("MANIFEST")).unwrap();
    let log = options(&disk).segment_bytes(1 << 20).open("/log").unwrap();
    append(&log, 30);
    log.close().unwrap();
    disk.write_file(path("MANIFEST"), older).unwrap();
    let repaired = disk.fork();
    let log = open(&disk);
    assert_eq!(log.offsets(), 0..50);
    check_records(&log, 0..50);
    let plan = repair(&repaired, Basis::Manifest, None).unwrap();
    assert_eq!(plan.offsets, 0..50);
    check(&repaired, &plan, "an older MANIFEST");
}

/// One page at the start of a store cannot be read. In an old version, the repair lost all records
/// of this store.
#[test]
fn an_unreadable_head_loses_only_the_unreadable_records() {
    let disk = SimDisk::new(1);
    let log = options(&disk).segment_bytes(32 << 10).open("/log").unwrap();
    append(&log, 400);
    log.close().unwrap();
    let first = take_apart(&disk).stores[0].clone();
    disk.set_unreadable(path(&first.name), 0..512).unwrap();
    let plan = repair(&disk, Basis::Manifest, None).unwrap();
    assert!(plan.loss.is_nothing(), "{plan:?}");
    assert_eq!(check(&disk, &plan, "an unreadable head").len(), 400);
}

/// A user accepts the loss of a range of offsets, but mistypes the range. In an old version, this
/// created a gap of millions of offsets in the log.
#[test]
fn an_impossibly_large_log_end_is_rejected() {
    let disk = load("torn-frame");
    let survey = session(&disk).survey(Basis::Manifest).unwrap();
    assert!(plan(&survey, Some(70)).is_ok());
    assert!(matches!(plan(&survey, Some(7_000_000)), Err(Error::RepairRefused { .. })));
}

/// Some records are intact, but their offsets are unknown. The repair removes such records only if
/// the user accepts that.
#[test]
fn removing_records_with_unknown_offsets_needs_confirmation() {
    let disk = load("closed");
    disk.remove_file(path("MANIFEST")).unwrap();
    disk.zero(store(3), 512..1024).unwrap();
    let last = plan(&session(&disk).survey(Basis::Manifest).unwrap(), None).unwrap();
    assert_eq!(last.loss.open_from, Some(52), "{last:?}");
    let disk = load("closed");
    disk.remove_file(path("MANIFEST")).unwrap();
    disk.zero(store(1), 512..1024).unwrap();
    let first = plan(&session(&disk).survey(Basis::Manifest).unwrap(), None).unwrap();
    assert_eq!(first.to_accept(), [0..27], "{first:?}");
}

/// A store in the middle is missing. In an old version, the repair removed intact records after
/// this store, and did not report this.
#[test]
fn removing_intact_records_after_a_gap_needs_confirmation() {
    let disk = load("store-missing-between-unsealed");
    let survey = session(&disk).survey(Basis::Manifest).unwrap();
    let blind = plan(&survey, None).unwrap();
    assert_eq!(blind.loss.open_from, Some(28), "{blind:?}");
    let hole = blind.beyond[0].start;
    let knowing = plan(&survey, Some(hole)).unwrap();
    assert!(knowing.loss.offsets.covers(&(28..hole)) && knowing.beyond.is_empty(), "{knowing:?}");
    assert_eq!(knowing.offsets, 0..blind.beyond.last().unwrap().end);
    session(&disk).apply(&knowing, &knowing.to_accept()).unwrap();
    let records = check(&disk, &knowing, "behind a hole");
    assert!(records.iter().all(|(offset, bytes)| *bytes == content(*offset)));
}

/// The repair builds a new MANIFEST from the stores. In an old version, new records then got the
/// offsets of lost records.
#[test]
fn a_rebuild_does_not_reuse_lost_offsets() {
    let disk = load("store-missing-active-unclean");
    repair(&disk, Basis::Manifest, Some(90)).unwrap();
    let survey = session(&disk).survey(Basis::Stores).unwrap();
    assert_eq!(plan(&survey, None).unwrap().loss.open_from, Some(52));
    assert_eq!(plan(&survey, Some(90)).unwrap().offsets, 0..90);
}

/// If the new files of a repair are missing, this repair cannot be finished. This repair can only
/// be undone.
#[test]
fn a_repair_with_missing_new_files_can_only_be_undone() {
    let disk = load("head-zeroed-sealed");
    let before = contents(&disk);
    let mut refused = 0;
    for step in 1.. {
        let world = disk.fork();
        world.crash_at_mutation(step);
        let done = repair(&world, Basis::Manifest, None).is_ok();
        world.process_crash();
        if stonelog::internals::repair::pending(&world, std::path::Path::new("/log")).unwrap().is_some() {
            for name in world.file_names("/log/repair/1/new") {
                world.remove_file(format!("/log/repair/1/new/{name}")).unwrap();
            }
            if let Err(error) = session(&world).resume() {
                assert!(error.to_string().contains("log-repair undo"), "{error}");
                refused += 1;
            }
            undo(&world, &before, "without its files");
        }
        if done {
            break;
        }
    }
    assert!(refused > 2, "{refused}");
}

/// The caller accepts the loss of some records in a gap, but not of all of them. In an old version,
/// the repair then removed intact records after the gap.
#[test]
fn an_accepted_loss_must_cover_the_whole_gap() {
    let disk = load("store-missing-between-unsealed");
    let survey = session(&disk).survey(Basis::Manifest).unwrap();
    let hole = plan(&survey, None).unwrap().beyond[0].start;
    let short = plan(&survey, Some(hole - 2)).unwrap_err().to_string();
    assert!(short.contains(&format!("Choose offset {hole}")), "{short}");
    assert!(plan(&survey, Some(hole)).is_ok());
}

/// The plan advises a high end if the operator is not sure, so it must take one.
#[test]
fn a_plan_that_asks_for_the_end_takes_a_very_high_one() {
    let mut asked = 0;
    for name in crate::golden::names() {
        let survey = crate::mended::lock(&load(&name)).and_then(|session| session.survey(Basis::Manifest));
        let Ok(survey) = survey else { continue };
        let Ok(blind) = plan(&survey, None) else { continue };
        let Some(from) = blind.asks_from() else { continue };
        asked += 1;
        for end in [1_000_000, stonelog::MAX_OFFSET] {
            let disk = load(&name);
            let told = plan(&survey, Some(end)).unwrap_or_else(|error| panic!("{name}: {error}"));
            let named: Vec<_> = blind.to_accept().into_iter().chain([from..end]).collect();
            session(&disk).apply(&told, &named).unwrap_or_else(|error| panic!("{name}: {error}"));
            assert_eq!(open(&disk).append("next").unwrap(), end, "{name}");
            assert_eq!(open(&disk).offsets().end, end + 1, "{name}");
        }
        let refused = plan(&survey, Some(u64::MAX)).unwrap_err().to_string();
        assert!(refused.contains("too few offsets would be left"), "{name}: {refused}");
    }
    assert!(asked > 2, "{asked}");
}
