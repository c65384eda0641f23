//! The limit that the system sets for the size of a file, as with `ulimit -f`.
//!
//! A call beyond it raises SIGXFSZ, which kills a program that expects no such signal. Invariant: each call that
//! can make a file longer asks here first, and gives the error that the system would give after the signal.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

/// The limit, as one file has last read it. So a file that is only read never asks the system.
#[derive(Debug, Default)]
pub(super) struct SizeLimit(AtomicU64);

impl SizeLimit {
    pub(super) fn check(&self, length: u64) -> io::Result<()> {
        if length <= self.0.load(Ordering::Relaxed) {
            return Ok(());
        }
        #[cfg(unix)]
        match crate::disk::raw::soft_limit(crate::disk::raw::Resource::FileBytes).unwrap_or(u64::MAX) {
            limit if length > limit => return Err(rustix::io::Errno::FBIG.into()),
            limit => self.0.store(limit, Ordering::Relaxed),
        }
        Ok(())
    }
}
