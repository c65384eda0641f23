//! The process id in the file LOCK.
//!
//! Invariant: the id is only for messages. It never decides which process may write.
#![expect(clippy::disallowed_methods, reason = "this module needs the id of the real process")]

use super::file::OsFile;
use crate::disk::{DiskFile, read_up_to, write_all_at};

/// Whether LOCK has no content yet. If that is unknown, it may hold the id of an earlier holder.
pub(super) fn is_missing(file: &OsFile) -> bool {
    file.length().is_ok_and(|length| length == 0)
}

/// Writes the process id over the start of LOCK, and then truncates the rest. The opposite order
/// could fail on a full disk: truncating would free the block that the write needs.
pub(super) fn leave(file: &OsFile) {
    let line = format!("{}\n", std::process::id());
    let written = write_all_at(file, line.as_bytes(), 0).and_then(|()| file.set_length(line.len() as u64));
    // Locking must work on a full disk, so writing the process id is optional. If the write fails,
    // truncate the file to remove the previous holder's id.
    if written.is_err() {
        let _ = file.set_length(0);
    }
}

/// Returns the process id in the lock file, or `None`. Parses only the first line, because the rest
/// of the file may contain leftover digits of an older process id.
pub(super) fn read(file: &OsFile) -> Option<u32> {
    let mut text = [0; 16];
    let length = read_up_to(file, &mut text, 0).ok()?;
    let line = text.get(..length)?.split(|byte| *byte == b'\n').next()?;
    std::str::from_utf8(line).ok()?.trim().parse().ok().filter(|pid| *pid != 0)
}
