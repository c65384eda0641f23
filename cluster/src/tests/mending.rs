//! Tests `stonelog::Options::mend`, with which a node writes fetched entries into its files.

use std::sync::Arc;

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::OptionsInternals;
use stonelog::{DamagePolicy, Error, Options};

const COUNT: u64 = 100;

fn options(disk: &SimDisk) -> Options {
    Options::new().segment_bytes(4 << 10).on_damage(DamagePolicy::Serve).disk(Arc::new(disk.clone()))
}

fn record(offset: u64) -> Vec<u8> {
    format!("record {offset:0100}").into_bytes()
}

/// A closed log with one kind of damage.
fn damaged(kind: usize) -> SimDisk {
    let disk = SimDisk::new(1);
    let log = options(&disk).open("log").unwrap();
    for first in (0..COUNT).step_by(2) {
        log.append_batch([record(first), record(first + 1)]).unwrap();
    }
    let stores: Vec<String> =
        log.segments().iter().map(|segment| format!("log/{:016x}.store", segment.id)).collect();
    log.close().unwrap();
    match kind {
        0 => disk.flip_bit(&stores[0], 2000, 1),
        1 => disk.flip_bit(stores.last().unwrap(), 1100, 1),
        2 => disk.truncate(&stores[1], 2000),
        3 => disk.remove_file(&stores[1]),
        _ => disk.set_unreadable(&stores[1], 1024..4096),
    }
    .unwrap();
    disk
}

/// Opens and closes the log. Returns the offsets that cannot be read.
fn unreadable(disk: &SimDisk) -> Vec<u64> {
    let log = options(disk).open("log").unwrap();
    assert_eq!(log.offsets(), 0..COUNT);
    let is_bad = |offset: &u64| log.read(*offset).map(|found| assert_eq!(*found, record(*offset))).is_err();
    let bad = (0..COUNT).filter(is_bad).collect();
    log.close().unwrap();
    bad
}

fn copies(offsets: &[u64]) -> Vec<(u64, Vec<u8>)> {
    offsets.iter().map(|offset| (*offset, record(*offset))).collect()
}

#[test]
fn a_power_cut_at_any_step_loses_nothing_and_a_second_call_finishes() {
    for kind in 0..5 {
        for step in (super::sized(1 + kind as u64, 1)..).step_by(super::sized(7, 1)) {
            let disk = damaged(kind);
            let bad = unreadable(&disk);
            assert!(!bad.is_empty());
            disk.crash_at_mutation(step);
            let mended = options(&disk).mend("log", &copies(&bad));
            disk.power_loss(Loss::Seeded(step));
            let left = unreadable(&disk);
            assert!(left.iter().all(|offset| bad.contains(offset)), "kind {kind}, step {step}: {left:?}");
            if mended.is_err() {
                options(&disk).mend("log", &copies(&bad)).unwrap();
            }
            assert!(unreadable(&disk).is_empty(), "kind {kind}, step {step}");
            let log = options(&disk).on_damage(DamagePolicy::Refuse).open("log").unwrap();
            assert!(log.scrub().next().is_none(), "kind {kind}, step {step}");
            assert_eq!(log.append(b"next").unwrap(), COUNT);
            if let Ok(count) = mended {
                assert_eq!(count, bad.len() as u64);
                break;
            }
        }
    }
}

#[test]
fn only_damaged_records_with_a_copy_change() {
    let disk = damaged(2);
    let bad = unreadable(&disk);
    let mut given = copies(&bad[1..]);
    given.push((bad[0] - 1, b"wrong".to_vec()));
    assert_eq!(options(&disk).mend("log", &given).unwrap(), bad.len() as u64 - 1);
    assert_eq!(unreadable(&disk), [bad[0]]);

    assert!(matches!(options(&disk).mend("log", &copies(&[COUNT])), Err(Error::OutOfRange { .. })));
    let log = options(&disk).open("log").unwrap();
    assert!(matches!(options(&disk).mend("log", &given), Err(Error::Locked { .. })));
    disk.process_crash();
    drop(log);
    assert!(matches!(options(&disk).mend("log", &given), Err(Error::RepairRefused { .. })));
}
