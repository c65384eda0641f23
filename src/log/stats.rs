//! Information about an open log: its segments and counters.

use std::sync::atomic::Ordering;

use crate::engine::{Core, View};
use crate::options::retention::Held;

/// One segment. See [`Log::segments`](crate::Log::segments).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SegmentInfo {
    /// The segment's id. The names of the segment's files contain this id.
    pub id: u64,
    /// The offset of the segment's first record.
    pub base: u64,
    /// The offset after the segment's last record.
    pub end: u64,
    /// Whether the segment is sealed, which means that it accepts no more records. Only the last
    /// segment accepts new records.
    pub sealed: bool,
    /// The segment's size on disk in bytes, without preallocated space.
    pub length: u64,
}

impl SegmentInfo {
    pub(crate) fn list(view: &View, next_offset: u64) -> Vec<SegmentInfo> {
        let ends = view.segments.iter().skip(1).map(|segment| segment.base).chain([next_offset]);
        let described = view.segments.iter().zip(ends).map(|(segment, end)| SegmentInfo {
            id: segment.id,
            base: segment.base,
            end: segment.sealed.map_or(end, |sealed| sealed.next_offset),
            sealed: segment.sealed.is_some(),
            length: match segment.sealed {
                Some(sealed) => sealed.length,
                None => segment.store().map_or(0, |store| store.published()),
            },
        });
        described.collect()
    }
}

/// Counters that start at 0 when the log is opened. See [`Log::stats`](crate::Log::stats).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Stats {
    /// The number of accepted records.
    pub records: u64,
    /// The total payload size of all records that the log has accepted, in bytes.
    pub payload_bytes: u64,
    /// The number of writes to segment files. A copy into a map, with
    /// [`write_through`](crate::Options::write_through), is no write.
    pub writes: u64,
    /// The number of bytes that were written to segment files, including headers and padding.
    pub written_bytes: u64,
    /// The number of syncs of segment files.
    pub fsyncs: u64,
    /// The number of commits. Each commit makes a group of records durable.
    pub commits: u64,
    /// The records that each consumer protects from `truncate_front`. See
    /// [`Consumer::hold`](crate::Consumer::hold).
    pub held: Vec<Held>,
    /// How many records have expired according to [`Retention`](crate::Retention), but stay because
    /// they follow the newest snapshot.
    pub expired_after_snapshot: u64,
}

impl Stats {
    pub(crate) fn of(core: &Core) -> Stats {
        let (counters, (records, payload_bytes), held) = core.counts();
        Stats {
            records,
            payload_bytes,
            writes: counters.writes.load(Ordering::Relaxed),
            written_bytes: counters.written_bytes.load(Ordering::Relaxed),
            fsyncs: counters.fsyncs.load(Ordering::Relaxed),
            commits: counters.commits.load(Ordering::Relaxed),
            held,
            expired_after_snapshot: core.expired_after_snapshot(),
        }
    }
}
