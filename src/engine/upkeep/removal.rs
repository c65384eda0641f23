//! A queue of files to delete or close.
//!
//! Deleting is slow (about 10 ms for a 64 MiB file), so a background task does it. Invariants: a
//! file enters the queue only when the durable MANIFEST no longer lists it. After a crash, the next
//! `Log::open` deletes any leftover files. On a full disk, the log deletes all queued files before
//! it returns an error. A file that another program has open stays in the queue.

use std::sync::Arc;

use crate::disk::DiskFile;
use crate::segment::Place;
use crate::support::mutant::{self, Mutant};
use crate::support::sync::atomic::{AtomicU64, Ordering};
use crate::support::sync::{Mutex, PoisonError, TryLockError};

/// The queue of files to delete or close. See the module's documentation.
#[derive(Debug, Default)]
pub(crate) struct Removal {
    waiting: Mutex<Waiting>,
    /// The thread that deletes and closes files holds this lock.
    removing: Mutex<()>,
    /// The number of finished deletions. One deletion can include many files.
    finished: AtomicU64,
    /// The number of files that could not be deleted. It is only for a metric.
    failures: std::sync::atomic::AtomicU64,
}

#[derive(Debug, Default)]
struct Waiting {
    ids: Vec<u64>,
    unlinked: Vec<Arc<dyn DiskFile>>,
}

impl Removal {
    /// Adds the files of dropped segments to the removal queue.
    pub(crate) fn add(&self, ids: &[u64]) {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner).ids.extend(ids);
    }

    /// Queues files that are unlinked but still open. A file's disk space is freed only when its
    /// last handle is closed. So the caller must not keep other handles to these files.
    pub(crate) fn add_unlinked(&self, files: Vec<Arc<dyn DiskFile>>) {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner).unlinked.extend(files);
    }

    /// Deletes and closes all queued files. Returns `true` if any file is gone, or if the call
    /// waited for another thread's deletion. In both cases, more disk space may now be free.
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
        let left = place.remove_files(&ids);
        self.failures.fetch_add(left.failures, Ordering::Relaxed);
        if !left.busy.is_empty() && !mutant::on(Mutant::BusyForgotten) {
            self.add(&left.busy);
        }
        // A busy file is no progress. Otherwise, an append on a full disk would try for ever.
        let any = ids.len() > left.busy.len() || !unlinked.is_empty();
        // Close the files now to free their disk space. The caller expects that space to be
        // available.
        drop(unlinked);
        self.finished.fetch_add(u64::from(any), Ordering::AcqRel);
        waited || any
    }

    /// Returns how many files could not be deleted since the last call.
    pub(crate) fn take_failures(&self) -> u64 {
        self.failures.swap(0, Ordering::Relaxed)
    }

    /// The number of finished deletions. See [`Removal::free_space`].
    pub(crate) fn finished(&self) -> u64 {
        self.finished.load(Ordering::Acquire)
    }

    /// Deletes all queued files after a `NoSpace` error. Returns whether a retry may succeed. Read
    /// `before` from [`Removal::finished`] before the operation starts. The queue alone is not
    /// enough, because the background task can empty it just after the error.
    pub(crate) fn free_space(&self, place: &Place, before: u64) -> bool {
        self.remove_all(place);
        self.finished() != before
    }

    /// Whether there is anything to delete or close.
    pub(crate) fn is_waiting(&self) -> bool {
        let waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        !waiting.ids.is_empty() || !waiting.unlinked.is_empty()
    }

    /// Waits for any running deletion, and closes the unlinked files to free their space. Files
    /// that are still queued for deletion stay on disk until the log is reopened.
    pub(crate) fn end(&self) {
        let _removing = self.removing.lock().unwrap_or_else(PoisonError::into_inner);
        let waiting = std::mem::take(&mut *self.waiting.lock().unwrap_or_else(PoisonError::into_inner));
        drop(waiting);
    }
}
