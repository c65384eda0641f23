//! Reads that follow each other, forwards and backwards. The store fetches ahead for both.

use std::io::ErrorKind;
use std::ops::Range;

use fastrand::Rng;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use stonelog::ReadMode;
use stonelog::disk::sim::SimDisk;

use crate::disk::Controlled;
use crate::search;
use crate::support::*;

/// At its start, openraft reads the unapplied entries backwards, this many at a time.
const STEP: u64 = 64;

fn disk_with(all: &[Entry]) -> SimDisk {
    let disk = SimDisk::new(1);
    let mut store = Store::open_with(DIRECTORY, disk.options().segment_bytes(1 << 20)).unwrap();
    all.chunks(500).for_each(|batch| append(&mut store, batch.to_vec()).unwrap());
    disk
}

/// Opens the store, and reads a step of entries at each of `firsts`. Returns the reads of its files.
fn disk_reads(disk: &SimDisk, all: &[Entry], firsts: impl Iterator<Item = u64>) -> usize {
    let controlled = Controlled::new(disk);
    let mut store = Store::open_with(DIRECTORY, controlled.options().read_mode(ReadMode::Buffered)).unwrap();
    let before = controlled.controls().reads;
    for first in firsts {
        let read = wait(store.try_get_log_entries(first..first + STEP)).unwrap();
        assert!(read == all[first as usize..][..STEP as usize], "entries from {first}");
    }
    controlled.controls().reads - before
}

#[test]
fn a_backward_scan_costs_at_most_twice_a_forward_one() {
    let all: Vec<Entry> = (0..200 * STEP).map(|index| entry(1, index, 1000)).collect();
    let disk = disk_with(&all);
    let firsts = (0..200).map(|step| step * STEP);
    let forwards = disk_reads(&disk, &all, firsts.clone());
    let backwards = disk_reads(&disk, &all, firsts.rev());
    assert!(forwards > 0 && backwards <= 2 * forwards, "{forwards} reads forwards, {backwards} backwards");
}

#[test]
fn a_backward_scan_does_not_fetch_all_the_large_entries_before_it() {
    let bytes = |index| if index < 2 * STEP { 400 << 10 } else { 10 };
    let all: Vec<Entry> = (0..4 * STEP).map(|index| entry(1, index, bytes(index))).collect();
    let disk = disk_with(&all);
    let large = disk_reads(&disk, &all, [0, STEP].into_iter());
    let small = disk_reads(&disk, &all, [3 * STEP, 2 * STEP].into_iter());
    assert!(small < large / 3, "{small} reads for the small entries, {large} for the large ones");
}

#[test]
fn damage_fails_only_the_backward_read_that_asks_for_it() {
    let all = entries(1, 0..4 * STEP);
    let disk = disk_with(&all);
    let mut store = open(&disk).unwrap();
    let name = disk.file_names(DIRECTORY).into_iter().find(|name| name.ends_with(".store")).unwrap();
    let path = format!("{DIRECTORY}/{name}");
    let place = disk.read_file(&path).unwrap().windows(4).position(|bytes| bytes == b"1/10").unwrap();
    disk.flip_bit(&path, place as u64, 0).unwrap();
    for first in [3 * STEP, 2 * STEP, STEP] {
        let read = wait(store.try_get_log_entries(first..first + STEP)).unwrap();
        assert_eq!(read, all[first as usize..][..STEP as usize]);
    }
    assert_says(&wait(store.try_get_log_entries(..STEP)).unwrap_err(), ErrorKind::InvalidData, &["damaged"]);
}

/// Mostly the entries directly before or after the last read.
fn next_range(last: Range<u64>, end: u64, random: &mut Rng) -> Range<u64> {
    let count = random.u64(..12);
    match random.u8(..12) {
        0..8 if last.start > 0 => last.start.saturating_sub(count)..last.start,
        8..11 if last.end < end => last.end..last.end + count,
        _ => {
            let start = random.u64(..=end);
            start..start + count
        }
    }
}

#[test]
fn reads_in_any_order_return_the_current_entries() {
    search::seeds([0], |seed| {
        let mut random = Rng::with_seed(seed);
        let disk = SimDisk::new(seed);
        let mode = if random.bool() { ReadMode::Mapped } else { ReadMode::Buffered };
        let options = disk.options().segment_bytes(256 << 10).read_mode(mode);
        let mut store = Store::open_with(DIRECTORY, options).unwrap();
        let mut reader = wait(store.get_log_reader());
        let mut model: Vec<Entry> = Vec::new();
        let mut end = 0;
        let mut range = 0..0;
        for term in 1..search::depth(seed, 12, 40) {
            let largest = [100, 3000, 30_000][random.usize(..3)];
            let indexes = end..end + random.u64(2..100);
            let added: Vec<Entry> =
                indexes.map(|index| entry(term, index, random.usize(..largest))).collect();
            append(&mut store, added.clone()).unwrap();
            model.extend(added);
            let place = random.usize(..model.len() - 1);
            match random.u8(..4) {
                0 => wait(store.purge(model.drain(..=place / 4).next_back().unwrap().log_id)).unwrap(),
                1 => {
                    model.truncate(place + 1);
                    wait(store.truncate_after(Some(model[place].log_id))).unwrap();
                }
                _ => {}
            }
            end = model.last().unwrap().log_id.index + 1;
            for _ in 0..random.u32(..60) {
                range = next_range(range, end, &mut random);
                let read = wait(reader.try_get_log_entries(range.clone())).unwrap();
                let wanted = model.iter().filter(|entry| range.contains(&entry.log_id.index));
                assert!(read.iter().eq(wanted), "{range:?} in term {term}");
            }
        }
    });
}
