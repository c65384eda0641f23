//! Finds out whether a filesystem is full because it can have no more files. It is only for messages.
//!
//! Invariant: if it cannot tell, the answer is no.

use std::path::Path;

/// `path` need not exist.
pub(crate) fn lacks_inodes(path: &Path) -> bool {
    /// The call that has failed may have removed the files that it had made.
    const FEW: u64 = 4;
    // Some filesystems derive their free inodes from their free space.
    const ROOM_BYTES: u64 = 1 << 20;
    let status = path.ancestors().take(2).find_map(|path| rustix::fs::statvfs(path).ok());
    status.is_some_and(|it| {
        it.f_files > 0 && it.f_favail < FEW && it.f_bavail.saturating_mul(it.f_frsize) >= ROOM_BYTES
    })
}
