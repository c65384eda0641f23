//! A repair finds stores by their content. The stores can have other names, or can be in
//! subdirectories.

use std::path::Path;
use std::sync::Arc;

use stonelog::disk::Disk;
use stonelog::disk::sim::SimDisk;
use stonelog::internals::names;
use stonelog::internals::repair::{Basis, Places, Session, plan};

use crate::golden::load;
use crate::mended::{check, contents, repair, session, undo};
use crate::misnamed::repaired;
use testkit::common::{content, path};

/// Moves a file of the log to `to`. Creates the missing directories.
fn put(disk: &SimDisk, name: &str, to: &str) {
    for (end, _) in to.match_indices('/') {
        let _ = disk.create_dir(Path::new(&path(&to[..end])));
    }
    disk.copy_file(path(name), path(to)).unwrap();
    disk.remove_file(path(name)).unwrap();
}

/// Tests promise G11. A store is missing. Before a repair gives up the records of this store, the
/// repair looks for the store in other directories.
#[test]
fn a_missing_store_is_found_by_its_content() {
    for log in ["closed", "unclean"] {
        for place in ["2.STORE", "lost+found/#12", "old/copy/0000000000000002.store"] {
            let disk = load(log);
            put(&disk, &names::store(2), place);
            repaired(&disk, &format!("{log}, {place}"), true);
            assert!(disk.read_file(path(place)).is_some(), "{place}: the found file stays where it was");
        }
    }
}

/// Tests promise G11. The MANIFEST is missing, and every file has a wrong name. A repair still
/// recognises the log.
#[test]
fn a_log_is_recognised_when_all_files_are_misnamed() {
    for below in ["", "moved/"] {
        let disk = load("closed");
        let before = contents(&disk);
        disk.remove_file(path("MANIFEST")).unwrap();
        for name in before.keys().filter(|name| name.ends_with(".index")) {
            disk.remove_file(path(name)).unwrap();
        }
        for name in before.keys().filter(|name| name.ends_with(".store")) {
            put(&disk, name, &format!("{below}{}", name.to_uppercase()));
        }
        let before = contents(&disk);
        let plan = repair(&disk, Basis::Manifest, None).unwrap();
        assert!(plan.loss.is_nothing(), "{below}: {plan:?}");
        let records = check(&disk, &plan, below);
        assert!(records.keys().copied().eq(0..70), "{below}: {:?}", records.keys());
        assert!(records.iter().all(|(offset, bytes)| *bytes == content(*offset)), "{below}");
        undo(&disk, &before, below);
    }
}

/// The only copy of the active store may be old, and may lack the last records. So a person must
/// say where the log ended.
#[test]
fn a_copy_of_the_active_store_does_not_prove_the_log_end() {
    let disk = load("unclean");
    put(&disk, &names::store(3), "backup/0000000000000003.store");
    let survey = session(&disk).survey(Basis::Manifest).unwrap();
    let plan = plan(&survey, None).unwrap();
    assert!(plan.loss.open_from.is_some(), "{plan:?}");
}

/// More records were acknowledged after the copy was made. Only a Close entry can count them.
#[test]
fn a_search_that_finds_an_old_copy_does_not_hide_the_loss_of_newer_records() {
    let store = names::store(1);
    for (copied, is_closed, is_emptied) in
        [(10, false, false), (10, false, true), (0, false, false), (10, true, false)]
    {
        let disk = SimDisk::new(1);
        let log = disk.options().open("/log").unwrap();
        log.append_batch((0..10).map(content)).unwrap();
        disk.create_dir(Path::new("/backup")).unwrap();
        let mut copy = disk.read_file(path(&store)).unwrap();
        if copied == 0 {
            // Only the head and the base sector.
            copy.truncate(1024);
        }
        disk.write_file(format!("/backup/{store}"), copy).unwrap();
        log.append_batch((10..20).map(content)).unwrap();
        if is_closed {
            log.close().unwrap();
        }
        let disk = disk.fork();
        disk.process_crash();
        disk.remove_file(path(&store)).unwrap();
        if is_emptied {
            disk.write_file(path(&store), []).unwrap();
        }

        let mut places = Places::default();
        places.add(Arc::new(disk.clone()), "/backup");
        let session = Session::lock_with(Arc::new(disk), Path::new("/log"), places).unwrap();
        let plan = plan(&session.survey(Basis::Manifest).unwrap(), None).unwrap();
        assert!(!plan.loss.is_nothing(), "{copied}, {is_closed}, {is_emptied}: {plan:?}");
        assert_eq!(plan.loss.open_from, (!is_closed).then_some(copied));
    }
}
