//! Counts how fast a log grows, and chooses the size of its segments. Only whole segments are freed,
//! so a log that must stay small needs small ones.
//!
//! Invariant: each node decides for its own files. No decision here changes an entry.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use openraft::EntryPayload;
use stonelog::Log;
use stonelog::internals::LogInternals;
use tokio::sync::Notify;

use crate::format::entry::Entry;
use crate::format::operation::Operation;

/// No limit makes a segment smaller than this.
pub(crate) const SMALLEST_SEGMENT: u64 = 1 << 20;

/// The segment size at which a log of `bytes` wastes little space.
pub(crate) fn segment_for(bytes: u64) -> u64 {
    (bytes / 4).max(SMALLEST_SEGMENT)
}

#[derive(Debug)]
pub(crate) struct Growth {
    /// The size of the log when it was opened, plus all entries since.
    bytes: AtomicU64,
    segment_bytes: AtomicU64,
    grown: Notify,
}

impl Growth {
    pub(crate) fn of(log: &Log) -> Growth {
        Growth { bytes: size(log).into(), segment_bytes: u64::MAX.into(), grown: Notify::new() }
    }

    /// A number that rises by the size of each entry.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Waits until the log has grown by about [`SMALLEST_SEGMENT`].
    pub(crate) async fn grown(&self) {
        self.grown.notified().await;
    }

    pub(crate) fn limit_segments(&self, bytes: u64) {
        self.segment_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Call this before `entries` go into `log`, whose entries begin with the record at `first`.
    pub(crate) fn prepare(&self, log: &Log, first: u64, entries: &[Entry]) {
        // The last entry always stays. So a truncation that leaves little starts a new segment, or it
        // would keep the records that it removes on the disk.
        let segment = entries.iter().filter_map(|entry| {
            truncation(entry).map(|offset| segment_for(share(size(log), first..entry.first_offset, offset)))
        });
        log.limit_segments(segment.fold(self.segment_bytes.load(Ordering::Relaxed), u64::min));
        let added: u64 = entries.iter().map(|entry| entry.bytes() as u64).sum();
        let before = self.bytes.fetch_add(added, Ordering::Relaxed);
        if before / SMALLEST_SEGMENT != before.saturating_add(added) / SMALLEST_SEGMENT {
            self.grown.notify_one();
        }
    }
}

fn size(log: &Log) -> u64 {
    log.segments().iter().map(|segment| segment.length).sum()
}

/// Estimates how many of the `bytes` of the records at `offsets` belong to those from `offset` on.
fn share(bytes: u64, offsets: Range<u64>, offset: u64) -> u64 {
    let (left, all) = (offsets.end.saturating_sub(offset), offsets.end.saturating_sub(offsets.start));
    u64::try_from(u128::from(bytes) * u128::from(left.min(all)) / u128::from(all.max(1))).unwrap_or(bytes)
}

/// The offset to which the entry truncates. Does not look into entries with records: the busy path.
fn truncation(entry: &Entry) -> Option<u64> {
    let (EntryPayload::Normal(operations), 0) = (&entry.payload, entry.records()) else { return None };
    let offsets = operations.operations().ok()?.into_iter().filter_map(|operation| match operation {
        Operation::TruncateFront { offset } => Some(offset),
        _ => None,
    });
    offsets.max()
}
