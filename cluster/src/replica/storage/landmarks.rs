//! Remembers where earlier searches found their entries, to guess the place of an offset. Also
//! holds what else spares a later read: sizes, and the summaries of timestamps.
//!
//! Invariant: a landmark is only a hint. It can be outdated after a truncation.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::format::entry::Entry;
use crate::replica::storage::spans::Spans;

const MOST_LANDMARKS: usize = 1024;

/// Where a read begins. A reader without zstd finds a record where others find a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) offset: u64,
    pub(crate) knows_zstd: bool,
}

#[derive(Debug, Default)]
pub(super) struct Landmarks {
    /// Entries that earlier searches have read: the index for each first offset, and the offset after.
    entries: Mutex<BTreeMap<u64, (u64, u64)>>,
    /// The batches and records that did not fit into a read, the newest first.
    sizes: Mutex<VecDeque<(Place, usize)>>,
    pub(super) spans: Spans,
}

impl Landmarks {
    fn all(&self) -> MutexGuard<'_, BTreeMap<u64, (u64, u64)>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn sizes(&self) -> MutexGuard<'_, VecDeque<(Place, usize)>> {
        self.sizes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn note(&self, entry: &Entry) {
        let mut all = self.all();
        if all.len() >= MOST_LANDMARKS {
            let mut keeps = [true, false].into_iter().cycle();
            all.retain(|_, _| keeps.next() == Some(true));
        }
        all.insert(entry.first_offset, (entry.log_id.index(), entry.offsets().end));
    }

    /// The index of a landmark that has `offset`, or the one after a landmark that ends there.
    pub(super) fn near(&self, offset: u64) -> Option<u64> {
        let (index, end) = *self.all().range(..=offset).next_back()?.1;
        (offset <= end).then(|| index + u64::from(offset == end))
    }

    /// Guesses which of the entries `indexes` contains `offset`. Together, they contain `offsets`.
    pub(super) fn guess(&self, offset: u64, mut indexes: Range<u64>, mut offsets: Range<u64>) -> u64 {
        let all = self.all();
        match all.range(..=offset).next_back().filter(|(_, (index, _))| indexes.contains(index)) {
            Some((_, (index, end))) if offset < *end => return *index,
            Some((_, (index, end))) => (indexes.start, offsets.start) = (index + 1, *end),
            None => {}
        }
        let after = all.range(offset.saturating_add(1)..).next();
        if let Some((first, (index, _))) = after.filter(|(_, (index, _))| indexes.contains(index)) {
            (indexes.end, offsets.end) = (*index, *first);
        }
        let size = |range: &Range<u64>| u128::from(range.end.saturating_sub(range.start));
        let skip = size(&(offsets.start..offset)) * size(&indexes) / size(&offsets).max(1);
        indexes.start.saturating_add(u64::try_from(skip).unwrap_or(u64::MAX))
    }
}
