//! Frees what recoveries have left behind: `quarantine/`, and torn writes after the end of a segment.
//!
//! Invariant: these bytes are copies, or writes that were never acknowledged. No record of the log is in them.

use crate::disk::quota::{Quota, in_blocks};
use crate::disk::{self, OpenMode};
use crate::error::{Error, Result};
use crate::format::names;
use crate::log::{Log, SegmentInfo};
use crate::manifest::file::remove_if_present;

pub(super) fn remove_all(log: &Log, quota: &Quota) -> Result<()> {
    shrink_quarantine(log, 0)?;
    let stores = quota.files(names::id_of_store);
    for segment in log.segments().iter().filter(|segment| segment.sealed) {
        if stores.get(&segment.id).is_some_and(|bytes| *bytes > in_blocks(segment.length)) {
            cut_after_end(log, segment)?;
        }
    }
    Ok(())
}

fn cut_after_end(log: &Log, segment: &SegmentInfo) -> Result<()> {
    debug_assert!(segment.sealed, "only the MANIFEST's seal says where the records end");
    let disk = log.engine()?.disk();
    let path = log.directory().join(names::store(segment.id));
    let cut = disk::retry_interrupted(|| {
        let file = disk.open(&path, OpenMode::ReadWrite)?;
        // A backup may share the file.
        if file.is_linked()? { Ok(()) } else { file.set_length(segment.length) }
    });
    cut.map_err(|error| Error::io("trimming", &path, Some(segment.length), error))
}

/// Deletes the oldest files of `quarantine/`, until the others have at most `most_bytes`.
pub(super) fn shrink_quarantine(log: &Log, most_bytes: u64) -> Result<()> {
    const SMALLEST_FILE: u64 = 4096;
    let disk = log.engine()?.disk();
    let quarantine = log.directory().join(names::QUARANTINE);
    let files = match disk::retry_interrupted(|| disk.list(&quarantine)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        listed => listed.map_err(|error| Error::io("listing", &quarantine, None, error))?,
    };
    let mut bytes = 0u64;
    // Newer stores have higher ids, so their names come last.
    for file in files.iter().rev().filter(|file| !file.is_directory) {
        bytes = bytes.saturating_add(file.length.max(SMALLEST_FILE));
        if bytes > most_bytes {
            remove_if_present(disk, &quarantine.join(&file.name))?;
        }
    }
    Ok(())
}
