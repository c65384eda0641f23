//! Computes the first offset of a segment from its neighbours, when neither the MANIFEST nor the
//! base sector gives that offset. Repair and salvage both use these rules, so they give a record
//! the same offset. All functions are pure.
//!
//! The result is certain if the records exactly fill the range between two known offsets. With only
//! one known offset, the result is a guess, because a segment may have lost its last records. The
//! loss can be invisible: zeroed records look like preallocated space. Invariant: if the two
//! neighbours contradict each other, the offset stays unknown.

use crate::format::names::LARGEST_END;
use crate::recovery::SegmentFindings;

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

/// What the caller knows or assumes about the segments.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rules {
    /// Whether the segments are those of a MANIFEST. If not, a whole store may be missing between
    /// two of them. So only segments with consecutive ids are neighbours.
    pub(super) is_listed: bool,
    /// Whether the MANIFEST may have lost a truncation. A store can then end with removed records.
    pub(super) is_end_in_doubt: bool,
    /// Whether to assume that no records are missing at the end of a segment.
    pub(super) assumes_whole: bool,
}

impl Rules {
    /// Returns the segments at `number` and `number + 1`, if they are neighbours.
    fn pair(self, segments: &[SegmentFindings], number: usize) -> Option<[&SegmentFindings; 2]> {
        let [first, second] = segments.get(number..)?.first_chunk()?;
        (self.is_listed || first.id.checked_add(1) == Some(second.id)).then_some([first, second])
    }

    /// The number of records in `first`, if `second` begins right after them. A watermark must prove
    /// that `first` was durable, because a power cut can shorten `first` otherwise. And `first` must
    /// look complete: no gap, and only zeros after its last batch. `proven` is the id of the last
    /// segment that [`attests`].
    fn distance(self, [first, second]: [&SegmentFindings; 2], proven: u64) -> Option<u64> {
        (attests(second) || (self.is_listed && first.id < proven)).then_some(())?;
        let scan = first.scan.as_ref()?;
        let is_whole = scan.tail.is_none() && scan.unreadable.is_empty();
        let last = scan.runs.iter().filter(|run| !run.ordinals.is_empty()).map(|run| run.whole_ordinal).max();
        let assumed = last.filter(|_| self.assumes_whole).map(u64::from);
        gapless_count(first).filter(|_| is_whole).or(assumed)
    }
}

/// Sets `base` in each segment whose first offset follows from its neighbours. A guess from one
/// neighbour needs a MANIFEST whose end is not in doubt, or `rules.assumes_whole`. Also returns the
/// number of guesses that `rules` forbids.
pub(super) fn infer(segments: &mut [SegmentFindings], rules: Rules) -> (Vec<Inferred>, usize) {
    let mut inferred = Vec::new();
    let count = segments.len();
    for number in 0..count {
        if let Some(found) = confirmed(segments, number, rules) {
            set_base(segments, number, Some(found.base));
            inferred.push(found);
        }
        for (number, found) in (number + 1..).zip(between(segments, number, rules).unwrap_or_default()) {
            set_base(segments, number, Some(found.base));
            inferred.push(found);
        }
    }
    // Propagate the known offsets in two passes: forwards, then backwards.
    let proven = segments.iter().rfind(|segment| attests(segment)).map_or(0, |segment| segment.id);
    let mut guesses = Vec::new();
    for number in (0..count).chain((0..count).rev()) {
        if let Some(guess) = from_one_side(segments, number, rules, proven) {
            set_base(segments, number, Some(guess.base));
            guesses.push((number, guess));
        }
    }
    if (rules.is_listed && !rules.is_end_in_doubt) || rules.assumes_whole {
        inferred.extend(guesses.drain(..).map(|(_, guess)| guess));
    }
    guesses.iter().for_each(|(number, _)| set_base(segments, *number, None));
    (inferred, guesses.len())
}

fn set_base(segments: &mut [SegmentFindings], number: usize, base: Option<u64>) {
    if let Some(segment) = segments.get_mut(number) {
        segment.base = base;
    }
}

/// Returns a first offset that the MANIFEST gives, but that was in doubt, if the segment's records lead
/// from there exactly to the next segment.
fn confirmed(segments: &[SegmentFindings], number: usize, rules: Rules) -> Option<Inferred> {
    let [segment, next] = rules.pair(segments, number)?;
    let base = segment.state.base.filter(|_| segment.base.is_none())?;
    let end = base.checked_add(gapless_count(segment)?)?;
    (next.base == Some(end)).then_some(Inferred { segment: segment.id, base, from: next.id })
}

/// Adds up record counts to find the first offsets of the segments that follow `segments[first]`.
/// Stops at the next segment with a known first offset. Returns `None` unless the sum leads exactly
/// to that offset.
fn between(segments: &[SegmentFindings], first: usize, rules: Rules) -> Option<Vec<Inferred>> {
    let (from, mut base) = segments.get(first).and_then(|segment| Some((segment.id, segment.base?)))?;
    let mut fits = Vec::new();
    loop {
        let [segment, next] = rules.pair(segments, first + fits.len())?;
        base = base.checked_add(gapless_count(segment)?)?;
        match next.base {
            Some(known) => return (known == base).then_some(fits),
            None => fits.push(Inferred { segment: next.id, base, from }),
        }
    }
}

/// Computes the unknown first offset of `segments[number]` from one neighbour.
fn from_one_side(segments: &[SegmentFindings], number: usize, rules: Rules, proven: u64) -> Option<Inferred> {
    let segment = segments.get(number).filter(|segment| segment.base.is_none())?.id;
    let before = number.checked_sub(1).and_then(|before| rules.pair(segments, before));
    let before =
        before.and_then(|pair| Some((pair[0].base?.checked_add(rules.distance(pair, proven)?)?, pair[0].id)));
    let after = rules.pair(segments, number);
    let after =
        after.and_then(|pair| Some((pair[1].base?.checked_sub(rules.distance(pair, proven)?)?, pair[1].id)));
    let (base, from) = match (before, after) {
        (Some(one), Some(other)) if one.0 != other.0 => None,
        (one, other) => one.or(other),
    }?;
    (base <= LARGEST_END / 2).then_some(Inferred { segment, base, from })
}

/// Whether this segment's watermark proves that all earlier segments were durable.
fn attests(segment: &SegmentFindings) -> bool {
    segment.scan.as_ref().and_then(|scan| scan.watermark).is_some_and(|mark| mark.relative >= 0)
}

/// The number of records in a segment. `None` if the segment is empty, or has a gap.
fn gapless_count(segment: &SegmentFindings) -> Option<u64> {
    let mut runs = segment.scan.as_ref()?.runs.iter();
    let end =
        runs.try_fold(0, |end, run| (run.ordinals.start <= end).then_some(run.ordinals.end.max(end)))?;
    (end > 0).then_some(end.into())
}
