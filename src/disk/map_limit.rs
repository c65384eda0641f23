//! Limits the number of memory maps in the process.
//!
//! Linux allows about 65,000 maps per process, and the memory allocator needs some of them. When
//! the number of maps reaches `LIMIT`, this module asks each log ([`Owner`]) to unmap its idle
//! files. At `2 * LIMIT` maps, this module refuses to create more.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, TryLockError, Weak};

use super::fork::PerProcess;
use super::{DiskFile, Map, retry_interrupted};

/// The default limit. Each segment needs two maps: store and index. So the limit covers 2,048
/// segments. At the default segment size, these segments contain 128 GiB.
const DEFAULT_LIMIT: usize = 4096;

static COUNT: AtomicUsize = AtomicUsize::new(0);
static LIMIT: AtomicUsize = AtomicUsize::new(DEFAULT_LIMIT);
static OWNERS: PerProcess<Arc<Owners>> = PerProcess::new();

type Owners = Mutex<Vec<Weak<dyn Owner>>>;

/// An open log that has memory-mapped files.
pub(crate) trait Owner: Send + Sync {
    /// Closes the files that were not read since the last call, and a map for writing. The calling
    /// thread may hold a lock of this log, so this must not wait for one.
    fn close_unread(&self);
}

/// A guard that increments the number of maps when created, and decrements it when dropped.
#[derive(Debug)]
pub(super) struct Counted(());

impl Counted {
    pub(super) fn new() -> Counted {
        COUNT.fetch_add(1, Ordering::Relaxed);
        Counted(())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        COUNT.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The number of maps.
pub(super) fn count() -> usize {
    COUNT.load(Ordering::Relaxed)
}

/// Whether the process may have one more map.
fn has_room() -> bool {
    count() < LIMIT.load(Ordering::Relaxed).saturating_mul(2)
}

/// Sets how many maps the logs of this process may keep.
pub(in crate::disk) fn set_limit(limit: usize) {
    LIMIT.store(limit, Ordering::Relaxed);
}

/// Registers a log, so that this module can ask the log to close maps.
pub(crate) fn add_owner(owner: Weak<dyn Owner>) {
    let owners = OWNERS.get(Arc::default);
    let mut owners = owners.lock().unwrap_or_else(PoisonError::into_inner);
    owners.retain(|owner| owner.strong_count() > 0);
    owners.push(owner);
}

/// Maps a file for random reads. Returns `None` if the disk does not support maps.
///
/// # Errors
/// Returns an error if the process has too many maps. The caller can still read the file without a
/// map.
pub(crate) fn map(file: &dyn DiskFile, length: u64) -> io::Result<Option<Map>> {
    Ok(within_limit(|| file.map(length))?.inspect(Map::advise_random))
}

/// Calls `make`, which creates a map. Closes other maps if the process has too many.
///
/// # Errors
/// Those of `make`, and `OutOfMemory` if too many maps are in use.
pub(crate) fn within_limit<T>(make: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let limit = LIMIT.load(Ordering::Relaxed);
    if count() >= limit {
        give_back(limit - limit / 8);
        if !has_room() {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
    }
    match retry_interrupted(make) {
        Err(error) if error.kind() == io::ErrorKind::OutOfMemory => {
            // The operating system refused the map. Close half of the existing maps, to free
            // address space for the rest of the program.
            let half = count() / 2;
            LIMIT.fetch_min(half.max(1), Ordering::Relaxed);
            give_back(half);
            Err(error)
        }
        mapped => mapped,
    }
}

/// Closes maps until this process has at most `wanted` maps. Starts with the maps that were not
/// read recently.
fn give_back(wanted: usize) {
    let owners: Vec<Arc<dyn Owner>> = match OWNERS.get(Arc::default).try_lock() {
        Ok(owners) => owners.iter().filter_map(Weak::upgrade).collect(),
        Err(TryLockError::Poisoned(owners)) => owners.into_inner().iter().filter_map(Weak::upgrade).collect(),
        // Another thread has locked `OWNERS`. Do not wait: the next call of `give_back` will try
        // again.
        Err(TryLockError::WouldBlock) => return,
    };
    // Call `close_unread` twice for each log. Each call closes the files that were not read since
    // the previous call. So the second call closes nearly all remaining files.
    for owner in owners.iter().chain(&owners) {
        if count() <= wanted {
            return;
        }
        owner.close_unread();
    }
}
