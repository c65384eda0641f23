//! Files that wait to be deleted or closed.
//!
//! A background task deletes the files, because freeing 64 MiB would block a caller for about ten
//! milliseconds. Invariants: a file is queued only after its removal from the MANIFEST is durable.
//! Files left by a crash are deleted when the log is reopened. The log deletes all queued files
//! before it reports a full disk.

use std::sync::Arc;

use crate::disk::DiskFile;
use crate::segment::Place;
use crate::sync::{Mutex, PoisonError, TryLockError};

/// The queue of files to delete or close. See the module's documentation.
#[derive(Debug, Default)]
pub(crate) struct Removal {
    waiting: Mutex<Waiting>,
    /// The thread that deletes and closes files holds this lock.
    removing: Mutex<()>,
}

#[derive(Debug, Default)]
struct Waiting {
    ids: Vec<u64>,
    unlinked: Vec<Arc<dyn DiskFile>>,
}

impl Removal {
    /// Adds the files of dropped segments.
    pub(crate) fn add(&self, ids: &[u64]) {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner).ids.extend(ids);
    }

    /// Adds files that are unlinked but still open. `files` must contain the last open handles, so
    /// that closing them frees the space.
    pub(crate) fn add_unlinked(&self, files: Vec<Arc<dyn DiskFile>>) {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner).unlinked.extend(files);
    }

    /// Deletes and closes all queued files. Returns `true` if space may have been freed during the
    /// call, even by another thread.
    pub(crate) fn remove_all(&self, place: &Place) -> bool {
        let (waited, _removing) = match self.removing.try_lock() {
            Ok(removing) => (false, removing),
            Err(TryLockError::Poisoned(poisoned)) => (false, poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => {
                (true, self.removing.lock().unwrap_or_else(PoisonError::into_inner))
            }
        };
        let Waiting { ids, unlinked } =
            std::mem::take(&mut *self.waiting.lock().unwrap_or_else(PoisonError::into_inner));
        place.remove_files(&ids);
        let any = waited || !ids.is_empty() || !unlinked.is_empty();
        // Close the files before this function returns, because the caller expects that their space
        // is free.
        drop(unlinked);
        any
    }

    /// Whether there is anything to delete or close.
    pub(crate) fn is_waiting(&self) -> bool {
        let waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        !waiting.ids.is_empty() || !waiting.unlinked.is_empty()
    }

    /// Waits for any running deletion, and closes the unlinked files to free their space. The other
    /// queued files stay on disk until the log is reopened.
    pub(crate) fn end(&self) {
        let _removing = self.removing.lock().unwrap_or_else(PoisonError::into_inner);
        let waiting = std::mem::take(&mut *self.waiting.lock().unwrap_or_else(PoisonError::into_inner));
        drop(waiting);
    }
}
