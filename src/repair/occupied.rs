//! Finds data under the names `LOCK` and `MANIFEST` that a repair cannot move by itself.
//!
//! Taking the lock overwrites `LOCK`. Invariant: a repair never takes the lock if this file is large
//! enough to contain a store.

use std::path::Path;

use crate::disk::{self, Disk, SECTOR_BYTES};
use crate::error::{Error, Result};
use crate::format::names;
use crate::manifest;

/// Checks that a repair can use the names `LOCK` and `MANIFEST` in `directory`.
///
/// # Errors
/// [`Error::RepairRefused`], with the command that renames the file or directory.
pub fn refuse_occupied(disk: &dyn Disk, directory: &Path) -> Result<()> {
    // If the directory cannot be listed, the caller's next step reports the error.
    let entries = disk::retry_interrupted(|| disk.list(directory)).unwrap_or_default();
    for entry in &entries {
        let what = match entry.name.as_str() {
            names::LOCK | manifest::FILE_NAME if entry.is_directory => "is a directory",
            names::LOCK if entry.length > SECTOR_BYTES => "is too large for a lock file",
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
