//! A program chooses whether a queue that cannot open repairs itself.

use stonelog::disk::Disk;
use stonelog::disk::sim::SimDisk;
use stonelog::{AutoRepair, Error, WhenFull};
use testkit::DIRECTORY;
use testkit::common::{self, path};

use super::{content, disk, drain, open, open_accepting_loss, options, small};

#[test]
fn an_opening_makes_only_the_repairs_that_its_program_allows() {
    let intact = disk(1);
    let queue = open(&intact);
    queue.push_batch((0..3).map(|id| content(id, 100))).unwrap();
    let intact = common::killed(&intact);
    type Harm = fn(&SimDisk);
    let renamed_store: Harm = |disk| {
        disk.rename(path(&common::stores(disk)[0]).as_ref(), path("misplaced").as_ref()).unwrap();
    };
    let no_manifest: Harm = |disk| disk.remove_file(path("MANIFEST")).unwrap();
    let no_store: Harm = |disk| disk.remove_file(path(&common::stores(disk)[0])).unwrap();
    let cases: [(Harm, AutoRepair, Option<&[u64]>); 7] = [
        (renamed_store, AutoRepair::Never, None),
        (renamed_store, AutoRepair::Lossless, Some(&[0, 1, 2])),
        (no_manifest, AutoRepair::Never, None),
        (no_manifest, AutoRepair::Lossless, None),
        (no_manifest, AutoRepair::AcceptLoss, Some(&[0, 1, 2])),
        (no_store, AutoRepair::AcceptLoss, Some(&[])),
        (|_| {}, AutoRepair::Never, Some(&[0, 1, 2])),
    ];
    for (number, (harm, repair, expected)) in cases.into_iter().enumerate() {
        for is_shared in [false, true] {
            let disk = intact.fork();
            harm(&disk);
            match (options(&disk).auto_repair(repair).shared(is_shared).open(DIRECTORY), expected) {
                (Ok(queue), Some(ids)) => assert_eq!(drain(&queue), ids, "case {number}"),
                (Err(Error::Damaged(_)), None) => {
                    assert_eq!(drain(&open_accepting_loss(options(&disk))), [0, 1, 2], "case {number}")
                }
                (opened, _) => panic!("case {number}: {opened:?}"),
            }
        }
    }
}

/// The files of the log, without those that only say who has it open.
fn stored_files(disk: &SimDisk) -> Vec<(Option<Vec<u8>>, String)> {
    let names = disk.file_names(DIRECTORY).into_iter().filter(|name| name != "LOCK" && name != "sharing");
    names.map(|name| (disk.read_file(path(&name)), name)).collect()
}

#[test]
fn an_opening_that_lacks_a_store_changes_nothing_and_all_jobs_run_once_it_is_back() {
    for (is_shared, length) in [(false, 10), (false, 1000), (true, 10), (true, 1000)] {
        let options = |disk: &SimDisk| small(disk, WhenFull::Refuse).shared(is_shared);
        let closed = disk(1);
        let queue = options(&closed).open(DIRECTORY).unwrap();
        (0..100).for_each(|id| assert_eq!(queue.push(content(id, length)).unwrap(), id));
        let killed = common::killed(&closed);
        queue.close().unwrap();
        for intact in [closed, killed] {
            let mut stores = common::take_apart(&intact).stores;
            stores.retain(|store| !store.frames.is_empty());
            assert_eq!(stores.len() > 2, length == 1000);
            for store in stores {
                let disk = intact.fork();
                let file = path(&store.name);
                disk.rename(file.as_ref(), "/elsewhere".as_ref()).unwrap();
                let before = stored_files(&disk);
                let refused = options(&disk).open(DIRECTORY).unwrap_err();
                assert!(matches!(refused, Error::Damaged(_)), "{refused}");
                assert!(refused.to_string().contains("put it back"), "{refused}");
                assert!(stored_files(&disk) == before, "the opening without {file} has changed a file");

                disk.rename("/elsewhere".as_ref(), file.as_ref()).unwrap();
                let queue = options(&disk).open(DIRECTORY).unwrap();
                assert_eq!(drain(&queue), Vec::from_iter(0..100));
                let stats = queue.stats().unwrap();
                assert_eq!([stats.lost, stats.uncounted_losses], [0, 0]);
            }
        }
    }
}
