//! Reads the directories in `repair/`. The directories show which repairs were made.
//!
//! This module changes no files.
//!
//! ```text
//! repair/1/new/      files to put in, during the repair
//! repair/1/old/      files that were moved out
//! repair/1/journal   what is moved, during the repair. Afterwards it is renamed to
//! repair/1/undo      and, during an undo, to
//! repair/1/undoing
//! repair/1/report    what an automatic repair has lost. When the program knows, it is renamed to
//! repair/1/reported
//! ```

use std::collections::BTreeSet;
use std::path::Path;

use super::journal::{self, Journal, PutIn};
use crate::disk::{self, Disk, OpenMode};
use crate::error::{Error, Result};
use crate::format::names;
use crate::manifest;
pub(crate) use crate::recovery::unfinished::{OLD, REPORT, REPORTED};
use crate::recovery::unfinished::{UNDO, exists, numbers, place_of};
use crate::support::mutant::{self, Mutant};
use crate::support::sort;

pub(crate) const NEW: &str = "new";
pub(crate) const JOURNAL_NEXT: &str = "journal.next";

/// Returns the id of the last finished repair.
pub(crate) fn last_done(disk: &dyn Disk, directory: &Path) -> Result<u64> {
    for number in numbers(disk, directory)?.into_iter().rev() {
        if exists(disk, &place_of(directory, number).join(UNDO))? {
            return Ok(number);
        }
    }
    Err(Error::RepairRefused { why: format!("there is no repair to undo in {}", names::shell(directory)) })
}

/// Reads a journal or a report.
pub(crate) fn read_text(disk: &dyn Disk, path: &Path) -> Result<Vec<u8>> {
    let failed = |action| move |error| Error::io(action, path, None, error);
    let file = disk::retry_interrupted(|| disk.open(path, OpenMode::Read)).map_err(failed("opening"))?;
    let length = disk::retry_interrupted(|| file.length()).map_err(failed("measuring"))?;
    let mut bytes = vec![0; usize::try_from(length.min(journal::MAX_BYTES)).unwrap_or(0)];
    disk::read_exact_at(file.as_ref(), &mut bytes, 0)
        .map_err(|error| Error::failed_read(path, None, error))?;
    Ok(bytes)
}

pub(crate) fn read_journal(disk: &dyn Disk, directory: &Path, number: u64, name: &str) -> Result<Journal> {
    let path = place_of(directory, number).join(name);
    let bytes = read_text(disk, &path)?;
    Journal::parse(&bytes).map_err(|what| Error::RepairRefused {
        why: format!(
            "{} is damaged ({what}), so no file was moved. The old files are in {}. To copy the intact records into a \
             new log, use `log-repair salvage`",
            names::shell(&path),
            names::shell(&place_of(directory, number).join(OLD))
        ),
    })
}

/// Checks that the files in the directory have not changed since the repair.
pub(crate) fn check_untouched(
    disk: &dyn Disk,
    directory: &Path,
    number: u64,
    journal: &Journal,
) -> Result<()> {
    if mutant::on(Mutant::RepairUndoUnchecked) {
        return Ok(());
    }
    let refused = |what: String| {
        Err(Error::RepairRefused {
            why: format!(
                "repair {number} of {} cannot be undone: {what}. The old files are in {}",
                names::shell(directory),
                names::shell(&place_of(directory, number).join(OLD))
            ),
        })
    };
    for file in &journal.put_in {
        match is_as_left(disk, directory, file)? {
            Some(true) => {}
            None => return refused(format!("{} is missing", file.name)),
            Some(false) => {
                return refused(format!(
                    "{} has changed, because the log was opened for writing after the repair",
                    file.name
                ));
            }
        }
    }
    for name in &journal.out {
        if !exists(disk, &place_of(directory, number).join(OLD).join(name))? {
            return refused(format!("the old {name} is not kept any more"));
        }
    }
    let put_in: BTreeSet<&str> = sort::into_set(journal.put_in.iter().map(|file| file.name.as_str()));
    for name in journal.out.iter().filter(|name| !put_in.contains(name.as_str())) {
        if exists(disk, &directory.join(name))? {
            return refused(format!("{name} was created after the repair"));
        }
    }
    Ok(())
}

/// Whether `file` is unchanged since the repair. Returns `None` if the file is missing or unreadable.
fn is_as_left(disk: &dyn Disk, directory: &Path, file: &PutIn) -> Result<Option<bool>> {
    let path = directory.join(&file.name);
    let open = match disk::retry_interrupted(|| disk.open(&path, OpenMode::Read)) {
        Ok(open) => open,
        Err(error) if disk::is_refusal(&error) => return Err(Error::io("opening", &path, None, error)),
        Err(_) => return Ok(None),
    };
    let length = disk::retry_interrupted(|| open.length())
        .map_err(|error| Error::io("measuring", &path, None, error))?;
    let mut same = length == file.length;
    if let Some(checksum) = file.checksum.filter(|_| same && length <= manifest::MAX_FILE_BYTES) {
        let mut bytes = vec![0; usize::try_from(length).unwrap_or(0)];
        disk::read_exact_at(open.as_ref(), &mut bytes, 0)
            .map_err(|error| Error::failed_read(&path, None, error))?;
        same = crc32fast::hash(&bytes) == checksum;
    }
    Ok(Some(same))
}

/// Checks that all old files still exist. They are needed to undo an unfinished repair.
///
/// Each old file must be in `old/`, or still in the log directory. If the repair has already
/// installed a new file with the same name, the old file must be in `old/`.
pub(crate) fn check_kept(disk: &dyn Disk, directory: &Path, number: u64, journal: &Journal) -> Result<()> {
    if mutant::on(Mutant::RepairUndoUnkept) {
        return Ok(());
    }
    let place = place_of(directory, number);
    let (new, old) = (place.join(NEW), place.join(OLD));
    let mut all_out = match journal.out.last() {
        Some(last) => exists(disk, &old.join(last))?,
        None => false,
    };
    if let Some(manifest) = journal.put_in.iter().find(|file| file.checksum.is_some()) {
        all_out |= is_as_left(disk, directory, manifest)? == Some(true);
    }
    let put_in: BTreeSet<&str> = sort::into_set(journal.put_in.iter().map(|file| file.name.as_str()));
    for name in &journal.out {
        if exists(disk, &old.join(name))? {
            continue;
        }
        let replaced = all_out && put_in.contains(name.as_str()) && !exists(disk, &new.join(name))?;
        if replaced || !exists(disk, &directory.join(name))? {
            return Err(Error::RepairRefused {
                why: format!(
                    "{name} is missing, so repair {number} cannot be undone. No file was moved. The file should \
                     be in {} or in {}. The new files of the repair are in these directories, or in {}",
                    names::shell(&old),
                    names::shell(directory),
                    names::shell(&new)
                ),
            });
        }
    }
    Ok(())
}
