//! The filesystems ext2 and ext3 have no `fallocate`. On these filesystems, the log reserves space
//! by writing zeros. These zeros must not overwrite new records.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use stonelog::disk::{Disk, OpenMode, OsDisk, read_exact_at, write_all_at};
use stonelog::{Durability, Log, Options};

use super::filesystem::{self, Filesystem};

const ROUNDS: u64 = 3;
const THREADS: u64 = 12;
/// The number of records that each thread appends in each round.
const RECORDS: u64 = 84;
const RECORD_BYTES: usize = 60_000;

#[test]
fn no_record_is_overwritten_on_ext2() {
    if testkit::skips_slow_test() {
        return;
    }
    filesystem::on(Filesystem::Ext2, 1500, |place| append_and_copy(place));
}

#[test]
fn no_record_is_overwritten_on_ext3() {
    if testkit::skips_slow_test() {
        return;
    }
    filesystem::on(Filesystem::Ext3, 1500, |place| append_and_copy(place));
}

/// One thread writes into reserved space while another thread reserves more space. This is the
/// smallest test for this race.
#[test]
fn a_reservation_does_not_overwrite_earlier_reserved_space() {
    filesystem::on(Filesystem::Ext2, 100, |place| {
        const BLOCK: u64 = 4096;
        const BLOCKS: u64 = 8192;
        let file = OsDisk.open(&place.join("file"), OpenMode::CreateNew).unwrap();
        file.reserve(BLOCKS * BLOCK).unwrap();
        std::thread::scope(|scope| {
            let writing = scope.spawn(|| {
                for block in 0..BLOCKS {
                    write_all_at(&*file, &[0xA5; BLOCK as usize], block * BLOCK).unwrap();
                }
            });
            let mut length = BLOCKS * BLOCK;
            while !writing.is_finished() {
                length += 512;
                file.reserve(length).unwrap();
            }
        });
        let mut bytes = vec![0; (BLOCKS * BLOCK) as usize];
        read_exact_at(&*file, &mut bytes, 0).unwrap();
        assert_eq!(bytes.iter().filter(|byte| **byte != 0xA5).count(), 0);
    });
}

fn append_and_copy(place: &Path) {
    let (directory, copy) = (place.join("log"), place.join("copy"));
    let log = Options::new().durability(Durability::Interval(Duration::from_millis(20)));
    let log = log.open(&directory).unwrap();
    for round in 1..=ROUNDS {
        std::thread::scope(|scope| {
            for _ in 0..THREADS {
                scope.spawn(|| {
                    for _ in 0..RECORDS {
                        log.append([0xA5; RECORD_BYTES]).unwrap();
                    }
                });
            }
        });
        log.sync().unwrap();
        copy_at_rest(&directory, &copy);
        check(&copy, round * THREADS * RECORDS);
        std::fs::remove_dir_all(&copy).unwrap();
    }
    log.close().unwrap();
    drop(log);
    check(&directory, ROUNDS * THREADS * RECORDS);
}

/// Copies the files of an open log. If background work changes the files during the copy, this
/// function copies the files again.
fn copy_at_rest(from: &Path, to: &Path) {
    loop {
        let before = files(from);
        std::fs::create_dir(to).unwrap();
        let copied = before.keys().all(|name| std::fs::copy(from.join(name), to.join(name)).is_ok());
        if copied && files(from) == before {
            return;
        }
        std::fs::remove_dir_all(to).unwrap();
    }
}

fn files(directory: &Path) -> BTreeMap<String, Option<std::time::SystemTime>> {
    let entries = std::fs::read_dir(directory).unwrap().map(Result::unwrap);
    let changed = |entry: &std::fs::DirEntry| entry.metadata().and_then(|file| file.modified()).ok();
    entries.map(|entry| (entry.file_name().into_string().unwrap(), changed(&entry))).collect()
}

/// Checks that every record exists and has not changed. (Reading a record also checks its
/// checksum.)
fn check(directory: &Path, count: u64) {
    let log = Log::open(directory).unwrap();
    assert_eq!(log.offsets(), 0..count);
    for record in log.records(..) {
        assert!(record.unwrap().iter().all(|byte| *byte == 0xA5));
    }
}
