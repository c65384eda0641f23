//! Finds the records that `segment.bytes` of later records follow. It reads each entry once, because the
//! size of the files also counts the survivors of earlier passes.
//!
//! Invariant: it never counts too much. An entry that it skips only makes older records wait longer.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;

use crate::replica::storage::store::Store;
use crate::support::io::is_damage;

/// A record waits for at most one of this many parts of the limit more than it must.
const PARTS: u64 = 64;
const STEP_BYTES: usize = if cfg!(test) { 8 << 10 } else { 4 << 20 };

#[derive(Debug, Clone, Default)]
pub(crate) struct Tally {
    limit: u64,
    /// The index of the next entry to count.
    next: u64,
    /// The first offset and the size of each run of entries that is still needed.
    runs: VecDeque<(u64, u64)>,
}

impl Tally {
    /// At least `limit` bytes follow each record below this offset.
    pub(super) fn followed_by(&self, limit: u64) -> u64 {
        let mut bytes = 0;
        let run = self.runs.iter().rfind(|(_, size)| {
            bytes += size;
            bytes >= limit
        });
        run.map_or(0, |(offset, _)| *offset)
    }

    pub(super) fn has_counted(&self, end: u64, limit: u64) -> bool {
        self.limit == limit && self.next >= end
    }

    /// Counts some more of the committed entries at `indexes`.
    pub(super) fn step(mut self, store: &Store, indexes: Range<u64>, limit: u64) -> io::Result<Tally> {
        if self.limit != limit {
            self = Tally { limit, ..Tally::default() };
        }
        let start = self.next.max(indexes.start).max(store.indexes().start);
        let entries = match store.entries(start..indexes.end, STEP_BYTES) {
            Err(error) if is_damage(&error) || store.indexes().start > start => Vec::new(),
            entries => entries?,
        };
        self.next = entries.last().map_or(start, |last| last.log_id.index()) + 1;
        for entry in entries.iter().filter(|entry| entry.records() > 0) {
            let bytes = entry.bytes() as u64;
            match self.runs.back_mut() {
                Some((_, size)) if *size + bytes <= limit / PARTS => *size += bytes,
                _ => self.runs.push_back((entry.first_offset, bytes)),
            }
        }
        let followed = self.followed_by(limit);
        self.runs.retain(|(offset, _)| *offset >= followed);
        Ok(self)
    }
}
