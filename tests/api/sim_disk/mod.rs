//! Tests the promises of the simulated disk. All crash tests depend on these promises.

mod faults;
mod losses;
mod machine;

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::sim::{Capabilities, Fault, FaultError, Loss, Operation, SimDisk};
use stonelog::disk::{Background, Disk, DiskFile, LockAttempt, OpenMode, write_all_at};
use stonelog::internals::Outcome;
use stonelog::internals::SimInternals;
use testkit::dice::Dice;

pub(crate) type Outcomes = BTreeSet<Option<Vec<u8>>>;

pub(crate) fn create(disk: &SimDisk, path: &str) -> Arc<dyn DiskFile> {
    disk.open(Path::new(path), OpenMode::CreateNew).unwrap()
}

/// Creates a file, and makes its name and its bytes durable.
pub(crate) fn durable(disk: &SimDisk, path: &str, bytes: &[u8]) -> Arc<dyn DiskFile> {
    let file = create(disk, path);
    write_all_at(&*file, bytes, 0).unwrap();
    file.sync().unwrap();
    disk.sync_dir(Path::new(path).parent().unwrap()).unwrap();
    file
}

pub(crate) fn rename(disk: &SimDisk, from: &str, to: &str) {
    disk.rename(Path::new(from), Path::new(to)).unwrap();
}

/// Simulates a power cut on a copy of the disk, and returns the copy. `loss` says which data is
/// lost.
pub(crate) fn after(disk: &SimDisk, loss: Loss) -> SimDisk {
    let fork = disk.fork();
    fork.power_loss(loss);
    assert_eq!(fork.pending(), 0);
    assert_eq!(fork.digest(), fork.durable_digest());
    fork
}

/// Simulates many random power cuts. Returns all contents that the file had after these power cuts.
pub(crate) fn found(disk: &SimDisk, path: &str) -> Outcomes {
    (0..400).map(|seed| after(disk, Loss::Seeded(seed)).read_file(path)).collect()
}

pub(crate) fn read(file: &dyn DiskFile) -> Vec<u8> {
    let mut bytes = vec![0; usize::try_from(file.length().unwrap()).unwrap()];
    let count = file.read_at(&mut bytes, 0).unwrap();
    assert_eq!(count, bytes.len());
    bytes
}

pub(crate) fn is_crash<T: std::fmt::Debug>(outcome: io::Result<T>) -> bool {
    let error = outcome.unwrap_err();
    error.kind() == ErrorKind::Other && error.to_string().starts_with("simulated crash: ")
}

/// Runs random operations of all kinds. The seed determines the operations. No sync fails.
pub(crate) fn scribble(disk: &SimDisk, seed: u64, count: usize) {
    let mut dice = Dice::new(seed);
    let names = ["a", "b", "c", "d/a", "d/b", "d/q/a"];
    for _ in 0..count {
        let path = Path::new(names[usize::try_from(dice.roll(6)).unwrap()]);
        let other = Path::new(names[usize::try_from(dice.roll(6)).unwrap()]);
        match dice.roll(12) {
            0 => drop(disk.create_dir(Path::new("d"))),
            1 => drop(disk.create_dir(Path::new("d/q"))),
            2 | 3 => drop(disk.open(path, OpenMode::CreateNew)),
            4 => drop(disk.rename(path, other)),
            5 => drop(disk.remove(path)),
            6 => drop(disk.sync_dir(path.parent().unwrap())),
            choice => {
                let Ok(file) = disk.open(path, OpenMode::ReadWrite) else { continue };
                match choice {
                    7 => drop(file.sync()),
                    8 => drop(file.set_length(dice.roll(6000))),
                    9 => drop(file.reserve(dice.roll(6000))),
                    _ => {
                        let bytes = vec![
                            u8::try_from(dice.roll(255)).unwrap() + 1;
                            usize::try_from(dice.roll(3000)).unwrap()
                        ];
                        drop(file.write_at(&bytes, dice.roll(5000)));
                    }
                }
            }
        }
    }
}
