//! Directories that a node must not start from. Each stays unchanged.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use openraft::storage::RaftLogStorage;
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::{AutoRepair, Log, Options, Queue};
use tempfile::{TempDir, tempdir};

use crate::support::*;

const ADVICE: &str = "remove this node from the membership, and add an empty node with a new id";

#[track_caller]
fn assert_refused(directory: &Path, kind: ErrorKind, phrases: &[&str]) {
    let before = files(directory);
    let error = Store::open(directory).unwrap_err();
    assert_says(&error, kind, phrases);
    assert_says(&error, kind, &[directory.to_str().unwrap()]);
    assert!(files(directory) == before, "the files have changed");
}

/// A closed store with a vote, and with entries in several segments.
fn used_store() -> TempDir {
    let directory = tempdir().unwrap();
    let mut store = Store::open_with(directory.path(), Options::new().segment_bytes(4 << 10)).unwrap();
    wait(store.save_vote(&Vote::new(1, 1))).unwrap();
    (0..10).for_each(|batch| append(&mut store, entries(1, batch * 10..batch * 10 + 10)).unwrap());
    directory
}

fn second_segment(directory: &Path) -> PathBuf {
    let is_store = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "store");
    files(directory).into_keys().filter(is_store).nth(1).unwrap()
}

fn repair(directory: &Path) {
    let log = Options::new().auto_repair(AutoRepair::AcceptLoss).open(directory).unwrap();
    assert!(log.repaired().unwrap().is_some());
}

#[test]
fn another_log_is_no_store() {
    let fills: [fn(&Path); 4] = [
        |path| assert_eq!(Log::open(path).unwrap().append("paid 42").unwrap(), 0),
        |path| Log::open(path).unwrap().put_meta("raft.vote", "7").unwrap(),
        |path| Log::open(path).unwrap().reset_to(7).unwrap(),
        |path| drop(Queue::open(path).unwrap()),
    ];
    for fill in fills {
        let directory = tempdir().unwrap();
        fill(directory.path());
        assert_refused(directory.path(), ErrorKind::InvalidData, &["is no store", "openraft.store", ADVICE]);
    }
}

#[test]
fn the_files_of_another_program_are_no_store() {
    let directory = tempdir().unwrap();
    for name in ["CURRENT", "LOCK", "MANIFEST-000005", "OPTIONS-000007"] {
        fs::write(directory.path().join(name), "").unwrap();
    }
    assert_refused(directory.path(), ErrorKind::InvalidData, &["is no store", "`CURRENT`"]);
    fs::write(directory.path().join("MANIFEST"), "of another program").unwrap();
    assert_refused(directory.path(), ErrorKind::InvalidData, &["MANIFEST"]);
}

#[test]
fn a_new_filesystem_is_empty_enough_and_a_store_ignores_other_files() {
    let directory = tempdir().unwrap();
    fs::create_dir(directory.path().join("lost+found")).unwrap();
    fs::write(directory.path().join(".gitkeep"), "").unwrap();
    Store::open(directory.path()).unwrap();
    fs::write(directory.path().join("snapshot.json"), "").unwrap();
    Store::open(directory.path()).unwrap();
}

#[test]
fn a_marker_of_a_newer_version_or_of_none_is_refused() {
    let directory = used_store();
    Log::open(directory.path()).unwrap().put_meta("openraft.store", [3]).unwrap();
    assert_refused(directory.path(), ErrorKind::Unsupported, &["version 3", "Upgrade"]);
    for marker in [&[][..], &[0], &[1, 0], &[2], &[0; 9], &[1; 10], b"\x02\0\0\0\0\0\0\0\0\xff"] {
        Log::open(directory.path()).unwrap().put_meta("openraft.store", marker).unwrap();
        assert_refused(directory.path(), ErrorKind::InvalidData, &["malformed"]);
    }
}

#[test]
fn a_store_whose_first_entries_are_gone_is_refused() {
    let directory = used_store();
    Log::open(directory.path()).unwrap().truncate_front(3).unwrap();
    assert_refused(directory.path(), ErrorKind::InvalidData, &["should begin at entry 0", ADVICE]);
}

#[test]
fn a_missing_segment_is_refused_before_and_after_a_repair() {
    let directory = used_store();
    fs::remove_file(second_segment(directory.path())).unwrap();
    assert_refused(directory.path(), ErrorKind::InvalidData, &["is damaged", ADVICE]);
    repair(directory.path());
    assert_refused(directory.path(), ErrorKind::InvalidData, &["was repaired", ADVICE]);
    fs::remove_dir_all(directory.path().join("repair")).unwrap();
    assert_refused(directory.path(), ErrorKind::InvalidData, &["has given up the entries", ADVICE]);
}

#[test]
fn a_lost_manifest_is_refused_before_and_after_a_repair() {
    let directory = used_store();
    fs::remove_file(directory.path().join("MANIFEST")).unwrap();
    assert_refused(directory.path(), ErrorKind::InvalidData, &["is damaged", ADVICE]);
    repair(directory.path());
    assert_refused(directory.path(), ErrorKind::InvalidData, &["was repaired", ADVICE]);
    fs::remove_dir_all(directory.path().join("repair")).unwrap();
    assert_refused(directory.path(), ErrorKind::InvalidData, &["without the named value", ADVICE]);
}

/// Without a later edit, the log would take the damage for a torn write, and open with term 2.
#[test]
fn a_flipped_bit_in_the_last_vote_is_damage_even_after_a_crash() {
    let disk = SimDisk::new(1);
    let mut store = Store::open_with(DIRECTORY, disk.options()).unwrap();
    for term in 1..=3 {
        wait(store.save_vote(&Vote::new(term, 1))).unwrap();
        append(&mut store, entries(term, term..term + 1)).unwrap();
    }
    let manifest = format!("{DIRECTORY}/MANIFEST");
    let bytes = disk.read_file(&manifest).unwrap();
    let find = |text: &[u8]| bytes.windows(text.len()).rposition(|window| window == text).unwrap();
    // This includes the end of the frame's header.
    let last_vote = find(b"openraft.vote") - 12..=find(b"committed") + "committed".len();
    for (place, loss) in last_vote.zip([Loss::KeepAll, Loss::LoseAll].into_iter().cycle()) {
        let crashed = disk.fork();
        crashed.power_loss(loss);
        crashed.flip_bit(&manifest, place as u64, (place % 8) as u8).unwrap();
        assert_says(
            &open(&crashed).unwrap_err(),
            ErrorKind::InvalidData,
            &["is damaged", "MANIFEST", ADVICE],
        );
    }
}

/// The rebuilt MANIFEST has the marker and all entries, so only the folder `repair` shows the loss.
#[test]
fn a_repair_that_brings_back_an_older_vote_is_refused() {
    let directory = used_store();
    let mut store = Store::open(directory.path()).unwrap();
    wait(store.save_vote(&Vote::new(2, 0x7676_7676_7676_7676))).unwrap();
    drop(store);
    let manifest = directory.path().join("MANIFEST");
    let mut bytes = fs::read(&manifest).unwrap();
    let vote = bytes.windows(8).position(|bytes| bytes == b"vvvvvvvv").unwrap();
    bytes[vote..vote + 8].fill(0);
    fs::write(manifest, bytes).unwrap();
    assert_refused(directory.path(), ErrorKind::InvalidData, &["is damaged", ADVICE]);
    repair(directory.path());
    assert_refused(directory.path(), ErrorKind::InvalidData, &["may have forgotten its vote", ADVICE]);
}
