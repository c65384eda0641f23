//! Tells whether somebody has replaced an open log, or has deleted it: its directory, or all that was in it.
//!
//! Invariant: damage is no deletion. A log without its MANIFEST can be repaired, and a repair can move all other
//! files away for a moment.

use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir};
use rustix::io::Errno;

use crate::disk::host::Fate;

/// A log that was only moved is still present.
pub(super) fn fate(log: BorrowedFd<'_>, real_path: &Path) -> Fate {
    if is_deleted(log) {
        return Fate::Deleted;
    }
    if is_named_by(log, real_path) == Some(false) { Fate::Replaced } else { Fate::Present }
}

/// `None` if `path` names nothing. The open handle keeps the inode number in use, so no other directory has it.
pub(super) fn is_named_by(log: BorrowedFd<'_>, path: &Path) -> Option<bool> {
    let named = rustix::fs::stat(path).ok()?;
    let open = rustix::fs::fstat(log).ok()?;
    Some((named.st_dev, named.st_ino) == (open.st_dev, open.st_ino))
}

/// A deployment can delete or change a link on the way to the log, so this path has none.
pub(super) fn real_path(log: BorrowedFd<'_>, given: &Path) -> PathBuf {
    // A link in /proc can lead to a directory that has no other path in this container.
    let real = std::fs::canonicalize(given).ok().filter(|real| is_named_by(log, real) == Some(true));
    real.unwrap_or_else(|| given.to_path_buf())
}

/// Returns `false` if it cannot tell. Not all systems count the links of a directory.
pub(super) fn is_deleted(log: BorrowedFd<'_>) -> bool {
    let has_no_manifest =
        matches!(rustix::fs::statat(log, "MANIFEST", AtFlags::SYMLINK_NOFOLLOW), Err(Errno::NOENT));
    has_no_manifest && matches!(has_remains(log), Ok(false) | Err(Errno::NOENT))
}

fn has_remains(log: BorrowedFd<'_>) -> Result<bool, Errno> {
    for entry in Dir::read_from(log)? {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        if name == b"repair" || name.ends_with(b".store") {
            return Ok(true);
        }
    }
    Ok(false)
}
