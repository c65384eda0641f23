//! Remembers the highest timestamp of the entries that searches by time have read.
//!
//! Invariant: only committed entries are summarized, so a summary never becomes wrong.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::format::entry::Entry;

/// A span grows up to this size. A search reads one or two spans.
const SPAN_BYTES: usize = if cfg!(test) { 4 << 10 } else { 4 << 20 };

/// The summary of consecutive entries.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    /// The index after the last entry.
    pub(super) end: u64,
    bytes: usize,
    /// The highest timestamp, also of records that are deleted.
    pub(super) highest: Option<i64>,
}

/// The spans of one log, by their first index. They do not overlap.
#[derive(Debug, Default)]
pub(super) struct Spans(Mutex<BTreeMap<u64, Span>>);

impl Spans {
    fn all(&self) -> MutexGuard<'_, BTreeMap<u64, Span>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The span with this entry, and its first index.
    pub(super) fn with(&self, index: u64) -> Option<(u64, Span)> {
        let all = self.all();
        all.range(..=index).next_back().map(|(start, span)| (*start, *span)).filter(|it| index < it.1.end)
    }

    pub(super) fn note(&self, entry: &Entry, highest: Option<i64>) {
        let (mut all, index) = (self.all(), entry.log_id.index());
        let new = Span { end: index.saturating_add(1), bytes: entry.bytes(), highest };
        match all.range_mut(..=index).next_back().map(|(_, span)| span) {
            Some(span) if index < span.end => {}
            Some(span) if index == span.end && span.bytes < SPAN_BYTES => {
                *span = Span { bytes: span.bytes + new.bytes, highest: span.highest.max(highest), ..new };
            }
            _ => drop(all.insert(index, new)),
        }
    }

    pub(super) fn forget_before(&self, index: u64) {
        let mut all = self.all();
        while let Some(first) = all.first_entry().filter(|first| first.get().end <= index) {
            first.remove();
        }
    }
}
