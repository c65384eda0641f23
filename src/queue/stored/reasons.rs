//! Where the texts are that say why jobs have failed. All functions are pure.
//!
//! Invariant: a job has at most one text, which belongs to its last attempt that has ended.

use std::ops::Range;

use super::record::{ReasonAt, Tracked};
use super::sorted::{Index, Keyed, Sorted};

impl Keyed for ReasonAt {
    type Key = u64;

    fn key(&self) -> u64 {
        self.id
    }
}

#[derive(Debug, Default)]
pub(crate) struct Reasons {
    by_id: Sorted<ReasonAt>,
    offsets: Index,
    bytes: u64,
    freed_bytes: u64,
}

impl Reasons {
    pub(crate) fn of(&self, id: u64) -> Option<ReasonAt> {
        self.by_id.get(id).copied()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &ReasonAt> {
        self.by_id.iter()
    }

    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Those whose offset is below `end`, by that offset.
    pub(crate) fn before(&self, end: u64) -> impl Iterator<Item = ReasonAt> {
        self.offsets.ids_below(end).filter_map(|id| self.of(id))
    }

    pub(super) fn first_offset(&self) -> Option<u64> {
        self.offsets.least_value()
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
        if let Some(earlier) = self.by_id.remove(reason.id) {
            self.bytes -= u64::from(earlier.bytes);
            self.offsets.remove((earlier.offset, earlier.id));
        }
        self.by_id.insert(reason);
        self.offsets.insert((reason.offset, reason.id));
    }

    pub(crate) fn remove(&mut self, ids: &Range<u64>) {
        self.by_id.remove_range(ids, &mut |reason| {
            self.bytes -= u64::from(reason.bytes);
            self.freed_bytes += u64::from(reason.bytes);
            self.offsets.remove((reason.offset, reason.id));
        });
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
