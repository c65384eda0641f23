//! The segments that readers can see.
//!
//! Readers use an immutable capture of the log ([`View`]). They check [`Truncations`] to detect a
//! `truncate_back`. Invariants: segments are sorted by offset. After `truncate_back(end)`, every
//! reader whose offset is above `end` gets an error.

use std::sync::Arc;

use crate::error::{Damage, Error, Result};
use crate::format::frame::Kind;
use crate::format::names;
use crate::manifest::{History, OffsetRanges};
use crate::position::Position;
use crate::segment::{Place, Rewind, Segment};
use crate::support::mutant::{self, Mutant};
use crate::support::sync::atomic::{AtomicU64, Ordering};
use crate::support::sync::{Mutex, PoisonError};

/// A capture of the log's segments.
#[derive(Debug, Clone)]
pub(crate) struct View {
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) front: u64,
    pub(crate) damaged: OffsetRanges,
    pub(crate) lost: OffsetRanges,
    pub(crate) history: Arc<History>,
}

impl View {
    /// Creates the view of an empty log that begins at `front`.
    pub(crate) fn empty(front: u64, history: &History) -> View {
        View {
            segments: Vec::new(),
            front,
            damaged: OffsetRanges::default(),
            lost: OffsetRanges::default(),
            history: Arc::new(history.clone()),
        }
    }

    /// Returns the offset at which a consumer continues reading, given its saved `position`.
    pub(crate) fn unseen_from(&self, place: &Place, position: Option<Position>) -> u64 {
        if mutant::on(Mutant::ReplacedCommitted) {
            return position.map_or(self.front, |position| position.offset().max(self.front));
        }
        self.history.unseen_from(&place.uuid, position, self.front)
    }

    /// Returns the segment that contains `offset`.
    #[inline]
    pub(crate) fn segment_of(&self, offset: u64) -> Option<&Arc<Segment>> {
        let after = self.segments.partition_point(|segment| segment.base <= offset);
        self.segments.get(after.checked_sub(1)?)
    }

    /// Returns the segments that begin below `end`, each with its number of records below `end`.
    pub(crate) fn segments_below(&self, end: u64) -> impl Iterator<Item = (&Arc<Segment>, u32)> {
        let next_bases = self.segments.iter().skip(1).map(|next| next.base).chain([end]);
        let below = self.segments.iter().zip(next_bases).take_while(move |(segment, _)| segment.base < end);
        below.map(move |(segment, next_base)| {
            // An unsealed segment ends where the next segment begins.
            let segment_end = segment.sealed.map_or(next_base, |sealed| sealed.next_offset).min(end);
            (segment, u32::try_from(segment_end.saturating_sub(segment.base)).unwrap_or(u32::MAX))
        })
    }

    /// The size of all segments, without reserved space.
    pub(crate) fn bytes(&self) -> u64 {
        // A damaged manifest can contain huge sizes.
        self.segments.iter().fold(0, |sum: u64, segment| sum.saturating_add(segment.bytes()))
    }

    /// Returns the first offset of the newest records that have at most `most` bytes together. The
    /// record before `end` is always among them.
    pub(crate) fn newest_within(&self, most: u64, end: u64) -> u64 {
        let (mut excess, mut first) = (self.bytes().saturating_sub(most), self.front);
        for (segment, count) in self.segments_below(end) {
            first = segment.base.saturating_add(u64::from(count));
            if let Some(left) = excess.checked_sub(segment.bytes()) {
                excess = left;
                continue;
            }
            let mut low = segment.base;
            while low < first {
                let middle = low + (first - low) / 2;
                // If the index cannot tell, more records stay.
                match segment.bytes_before(middle) {
                    Some(before) if before < excess => low = middle + 1,
                    _ => first = middle,
                }
            }
            break;
        }
        first.min(end.saturating_sub(1)).max(self.front)
    }

    /// Returns the time when the record at `offset` was written, or `None` if the time is unknown.
    pub(crate) fn written_at(&self, offset: u64, verify: bool) -> Result<Option<u64>> {
        let Some(segment) = self.segment_of(offset) else { return Ok(None) };
        let stamp = segment.stamp(segment.ordinal(offset), verify, &|offset| self.is_gap(offset))?;
        Ok(stamp.nanos.or_else(|| segment.latest_time()))
    }

    /// Like [`View::written_at`], for a reader that goes backwards.
    #[inline]
    pub(crate) fn time_backwards(
        &self,
        segment: &Segment,
        offset: u64,
        rewind: &mut Rewind,
        verify: bool,
    ) -> Result<Option<u64>> {
        let ordinal = segment.ordinal(offset);
        let search = || segment.stamp(ordinal, verify, &|offset| self.is_gap(offset));
        Ok(rewind.time(segment, ordinal, verify, search)?.or_else(|| segment.latest_time()))
    }

    /// Whether the record at `offset` is known to be damaged or lost.
    fn is_gap(&self, offset: u64) -> bool {
        self.damaged.contains(offset) || self.lost.contains(offset)
    }

    /// Returns the offset of a record that ends its batch, whatever its frame says. That is the last
    /// one of a sealed segment, because a truncation seals. But a repair seals too, before a gap.
    pub(crate) fn sealing_record(&self, segment: &Segment) -> Option<u64> {
        let end = segment.sealed.filter(|_| !mutant::on(Mutant::CutBatchJoined))?.next_offset;
        end.checked_sub(1).filter(|_| !self.is_gap(end))
    }

    /// Whether the record at `offset`, whose frame has this `kind`, ends its batch.
    #[inline]
    pub(crate) fn ends_batch(&self, segment: &Segment, offset: u64, kind: Kind) -> bool {
        let is_last =
            || segment.sealed.is_some_and(|sealed| sealed.next_offset.checked_sub(1) == Some(offset));
        kind == Kind::Record || (is_last() && self.sealing_record(segment).is_some())
    }

    /// Whether a batch begins at `offset`, as far as that shows without a read.
    pub(crate) fn surely_begins_batch(&self, offset: u64) -> bool {
        offset == self.front || self.segment_of(offset).is_some_and(|segment| segment.base == offset)
    }

    /// Returns where the batch of the record at `offset` begins. `None` if a record is unreadable.
    pub(crate) fn batch_start(&self, offset: u64, verify: bool) -> Result<Option<u64>> {
        let Some(segment) = self.segment_of(offset) else { return Ok(None) };
        let lowest = segment.base.max(self.front);
        let mut rewind = Rewind::default();
        for before in (lowest..offset).rev() {
            if self.is_gap(before) {
                return Ok(None);
            }
            match rewind.read_or_ask(segment, before, verify) {
                Ok(found) if self.ends_batch(segment, before, found.header.kind) => {
                    return Ok(Some(before + 1));
                }
                Ok(_) => {}
                Err(error) if error.is_about_one_record() => return Ok(None),
                Err(error) => return Err(error),
            }
        }
        Ok(Some(lowest))
    }

    /// Returns the error for a record that should exist, but is in no segment.
    #[cold]
    pub(crate) fn held_by_none(&self, place: &Place, offset: u64) -> Error {
        Damage {
            offsets: Some(offset..offset.saturating_add(1)),
            ..Damage::of(&place.directory, &place.directory, "no store contains this record")
        }
        .into()
    }

    /// Starts at `offset`, and skips records that are known to be damaged or missing. Returns the
    /// offset of the next record, or `end` if no record remains.
    pub(crate) fn readable_from(&self, offset: u64, end: u64) -> u64 {
        let mut offset = offset.max(self.front);
        while offset < end {
            if let Some(after) = self.damaged.end_of(offset).or_else(|| self.lost.end_of(offset)) {
                offset = after;
                continue;
            }
            let next = self.segments.partition_point(|segment| segment.base <= offset);
            let holder = next.checked_sub(1).and_then(|place| self.segments.get(place));
            if holder.is_some_and(|segment| offset < segment.readable_end()) {
                return offset;
            }
            offset = self.segments.get(next).map_or(end, |segment| segment.base);
        }
        end.max(self.front)
    }

    /// Like [`View::readable_from`], but backwards. Returns the offset after the last record below
    /// `end`, or the front if no record remains.
    pub(crate) fn readable_before(&self, mut end: u64) -> u64 {
        while end > self.front {
            let last = end - 1;
            if let Some(start) = self.damaged.start_of(last).or_else(|| self.lost.start_of(last)) {
                end = start;
                continue;
            }
            let held_end = self.segment_of(last).map_or(self.front, |segment| segment.readable_end());
            if last < held_end {
                return end;
            }
            end = held_end;
        }
        self.front
    }

    /// Returns the first offset after the intact record `offset` that is known to be damaged or lost.
    pub(crate) fn served_end(&self, offset: u64) -> u64 {
        let starts = [&self.damaged, &self.lost].map(|ranges| ranges.next_start(offset));
        starts.into_iter().flatten().min().unwrap_or(u64::MAX)
    }

    /// Returns an error if the record at `offset` is known to be damaged or lost.
    #[inline]
    pub(crate) fn check_served(&self, place: &Place, offset: u64) -> Result<()> {
        if self.damaged.is_empty() && self.lost.is_empty() {
            return Ok(());
        }
        if self.lost.contains(offset) {
            return Err(Error::Lost { offset });
        }
        if self.damaged.contains(offset) {
            let file = self
                .segment_of(offset)
                .map_or_else(|| place.directory.clone(), |segment| place.path(&names::store(segment.id)));
            return Err(Damage {
                offsets: Some(offset..offset.saturating_add(1)),
                ..Damage::of(&place.directory, &file, "this record was found damaged when the log was opened")
            }
            .into());
        }
        Ok(())
    }
}

impl View {
    /// Returns a copy of this view with all idle segments closed. A segment is idle if nobody has
    /// read it since the last call. Returns `None` if there is nothing to close.
    pub(crate) fn with_unread_closed(&self) -> Option<View> {
        let mut view = self.clone();
        let mut any = false;
        for segment in &mut view.segments {
            if let Some(closed) = segment.closed_if_unread() {
                *segment = Arc::new(closed);
                any = true;
            }
        }
        any.then_some(view)
    }
}

/// A list of the truncations that removed records from the end of the log. A reader uses the list
/// to detect a truncation below its current offset.
#[derive(Debug, Default)]
pub(crate) struct Truncations {
    epoch: AtomicU64,
    /// Each entry describes a truncation as `(sequence number, new end offset)`. The entries are
    /// sorted by offset. A new entry replaces all entries with the same or a higher offset.
    ends: Mutex<Vec<(u64, u64)>>,
}

/// The maximum length of `ends`. If the list grows longer, its first two entries are merged.
const MOST_REMEMBERED: usize = 64;

impl Truncations {
    /// The sequence number of the last truncation.
    #[inline]
    pub(crate) fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }

    /// Remembers that the log was truncated, and now ends at `end`.
    pub(in crate::engine) fn note(&self, end: u64) {
        let mut ends = self.ends.lock().unwrap_or_else(PoisonError::into_inner);
        let epoch = self.epoch() + 1;
        ends.retain(|(_, before)| *before < end);
        ends.push((epoch, end));
        if ends.len() > MOST_REMEMBERED {
            // Merge the first two entries into one. Keep the higher `epoch` and the lower `end`, so
            // that no reader misses a truncation. The drawback is that an unaffected reader may get
            // a `Truncated` error too.
            let lowest = ends.remove(0);
            if let Some(next) = ends.first_mut() {
                next.1 = lowest.1;
            }
        }
        self.epoch.store(epoch, Ordering::Release);
    }

    /// Returns the lowest offset to which the log was truncated. Considers only truncations whose
    /// sequence number is above `epoch`.
    pub(crate) fn lowest_since(&self, epoch: u64) -> Option<u64> {
        let ends = self.ends.lock().unwrap_or_else(PoisonError::into_inner);
        ends.iter().find(|(at, _)| *at > epoch).map(|(_, end)| *end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_gets_the_lowest_truncation_since_its_last_check() {
        let truncations = Truncations::default();
        assert_eq!(truncations.lowest_since(0), None);
        truncations.note(10);
        truncations.note(20);
        assert_eq!(truncations.lowest_since(0), Some(10));
        assert_eq!(truncations.lowest_since(1), Some(20));
        truncations.note(5);
        assert_eq!(truncations.lowest_since(0), Some(5));
        assert_eq!(truncations.lowest_since(2), Some(5));
        assert_eq!(truncations.lowest_since(3), None);
    }

    #[test]
    fn truncation_history_is_bounded_and_no_reader_misses_a_truncation() {
        let truncations = Truncations::default();
        for end in 1..=1000 {
            truncations.note(end);
        }
        for epoch in 0..1000 {
            let told = truncations.lowest_since(epoch).unwrap();
            assert!(told <= epoch + 1, "a reader of epoch {epoch} must hear of the cut at {}", epoch + 1);
        }
    }
}
