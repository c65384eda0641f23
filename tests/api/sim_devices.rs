//! Tests the simulated disk with different kinds of devices. A file can grow just before a power
//! cut. Then the content of the new part depends on the kind of device. Some devices are faulty.
//! `sim_disk` tests everything that is the same on all devices.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::sim::{Capabilities, Fault, Loss, SimDisk, UnwrittenBytes};
use stonelog::disk::{Disk, DiskFile, OpenMode, write_all_at};
use stonelog::internals::SimInternals;
use testkit::dice::Dice;

const SECTOR: usize = 512;

fn with(unwritten: UnwrittenBytes, seed: u64) -> SimDisk {
    let mut capabilities = Capabilities::default();
    capabilities.unwritten_bytes = unwritten;
    SimDisk::with_capabilities(seed, capabilities)
}

/// Creates a file, and makes its name and its bytes durable.
fn durable(disk: &SimDisk, path: &str, bytes: &[u8]) -> Arc<dyn DiskFile> {
    let file = disk.open(Path::new(path), OpenMode::CreateNew).unwrap();
    write_all_at(&*file, bytes, 0).unwrap();
    file.sync().unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    file
}

fn after(disk: &SimDisk, loss: Loss) -> SimDisk {
    let fork = disk.fork();
    fork.power_loss(loss);
    fork
}

fn found(disk: &SimDisk, path: &str) -> BTreeSet<Vec<u8>> {
    (0..400).map(|seed| after(disk, Loss::Seeded(seed)).read_file(path).unwrap()).collect()
}

/// Runs random operations on a few files: writes, truncations, reservations, renames and syncs. The
/// seed determines the operations.
fn scribble(disk: &SimDisk, seed: u64, count: usize) {
    let mut dice = Dice::new(seed);
    let names = ["a", "b", "c"];
    for _ in 0..count {
        let path = Path::new(names[usize::try_from(dice.roll(3)).unwrap()]);
        let other = Path::new(names[usize::try_from(dice.roll(3)).unwrap()]);
        match dice.roll(12) {
            0..=2 => drop(disk.open(path, OpenMode::CreateNew)),
            3 => drop(disk.rename(path, other)),
            4 => drop(disk.remove(path)),
            5 => drop(disk.sync_dir(Path::new("/"))),
            choice => {
                let Ok(file) = disk.open(path, OpenMode::ReadWrite) else { continue };
                match choice {
                    6 => drop(file.sync()),
                    7 => drop(file.set_length(dice.roll(6000))),
                    8 => drop(file.reserve(dice.roll(6000))),
                    _ => {
                        let byte = u8::try_from(dice.roll(255)).unwrap() + 1;
                        let bytes = vec![byte; usize::try_from(dice.roll(3000)).unwrap()];
                        drop(file.write_at(&bytes, dice.roll(5000)));
                    }
                }
            }
        }
    }
}

fn losses(disk: &SimDisk) -> Vec<Loss> {
    let mut losses: Vec<Loss> = (0..6).map(Loss::Seeded).collect();
    for index in 0..disk.pending() {
        losses.extend([Loss::Prefix(index), Loss::DropOne(index), Loss::TearOne(index)]);
    }
    losses
}

/// Some tests repeat old failures from their seeds. These tests work only if changes to `SimDisk`
/// never change what a seed does on the default disk. So compare a hash of some runs with the hash
/// from release 0.1.9. In that release, `TearOne` dropped a truncation as a whole.
#[test]
fn seeded_runs_of_the_default_disk_are_stable_across_versions() {
    let mut sum = 0_u64;
    let mut atomic = Capabilities::default();
    atomic.atomic_truncation = true;
    for seed in 0..40 {
        let (default, earlier) = (SimDisk::new(seed), SimDisk::with_capabilities(seed, atomic));
        scribble(&default, seed, 80);
        scribble(&earlier, seed, 80);
        for loss in losses(&default) {
            let disk = if matches!(loss, Loss::TearOne(_)) { &earlier } else { &default };
            sum = sum.rotate_left(7) ^ after(disk, loss).digest();
        }
    }
    assert_eq!(sum, 2_933_725_450_080_910_986);
}

/// After a power cut, devices differ only in the bytes that they return for lost data. Data that
/// survived the power cut is the same on every device.
#[test]
fn every_device_preserves_surviving_data_and_is_deterministic() {
    for unwritten in [UnwrittenBytes::Never, UnwrittenBytes::Zeros, UnwrittenBytes::Stale] {
        for seed in 0..30 {
            let disk = with(unwritten, seed);
            scribble(&disk, seed, 80);
            assert_eq!(after(&disk, Loss::KeepAll).digest(), disk.digest(), "{unwritten:?}, seed {seed}");
            assert_eq!(after(&disk, Loss::LoseAll).digest(), disk.durable_digest());
            for loss in losses(&disk) {
                let (one, other) = (after(&disk, loss), after(&disk, loss));
                assert_eq!(one.digest(), other.digest(), "{unwritten:?}, {loss:?} of seed {seed}");
                assert_eq!(one.digest(), one.durable_digest());
            }
        }
    }
}

#[test]
fn a_device_with_atomic_growth_never_exposes_unwritten_bytes() {
    let disk = with(UnwrittenBytes::Never, 1);
    let file = durable(&disk, "a", b"");
    for number in 1..=6_u8 {
        file.write_at(&[number; 700], u64::from(number - 1) * 700).unwrap();
    }
    let whole: Vec<u8> = (1..=6).flat_map(|number| [number; 700]).collect();
    let found = found(&disk, "a");
    assert!(found.len() > 3, "{}", found.len());
    for bytes in found {
        assert_eq!(bytes, whole[..bytes.len()]);
    }
    // A write that made the file longer is lost. Then all later data in the file is lost too.
    // Exception: if the lost write and the next write share a sector, that sector can survive.
    let shared = after(&disk, Loss::DropOne(1)).read_file("a").unwrap();
    assert_eq!(shared, whole[..shared.len()]);
    assert!(shared.len() < 1400, "{}", shared.len());

    // `reserve` makes the file longer. If the reservation survived without the earlier write, the
    // lost bytes would read as zeros. `UnwrittenBytes::Never` does not allow these zeros, so the
    // reservation is lost too.
    let disk = with(UnwrittenBytes::Never, 1);
    let file = durable(&disk, "a", b"");
    file.write_at(&[1; 1024], 0).unwrap();
    file.reserve(4096).unwrap();
    file.write_at(&[2; 512], 2048).unwrap();
    assert_eq!(after(&disk, Loss::DropOne(0)).read_file("a").unwrap(), b"");
    // A hole does not count as lost data. After reserved space was synced, later writes into this
    // space do not depend on each other.
    let kept = after(&disk, Loss::DropOne(1)).read_file("a").unwrap();
    assert_eq!(kept, [1; 1024]);
    file.sync().unwrap();
    file.write_at(&[3; 512], 3584).unwrap();
    assert_eq!(after(&disk, Loss::KeepAll).read_file("a").unwrap()[3584..], [3; 512]);
    let sparse = durable(&disk, "b", b"");
    sparse.write_at(b"end", 3000).unwrap();
    let bytes = after(&disk, Loss::KeepAll).read_file("b").unwrap();
    assert_eq!((bytes.len(), &bytes[3000..]), (3003, &b"end"[..]));
}

#[test]
fn an_extended_file_may_expose_stale_blocks() {
    let disk = with(UnwrittenBytes::Stale, 1);
    let old: Vec<u8> = (0..8).flat_map(|sector| [b'A' + sector; SECTOR]).collect();
    drop(durable(&disk, "old", &old));
    disk.remove(Path::new("old")).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    let file = durable(&disk, "a", &[b'0'; 1000]);
    file.reserve(8192).unwrap();
    file.write_at(&[b'1'; 2048], 1024).unwrap();

    let found = found(&disk, "a");
    let (mut stale, mut noise, mut zeros, mut in_order) = (false, false, false, false);
    for bytes in found.iter().filter(|bytes| bytes.len() > 1000) {
        assert_eq!(bytes[..1000], [b'0'; 1000], "what was durable stays");
        for sector in bytes[1024..].chunks(SECTOR) {
            let first = sector[0];
            let same = sector.iter().all(|byte| *byte == first);
            zeros |= same && first == 0;
            stale |= same && (b'A'..=b'H').contains(&first);
            noise |= !same;
            assert!(!same || first == 0 || first == b'1' || (b'A'..=b'H').contains(&first));
        }
        in_order |= bytes.len() == 8192 && bytes[3072..4096] == old[3072..];
    }
    assert!(stale && noise && zeros && in_order, "{stale} {noise} {zeros} {in_order}");
    // If a sector survived, it has the written content, even if the sectors next to it were lost.
    let kept = after(&disk, Loss::DropOne(0)).read_file("a").unwrap();
    assert_eq!(kept[1024..], [b'1'; 2048]);

    // After a sync, reserved space reads as zeros.
    file.sync().unwrap();
    file.write_at(&[b'2'; 1024], 4096).unwrap();
    for bytes in (0..100).map(|seed| after(&disk, Loss::Seeded(seed)).read_file("a").unwrap()) {
        assert_eq!(bytes.len(), 8192);
        assert!(bytes[3072..].iter().all(|byte| [0, b'2'].contains(byte)));
    }
}

#[test]
fn a_file_replaced_by_rename_may_reappear_as_stale_bytes() {
    let disk = with(UnwrittenBytes::Stale, 2);
    drop(durable(&disk, "a", &[b'o'; 2048]));
    drop(durable(&disk, "new", b"n"));
    disk.rename(Path::new("new"), Path::new("a")).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    let file = durable(&disk, "b", b"");
    file.reserve(2048).unwrap();
    assert!(found(&disk, "b").contains(&vec![b'o'; 2048]));
}

#[test]
fn a_lost_write_is_readable_until_power_loss_but_never_durable() {
    let disk = SimDisk::new(1);
    let file = durable(&disk, "a", &[b'0'; 2048]);
    disk.inject(Fault::LostWrite { nth: 2 });
    assert_eq!(file.write_at(&[b'1'; 512], 0).unwrap(), 512);
    assert_eq!(file.write_at(&[b'2'; 512], 1024).unwrap(), 512);
    assert_eq!(file.write_at(&[b'3'; 512], 1536).unwrap(), 512);
    file.sync().unwrap();
    assert_eq!(disk.pending(), 0);
    assert_eq!(disk.read_file("a").unwrap()[1024..1536], [b'2'; 512]);
    disk.process_crash();
    assert_eq!(disk.read_file("a").unwrap()[1024..1536], [b'2'; 512], "the page cache still has it");
    for loss in [Loss::LoseAll, Loss::KeepAll, Loss::Seeded(1)] {
        let bytes = after(&disk, loss).read_file("a").unwrap();
        assert_eq!(bytes, [[b'1'; 512], [b'0'; 512], [b'0'; 512], [b'3'; 512]].concat());
    }
    // Writing to the sector again repairs it.
    let file = disk.open(Path::new("a"), OpenMode::ReadWrite).unwrap();
    file.write_at(b"x", 1100).unwrap();
    file.sync().unwrap();
    let bytes = after(&disk, Loss::LoseAll).read_file("a").unwrap();
    assert_eq!((bytes[1024], bytes[1100], bytes[1535]), (b'2', b'x', b'2'));
}

#[test]
fn a_lost_write_still_extends_the_file() {
    let disk = SimDisk::new(1);
    let file = durable(&disk, "a", b"abc");
    disk.inject(Fault::LostWrite { nth: 1 });
    file.write_at(b"def", 3).unwrap();
    assert_eq!(after(&disk, Loss::LoseAll).read_file("a").unwrap(), b"abc", "the length is pending");
    file.sync().unwrap();
    assert_eq!(after(&disk, Loss::LoseAll).read_file("a").unwrap(), b"abc\0\0\0");
}

#[test]
fn a_misdirected_write_changes_other_sectors_instead_of_its_target() {
    let (mut same_file, mut other_file) = (0, 0);
    for seed in 0..60 {
        let disk = SimDisk::new(seed);
        let file = durable(&disk, "a", &[b'a'; 4096]);
        drop(durable(&disk, "b", &[b'b'; 4000]));
        disk.inject(Fault::MisdirectedWrite { nth: 1 });
        assert_eq!(file.write_at(&[b'!'; 512], 1024).unwrap(), 512);
        file.sync().unwrap();
        // Until the power fails, reads return the right bytes.
        let seen = disk.read_file("a").unwrap();
        assert_eq!(seen[1024..1536], [b'!'; 512]);
        assert_eq!(seen.iter().filter(|byte| **byte == b'!').count(), 512);
        assert_eq!(disk.read_file("b").unwrap(), [b'b'; 4000]);

        let dark = after(&disk, Loss::LoseAll);
        let (a, b) = (dark.read_file("a").unwrap(), dark.read_file("b").unwrap());
        assert_eq!((a.len(), b.len()), (4096, 4000), "no file gets longer");
        assert_eq!(a[1024..1536], [b'a'; 512], "not at its own place");
        let struck = |bytes: &[u8]| -> Vec<usize> {
            bytes.chunks(SECTOR).enumerate().filter(|(_, s)| s[0] == b'!').map(|(at, _)| at).collect()
        };
        let (in_a, in_b) = (struck(&a), struck(&b));
        assert_eq!(in_a.len() + in_b.len(), 1, "seed {seed}: {in_a:?} {in_b:?}");
        same_file += in_a.len();
        other_file += in_b.len();
        let again = SimDisk::new(seed);
        drop((durable(&again, "a", &[b'a'; 4096]), durable(&again, "b", &[b'b'; 4000])));
        again.inject(Fault::MisdirectedWrite { nth: 1 });
        let file = again.open(Path::new("a"), OpenMode::ReadWrite).unwrap();
        file.write_at(&[b'!'; 512], 1024).unwrap();
        file.sync().unwrap();
        assert_eq!(after(&again, Loss::LoseAll).digest(), dark.digest(), "seed {seed} repeats itself");
    }
    assert!(same_file > 10 && other_file > 10, "{same_file} {other_file}");
    // A misdirected write goes to a wrong position on the disk. If the disk has no other data to
    // overwrite, the write is simply lost.
    let disk = SimDisk::new(1);
    let file = disk.open(Path::new("a"), OpenMode::CreateNew).unwrap();
    disk.inject(Fault::MisdirectedWrite { nth: 1 });
    file.write_at(b"one", 0).unwrap();
    file.sync().unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    assert_eq!(after(&disk, Loss::LoseAll).read_file("a").unwrap(), [0; 3]);
}
