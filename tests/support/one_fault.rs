//! Damages one file of a killed log at a time, and checks that nothing synced goes without an error.
//!
//! The faults aim at the end of each file, because earlier bytes have later ones as their proof.

use stonelog::Error;
use stonelog::disk::sim::SimDisk;

use crate::model::Model;
use crate::run::Setup;
use crate::{DIRECTORY, JOURNAL};

/// What can happen to the last bytes of a file that are not zero.
#[derive(Debug, Clone, Copy)]
enum Fault {
    FlipBit,
    /// Zeros from a multiple of this size on.
    ZeroFrom(u64),
    /// The file ends at a multiple of this size.
    CutAt(u64),
    Remove,
}

const FAULTS: [Fault; 6] = [
    Fault::FlipBit,
    Fault::ZeroFrom(512),
    Fault::ZeroFrom(4096),
    Fault::CutAt(1024),
    Fault::CutAt(4096),
    Fault::Remove,
];

/// Returns a copy of `disk` with the fault. `None` if the file has only zeros.
fn strike(disk: &SimDisk, path: &str, fault: Fault) -> Option<SimDisk> {
    let last = disk.read_file(path)?.iter().rposition(|byte| *byte != 0)? as u64;
    let disk = disk.fork();
    match fault {
        Fault::FlipBit => disk.flip_bit(path, last, 0),
        Fault::ZeroFrom(size) => disk.zero(path, last / size * size..last + 1),
        Fault::CutAt(size) => disk.truncate(path, last / size * size),
        Fault::Remove => disk.remove_file(path),
    }
    .unwrap();
    Some(disk)
}

/// `killed` is what a kill has left of a log whose files could all be written.
///
/// # Errors
/// Names the first fault after which the log opens, reads without an error, and differs from `model`.
pub fn check_each_fault(setup: &Setup, killed: &SimDisk, model: &Model) -> Result<(), String> {
    let paths_in =
        |directory| killed.file_names(directory).into_iter().map(move |name| format!("{directory}/{name}"));
    // A damaged snapshot gives way to the previous one, which its own tests check.
    let paths =
        [DIRECTORY, JOURNAL].into_iter().flat_map(paths_in).filter(|path| !path.ends_with(".snapshot"));
    // Without a log, nothing was acknowledged, and a damaged file can pass for another program's.
    if killed.read_file(format!("{DIRECTORY}/WATERMARK")).is_none_or(|bytes| bytes.is_empty()) {
        return Ok(());
    }
    for path in paths {
        for fault in FAULTS {
            let Some(disk) = strike(killed, &path, fault) else { continue };
            judge(setup, &disk, model).map_err(|why| format!("G5: after {fault:?} in {path}: {why}"))?;
        }
    }
    Ok(())
}

fn judge(setup: &Setup, disk: &SimDisk, model: &Model) -> Result<(), String> {
    let log = match setup.open(setup.options(disk), None) {
        Ok((log, _)) => log,
        Err(Error::Damaged(_)) => return Ok(()),
        Err(error) => return Err(error.to_string()),
    };
    let is_reported = log.records(..).any(|record| matches!(record, Err(Error::Damaged(_))));
    if is_reported { Ok(()) } else { model.check(&log) }
}
