//! A repair reassembles large records from their parts, and finds segments that no MANIFEST lists.
//! Each test reproduces a case that testers found.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use stonelog::disk::sim::SimDisk;
use stonelog::internals::names;
use stonelog::internals::repair::Basis;
use stonelog::{Backups, Options};

use crate::mended::{check, contents, repair, undo};
use testkit::common::{path, take_apart};
use testkit::dice::Dice;
use testkit::search;

const RECORDS: u64 = 60;

/// The length of each record. Tests that name a position in a store depend on these numbers.
const LENGTHS: [usize; RECORDS as usize] = [
    3307, 2274, 3240, 2559, 1526, 2492, 1811, 2778, 1744, 3063, 2029, 2996, 2315, 3281, 2248, 1567, 2533,
    1500, 2819, 1785, 2752, 2071, 3037, 2356, 3323, 2289, 1608, 2575, 1541, 2860, 1826, 2793, 2112, 3078,
    2045, 3364, 2330, 3297, 2616, 1582, 2549, 1868, 2834, 1801, 3120, 2086, 3053, 2372, 3338, 2305, 1623,
    2590, 1909, 2875, 1842, 3161, 2127, 3094, 2413, 3379,
];

/// A record that covers several sectors.
fn large(offset: u64) -> Vec<u8> {
    let mut dice = Dice::new(offset);
    (0..LENGTHS[offset as usize]).map(|_| dice.roll(256) as u8).collect()
}

fn append(disk: &SimDisk, records: impl Iterator<Item = Vec<u8>>) {
    let log = Options::new().disk(Arc::new(disk.clone())).segment_bytes(32 << 10).open("/log").unwrap();
    for record in records {
        log.append(record).unwrap();
    }
    log.close().unwrap();
}

fn log(offsets: Range<u64>) -> SimDisk {
    let disk = SimDisk::new(1);
    append(&disk, offsets.map(large));
    disk
}

/// Removes a file, and returns its content.
fn take(disk: &SimDisk, name: &str) -> Vec<u8> {
    let bytes = disk.read_file(path(name)).unwrap();
    disk.remove_file(path(name)).unwrap();
    bytes
}

/// Repairs the log, checks that no record is wrong, and undoes the repair.
fn recovered(disk: &SimDisk, name: &str) -> BTreeMap<u64, Vec<u8>> {
    let before = contents(disk);
    let plan = repair(disk, Basis::Manifest, None).unwrap_or_else(|error| panic!("{name}: {error}"));
    let records = check(disk, &plan, name);
    assert!(records.iter().all(|(offset, bytes)| *bytes == large(*offset)), "{name}: a wrong record");
    undo(disk, &before, name);
    records
}

fn assert_complete(disk: &SimDisk, name: &str) {
    assert_eq!(Vec::from_iter(recovered(disk, name).into_keys()), Vec::from_iter(0..RECORDS), "{name}");
}

#[test]
fn records_are_joined_from_many_small_files() {
    for length in [100, 777, 1024] {
        let disk = log(0..RECORDS);
        for (number, part) in take(&disk, &names::store(2)).chunks(length).enumerate() {
            disk.write_file(path(&format!("part{number:04}")), part).unwrap();
        }
        assert_complete(&disk, &format!("parts of {length} bytes"));
    }
}

#[test]
fn a_store_can_be_cut_at_every_byte_of_a_header() {
    for byte in 0..=17 {
        let disk = log(0..RECORDS);
        let cut = take_apart(&disk).stores[1].frames[3].position as usize + byte;
        let bytes = take(&disk, &names::store(2));
        disk.write_file(path("b"), &bytes[..cut]).unwrap();
        disk.write_file(path("a"), &bytes[cut..]).unwrap();
        assert_complete(&disk, &format!("byte {byte}"));
    }
}

/// Exchanges the sector at position `a` of the first store with that at `b` of the second one.
fn assert_complete_after_exchange([a, b]: [usize; 2]) {
    let disk = log(0..RECORDS);
    let [mut one, mut other] = [1, 2].map(|id| take(&disk, &names::store(id)));
    one[a..a + 512].swap_with_slice(&mut other[b..b + 512]);
    disk.write_file(path(&names::store(1)), one).unwrap();
    disk.write_file(path(&names::store(2)), other).unwrap();
    assert_complete(&disk, &format!("sectors at {a} and {b}"));
}

#[test]
fn sectors_inside_records_can_be_exchanged() {
    search::seeds(0..40, |seed| {
        let mut dice = Dice::new(seed);
        assert_complete_after_exchange([(); 2].map(|()| 512 * (2 + dice.roll(50) as usize)));
    });
}

/// Each record then has two possible starts, which doubles the work.
#[test]
fn sectors_of_two_records_with_the_same_ordinal_can_be_exchanged() {
    [[26112, 26112], [24576, 23552], [20480, 17920]].into_iter().for_each(assert_complete_after_exchange);
}

/// The second header looks as if 512 bytes had been inserted. Trying that must not use up the budget.
#[test]
fn a_sector_of_the_first_record_can_be_exchanged_with_the_start_of_another_store() {
    [[1536, 1024], [1024, 1536]].into_iter().for_each(assert_complete_after_exchange);
}

#[test]
fn copies_with_different_bad_sectors_are_merged() {
    let disk = log(0..RECORDS);
    let bytes = take(&disk, &names::store(2));
    for pass in 0..3 {
        let mut copy = bytes.clone();
        copy.chunks_mut(512).skip(pass).step_by(3).for_each(|sector| sector.fill(0));
        disk.write_file(path(&format!("rescue{pass}")), copy).unwrap();
    }
    assert_complete(&disk, "three copies");
}

#[test]
fn headers_between_pages_are_removed() {
    let disk = log(0..RECORDS);
    let pages = Vec::from_iter(take(&disk, &names::store(2)).chunks(1024)).join(&b"\r\n400\r\n"[..]);
    disk.write_file(path(&names::store(2)), pages).unwrap();
    assert_complete(&disk, "HTTP chunks");
}

/// In an old version, the repair moved intact frames beyond the end of the store, and so lost them.
#[test]
fn repairing_shuffled_parts_loses_no_intact_record() {
    search::seeds(0..20, |seed| {
        let (disk, mut dice) = (log(0..RECORDS), Dice::new(seed));
        let frames = take_apart(&disk).stores.remove(1).frames;
        let mut bytes = take(&disk, &names::store(2));
        bytes[frames[1 + dice.roll(6) as usize].position as usize + 100..][..50].fill(0);
        let mut parts = Vec::from_iter(bytes.chunks(6000));
        parts[1..].sort_by_cached_key(|_| dice.roll(u64::MAX));
        disk.write_file(path(&names::store(2)), parts.concat()).unwrap();
        let lost = RECORDS as usize - recovered(&disk, "shuffled").len();
        assert!((1..=2).contains(&lost), "seed {seed}: {lost}");
    });
}

#[test]
fn stores_are_found_in_an_image_without_a_manifest() {
    for kept in [None, Some(1), Some(3)] {
        let disk = log(0..RECORDS);
        let mut image = Vec::new();
        for name in
            disk.file_names("/log").iter().filter(|name| Some(*name) != kept.map(names::store).as_ref())
        {
            image.extend([b"odd".to_vec(), take(&disk, name)].concat());
        }
        disk.write_file(path("image"), image).unwrap();
        assert_complete(&disk, &format!("{kept:?}"));
    }
}

#[test]
fn an_old_backup_gets_the_newer_records_from_an_archive() {
    let disk = log(0..20);
    let newer = disk.fork();
    append(&newer, (20..RECORDS).map(large));
    let archive = newer.file_names("/log").into_iter().flat_map(|name| take(&newer, &name));
    disk.write_file(path("archive"), Vec::from_iter(archive)).unwrap();
    assert_complete(&disk, "an old backup");
}

#[test]
fn the_manifest_decides_between_a_store_and_its_fork() {
    for fork_is_in_place in [false, true] {
        let disk = log(0..3);
        let other = disk.fork();
        append(&disk, (3..RECORDS).map(large));
        append(&other, (0..5).map(|_| b"written to the copy".to_vec()));
        let name = names::store(1);
        let cut = take_apart(&disk).stores[0].frames[5].position as usize;
        let (original, fork) = (take(&disk, &name), take(&other, &name));
        if fork_is_in_place {
            disk.write_file(path(&name), fork).unwrap();
            disk.write_file(path("copy"), original).unwrap();
            assert_complete(&disk, "the fork has replaced the store");
        } else {
            disk.write_file(path(&name), &original[..cut]).unwrap();
            disk.write_file(path("copy"), fork).unwrap();
            assert!(!recovered(&disk, "the fork is beside a short store").contains_key(&5));
        }
    }
}

#[test]
fn a_backup_does_not_bring_back_truncated_records() {
    let disk = log(0..RECORDS);
    let archive = disk.file_names("/log").into_iter().flat_map(|name| disk.read_file(path(&name)).unwrap());
    disk.write_file(path("archive"), Vec::from_iter(archive)).unwrap();
    let log = Options::new().disk(Arc::new(disk.clone())).open("/log").unwrap();
    log.truncate_front(15).unwrap();
    log.truncate_back(40).unwrap();
    log.close().unwrap();
    take(&disk, &names::store(3));
    assert!(recovered(&disk, "truncated").into_keys().eq(15..40));
}

/// In a backup, the last segment is sealed before it is full. In the original log, the same segment
/// gets more records.
#[test]
fn a_restored_backup_gets_the_rest_of_its_last_segment() {
    for end in [22, RECORDS] {
        let disk = log(0..20);
        let log = Options::new().disk(Arc::new(disk.clone())).segment_bytes(32 << 10).open("/log").unwrap();
        Backups::new("/backup").save(&log).unwrap();
        log.close().unwrap();
        append(&disk, (20..end).map(large));
        let archive = Vec::from_iter(disk.file_names("/log").iter().flat_map(|name| take(&disk, name)));
        disk.write_file(path("archive"), archive).unwrap();
        for name in disk.file_names("/backup").into_iter().filter(|name| name != "history") {
            disk.copy_file(format!("/backup/{name}"), path(&name)).unwrap();
        }
        assert!(recovered(&disk, "a restored backup").into_keys().eq(0..end), "{end}");
    }
}

fn add_copy(disk: &SimDisk, folder: &str, copy: &SimDisk, is_copied: impl Fn(&str) -> bool) {
    for name in copy.file_names("/log").iter().filter(|name| is_copied(name)) {
        disk.write_file(path(&format!("{folder}/{name}")), take(copy, name)).unwrap();
    }
    // Give the repair something to do.
    let first = disk.file_names("/log").into_iter().find(|name| names::id_of_store(name).is_some()).unwrap();
    disk.zero(path(&first), 0..512).unwrap();
}

/// `fork` is a copy of the log that continues with larger records, so its segments fill sooner. Its
/// new segments begin at offsets that the original log also uses.
#[test]
fn later_segments_of_a_fork_replace_nothing() {
    for (end, has_first_store) in [(4, true), (10, true), (10, false)] {
        let disk = log(0..3);
        let fork = disk.fork();
        append(&disk, (3..end).map(large));
        append(&fork, (0..40).map(|_| vec![7; 9000]));
        add_copy(&disk, "fork", &fork, |name| {
            name != "MANIFEST" && (has_first_store || name != names::store(1))
        });
        assert!(recovered(&disk, "a fork").into_keys().eq(0..end), "{end}, {has_first_store}");
    }
}

#[test]
fn two_copies_that_disagree_are_not_mixed() {
    let disk = log(0..20);
    for (folder, copy, length) in [("one", disk.fork(), 900), ("two", disk.fork(), 2000)] {
        append(&copy, (0..80).map(|_| vec![7; length]));
        add_copy(&disk, folder, &copy, |_| true);
    }
    assert!(recovered(&disk, "two forks").into_keys().eq(0..20));
}

/// A fork is a copy of the log that received different records. In the original log, crash recovery
/// has moved the last records to a new segment. The fork does not have this segment.
#[test]
fn a_fork_is_recognised_after_a_recovery() {
    let disk = log(0..3);
    let fork = disk.fork();
    append(&fork, (0..400).map(|_| vec![7; 1000]));
    let open = testkit::common::open(&disk);
    open.append(large(3)).unwrap();
    let disk = testkit::common::after(&disk, stonelog::disk::sim::Loss::LoseAll);
    drop(open);
    append(&disk, std::iter::empty());
    let last = take_apart(&disk).stores.iter().map(|store| store.id).max().unwrap();
    add_copy(&disk, "fork", &fork, |name| names::id_of_store(name).is_some_and(|id| id == 1 || id > last));
    assert!(recovered(&disk, "a fork").into_keys().eq(0..4));
}

#[test]
fn a_file_may_end_inside_the_first_sectors_of_a_store() {
    for cut in [100, 600] {
        let disk = log(0..RECORDS);
        take(&disk, "MANIFEST");
        let bytes = take(&disk, &names::store(2));
        disk.write_file(path("a"), [b"other data", &bytes[..cut]].concat()).unwrap();
        disk.write_file(path("b"), &bytes[cut..]).unwrap();
        assert_complete(&disk, &format!("byte {cut}"));
    }
}

#[test]
fn the_unfinished_files_of_a_killed_repair_are_not_used() {
    let disk = log(0..RECORDS);
    let bytes = take(&disk, &names::store(2));
    disk.write_file(path("image"), [b"other data", &bytes[..]].concat()).unwrap();
    disk.write_file(path(&format!("repair/1/new/{}", names::store(2))), bytes).unwrap();
    let plan = repair(&disk, Basis::Manifest, None).unwrap();
    assert!(check(&disk, &plan, "a killed repair").into_keys().eq(0..RECORDS));
}
