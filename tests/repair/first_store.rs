//! The first store of a log is missing, and the MANIFEST has lost some entries, which may be the
//! only ones that mention this store.
//!
//! The log then looks as if `truncate_front` had removed the store. A repair must not silently
//! assume that.

use std::path::Path;

use stonelog::disk::sim::SimDisk;
use stonelog::internals::manifest::{self, Reading};
use stonelog::internals::names;
use stonelog::internals::repair::{Basis, Plan};
use testkit::common::{DIRECTORY, append, content, open, path, take_apart};

use crate::mended::{check, repair};

const END: u64 = 90;
/// The header of the MANIFEST stays intact, because no entry can be read without it.
const HEADER_BYTES: u64 = 512;
/// A single byte damages one entry. The longer run damages several neighbouring entries.
const LENGTHS: [usize; 2] = [1, 300];

fn closed_log() -> SimDisk {
    let disk = SimDisk::new(3);
    let log = open(&disk);
    append(&log, END);
    log.close().unwrap();
    disk
}

/// Returns copies of the log in which `length` bytes of the MANIFEST are inverted, at various places.
fn with_damaged_manifest(disk: &SimDisk, length: usize) -> impl Iterator<Item = (SimDisk, String)> {
    let reading = manifest::read(disk, Path::new(DIRECTORY)).unwrap();
    let Reading::Whole { length: used, .. } = reading else { panic!("{reading:?}") };
    let bytes = disk.read_file(path("MANIFEST")).unwrap();
    (HEADER_BYTES..used).step_by(16).map(move |start| {
        let inverted: Vec<u8> = bytes[start as usize..][..length].iter().map(|byte| !byte).collect();
        let damaged = disk.fork();
        damaged.overwrite(path("MANIFEST"), start, inverted).unwrap();
        (damaged, format!("{length} bytes at {start}"))
    })
}

fn assumes_truncation(plan: &Plan) -> bool {
    plan.unknown.iter().any(|line| line.contains("assumes that all earlier records were removed"))
}

#[test]
fn its_records_are_listed_as_lost_or_the_plan_says_what_it_assumes() {
    let disk = closed_log();
    let second_base = take_apart(&disk).stores[1].frames[0].offset.unwrap();
    disk.remove_file(path(&names::store(1))).unwrap();
    let mut assumptions = 0;
    for length in LENGTHS {
        for (disk, story) in with_damaged_manifest(&disk, length) {
            let plan = repair(&disk, Basis::Manifest, Some(END)).unwrap();
            let records = check(&disk, &plan, &story);
            assert!(records.keys().copied().eq(second_base..END), "{story}: {plan:?}");
            assert_eq!(plan.to_accept().first(), Some(&(0..second_base)), "{story}: {plan:?}");
            // Two entries mention the store, so one of them survives the damage of a single byte.
            if length > 1 && assumes_truncation(&plan) {
                assert_eq!(plan.offsets.start, second_base, "{story}");
                assumptions += 1;
            } else {
                assert!(plan.loss.offsets.iter().eq([0..second_base]), "{story}: {plan:?}");
            }
        }
    }
    assert!(assumptions > 0, "no damage has hit both entries");
}

#[test]
fn its_records_come_back_if_the_search_finds_them() {
    let disk = closed_log();
    let store = path(&names::store(1));
    // Without its first two sectors, the file is not recognised as a store with a wrong name.
    let bytes = disk.read_file(&store).unwrap();
    disk.copy_file(&store, path("frames")).unwrap();
    disk.zero(path("frames"), 0..1024).unwrap();
    disk.copy_file(&store, path("sectors")).unwrap();
    disk.zero(path("sectors"), 0..bytes.len() as u64).unwrap();
    disk.overwrite(path("sectors"), 1024, &bytes[..1024]).unwrap();
    disk.remove_file(&store).unwrap();
    for length in LENGTHS {
        for (disk, story) in with_damaged_manifest(&disk, length) {
            let plan = repair(&disk, Basis::Manifest, Some(END)).unwrap();
            let records = check(&disk, &plan, &story);
            let expected = (0..END).map(|offset| (offset, content(offset)));
            assert!(records.into_iter().eq(expected), "{story}: {plan:?}");
            assert!(!assumes_truncation(&plan), "{story}: {plan:?}");
        }
    }
}
