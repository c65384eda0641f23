//! Where the texts are that say why jobs have failed. All functions are pure.
//!
//! Invariant: a job has at most one text, which belongs to its last attempt that has ended.

use std::collections::BTreeMap;
use std::ops::Range;

use super::record::{ReasonAt, Tracked};

#[derive(Debug, Default)]
pub(crate) struct Reasons {
    by_id: BTreeMap<u64, ReasonAt>,
    bytes: u64,
    freed_bytes: u64,
}

impl Reasons {
    pub(crate) fn of(&self, id: u64) -> Option<ReasonAt> {
        self.by_id.get(&id).copied()
    }

    pub(crate) fn all(&self) -> impl ExactSizeIterator<Item = &ReasonAt> {
        self.by_id.values()
    }

    /// The space of their records.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The space of the texts that were removed since the last call.
    pub(crate) fn take_freed_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.freed_bytes)
    }

    pub(super) fn insert(&mut self, reason: ReasonAt) {
        self.bytes += u64::from(reason.bytes);
        if let Some(earlier) = self.by_id.insert(reason.id, reason) {
            self.bytes -= u64::from(earlier.bytes);
        }
    }

    pub(crate) fn remove(&mut self, ids: &Range<u64>) {
        while let Some((&id, reason)) = self.by_id.range(ids.clone()).next() {
            self.bytes -= u64::from(reason.bytes);
            self.freed_bytes += u64::from(reason.bytes);
            self.by_id.remove(&id);
        }
    }

    /// Removes the text of `job`, if its new status has outdated it.
    pub(super) fn follow(&mut self, job: &Tracked) {
        let Some(reason) = self.of(job.id) else { return };
        let fits = reason.attempts == job.status.attempts && job.status.last_failure().is_some();
        if !fits && job.status.holder().is_none() {
            self.remove(&(job.id..job.id + 1));
        }
    }
}
