//! Tells whether somebody has deleted an open log: its directory, or all that was in it.
//!
//! Invariant: damage is no deletion. A log without its MANIFEST can be repaired, and a repair can move all other
//! files away for a moment.

use std::os::fd::BorrowedFd;

use rustix::fs::{AtFlags, Dir};
use rustix::io::Errno;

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
