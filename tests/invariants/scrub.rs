//! Tests the scrub, which searches the segments for damage. The scrub reports exactly the
//! damage that readers would find in these segments.

use stonelog::disk::sim::SimDisk;
use stonelog::{Damage, Error, Log};

use testkit::common::{StoreAt, append, open, options, path, take_apart};

fn scrubbed(log: &Log) -> Vec<Damage> {
    log.scrub().collect::<Result<_, _>>().unwrap()
}

/// Creates a log with several segments. Also returns the stores of the complete segments.
fn log() -> (SimDisk, Log, Vec<StoreAt>) {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 200);
    log.close().unwrap();
    let log = open(&disk);
    let stores = take_apart(&disk).stores.into_iter().filter(|store| store.seal.is_some()).collect();
    (disk, log, stores)
}

#[test]
fn a_scrub_finds_the_same_damage_as_readers() {
    let (disk, log, stores) = log();
    assert!(stores.len() > 4 && scrubbed(&log).is_empty());
    let frame = &stores[1].frames[3];
    let offset = frame.offset.unwrap();
    disk.flip_bit(path(&stores[1].name), frame.position + 17, 1).unwrap();
    disk.zero(path(&stores[3].name), 1024..2048).unwrap();
    disk.flip_bit(path(&stores[4].name), 20, 1).unwrap();
    let found = scrubbed(&log);
    assert_eq!(found.len(), 3, "{found:#?}");
    assert_eq!(
        (found[0].offsets.clone(), found[0].position),
        (Some(offset..offset + 1), Some(frame.position))
    );
    assert_eq!((found[2].offsets.clone(), found[2].position), (None, Some(0)), "only the header");
    let hit: Vec<u64> = found.iter().filter_map(|damage| damage.offsets.clone()).flatten().collect();
    for offset in log.offsets() {
        assert_eq!(matches!(log.read(offset), Err(Error::Damaged(_))), hit.contains(&offset), "{offset}");
    }
    // After a truncation, the scrub does not report damage in the removed records.
    log.truncate_front(offset + 1).unwrap();
    assert_eq!(scrubbed(&log), found[1..]);
    log.truncate_front(log.offsets().end).unwrap();
    assert_eq!(scrubbed(&log), []);
}

#[test]
fn a_missing_store_and_an_unreadable_one_are_damage() {
    let (disk, log, stores) = log();
    let read_only = options(&disk).open_read_only("/log").unwrap();
    disk.remove_file(path(&stores[2].name)).unwrap();
    for log in [log, read_only] {
        let found = scrubbed(&log);
        assert_eq!(found.len(), 1, "{found:#?}");
        let missing = stores[2].frames.iter().filter_map(|frame| frame.offset);
        assert_eq!(found[0].offsets.clone().unwrap().collect::<Vec<_>>(), missing.collect::<Vec<_>>());
    }
}

#[test]
fn a_store_that_the_writer_of_a_read_only_log_has_truncated_is_no_damage() {
    let (disk, log, stores) = log();
    let read_only = options(&disk).open_read_only("/log").unwrap();
    log.truncate_front(stores[1].seal.unwrap()).unwrap();
    log.close().unwrap();
    assert!(take_apart(&disk).stores.iter().all(|store| store.name != stores[1].name));
    disk.remove_file(path(&stores[3].name)).unwrap();
    let files: Vec<_> = scrubbed(&read_only).into_iter().map(|damage| damage.file).collect();
    assert_eq!(files, [std::path::Path::new(&path(&stores[3].name))]);
}

#[test]
fn a_scrub_can_be_resumed() {
    let (disk, log, stores) = log();
    for store in [&stores[0], &stores[3]] {
        disk.flip_bit(path(&store.name), 1030, 1).unwrap();
    }
    let mut first = log.scrub();
    first.next().unwrap().unwrap();
    assert_eq!(Some(first.offset()), stores[0].seal);
    assert!(first.bytes() > 1024);
    let mut second = log.scrub().starting_at(first.offset());
    assert_eq!(second.next().unwrap().unwrap().file, std::path::Path::new(&path(&stores[3].name)));
    assert!(second.next().is_none());
    assert_eq!(second.offset(), 200);
}

#[test]
fn a_scrub_reads_the_active_segment_once() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 5);
    let read_only = options(&disk).open_read_only("/log").unwrap();
    let store = take_apart(&disk).stores.remove(0);
    disk.flip_bit(path(&store.name), store.frames[4].position + 17, 1).unwrap();
    for mut scrub in [log.scrub(), read_only.scrub()] {
        assert_eq!(scrub.next().unwrap().unwrap().offsets, Some(4..5));
        append(&log, 1);
        assert!(scrub.next().is_none() && scrub.bytes() > 1024);
        assert_eq!(scrub.offset(), 5);
    }
}
