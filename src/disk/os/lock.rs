//! The advisory lock on a log, on Unix. A writer takes two locks: first on the log's directory, and
//! then on the LOCK file.
//!
//! Locking only the LOCK file is not enough. If somebody deleted the file, a second writer could
//! recreate it and lock it. Locking only the directory is not enough either. NFS cannot lock
//! directories, and older Stonelog versions check only the LOCK file.
//!
//! Invariant: only these two locks decide which process may write. The process id in LOCK is just
//! for diagnostics.
//!
//! This module uses the crate fs2, because the standard library's `File::try_lock` needs a newer
//! compiler. The method names of fs2 clash with newer methods of the standard library. So this
//! module uses fully qualified `fs2::FileExt` calls.
#![expect(clippy::disallowed_types, reason = "this module wraps the OS file API")]

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::file::OsFile;
use super::process_id;
use crate::disk::fork::Unshared;
use crate::disk::{DiskLock, LockAttempt};

/// The open directory of a log.
#[derive(Debug)]
pub(super) struct LogDirectory {
    pub(super) file: Unshared<File>,
    /// Whether this handle holds the lock. The operating system lets the same handle take the lock
    /// twice. This flag makes the second attempt fail.
    is_locked: AtomicBool,
}

impl LogDirectory {
    pub(super) fn new(file: Unshared<File>) -> Arc<LogDirectory> {
        Arc::new(LogDirectory { file: file.without_release(), is_locked: AtomicBool::new(false) })
    }

    /// Tries to lock the directory. Returns `None` if the filesystem cannot lock directories.
    fn try_lock(self: &Arc<LogDirectory>) -> io::Result<Option<DirectoryLock>> {
        if self.is_locked.swap(true, Ordering::AcqRel) {
            return Err(fs2::lock_contended_error());
        }
        // Create the guard now, so that its `drop` resets `is_locked` if locking fails.
        let lock = DirectoryLock(self.clone());
        match fs2::FileExt::try_lock_exclusive(&*self.file) {
            Ok(()) => Ok(Some(lock)),
            Err(error) if is_contended(&error) || error.kind() == io::ErrorKind::Interrupted => Err(error),
            Err(error) => {
                tracing::debug!(%error,
                    "the log directory could not be locked, so only the file LOCK protects it");
                Ok(None)
            }
        }
    }
}

#[derive(Debug)]
struct DirectoryLock(Arc<LogDirectory>);

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        let _ = fs2::FileExt::unlock(&*self.0.file);
        self.0.is_locked.store(false, Ordering::Release);
    }
}

/// A guard that holds the locks on the directory and on the LOCK file.
#[derive(Debug)]
struct OsLock {
    file: Arc<Unshared<OsFile>>,
    _directory: Option<DirectoryLock>,
}

impl DiskLock for OsLock {
    fn write_deferred_id(&self) {
        if process_id::is_missing(&self.file) && is_only_lock(&self.file) {
            process_id::leave(&self.file);
        }
    }
}

impl Drop for OsLock {
    fn drop(&mut self) {
        // Unlock explicitly. If another process shares the open file, closing the file does not
        // release the lock.
        let _ = fs2::FileExt::unlock(&self.file.file);
    }
}

/// Tries to lock `directory` (if given), and then the file LOCK. `open` opens or creates LOCK. On
/// success, replaces the process id in LOCK if it has one, and passes the file to the callback
/// `locked`.
pub(super) fn try_lock(
    directory: Option<&Arc<LogDirectory>>,
    open: impl Fn() -> io::Result<File>,
    locked: impl FnOnce(&Arc<Unshared<OsFile>>),
) -> io::Result<LockAttempt> {
    let directory = match directory.map(LogDirectory::try_lock).transpose() {
        Err(error) if is_contended(&error) => {
            let pid = open().ok().and_then(|file| process_id::read(&OsFile::new(file)));
            return Ok(LockAttempt::Held { pid });
        }
        directory => directory?.flatten(),
    };
    let file = Arc::new(Unshared::open(|| open().map(OsFile::new))?);
    match fs2::FileExt::try_lock_exclusive(&file.file) {
        Ok(()) => {
            if !process_id::is_missing(&file) && is_only_lock(&file) {
                process_id::leave(&file);
            }
            locked(&file);
            Ok(LockAttempt::Acquired(Box::new(OsLock { file, _directory: directory })))
        }
        Err(error) if is_contended(&error) => Ok(LockAttempt::Held { pid: process_id::read(&file) }),
        Err(error) => Err(error),
    }
}

/// Whether locking failed because another process or handle has the lock.
fn is_contended(error: &io::Error) -> bool {
    let contended = fs2::lock_contended_error();
    error.kind() == contended.kind() || error.raw_os_error() == contended.raw_os_error()
}

/// Whether the `LOCK` file has no other hard links. If LOCK is a hard link to an unrelated file,
/// writing the process id would damage that file.
fn is_only_lock(file: &OsFile) -> bool {
    file.file.metadata().is_ok_and(|status| std::os::unix::fs::MetadataExt::nlink(&status) <= 1)
}
