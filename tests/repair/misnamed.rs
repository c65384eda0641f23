//! Tests stores with wrong names. Also tests other files whose names look like the names of stores.

use stonelog::disk::sim::SimDisk;
use stonelog::internals::names;
use stonelog::internals::repair::{Action, Basis, plan};

use crate::golden::load;
use crate::mended::{check, contents, repair, session, undo};
use testkit::common::{content, path};

fn store(id: u64) -> String {
    path(&names::store(id))
}

/// Repairs a log, and checks that no record is lost. Then undoes the repair. `renamed` says whether
/// the repair must give a store its right name back.
pub fn repaired(disk: &SimDisk, name: &str, renamed: bool) {
    let before = contents(disk);
    let plan = repair(disk, Basis::Manifest, None).unwrap_or_else(|error| panic!("{name}: {error}"));
    assert!(plan.loss.is_nothing(), "{name}: {plan:?}");
    let misnamed =
        |action: &Action| matches!(action, Action::RewriteStore { mend } if mend.misnamed.is_some());
    assert_eq!(plan.actions.iter().any(misnamed), renamed, "{name}: {plan:?}");
    let records = check(disk, &plan, name);
    assert!(records.keys().copied().eq(0..70), "{name}: {:?}", records.keys());
    assert!(records.iter().all(|(offset, bytes)| *bytes == content(*offset)), "{name}");
    undo(disk, &before, name);
}

/// Tests promise G11. A store was renamed, and an unrelated file now has its old name. The repair
/// restores the store's name, and keeps the unrelated file.
#[test]
fn a_foreign_file_with_a_store_name_is_kept() {
    for (name, bytes) in [("nothing", Vec::new()), ("text", b"not a store\n".repeat(500))] {
        for log in ["closed", "unclean"] {
            let disk = load(log);
            disk.copy_file(store(1), store(0xff)).unwrap();
            disk.write_file(store(1), &bytes).unwrap();
            repaired(&disk, &format!("{log}, {name}"), true);
        }
    }
}

/// Tests promise G5. A store has a damaged base and a wrong name. The frames of the store still
/// show which store it is.
#[test]
fn a_misnamed_store_is_identified_by_its_frames() {
    let disk = load("closed");
    disk.copy_file(store(2), store(9)).unwrap();
    disk.zero(store(9), 512..1024).unwrap();
    for name in [names::store(2), names::index(2)] {
        disk.remove_file(path(&name)).unwrap();
    }
    // Damage one named value in the MANIFEST. The MANIFEST entry with the store's base offset stays
    // intact.
    let manifest = disk.read_file(path("MANIFEST")).unwrap();
    let key = manifest.windows(4).position(|bytes| bytes == b"vote").unwrap();
    disk.flip_bit(path("MANIFEST"), key as u64, 0).unwrap();
    repaired(&disk, "no base", true);
}

/// Tests promise G5. A store has a damaged head. There is a copy of this store with an intact head.
/// The copy lacks some frames, so the copy must not replace the store.
#[test]
fn an_incomplete_copy_does_not_replace_a_store_with_intact_frames() {
    let disk = load("closed");
    disk.copy_file(store(1), store(0xff)).unwrap();
    disk.zero(store(0xff), 2048..2560).unwrap();
    disk.zero(store(1), 0..512).unwrap();
    repaired(&disk, "a stray copy", false);
}

/// If a repair removes a store, the plan contains the reason. This reason must depend on the
/// content of the store, and not on its name. In an old version, the plan wrongly described a
/// copied store as already removed.
#[test]
fn a_plan_describes_a_removed_store_by_its_content() {
    let why = |disk: &SimDisk, id: u64| {
        let survey = session(disk).survey(Basis::Manifest).unwrap();
        let actions = plan(&survey, None).unwrap().actions;
        let out = actions.iter().find_map(|action| match action {
            Action::TakeOut { name, why } if *name == names::store(id) => Some(*why),
            _ => None,
        });
        out.unwrap_or_else(|| panic!("{id} is not taken out: {actions:?}"))
    };
    let copied = load("unclean");
    copied.copy_file(store(3), store(9)).unwrap();
    copied.remove_file(store(3)).unwrap();
    assert_eq!(why(&copied, 9), "its records were copied");
    for name in [1, 9] {
        let unplaced = load("closed");
        unplaced.remove_file(path("MANIFEST")).unwrap();
        unplaced.zero(store(1), 512..1024).unwrap();
        if name != 1 {
            unplaced.copy_file(store(1), store(name)).unwrap();
            unplaced.remove_file(store(1)).unwrap();
        }
        assert_eq!(why(&unplaced, name), "the offsets of its records are unknown");
    }
}
