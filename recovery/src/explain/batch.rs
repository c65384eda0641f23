//! Finds the batch of one record while a store is scanned, and describes it.
//!
//! Invariant: a batch counts as whole only if `Reader::next_batch` would return it.

use std::ops::Range;

use stonelog::internals::frame::{Header, Kind};
use stonelog::internals::manifest::State;

use super::context::Store;
use crate::output;

/// The intact records of a batch.
#[derive(Debug, Clone)]
pub(super) struct Batch {
    ordinals: Range<u32>,
    /// The record before these is unreadable, so nobody knows whether it has ended its batch.
    follows_gap: bool,
    has_end: bool,
}

impl Batch {
    /// Returns the batch that reaches up to the record `header`. `before` is that of the previous record.
    pub(super) fn up_to(header: &Header, before: Option<&Batch>) -> Batch {
        let expected = before.map_or(0, |batch| batch.ordinals.end);
        let is_adjacent = header.ordinal == expected;
        let continued = before.filter(|batch| is_adjacent && !batch.has_end);
        Batch {
            ordinals: continued.map_or(header.ordinal, |batch| batch.ordinals.start)
                ..header.ordinal.saturating_add(1),
            follows_gap: continued.map_or(!is_adjacent, |batch| batch.follows_gap),
            has_end: header.kind == Kind::Record,
        }
    }

    pub(super) fn is_same_as(&self, other: &Batch) -> bool {
        self.ordinals.start == other.ordinals.start
    }

    /// Describes the place of the record `ordinal` in this batch. `log_end` is the offset after the log's
    /// last record.
    pub(super) fn describe(
        &self,
        ordinal: u32,
        store: &Store,
        state: Option<&State>,
        log_end: u64,
    ) -> String {
        let base = store.base.unwrap_or(0);
        let offset = |ordinal: u32| base.saturating_add(ordinal.into());
        let name = |offsets: Range<u64>| match store.base {
            Some(_) => output::records(&offsets),
            None => format!("ordinals {offsets:?}"),
        };
        let own = offset(ordinal);
        let state = state.filter(|_| store.base.is_some() && !store.apart);
        // What a truncation has left of a batch counts as whole.
        let front = state.map(|state| state.front).filter(|front| *front <= own);
        let seal = store.state.as_ref().and_then(|segment| segment.seal).filter(|_| state.is_some());
        let sealed_end = seal.map(|seal| seal.next_offset).filter(|end| own < *end);
        let start = offset(self.ordinals.start).max(front.unwrap_or(0));
        let end = offset(self.ordinals.end).min(sealed_end.unwrap_or(u64::MAX));

        let is_gap = |offset| state.is_some_and(|it| it.lost.contains(offset) || it.damaged.contains(offset));
        let is_sealed_off = Some(end) == sealed_end && !is_gap(end);
        let has_end = is_sealed_off || (self.has_end && end == offset(self.ordinals.end));
        let may_lack_start = self.follows_gap && Some(start) != front;
        let lacks_end = !has_end && end < log_end;
        let (number, records) = (own - start + 1, name(start..end));
        let before = name(start.saturating_sub(1)..start);
        let after = name(end..end.saturating_add(1));
        match (may_lack_start, lacks_end) {
            (true, true) => {
                format!("incomplete: it continues with {after}, and may include {before}. {BOTH}")
            }
            (true, false) => format!("unknown: {records} may belong to the batch of {before}, {UNREADABLE}"),
            (false, true) => {
                format!("incomplete: the batch of {records} continues with {after}, {UNREADABLE}")
            }
            (false, false) if !has_end => format!(
                "number {number} in an unfinished batch (found: {records}). The batch is part of the log only \
                 if it was acknowledged"
            ),
            (false, false) if end - start == 1 => "a single record".to_string(),
            (false, false) => format!("number {number} of {}: {records}", end - start),
        }
    }
}

const UNREADABLE: &str = "which cannot be read";
const BOTH: &str = "Neither can be read";
