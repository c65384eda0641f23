//! Checks whether the wrong file or directory has the name `LOCK` or `MANIFEST`. If so, the
//! operator must rename it before a repair.
//!
//! A large file named `LOCK` may be a misnamed store. Taking the lock writes a process id into
//! `LOCK`, and so damages that store. Invariant: a repair never takes the lock if `LOCK` is large
//! or contains binary data.

use std::path::Path;

use super::converted::first_bytes;
use crate::disk::{self, Disk, OpenMode, SECTOR_BYTES};
use crate::error::{Error, Result};
use crate::format::names;
use crate::manifest;
use crate::recovery::Listing;

/// Checks that `directory` has no unexpected entry named `LOCK` or `MANIFEST`.
///
/// # Errors
/// Returns [`Error::RepairRefused`] if `LOCK` or `MANIFEST` is a directory, or if `LOCK` is large
/// or contains binary data. The error message shows an `mv` command that fixes the problem.
pub fn refuse_occupied(disk: &dyn Disk, directory: &Path) -> Result<()> {
    // Ignore a failure to list the directory. The caller's next step gets the same error, and
    // reports it.
    let entries = disk::retry_interrupted(|| disk.list(directory)).unwrap_or_default();
    for entry in &entries {
        let what = match entry.name.as_str() {
            names::LOCK | manifest::FILE_NAME if entry.is_directory => "is a directory",
            names::LOCK if entry.length > SECTOR_BYTES => "is too large for a lock file",
            names::LOCK if is_binary(disk, directory) => "contains binary data instead of a process id",
            _ => continue,
        };
        let mut free = format!("{}.found", entry.name);
        while entries.iter().any(|other| other.name == free) {
            free.push('_');
        }
        let [from, to] = [&entry.name, &free].map(|name| names::shell(&directory.join(name)));
        let why = format!(
            "{from} {what}. It may contain data of the log. Rename it, and then repeat this command. To \
             rename it, run: mv {from} {to}"
        );
        return Err(Error::RepairRefused { why });
    }
    Ok(())
}

/// A repair would make a log of the first records, and nobody could tell that the others are missing.
pub(crate) fn refuse_unfinished_import(listing: &Listing, directory: &Path) -> Result<()> {
    match listing.is_unfinished_import() {
        true => Err(Error::RepairRefused { why: names::unfinished_import(directory) }),
        false => Ok(()),
    }
}

fn is_binary(disk: &dyn Disk, directory: &Path) -> bool {
    let file = disk::retry_interrupted(|| disk.open(&directory.join(names::LOCK), OpenMode::Read));
    file.is_ok_and(|file| !first_bytes(file.as_ref()).is_ascii())
}
