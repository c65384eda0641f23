//! The lock of a log directory on Windows.
#![expect(clippy::disallowed_types, reason = "this module wraps the OS file API")]

use std::fs::{File, OpenOptions};
use std::io;
use std::os::windows::fs::OpenOptionsExt;
use std::path::Path;

use super::file::OsFile;
use super::process_id;
use crate::disk::{DiskLock, LockAttempt, is_busy};

const FILE_SHARE_READ: u32 = 1;

/// The open LOCK file.
#[derive(Debug)]
struct Lock {
    file: OsFile,
}

impl DiskLock for Lock {
    fn write_deferred_id(&self) {
        if process_id::is_missing(&self.file) {
            process_id::leave(&self.file);
        }
    }
}

/// Takes the lock. Fails as [busy](is_busy) if LOCK is open in a program that is no writer of the log.
pub(super) fn try_lock(path: &Path) -> io::Result<LockAttempt> {
    // A writer may close the log between the attempt and the look at the holder.
    attempt(path).or_else(|error| if is_busy(&error) { attempt(path) } else { Err(error) })
}

/// Opens LOCK, and allows other handles only to read it. So nobody can take the lock or delete the
/// file. `LockFileEx` would also forbid reading, which `log-repair` needs.
fn attempt(path: &Path) -> io::Result<LockAttempt> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).share_mode(FILE_SHARE_READ);
    match options.open(path).map(OsFile::new) {
        Ok(file) => {
            if !process_id::is_missing(&file) {
                process_id::leave(&file);
            }
            Ok(LockAttempt::Acquired(Box::new(Lock { file })))
        }
        Err(error) if is_busy(&error) && is_open_for_writing(path) => {
            // A writer of the log lets others read, so this fails for a program that shares nothing.
            let file = OsFile::new(File::open(path)?);
            Ok(LockAttempt::Held { pid: process_id::read(&file) })
        }
        Err(error) => Err(error),
    }
}

/// Also true if a program shares nothing.
fn is_open_for_writing(path: &Path) -> bool {
    let among_readers = OpenOptions::new().read(true).share_mode(FILE_SHARE_READ).open(path);
    among_readers.is_err_and(|error| is_busy(&error))
}
