//! A program chooses whether a queue that cannot open repairs itself.

use stonelog::disk::Disk;
use stonelog::disk::sim::SimDisk;
use stonelog::{AutoRepair, Error};
use testkit::DIRECTORY;
use testkit::common::{self, path};

use super::{content, disk, drain, open, options};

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
                (Err(Error::Damaged(_)), None) => assert_eq!(drain(&open(&disk)), [0, 1, 2], "case {number}"),
                (opened, _) => panic!("case {number}: {opened:?}"),
            }
        }
    }
}
