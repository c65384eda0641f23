//! The folders that automatic repairs leave in `repair/`.
//!
//! Such a folder has the file `report`, which becomes `reported` when the program acknowledges it.
//! Invariants: the newest report of a finished repair includes all earlier ones that were not
//! acknowledged. The folder of a repair that a person has made is never deleted.

use std::path::Path;

use super::repaired::Repaired;
use crate::disk::{self, DirectoryEntry, Disk};
use crate::error::{Error, Result};
use crate::manifest::file::remove_if_present;
use crate::recovery::unfinished::{UNDO, exists, numbers, place_of};
use crate::repair::apply::history::{NEW, OLD, REPORT, REPORTED, read_text};
use crate::repair::apply::stage::sync_dir;

/// The old files of at most this many automatic repairs stay.
const MOST_REPAIRS: usize = 4;
/// Above this size of all old files, only those of the newest repair stay.
const MOST_BYTES: u64 = 64 << 20;

pub(super) fn is_automatic(disk: &dyn Disk, directory: &Path, number: u64) -> Result<bool> {
    let place = place_of(directory, number);
    Ok(exists(disk, &place.join(REPORT))? || exists(disk, &place.join(REPORTED))?)
}

/// The finished repairs whose report the program has not acknowledged, oldest first.
fn unacknowledged_numbers(disk: &dyn Disk, directory: &Path) -> Result<Vec<u64>> {
    let mut found = Vec::new();
    for number in numbers(disk, directory)? {
        let place = place_of(directory, number);
        // Without its journal, a repair has changed nothing, whatever its report says.
        if exists(disk, &place.join(REPORT))? && exists(disk, &place.join(UNDO))? {
            found.push(number);
        }
    }
    Ok(found)
}

/// See [`Log::repaired`](crate::Log::repaired).
pub(crate) fn unacknowledged(disk: &dyn Disk, directory: &Path) -> Result<Option<Repaired>> {
    let Some(newest) = unacknowledged_numbers(disk, directory)?.pop() else { return Ok(None) };
    match read_text(disk, &place_of(directory, newest).join(REPORT)) {
        Ok(bytes) => Ok(Some(Repaired::decode(&bytes))),
        Err(error) if error.is_refusal() => Err(error),
        // A bad sector is damage like any other.
        Err(_) => Ok(Some(Repaired::decode(&[]))),
    }
}

/// See [`Log::acknowledge_repair`](crate::Log::acknowledge_repair).
pub(crate) fn acknowledge(disk: &dyn Disk, directory: &Path) -> Result<()> {
    // The newest goes last, so that a crash never shows an older report in its place.
    for number in unacknowledged_numbers(disk, directory)? {
        mark_reported(disk, &place_of(directory, number))?;
    }
    Ok(())
}

fn mark_reported(disk: &dyn Disk, place: &Path) -> Result<()> {
    let report = place.join(REPORT);
    if exists(disk, &report)? {
        disk::retry_interrupted(|| disk.rename(&report, &place.join(REPORTED)))
            .map_err(|error| Error::io_or_no_space("renaming", &report, 1, error))?;
    }
    sync_dir(disk, place)
}

/// Deletes the oldest automatic repairs, until the rest is within the bounds.
pub(super) fn delete_oldest(disk: &dyn Disk, directory: &Path) -> Result<()> {
    let mut count = 0;
    let mut bytes = 0u64;
    for number in numbers(disk, directory)?.into_iter().rev() {
        if !is_automatic(disk, directory, number)? {
            continue;
        }
        let place = place_of(directory, number);
        count += 1;
        bytes = old_files(disk, &place)?.iter().fold(bytes, |sum, file| sum.saturating_add(file.length));
        if count > MOST_REPAIRS || (bytes > MOST_BYTES && count > 1) {
            delete(disk, &place)?;
        }
    }
    Ok(())
}

fn old_files(disk: &dyn Disk, place: &Path) -> Result<Vec<DirectoryEntry>> {
    let old = place.join(OLD);
    match disk::retry_interrupted(|| disk.list(&old)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(|error| Error::io("listing", &old, None, error)),
    }
}

/// The file `reported` goes last. So after a crash, the next call still knows the folder as its own.
fn delete(disk: &dyn Disk, place: &Path) -> Result<()> {
    mark_reported(disk, place)?;
    remove_if_present(disk, &place.join(UNDO))?;
    sync_dir(disk, place)?;
    let old = place.join(OLD);
    let files = old_files(disk, place)?;
    for file in &files {
        remove_if_present(disk, &old.join(&file.name))?;
    }
    if !files.is_empty() {
        sync_dir(disk, &old)?;
    }
    remove_if_present(disk, &place.join(REPORTED))?;
    for folder in [&old, &place.join(NEW), place] {
        // An empty folder that stays does no harm, and the next repair removes it.
        let _ = disk.remove_dir(folder);
    }
    Ok(())
}
