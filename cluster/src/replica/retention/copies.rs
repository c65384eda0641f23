//! Finds the segments with copies of compaction, and the size of their other entries. Retention weighs only those.
//!
//! The state lists only the pieces of the last pass, but those of earlier passes stay in their segments too. So
//! this reads each entry once.
//!
//! Invariant: only a leader keeps the counts, and only within one term, because nothing then cuts its log.

use std::collections::BTreeMap;
use std::io;

use stonelog::SegmentInfo;

use crate::format::entry::Entry;
use crate::replica::storage::store::Store;
use crate::support::io::is_damage;

const STEP_BYTES: usize = 1 << 20;

#[derive(Debug, Clone, Copy)]
struct Count {
    /// The index after the entries that are counted.
    end: u64,
    has_copies: bool,
    other_bytes: u64,
}

/// By the first indexes of the segments.
#[derive(Debug, Clone, Default)]
pub(super) struct Copies(BTreeMap<u64, Count>);

impl Copies {
    /// Blocks.
    pub(super) fn count(&mut self, store: &Store, segments: &[SegmentInfo]) -> io::Result<()> {
        let first = segments.first().map_or(u64::MAX, |segment| segment.base);
        self.0.retain(|base, _| *base >= first);
        for segment in segments {
            let count = self.0.entry(segment.base).or_insert(Count {
                end: segment.base,
                has_copies: false,
                other_bytes: 0,
            });
            count.end = count.end.max(store.indexes().start);
            while count.end < segment.end {
                let entries = match store.entries(count.end..segment.end, STEP_BYTES) {
                    // A purge may have overtaken this.
                    Err(error) if is_damage(&error) || store.indexes().start > count.end => Vec::new(),
                    entries => entries?,
                };
                count.end = entries.last().map_or(count.end, |last| last.log_id.index()) + 1;
                let others = entries.iter().filter(|entry| !entry.is_keep());
                count.other_bytes += others.map(|entry| entry.bytes() as u64).sum::<u64>();
                count.has_copies |= entries.iter().any(Entry::is_keep);
            }
        }
        Ok(())
    }

    /// `None` if the segment has no copies. The result leaves out its head too, because many small segments of
    /// copies would otherwise outweigh the newest records.
    pub(super) fn other_bytes_in(&self, segment: &SegmentInfo) -> Option<u64> {
        self.0.get(&segment.base).filter(|count| count.has_copies).map(|count| count.other_bytes)
    }
}
