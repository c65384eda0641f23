//! What single calls do, where openraft's suite does not look.

use std::io::ErrorKind;
use std::time::Duration;

use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use stonelog::disk::Background;
use stonelog::disk::sim::{Fault, Loss, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::{AutoRepair, DamagePolicy, Durability, Options, Retention};

use crate::support::*;

fn reopened(disk: &SimDisk, store: Store) -> Store {
    disk.power_loss(Loss::LoseAll);
    drop(store);
    open(disk).unwrap()
}

#[test]
fn the_first_entry_has_any_index_and_a_purge_can_pass_the_end() {
    let disk = SimDisk::new(1);
    let mut store = open(&disk).unwrap();
    append(&mut store, entries(1, 70..73)).unwrap();
    wait(store.truncate_after(None)).unwrap();
    append(&mut store, entries(2, 5..8)).unwrap();
    let mut store = reopened(&disk, store);
    assert_eq!(Contents::of(&mut store).unwrap().entries, entries(2, 5..8));

    wait(store.purge(id(3, 1000))).unwrap();
    wait(store.purge(id(2, 6))).unwrap();
    let mut store = reopened(&disk, store);
    let purged = Contents { purged: Some(id(3, 1000)), ..Contents::default() };
    assert_eq!(Contents::of(&mut store).unwrap(), purged);
    append(&mut store, entries(3, 1001..1002)).unwrap();
}

#[test]
fn a_call_that_would_leave_a_gap_changes_nothing() {
    let disk = SimDisk::new(1);
    let mut store = open(&disk).unwrap();
    append(&mut store, entries(1, 5..8)).unwrap();
    let before = disk.digest();
    for batch in [entries(1, 9..10), entries(2, 7..9), vec![entry(1, 8, 0), entry(1, 10, 0)]] {
        let (sender, synced) = Types::oneshot();
        let error = wait(store.append(batch, IOFlushed::signal(sender))).unwrap_err();
        assert_says(&error, ErrorKind::InvalidInput, &[DIRECTORY, "in the place of entry"]);
        assert_eq!(wait(synced).unwrap().unwrap_err().to_string(), error.to_string());
    }
    assert_says(&wait(store.purge(id(1, 3))).unwrap_err(), ErrorKind::InvalidInput, &["begins at entry 5"]);
    assert_eq!(disk.digest(), before);

    wait(store.purge(id(1, 7))).unwrap();
    assert_says(&append(&mut store, entries(1, 9..10)).unwrap_err(), ErrorKind::InvalidInput, &["entry 8"]);
    append(&mut store, entries(1, 8..10)).unwrap();
}

#[test]
fn an_append_leaves_out_the_entries_that_are_already_purged() {
    let mut store = open(&SimDisk::new(1).with_background(Background::Threads)).unwrap();
    append(&mut store, Vec::new()).unwrap();
    wait(store.purge(id(1, 7))).unwrap();
    append(&mut store, entries(1, 3..5)).unwrap();
    append(&mut store, entries(1, 6..10)).unwrap();
    append(&mut store, Vec::new()).unwrap();
    assert_eq!(Contents::of(&mut store).unwrap().entries, entries(1, 8..10));
}

#[test]
fn each_range_reads_the_same_from_memory_and_from_the_disk() {
    let disk = SimDisk::new(1);
    let mut store = open(&disk).unwrap();
    // Only the last few fit into memory.
    let all: Vec<Entry> = (3..15).map(|index| entry(1, index, 15_000)).collect();
    all.chunks(3).for_each(|batch| append(&mut store, batch.to_vec()).unwrap());
    for start in 0..18 {
        for end in 0..18 {
            let wanted = all.iter().filter(|entry| (start..end).contains(&entry.log_id.index));
            let read = wait(store.try_get_log_entries(start..end)).unwrap();
            assert!(read.iter().eq(wanted), "{start}..{end}");
        }
    }
    assert_eq!(wait(store.try_get_log_entries(..=u64::MAX)).unwrap(), all);
}

#[test]
fn replication_gets_about_a_mebibyte_and_at_least_one_entry() {
    let disk = SimDisk::new(1);
    let mut store = open(&disk).unwrap();
    let sizes = [2 << 20, 400 << 10, 400 << 10, 400 << 10, 10];
    let all: Vec<Entry> = (0..).zip(sizes).map(|(index, bytes)| entry(1, index, bytes)).collect();
    append(&mut store, all.clone()).unwrap();
    assert!(wait(store.limited_get_log_entries(0, 5)).unwrap() == all[..1]);
    assert!(wait(store.limited_get_log_entries(1, 5)).unwrap() == all[1..4]);
    assert!(wait(store.limited_get_log_entries(4, 5)).unwrap() == all[4..]);
}

#[test]
fn a_reader_that_goes_on_sees_the_entries_that_replaced_others() {
    let disk = SimDisk::new(1);
    let mut store = open(&disk).unwrap();
    let large = |term, indexes: std::ops::Range<u64>| indexes.map(|at| entry(term, at, 70_000)).collect();
    append(&mut store, large(1, 0..6)).unwrap();
    let mut reader = wait(store.get_log_reader());
    assert!(wait(reader.try_get_log_entries(0..3)).unwrap() == large(1, 0..3));
    wait(store.truncate_after(Some(id(1, 1)))).unwrap();
    append(&mut store, large(2, 2..6)).unwrap();
    assert!(wait(reader.try_get_log_entries(3..5)).unwrap() == large(2, 3..5));
}

#[test]
fn the_committed_id_costs_no_write_and_may_lag_after_a_crash() {
    let disk = SimDisk::new(1);
    let mut store = open(&disk).unwrap();
    append(&mut store, entries(1, 0..9)).unwrap();
    wait(store.save_committed(Some(id(1, 3)))).unwrap();
    wait(store.purge(id(1, 0))).unwrap();
    let before = disk.mutations();
    wait(store.save_committed(Some(id(1, 5)))).unwrap();
    assert_eq!(disk.mutations(), before);
    assert_eq!(wait(store.read_committed()).unwrap(), Some(id(1, 5)));

    let mut store = reopened(&disk, store);
    assert_eq!(wait(store.read_committed()).unwrap(), Some(id(1, 3)));
    wait(store.save_committed(Some(id(1, 8)))).unwrap();
    wait(store.close()).unwrap();
    let mut store = open(&disk).unwrap();
    assert_eq!(wait(store.read_committed()).unwrap(), Some(id(1, 8)));

    // A node can crash between the commit of a snapshot and its installation.
    wait(store.save_committed(Some(id(1, 9)))).unwrap();
    drop(store);
    assert_eq!(wait(open(&disk).unwrap().read_committed()).unwrap(), None);
}

#[test]
fn no_option_weakens_the_store() {
    let disk = SimDisk::new(1);
    let weak = options(&disk)
        .durability(Durability::Interval(Duration::from_secs(3600)))
        .write_through(true)
        .retention(Retention::new().max_records(2))
        .auto_repair(AutoRepair::AcceptLoss)
        .on_damage(DamagePolicy::Serve)
        .verify_reads(false)
        .first_offset(7);
    let open_weakly = || Store::open_with(DIRECTORY, weak.clone());
    let mut store = open_weakly().unwrap();
    (0..20).for_each(|batch| append(&mut store, entries(1, batch * 5..batch * 5 + 5)).unwrap());
    disk.power_loss(Loss::LoseAll);
    drop(store);
    assert_eq!(Contents::of(&mut open_weakly().unwrap()).unwrap().entries, entries(1, 0..100));

    let first = disk.file_names(DIRECTORY).into_iter().find(|name| name.ends_with(".store")).unwrap();
    let first = format!("{DIRECTORY}/{first}");
    let value = disk.read_file(&first).unwrap().windows(4).position(|bytes| bytes == b"vvvv").unwrap();
    disk.flip_bit(&first, value as u64, 0).unwrap();
    let read = Contents::of(&mut open_weakly().unwrap());
    assert_says(&read.unwrap_err(), ErrorKind::InvalidData, &["is damaged", "a new id"]);

    disk.remove_file(&first).unwrap();
    assert_says(&open_weakly().unwrap_err(), ErrorKind::InvalidData, &["is damaged"]);
}

#[test]
fn a_full_disk_refuses_an_append_until_a_purge_makes_room() {
    let disk = SimDisk::new(1);
    let mut store = open(&disk).unwrap();
    append(&mut store, entries(1, 0..1)).unwrap();
    disk.set_capacity(Some(disk.used_bytes() + (200 << 10)));
    let mut end = 1;
    let error = loop {
        match append(&mut store, entries(1, end..end + 10)) {
            Ok(()) => end += 10,
            Err(error) => break error,
        }
    };
    assert_says(&error, ErrorKind::StorageFull, &[DIRECTORY, "Free some space", "start the node again"]);
    assert_eq!(Contents::of(&mut store).unwrap().entries, entries(1, 0..end));

    let mut store = reopened(&disk, store);
    assert_eq!(Contents::of(&mut store).unwrap().entries, entries(1, 0..end));
    wait(store.save_vote(&Vote::new(2, 2))).unwrap();
    wait(store.purge(id(1, end - 5))).unwrap();
    append(&mut store, entries(2, end..end + 10)).unwrap();
}

/// The log takes back a failed write, and goes on. openraft must not, because it has read the entries.
#[test]
fn no_change_succeeds_after_an_append_has_failed() {
    for fault in [Fault::write_error(1), Fault::sync_error(1)] {
        let disk = SimDisk::new(1);
        let mut store = open(&disk).unwrap();
        append(&mut store, entries(1, 0..3)).unwrap();
        disk.inject(fault);
        let synced = wait(begin_append(&mut store, entries(1, 3..5))).unwrap();
        wait(synced).unwrap().unwrap_err();
        wait(store.save_vote(&Vote::new(2, 2))).unwrap_err();
        append(&mut store, entries(1, 5..6)).unwrap_err();
        wait(store.truncate_after(Some(id(1, 3)))).unwrap_err();
        wait(store.purge(id(1, 9))).unwrap_err();
        let mut store = reopened(&disk, store);
        assert_eq!(Contents::of(&mut store).unwrap().entries, entries(1, 0..3));
    }
}

#[test]
fn a_store_is_locked_until_it_is_closed() {
    let directory = tempfile::tempdir().unwrap();
    let existing = || Store::open_with(directory.path(), Options::new().create_if_missing(false));
    assert_eq!(existing().unwrap_err().kind(), ErrorKind::NotFound);
    let mut store = Store::open(directory.path()).unwrap();
    assert_eq!(existing().unwrap_err().kind(), ErrorKind::ResourceBusy);
    wait(store.clone().close()).unwrap();
    existing().unwrap();
    append(&mut store, entries(1, 0..1)).unwrap_err();
}
