//! Finds records by their timestamps.
//!
//! Each `Send` carries the highest timestamp that the log has ever had, so a binary search finds the
//! first entry that can have a record. If that record is deleted, the search must read on. It notes
//! what it has read in `spans`, so that later searches skip most of it.
//! Invariant: a span counts deleted records too. So it only proves that a timestamp is absent.

use std::io;
use std::ops::{ControlFlow, Range};

use crate::format::entry::Entry;
use crate::replica::storage::store::Store;
use crate::support::io::damaged;

/// What a search has found in an entry, or else the entry's highest timestamp.
pub(crate) type Looked<T> = io::Result<ControlFlow<T, Option<i64>>>;

impl Store {
    /// Shows `look` the entries at `indexes` that may have a timestamp of `time` or later, in order.
    /// They must be committed.
    pub(crate) fn search_time<T>(
        &self,
        indexes: Range<u64>,
        time: i64,
        look: impl FnMut(&Entry) -> Looked<T>,
    ) -> io::Result<Option<T>> {
        self.landmarks.spans.forget_before(self.indexes().start);
        let latest = |entry: &Entry| {
            Ok(match entry.latest().map_err(damaged)? {
                Some(latest) => ControlFlow::Break((entry.log_id.index(), latest)),
                None => ControlFlow::Continue(None),
            })
        };
        let mut unknown = indexes.clone();
        while !unknown.is_empty() {
            let middle = unknown.start + (unknown.end - unknown.start) / 2;
            match self.scan(middle..unknown.end, i64::MIN, latest)? {
                Some((index, latest)) if latest < time => unknown.start = index + 1,
                _ => unknown.end = middle,
            }
        }
        self.scan(unknown.start..indexes.end, time, look)
    }

    fn scan<T>(
        &self,
        mut indexes: Range<u64>,
        time: i64,
        mut look: impl FnMut(&Entry) -> Looked<T>,
    ) -> io::Result<Option<T>> {
        let spans = &self.landmarks.spans;
        while !indexes.is_empty() {
            if let Some((_, span)) = spans.with(indexes.start).filter(|(_, span)| span.highest < Some(time)) {
                indexes.start = span.end;
                continue;
            }
            let entry = self.entry(indexes.start)?;
            match look(&entry)? {
                ControlFlow::Break(found) => return Ok(Some(found)),
                ControlFlow::Continue(highest) => spans.note(&entry, highest),
            }
            indexes.start += 1;
        }
        Ok(None)
    }

    /// The highest timestamp in the committed entries at `indexes`. `of` gives that of one entry.
    pub(crate) fn highest_time(
        &self,
        mut indexes: Range<u64>,
        of: impl Fn(&Entry) -> io::Result<Option<i64>>,
    ) -> io::Result<Option<i64>> {
        let (spans, within, mut highest) = (&self.landmarks.spans, indexes.clone(), None);
        while !indexes.is_empty() {
            match spans.with(indexes.start) {
                Some((start, span)) if within.start <= start && span.end <= within.end => {
                    (indexes.start, highest) = (span.end, highest.max(span.highest));
                }
                _ => {
                    let entry = self.entry(indexes.start)?;
                    let own = of(&entry)?;
                    spans.note(&entry, own);
                    (indexes.start, highest) = (indexes.start + 1, highest.max(own));
                }
            }
        }
        Ok(highest)
    }
}
