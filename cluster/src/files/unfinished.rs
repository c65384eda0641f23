//! The marks that a tool leaves while it changes several files of a node.
//!
//! Invariant: no node starts on a marked directory. So it sees all of a tool's changes, or none.

use std::io;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::{Disk, retry_interrupted};
use stonelog::internals::repair::{Pending, pending};

use crate::files::sidecar::Sidecar;
use crate::support::io::commands;

// A node's repair lays out `repair/` as the repair of a single log does.
pub(crate) use stonelog::internals::recovery::unfinished::{
    Phase, numbers as repairs, phase, place_of as place,
};

/// The phase of the repair that is unfinished, if there is one.
pub(crate) fn repair(disk: &dyn Disk, directory: &Path) -> io::Result<Option<Phase>> {
    Ok(pending(disk, directory)?.map(|pending| match pending {
        Pending::Repair { .. } => Phase::Applying,
        Pending::Undo { .. } => Phase::Undoing,
    }))
}

/// The file that exists while `start_alone` is unfinished.
pub(crate) fn start_alone(disk: &Arc<dyn Disk>, directory: &Path) -> Sidecar {
    Sidecar::new(disk.clone(), directory, "start-alone".to_string())
}

pub(crate) fn refuse_repair(disk: &dyn Disk, directory: &Path) -> io::Result<()> {
    let Some(phase) = repair(disk, directory)? else { return Ok(()) };
    let run =
        commands("repair", directory, if phase == Phase::Undoing { " --undo --apply" } else { " --apply" });
    Err(io::Error::other(format!("a repair was interrupted. To finish it, run {run}")))
}

pub(crate) fn refuse_start(disk: &Arc<dyn Disk>, directory: &Path) -> io::Result<()> {
    refuse_repair(&**disk, directory)?;
    if retry_interrupted(|| disk.exists(&start_alone(disk, directory).path()))? {
        // A restore writes this file last.
        if !retry_interrupted(|| disk.exists(&directory.join("node")))? {
            return Err(io::Error::other("a restore was interrupted. Run it again, with a new directory"));
        }
        let run = commands("start-alone", directory, "");
        return Err(io::Error::other(format!("start-alone is unfinished. To finish it, run {run}")));
    }
    Ok(())
}
