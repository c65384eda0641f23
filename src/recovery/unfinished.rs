//! Detects an unfinished repair. Before Stonelog opens a log, it calls this module.
//!
//! This module changes no files. A repair is unfinished while `repair/N/journal` exists, and an
//! undo while `repair/N/undoing` exists. The repair of a cluster's node uses the same names.

use std::path::{Path, PathBuf};

use crate::disk::{self, Disk};
use crate::error::{Error, Result};
use crate::format::names;
use crate::support::sort;

pub(crate) const JOURNAL: &str = "journal";
pub(crate) const UNDOING: &str = "undoing";
pub(crate) const UNDO: &str = "undo";
pub(crate) const OLD: &str = "old";
pub(crate) const REPORT: &str = "report";
pub(crate) const REPORTED: &str = "reported";
/// The highest allowed N in the directory name `repair/N`. Stonelog ignores directories with a
/// higher N.
const MOST_REPAIRS: u64 = 1 << 32;

/// How far a repair has come. The name of its journal shows that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The repair moves files.
    Applying,
    /// The repair has finished, and can be undone.
    Done,
    /// An undo moves the files back.
    Undoing,
}

impl Phase {
    /// The name of the journal in this phase.
    pub fn name(self) -> &'static str {
        match self {
            Phase::Applying => JOURNAL,
            Phase::Done => UNDO,
            Phase::Undoing => UNDOING,
        }
    }
}

/// `None` if the repair has no journal, and so has moved no file.
///
/// # Errors
/// Returns the errors of the disk.
pub fn phase(disk: &dyn Disk, directory: &Path, number: u64) -> Result<Option<Phase>> {
    for phase in [Phase::Applying, Phase::Undoing, Phase::Done] {
        if exists(disk, &place_of(directory, number).join(phase.name()))? {
            return Ok(Some(phase));
        }
    }
    Ok(None)
}

/// Only an automatic repair has a report.
pub(crate) fn is_automatic(disk: &dyn Disk, directory: &Path, number: u64) -> Result<bool> {
    let place = place_of(directory, number);
    Ok(exists(disk, &place.join(REPORT))? || exists(disk, &place.join(REPORTED))?)
}

/// A repair or an undo that was interrupted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pending {
    /// An interrupted repair. Its journal exists, but the repair has not finished.
    Repair {
        /// The repair's id: the N in `repair/N`.
        number: u64,
    },
    /// An interrupted undo of a repair.
    Undo {
        /// The repair's id: the N in `repair/N`.
        number: u64,
    },
}

impl Pending {
    pub(crate) fn error(self, directory: &Path) -> Error {
        let (what, command) = match self {
            Pending::Repair { .. } => ("a repair", "repair"),
            Pending::Undo { .. } => ("the undo of a repair", "undo"),
        };
        Error::RepairUnfinished { directory: directory.to_path_buf(), what, command }
    }
}

/// Returns the unfinished repair or the unfinished undo in `directory`.
///
/// # Errors
/// Returns an error if `repair/` cannot be listed.
pub fn pending(disk: &dyn Disk, directory: &Path) -> Result<Option<Pending>> {
    for number in numbers(disk, directory)? {
        match phase(disk, directory, number)? {
            Some(Phase::Applying) => return Ok(Some(Pending::Repair { number })),
            Some(Phase::Undoing) => return Ok(Some(Pending::Undo { number })),
            Some(Phase::Done) | None => {}
        }
    }
    Ok(None)
}

/// Returns an error if a repair or an undo is unfinished. Stonelog must not open a half-repaired
/// log.
pub(crate) fn refuse_unfinished(disk: &dyn Disk, directory: &Path) -> Result<()> {
    pending(disk, directory)?.map_or(Ok(()), |pending| Err(pending.error(directory)))
}

/// The directory of the repair with this number.
pub fn place_of(directory: &Path, number: u64) -> PathBuf {
    directory.join(names::REPAIR).join(number.to_string())
}

/// Returns the ids of all repairs, in ascending order.
///
/// # Errors
/// Returns an error if `repair/` cannot be listed.
pub fn numbers(disk: &dyn Disk, directory: &Path) -> Result<Vec<u64>> {
    let path = directory.join(names::REPAIR);
    let entries = match disk::retry_interrupted(|| disk.list(&path)) {
        Ok(entries) => entries,
        Err(error)
            if matches!(error.kind(), std::io::ErrorKind::NotFound | std::io::ErrorKind::NotADirectory) =>
        {
            return Ok(Vec::new());
        }
        Err(error) => return Err(Error::io("listing", &path, None, error)),
    };
    let number =
        |name: &str| name.parse::<u64>().ok().filter(|n| n.to_string() == name && *n <= MOST_REPAIRS);
    let mut numbers: Vec<u64> =
        entries.iter().filter(|entry| entry.is_directory).filter_map(|entry| number(&entry.name)).collect();
    sort::by(&mut numbers, u64::cmp);
    Ok(numbers)
}

pub(crate) fn exists(disk: &dyn Disk, path: &Path) -> Result<bool> {
    disk::retry_interrupted(|| disk.exists(path)).map_err(|error| Error::io("looking for", path, None, error))
}
