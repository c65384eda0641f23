//! The calls that differ on Windows: directory syncs and renames.
//!
//! Invariants: every file except LOCK allows other handles to read, write, rename and delete it,
//! which is the default of the standard library. So readers never block the writer. Other programs
//! may share less, and then a call here fails as [busy](crate::disk::is_busy).
#![expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "this module wraps the OS file API")]

use std::fs::{self, OpenOptions};
use std::io;
use std::os::windows::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use crate::disk::is_busy;
use crate::support::sync::thread;

/// Without this flag, a directory cannot be opened.
const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;
/// The access that a rename needs.
const DELETE: u32 = 0x0001_0000;

const ERROR_INVALID_FUNCTION: i32 = 1;
const ERROR_ACCESS_DENIED: i32 = 5;
const ERROR_WRITE_PROTECT: i32 = 19;
const ERROR_NOT_SUPPORTED: i32 = 50;
const ERROR_INVALID_PARAMETER: i32 = 87;

/// A virus scanner or an indexer holds a new file for a moment. These pauses add up to about a second.
const PAUSES_MILLIS: [u64; 6] = [1, 4, 16, 64, 256, 512];

/// Repeats `call` for about a second, while it fails for a reason that `may_pass`.
fn with_patience<T>(
    mut call: impl FnMut() -> io::Result<T>,
    may_pass: impl Fn(&io::Error) -> bool,
) -> io::Result<T> {
    for pause in PAUSES_MILLIS {
        match call() {
            Err(error) if may_pass(&error) => thread::sleep(Duration::from_millis(pause)),
            outcome => return outcome,
        }
    }
    call()
}

/// Syncs a file or a directory through a new handle, because `FlushFileBuffers` needs write access.
/// Returns `false` if this process cannot get that access, or if the filesystem lacks the call.
pub(super) fn sync(path: &Path) -> io::Result<bool> {
    let open = || OpenOptions::new().write(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(path);
    match with_patience(open, is_busy).and_then(|file| file.sync_all()) {
        Ok(()) => Ok(true),
        Err(error) => match error.raw_os_error() {
            Some(ERROR_ACCESS_DENIED | ERROR_WRITE_PROTECT) => Ok(false),
            Some(ERROR_INVALID_FUNCTION | ERROR_NOT_SUPPORTED | ERROR_INVALID_PARAMETER) => Ok(false),
            _ => Err(error),
        },
    }
}

/// Renames a file. A rename that another program's handle prevents changes nothing.
pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let is_denied = |error: &io::Error| error.raw_os_error() == Some(ERROR_ACCESS_DENIED);
    let mut target_was_open = None;
    let attempt = || {
        let outcome = fs::rename(from, to);
        // Windows says "access denied" for an open target too. Only opening it shows the true cause.
        if outcome.as_ref().is_err_and(is_denied)
            && let Err(error) = OpenOptions::new().access_mode(DELETE).share_mode(0).open(to)
            && is_busy(&error)
        {
            target_was_open = Some(error);
        }
        outcome
    };
    match with_patience(attempt, |error| is_denied(error) || is_busy(error)) {
        Err(error) if is_denied(&error) => Err(target_was_open.unwrap_or(error)),
        outcome => outcome,
    }
}
