//! A salvage reads its source twice, and a failing disk can give other bytes the second time. The new
//! log must then have only genuine records, and the result must name all the others.

use std::path::Path;

use stonelog::Error;
use stonelog::disk::sim::SimDisk;
use stonelog::internals::salvage::{Salvage, Wishes};
use testkit::common::{DIRECTORY, append, content, open, options, path, stores, take_apart};

const RECORDS: u64 = 70;

fn source() -> SimDisk {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, RECORDS);
    log.close().unwrap();
    disk
}

/// Salvages a log whose first store gets `damage` after the survey. Returns the number of lost records.
fn salvage_with(damage: impl Fn(&SimDisk, &str)) -> u64 {
    let disk = source();
    let salvage = Salvage::survey(&disk, Path::new(DIRECTORY), Wishes::default()).unwrap();
    damage(&disk, &path(&stores(&disk)[0]));
    let written = salvage.write_log(&disk, &options(&disk), Path::new("/new"), &|| {}).unwrap();
    let log = options(&disk).open("/new").unwrap();
    assert_eq!(log.offsets(), 0..RECORDS);
    for offset in log.offsets() {
        match log.read(offset) {
            Ok(record) => assert_eq!(record[..], content(offset)),
            Err(Error::Lost { .. }) => assert!(written.missing.contains(offset), "{offset}"),
            Err(error) => panic!("{offset}: {error}"),
        }
    }
    assert_eq!(written.failed.is_empty(), written.missing.is_empty(), "{:?}", written.failed);
    written.missing.iter().map(|range| range.end - range.start).sum()
}

#[test]
fn a_bit_that_flips_in_a_record_after_the_survey_costs_only_that_record() {
    let flip = |disk: &SimDisk, store: &str| {
        let position = disk.read_file(store).unwrap().windows(3).position(|bytes| bytes == b"<5>").unwrap();
        disk.flip_bit(store, position as u64, 0).unwrap();
    };
    assert_eq!(salvage_with(flip), 1);
}

#[test]
fn a_sector_that_fails_after_the_survey_is_reported() {
    let in_first_store = take_apart(&source()).stores[0].seal.unwrap();
    let unreadable = salvage_with(|disk, store| disk.set_unreadable(store, 2048..2560).unwrap());
    let zeroed = salvage_with(|disk, store| disk.zero(store, 2048..2560).unwrap());
    assert!((1..in_first_store).contains(&unreadable), "{unreadable}");
    assert!((1..in_first_store).contains(&zeroed), "{zeroed}");
    assert_eq!(salvage_with(|disk, store| disk.remove_file(store).unwrap()), in_first_store);
}
