//! The marks that a tool leaves while it changes several files of a node.
//!
//! Invariant: no node starts on a marked directory. So it sees all of a tool's changes, or none.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stonelog::disk::{Disk, retry_interrupted};

use crate::files::sidecar::Sidecar;
use crate::support::io::commands;

/// How far a repair has come. The name of its journal shows that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Applying,
    Done,
    Undoing,
}

impl Phase {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Phase::Applying => "journal",
            Phase::Done => "undo",
            Phase::Undoing => "undoing",
        }
    }
}

/// The directory of the repair with this number.
pub(crate) fn place(directory: &Path, number: u64) -> PathBuf {
    directory.join("repair").join(number.to_string())
}

/// The numbers of the repairs, in ascending order.
pub(crate) fn repairs(disk: &dyn Disk, directory: &Path) -> io::Result<Vec<u64>> {
    let entries = match retry_interrupted(|| disk.list(&directory.join("repair"))) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Vec::new()
        }
        entries => entries?,
    };
    let directories = entries.iter().filter(|entry| entry.is_directory);
    let mut numbers: Vec<u64> = directories.filter_map(|entry| entry.name.parse().ok()).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// `None` if the repair has no journal, and so has moved no file.
pub(crate) fn phase(disk: &dyn Disk, directory: &Path, number: u64) -> io::Result<Option<Phase>> {
    for phase in [Phase::Undoing, Phase::Applying, Phase::Done] {
        if retry_interrupted(|| disk.exists(&place(directory, number).join(phase.name())))? {
            return Ok(Some(phase));
        }
    }
    Ok(None)
}

/// The phase of the repair that is unfinished, if there is one.
pub(crate) fn repair(disk: &dyn Disk, directory: &Path) -> io::Result<Option<Phase>> {
    let mut phases = repairs(disk, directory)?.into_iter().map(|number| phase(disk, directory, number));
    phases.find(|phase| !matches!(phase, Ok(None | Some(Phase::Done)))).unwrap_or(Ok(None))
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
        let run = commands("start-alone", directory, "");
        return Err(io::Error::other(format!("start-alone is unfinished. To finish it, run {run}")));
    }
    Ok(())
}
