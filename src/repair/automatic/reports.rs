//! The folders that automatic repairs leave in `repair/`.
//!
//! Such a folder has the file `report`, which becomes `reported` when the program acknowledges it.
//! Invariants: the newest report of a finished repair includes all earlier ones that were not
//! acknowledged. The folder of a repair that a person has made is never deleted.

use std::path::Path;

use super::repaired::Repaired;
use crate::disk::{self, DirectoryEntry, Disk, OpenMode, SECTOR_BYTES};
use crate::error::{Error, Result};
use crate::format::names;
use crate::manifest::file::remove_if_present;
use crate::recovery::unfinished::{UNDO, exists, is_automatic, numbers, place_of};
use crate::repair::apply::history::{NEW, OLD, REPORT, REPORTED, read_text};
use crate::repair::apply::stage::sync_dir;
use crate::repair::files::zeros::end_of_data;

/// The old files of at most this many automatic repairs stay.
const MOST_REPAIRS: usize = 4;
/// Above this size of all old files, only those of the newest repair stay.
const MOST_BYTES: u64 = 64 << 20;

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

/// The finished automatic repairs, oldest first.
fn finished(disk: &dyn Disk, directory: &Path) -> Result<Vec<u64>> {
    let mut found = Vec::new();
    for number in numbers(disk, directory)? {
        if is_automatic(disk, directory, number)? && exists(disk, &place_of(directory, number).join(UNDO))? {
            found.push(number);
        }
    }
    Ok(found)
}

/// Frees the space that the log needs again after a repair, and keeps the repairs within their bounds.
pub(super) fn tidy(disk: &dyn Disk, directory: &Path) -> Result<()> {
    if let Some(newest) = finished(disk, directory)?.pop() {
        let place = place_of(directory, newest);
        delete_old_files(disk, &place, |file| is_spare_store(disk, &place.join(OLD), file))?;
    }
    delete_oldest(disk, directory)
}

/// Whether a store has only its head and reserved space.
fn is_spare_store(disk: &dyn Disk, folder: &Path, file: &DirectoryEntry) -> bool {
    let open = || disk.open(&folder.join(&file.name), OpenMode::Read);
    // A file that cannot be opened may have records.
    let is_empty =
        || open().is_ok_and(|it| end_of_data(it.as_ref(), SECTOR_BYTES..file.length) == SECTOR_BYTES);
    names::id_of_store(&file.name).is_some() && is_empty()
}

/// The size of all files that automatic repairs have replaced.
pub(crate) fn old_bytes(disk: &dyn Disk, directory: &Path) -> Result<u64> {
    finished(disk, directory)?.into_iter().try_fold(0, |sum: u64, number| {
        let files = old_files(disk, &place_of(directory, number))?;
        Ok(files.iter().fold(sum, |sum, file| sum.saturating_add(file.length)))
    })
}

/// For a full disk: deletes all that automatic repairs have kept, except the newest report. Returns
/// whether there was anything.
pub(crate) fn give_way(disk: &dyn Disk, directory: &Path) -> Result<bool> {
    let mut earlier = finished(disk, directory)?;
    let Some(newest) = earlier.pop() else { return Ok(false) };
    earlier.iter().try_for_each(|number| delete(disk, &place_of(directory, *number)))?;
    let has_freed = delete_old_files(disk, &place_of(directory, newest), |_| true)? || !earlier.is_empty();
    if has_freed {
        tracing::warn!(directory = %directory.display(),
            "the disk is full, so the log has deleted the files that automatic repairs had replaced");
    }
    Ok(has_freed)
}

/// Returns whether any file was deleted.
fn delete_old_files(disk: &dyn Disk, place: &Path, goes: impl Fn(&DirectoryEntry) -> bool) -> Result<bool> {
    // An unfinished repair needs its old files, and so does an undo. A power cut must bring back neither.
    sync_dir(disk, place)?;
    let old = place.join(OLD);
    let files: Vec<DirectoryEntry> = old_files(disk, place)?.into_iter().filter(goes).collect();
    if files.is_empty() {
        return Ok(false);
    }
    for file in &files {
        remove_if_present(disk, &old.join(&file.name))?;
    }
    sync_dir(disk, &old).map(|()| true)
}

/// Deletes the oldest automatic repairs, until the rest is within the bounds.
fn delete_oldest(disk: &dyn Disk, directory: &Path) -> Result<()> {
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
    delete_old_files(disk, place, |_| true)?;
    remove_if_present(disk, &place.join(REPORTED))?;
    for folder in [&place.join(OLD), &place.join(NEW), place] {
        // An empty folder that stays does no harm, and the next repair removes it.
        let _ = disk.remove_dir(folder);
    }
    Ok(())
}
