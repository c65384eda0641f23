//! The directories in `tests/golden`, which every later version must read. Never change them.
//!
//! Each version of openraft has written the same history, once with a close, and once with a power cut.
//! The names with `v2` have version 2 of the store, and the others version 1.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use openraft::entry::RaftEntry;
use openraft::storage::RaftLogStorage;
use openraft::{BasicNode, Membership};
use stonelog::Log;
use stonelog::disk::sim::{CrashTest, Loss, SimDisk};
use tempfile::TempDir;

use crate::support::*;

/// The names, and the index of the committed id. A power cut takes back the last one.
pub const GOLDEN: [(&str, u64); 8] = [
    ("0.10-closed", 5),
    ("0.10-cut", 3),
    ("0.9-closed", 5),
    ("0.9-cut", 3),
    ("v2-0.10-closed", 5),
    ("v2-0.10-cut", 3),
    ("v2-0.9-closed", 5),
    ("v2-0.9-cut", 3),
];

fn path_of(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name)
}

pub fn copy_of(name: &str) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    for (path, bytes) in files(&path_of(name)) {
        std::fs::write(copy.path().join(path.file_name().unwrap()), bytes).unwrap();
    }
    copy
}

pub fn expected() -> Contents {
    let nodes: BTreeMap<u64, BasicNode> = (1..=3).map(|id| (id, BasicNode::new(format!("n{id}")))).collect();
    let joint = Membership::new(vec![BTreeSet::from([1]), BTreeSet::from([1, 2])], nodes).unwrap();
    let entries = vec![
        entry(1, 2, 3),
        Entry::new_membership(id(1, 3), joint),
        Entry::new_blank(id(2, 4)),
        entry(2, 5, 3),
    ];
    Contents { vote: Some(Vote::new_committed(2, 1)), purged: Some(id(1, 1)), entries }
}

fn write_history(disk: &SimDisk) -> Store {
    let kept = expected().entries;
    let mut store = open(disk).unwrap();
    wait(store.save_vote(&Vote::new(1, 1))).unwrap();
    append(&mut store, [&entries(1, 0..2), &kept[..2], &entries(1, 4..7)].concat()).unwrap();
    wait(store.save_committed(Some(id(1, 3)))).unwrap();
    wait(store.save_vote(&Vote::new_committed(2, 1))).unwrap();
    wait(store.truncate_after(Some(id(1, 3)))).unwrap();
    wait(store.purge(id(1, 1))).unwrap();
    append(&mut store, kept[2..].to_vec()).unwrap();
    wait(store.save_committed(Some(id(2, 5)))).unwrap();
    store
}

/// Saves the store that is open on `disk`, and then the one that `close` leaves.
pub fn save(version: &str, disk: &SimDisk, close: impl FnOnce()) {
    let cut = disk.fork();
    cut.power_loss(Loss::LoseAll);
    close();
    for (end, disk) in [("cut", &cut), ("closed", disk)] {
        let target = path_of(&format!("v2-{version}-{end}"));
        std::fs::create_dir(&target).expect("golden directories never change");
        for name in disk.file_names(DIRECTORY) {
            std::fs::write(target.join(&name), disk.read_file(format!("{DIRECTORY}/{name}")).unwrap())
                .unwrap();
        }
    }
}

#[test]
#[ignore = "writes new golden directories"]
fn write_golden_directories() {
    let disk = SimDisk::new(10);
    let store = write_history(&disk);
    save("0.10", &disk, || drop(store));
}

#[test]
fn openraft_0_10_goes_on_from_each_golden_directory() {
    for (name, committed) in GOLDEN {
        let copy = copy_of(name);
        let mut store = Store::open(copy.path()).unwrap();
        assert_eq!(Contents::of(&mut store).unwrap(), expected(), "{name}");
        assert_eq!(wait(store.read_committed()).unwrap().unwrap().index, committed, "{name}");
        append(&mut store, entries(2, 6..7)).unwrap();
    }
}

/// Release 0.1.8 would take a new value for a broken one. It refuses each version above 1.
#[test]
fn no_crash_of_an_upgrade_loses_data_or_leaves_a_new_value_under_version_1() {
    let released = Log::open_read_only(path_of("0.10-closed")).unwrap();
    let copy = |disk: &SimDisk| {
        let log = options(disk).open(DIRECTORY)?;
        log.reset_to(2)?;
        log.append_batch(released.records(..).map(Result::unwrap))?;
        for key in released.meta_keys("")? {
            log.put_meta(&key, released.meta(&key)?.unwrap())?;
        }
        log.close()
    };
    CrashTest::new().max_runs(300).run(
        |disk, copied| {
            copy(disk)?;
            copied.push(());
            Ok(append(&mut open(disk)?, entries(2, 6..7))?)
        },
        |disk, copied| {
            if copied.is_empty() {
                return Ok(());
            }
            let log = options(disk).open_read_only(DIRECTORY)?;
            assert!(log.offsets().end == 6 || log.meta("openraft.store")?.unwrap()[0] == 2);
            drop(log);
            let mut found = Contents::of(&mut open(disk)?)?;
            found.entries.retain(|found| *found != entry(2, 6, 100));
            assert_eq!(found, expected());
            Ok(())
        },
    );
}

/// The records, and then the named values.
fn bytes_of(log: &Log) -> Vec<Vec<u8>> {
    let records = log.records(..).map(|record| record.unwrap().to_vec());
    let keys = log.meta_keys("").unwrap();
    assert_eq!(keys, ["openraft.committed", "openraft.purged", "openraft.store", "openraft.vote"]);
    records.chain(keys.iter().map(|key| log.meta(key).unwrap().unwrap())).collect()
}

#[test]
fn the_store_still_writes_the_golden_bytes() {
    let disk = SimDisk::new(1);
    drop(write_history(&disk));
    let written = bytes_of(&options(&disk).open_read_only(DIRECTORY).unwrap());
    for name in ["v2-0.10-closed", "v2-0.9-closed"] {
        assert_eq!(bytes_of(&Log::open_read_only(path_of(name)).unwrap()), written, "{name}");
    }
    // These are the examples of `docs/FORMAT.md`.
    let blank =
        b"\xc1\x82\xa6log_id\x82\xa9leader_id\x82\xa4term\x02\xa7node_id\x01\xa5index\x04\xa7payload\xa5Blank";
    assert_eq!(written[2], blank);
    assert_eq!(written[6], b"\x02\x02\0\0\0\0\0\0\0messagepack");
    assert_eq!(written[7], b"\xc1\x82\xa9leader_id\x82\xa4term\x02\xa7node_id\x01\xa9committed\xc3");
}
