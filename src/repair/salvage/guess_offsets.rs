//! Guesses the first offset of a segment from one neighbour, for `salvage --guess-offsets`. All functions
//! are pure.
//!
//! A guess is wrong if a segment has lost its last records, or still has truncated ones. Invariant: if the
//! two neighbours contradict each other, the offset stays unknown.

use crate::format::names::LARGEST_END;
use crate::recovery::SegmentFindings;
use crate::recovery::offsets::{List, gapless_count};

/// The first offset of a segment, computed from a neighbouring segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inferred {
    /// The id of the segment.
    pub segment: u64,
    /// The offset of its first record.
    pub base: u64,
    /// The id of the neighbour.
    pub from: u64,
}

/// Returns a guess for each segment whose first offset is unknown, where that is possible. Without
/// `assumes_whole`, it counts only the records of segments that look complete.
pub(super) fn guess(list: List, segments: &[SegmentFindings], assumes_whole: bool) -> Vec<Inferred> {
    let proven_id = segments.iter().rfind(|segment| attests(segment)).map_or(0, |segment| segment.id);
    let bases = segments.iter().map(|segment| segment.base).collect();
    let mut guesser = Guesser { list, segments, bases, assumes_whole, proven_id };
    // Each guess can lead to the next one, so go forwards and then backwards.
    let numbers = (0..segments.len()).chain((0..segments.len()).rev());
    numbers.filter_map(|number| guesser.guess(number)).collect()
}

struct Guesser<'a> {
    list: List,
    segments: &'a [SegmentFindings],
    /// The known offsets, and the guesses so far.
    bases: Vec<Option<u64>>,
    assumes_whole: bool,
    /// The last segment that [`attests`].
    proven_id: u64,
}

impl Guesser<'_> {
    fn guess(&mut self, number: usize) -> Option<Inferred> {
        if self.base(number).is_some() {
            return None;
        }
        let (base, from) = match (self.by_previous(number), self.by_next(number)) {
            (Some(one), Some(other)) if one.0 != other.0 => None,
            (one, other) => one.or(other),
        }?;
        if base > LARGEST_END / 2 {
            return None;
        }
        *self.bases.get_mut(number)? = Some(base);
        Some(Inferred { segment: self.segments.get(number)?.id, base, from })
    }

    fn base(&self, number: usize) -> Option<u64> {
        self.bases.get(number).copied().flatten()
    }

    /// Returns the offset, and the id of the neighbour.
    fn by_previous(&self, number: usize) -> Option<(u64, u64)> {
        let before = number.checked_sub(1)?;
        let [previous, segment] = self.list.neighbours(self.segments, before)?;
        let base = self.base(before)?.checked_add(self.distance(previous, segment)?)?;
        Some((base, previous.id))
    }

    fn by_next(&self, number: usize) -> Option<(u64, u64)> {
        let [segment, next] = self.list.neighbours(self.segments, number)?;
        let base = self.base(number + 1)?.checked_sub(self.distance(segment, next)?)?;
        Some((base, next.id))
    }

    /// The number of records in `first`. A watermark must prove that they were durable, because a power
    /// cut can shorten `first` otherwise.
    fn distance(&self, first: &SegmentFindings, second: &SegmentFindings) -> Option<u64> {
        let was_durable = attests(second) || (self.list != List::Files && first.id < self.proven_id);
        let scan = first.scan.as_ref().filter(|_| was_durable)?;
        let looks_complete = scan.tail.is_none() && scan.unreadable.is_empty();
        let last = scan.runs.iter().filter(|run| !run.ordinals.is_empty()).map(|run| run.whole_ordinal).max();
        let assumed = last.filter(|_| self.assumes_whole).map(u64::from);
        gapless_count(first).filter(|_| looks_complete).or(assumed)
    }
}

/// Whether this segment's watermark proves that all earlier segments were durable.
fn attests(segment: &SegmentFindings) -> bool {
    segment.scan.as_ref().and_then(|scan| scan.watermark).is_some_and(|mark| mark.relative >= 0)
}
