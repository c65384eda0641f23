//! The cost of a repair grows with the size of its files, and not with that size for each damaged place.

use std::sync::Arc;

use stonelog::disk::sim::{Operation, SimDisk};
use stonelog::internals::repair::{Basis, Places, Plan, plan, survey_with};
use stonelog::internals::{SimInternals, names};
use testkit::common::{DIRECTORY, manual, path, take_apart};

use crate::mended::repair;

const RECORDS: u64 = 4000;
const PLACES: u64 = 200;

/// Makes a log, and overwrites this byte of some frames. Returns the disk and the intact store.
fn riddled(byte: u64, value: u8) -> (SimDisk, Vec<u8>) {
    let disk = SimDisk::new(1);
    let log = manual(&disk).segment_bytes(8 << 20).open(DIRECTORY).unwrap();
    for offset in 0..RECORDS {
        log.append(vec![b'a'; 900 + offset as usize % 200]).unwrap();
    }
    log.close().unwrap();
    let store = take_apart(&disk).stores.remove(0);
    let intact = disk.read_file(path(&store.name)).unwrap();
    for frame in store.frames.iter().skip(5).step_by((RECORDS / PLACES) as usize).take(PLACES as usize) {
        disk.overwrite(path(&store.name), frame.position + byte, vec![value]).unwrap();
    }
    (disk, intact)
}

/// Returns the plan, and the bytes that its survey has read from the files whose paths contain `name`.
fn planned(disk: &SimDisk, places: &Places, name: &str) -> (Plan, u64) {
    disk.record_trace(true);
    let survey = survey_with(disk, DIRECTORY.as_ref(), Basis::Manifest, places).unwrap();
    let reads =
        disk.trace().into_iter().filter(|it| it.operation == Operation::Read && it.path.contains(name));
    (plan(&survey, None).unwrap(), reads.map(|read| read.length).sum())
}

#[track_caller]
fn assert_passes(bytes: u64, file: &[u8], most: u64) {
    let length = file.len() as u64;
    assert!((length..most * length).contains(&bytes), "{bytes} bytes were read for a file of {length}");
}

#[test]
fn a_copy_is_read_twice_apart_from_the_records_that_it_supplies() {
    let (disk, intact) = riddled(100, 0);
    disk.write_file("/copy", &intact).unwrap();
    let mut places = Places::default();
    places.add(Arc::new(disk.clone()), "/copy");
    let (plan, bytes) = planned(&disk, &places, "copy");
    assert!(plan.loss.is_nothing());
    assert_eq!(plan.recovered.len() as u64, PLACES);
    assert_passes(bytes, &intact, 3);
}

#[test]
fn the_damaged_store_that_a_repair_has_kept_is_compared_in_one_pass() {
    let (disk, intact) = riddled(100, 0);
    disk.write_file(path("copy"), &intact).unwrap();
    assert!(repair(&disk, Basis::Manifest, None).unwrap().loss.is_nothing());
    let (plan, bytes) = planned(&disk, &Places::default(), &format!("log/{}", names::store(1)));
    assert!(plan.is_nothing());
    assert_passes(bytes, &intact, 4);
}

#[test]
fn a_guess_does_not_follow_a_wrong_length_through_the_intact_records() {
    // Each damaged length is 1.4 MB, in a store of 4 MB.
    let (disk, intact) = riddled(6, 0x15);
    let (plan, bytes) = planned(&disk, &Places::default(), ".store");
    assert_eq!(plan.loss.offsets.count(), PLACES);
    assert_passes(bytes, &intact, 12);
}
