//! Damage to a frame's ordinal makes that frame valid for the segment whose id differs in the same bits.
//!
//! Neither a repair nor a salvage may then use it as a record of that segment.

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::carve::carve;
use stonelog::internals::repair::Basis;
use testkit::common::{after, append, content, options, path, take_apart};

use crate::mended::{check, repair};

/// The position of the ordinal in a frame.
const ORDINAL: u64 = 8;

/// The search looks for further records of its last store and of its spare ones.
fn crashed_log() -> SimDisk {
    let disk = SimDisk::new(5);
    let log = options(&disk).segment_bytes(8192).open("/log").unwrap();
    append(&log, 100);
    after(&disk, Loss::LoseAll)
}

#[test]
fn a_repair_does_not_move_a_record_with_a_damaged_ordinal_to_another_segment() {
    let crashed = crashed_log();
    let first = take_apart(&crashed).stores.remove(0);
    let frames: Vec<_> = first.frames.iter().filter(|frame| frame.offset.is_some()).collect();
    for frame in [frames[0], frames[37], frames[frames.len() - 1]] {
        for bits in [&[1][..], &[2], &[0, 1], &[0, 2]] {
            let name = format!("bits {bits:?} of record {:?}", frame.offset);
            let disk = crashed.fork();
            for bit in bits {
                disk.flip_bit(path(&first.name), frame.position + ORDINAL, *bit).unwrap();
            }
            let plan = repair(&disk, Basis::Manifest, None).unwrap();
            let records = check(&disk, &plan, &name);
            assert_eq!(plan.offsets, 0..100, "{name}");
            assert!(records.iter().all(|(offset, bytes)| *bytes == content(*offset)), "{name}");
            // One flipped bit can be corrected.
            assert_eq!(records.len(), if bits.len() == 1 { 100 } else { 99 }, "{name}");
        }
    }
}

#[test]
fn carving_an_image_does_not_give_a_record_with_a_damaged_ordinal_to_another_segment() {
    let disk = crashed_log();
    let stores = take_apart(&disk).stores;
    let frame = stores[0].frames.iter().find(|frame| frame.offset == Some(37)).unwrap();
    // The ids 1 and 3 differ in this bit.
    disk.flip_bit(path(&stores[0].name), frame.position + ORDINAL, 1).unwrap();
    let image = [&stores[2], &stores[0]].map(|store| disk.read_file(path(&store.name)).unwrap()).concat();

    let carved = carve(image.as_slice(), 0..image.len() as u64);
    let ordinals: Vec<_> = carved.runs.iter().map(|found| found.run.ordinals.clone()).collect();
    assert_eq!(ordinals, [0..37, 38..61]);
}
