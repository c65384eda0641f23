//! The indexes of the store's entries, and the newest entries themselves. It does no I/O.
//!
//! Invariant: each entry that is not durable is here, because a read from the log would wait for its
//! sync. The entries here have no gap, and end where the store ends.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// Durable entries stay up to this size, because openraft soon applies and replicates them.
const KEPT_BYTES: usize = 64 << 10;

pub(crate) type Encoded = Arc<[u8]>;

pub(crate) struct Tail {
    indexes: Range<u64>,
    newest: VecDeque<Encoded>,
    bytes: usize,
    removals: u64,
}

/// Where the entries of one read are.
pub(crate) struct Plan {
    /// The store begins here.
    pub(crate) first_index: u64,
    pub(crate) on_disk: Range<u64>,
    /// These follow the entries on disk.
    pub(crate) in_memory: Vec<Encoded>,
    /// The plan holds while [`Tail::removals`] has this value.
    pub(crate) removals: u64,
}

impl Tail {
    pub(crate) fn new(indexes: Range<u64>) -> Tail {
        Tail { indexes, newest: VecDeque::new(), bytes: 0, removals: 0 }
    }

    pub(crate) fn indexes(&self) -> Range<u64> {
        self.indexes.clone()
    }

    /// Counts the calls of [`Tail::keep`].
    pub(crate) fn removals(&self) -> u64 {
        self.removals
    }

    fn first_in_memory(&self) -> u64 {
        self.indexes.end - self.newest.len() as u64
    }

    pub(crate) fn extend(&mut self, entries: Vec<Encoded>) {
        self.indexes.end += entries.len() as u64;
        self.bytes += entries.iter().map(|entry| entry.len()).sum::<usize>();
        self.newest.extend(entries);
    }

    /// Frees the memory of old entries below `durable_end`.
    pub(crate) fn evict(&mut self, durable_end: u64) {
        while self.bytes > KEPT_BYTES && self.first_in_memory() < durable_end {
            self.bytes -= self.newest.pop_front().map_or(0, |entry| entry.len());
        }
    }

    /// Removes all entries outside `kept`. An empty range can lie anywhere.
    pub(crate) fn keep(&mut self, kept: Range<u64>) {
        assert!(kept.is_empty() || self.indexes.start <= kept.start && kept.end <= self.indexes.end);
        let numbered = (self.first_in_memory()..).zip(self.newest.drain(..));
        self.newest = numbered.filter(|(index, _)| kept.contains(index)).map(|(_, entry)| entry).collect();
        self.bytes = self.newest.iter().map(|entry| entry.len()).sum();
        self.indexes = kept;
        self.removals += 1;
    }

    /// Plans a read of the entries that exist in `wanted`.
    pub(crate) fn plan(&self, wanted: &Range<u64>) -> Plan {
        let start = wanted.start.clamp(self.indexes.start, self.indexes.end);
        let end = wanted.end.clamp(start, self.indexes.end);
        let first = self.first_in_memory();
        let place = |index: u64| index.saturating_sub(first) as usize;
        Plan {
            first_index: self.indexes.start,
            on_disk: start..first.clamp(start, end),
            in_memory: self.newest.range(place(start)..place(end)).cloned().collect(),
            removals: self.removals,
        }
    }
}
