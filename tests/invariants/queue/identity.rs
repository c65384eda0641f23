//! No two jobs have the same identity and id, unless somebody copies the files.

use std::collections::BTreeSet;

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::{Error, Queue, WhenFull};
use testkit::DIRECTORY;
use testkit::common::{after, killed, path, stores, take_apart};

use super::copies::{WAYS, Way};
use super::{content, disk, open_accepting_loss, small, take};

fn open(disk: &SimDisk, is_shared: bool) -> Queue {
    open_accepting_loss(small(disk, WhenFull::Refuse).shared(is_shared))
}

/// Both kinds of opening must agree.
fn identity_on(disk: &SimDisk) -> String {
    let identity = open(disk, true).identity().unwrap();
    assert_eq!(open(disk, false).identity().unwrap(), identity);
    identity
}

#[test]
fn it_outlasts_crashes_and_segments_but_not_the_loss_of_all_files() {
    let mut disk = disk(1);
    let identity = identity_on(&disk);
    assert!(identity.len() == 32 && u128::from_str_radix(&identity, 16).is_ok(), "{identity}");
    for round in 0..8 {
        let queue = open(&disk, false);
        for _ in 0..5 {
            queue.push([7; 20_000]).unwrap();
            take(&queue).ack().unwrap();
        }
        disk = after(&disk, Loss::Seeded(round));
        assert_eq!(identity_on(&disk), identity);
    }
    for name in disk.file_names(DIRECTORY) {
        disk.remove_file(path(&name)).unwrap();
    }
    assert_ne!(identity_on(&disk), identity);
}

#[test]
fn each_restore_gets_a_new_one() {
    let disk = disk(1);
    open(&disk, false).push("job").unwrap();
    let original = identity_on(&disk);
    let mut seen = BTreeSet::from([original.clone()]);
    for way in WAYS {
        // The next copy gets other random numbers.
        stonelog::disk::Disk::random(&disk);
        let copy = way.copy(&disk);
        let identity = identity_on(&copy);
        match way {
            Way::FilesWithoutIndexes | Way::RebuiltManifest => assert_eq!(identity, original, "{way:?}"),
            _ => assert!(seen.insert(identity.clone()), "{way:?}"),
        }
        assert_eq!(identity_on(&killed(&copy)), identity, "{way:?}");
    }
}

#[test]
fn damage_that_lets_an_id_repeat_changes_it() {
    let disk = disk(1);
    let queue = open(&disk, false);
    let identity = queue.identity().unwrap();
    (0..12).for_each(|id| assert_eq!(queue.push(content(id, 4000)).unwrap(), id));
    let disk = killed(&disk);
    let last = take_apart(&disk).stores.into_iter().rfind(|store| !store.frames.is_empty()).unwrap();
    // With the MANIFEST, a repair would skip all ids that this store can have had.
    for name in
        stores(&disk).iter().filter(|name| **name >= last.name).map(String::as_str).chain(["MANIFEST"])
    {
        disk.remove_file(path(name)).unwrap();
    }
    let changed = identity_on(&disk);
    let queue = open(&disk, false);
    assert!(queue.push("a new job").unwrap() < 12, "the damage must hide how many jobs there were");
    assert_ne!(changed, identity);
    assert_eq!(identity_on(&killed(&disk)), changed);
}

#[test]
fn a_closed_queue_has_none() {
    for is_shared in [false, true] {
        let queue = open(&disk(1), is_shared);
        queue.close().unwrap();
        assert!(matches!(queue.identity(), Err(Error::Closed)));
    }
}
