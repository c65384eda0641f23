//! What every layer uses: errors, retention limits, blocking I/O, the runtime, and breakable rules.
//!
//! Invariant: nothing here imports another folder.

mod channel;
pub(crate) mod compaction;
pub(crate) mod error;
pub(crate) mod io;
mod raft_watch;
pub(crate) mod retention;
pub(crate) mod rules;
pub(crate) mod runtime;
pub(crate) mod seed;
#[cfg(any(test, feature = "_sim"))]
pub mod watch;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Ignores poisoning, so that a panic in one task does not spread to all logs of the node.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
