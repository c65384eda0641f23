//! Decides where each segment begins. Opening, `check`, a repair and a salvage all ask
//! [`first_offsets`]. All functions are pure.
//!
//! Invariant: an offset is one that the writer has stored, or follows from an exact fit between two such
//! offsets. It never comes from counting the records of one neighbour, because zeroed records look like
//! reserved space, and a truncation leaves its records in their store.

use super::findings::SegmentFindings;

/// What a first offset rests on, from the strongest evidence to the weakest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// An edit of the MANIFEST.
    Listed,
    BaseSector,
    WatermarkFile,
    /// The Seal of the previous segment.
    PreviousSeal,
    /// The records fill the range between two stored offsets exactly. One of them is that of segment `with`.
    Fit {
        with: u64,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FirstOffset {
    pub(crate) offset: u64,
    pub(crate) source: Source,
}

/// Where the list of segments comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum List {
    Manifest,
    /// A MANIFEST that may have lost a truncation: see [`lost_truncation`](super::lost_truncation).
    ManifestInDoubt,
    /// The files that exist, so a whole store can be missing between two of them.
    Files,
}

impl List {
    pub(crate) fn of_manifest(is_end_in_doubt: bool) -> List {
        if is_end_in_doubt { List::ManifestInDoubt } else { List::Manifest }
    }

    /// Returns the segments at `number` and `number + 1`, if no other one can lie between them.
    pub(crate) fn neighbours(
        self,
        segments: &[SegmentFindings],
        number: usize,
    ) -> Option<[&SegmentFindings; 2]> {
        let [first, second] = segments.get(number..)?.first_chunk()?;
        (self != List::Files || first.id.checked_add(1) == Some(second.id)).then_some([first, second])
    }
}

/// The first offset of each segment, or `None` if it is unknown. Ignores [`SegmentFindings::base`].
pub(crate) fn first_offsets(list: List, segments: &[SegmentFindings]) -> Vec<Option<FirstOffset>> {
    let mut table: Vec<_> = (0..segments.len()).map(|number| stored(list, segments, number)).collect();
    for number in 0..segments.len() {
        let fits = fit(list, segments, &table, number).unwrap_or_default();
        for (entry, found) in table.iter_mut().skip(number).zip(fits) {
            entry.get_or_insert(found);
        }
    }
    table
}

/// Sets [`SegmentFindings::base`] from [`first_offsets`], and returns that table.
pub(crate) fn assign(list: List, segments: &mut [SegmentFindings]) -> Vec<Option<FirstOffset>> {
    let table = first_offsets(list, segments);
    for (segment, first) in segments.iter_mut().zip(&table) {
        segment.base = first.map(|first| first.offset);
    }
    table
}

fn stored(list: List, segments: &[SegmentFindings], number: usize) -> Option<FirstOffset> {
    let segment = segments.get(number)?;
    if list == List::ManifestInDoubt && segment.depends_on_last_edit() {
        return None;
    }
    let previous = number.checked_sub(1).and_then(|previous| list.neighbours(segments, previous));
    let sealed_end = previous.and_then(|[previous, _]| previous.state.seal).map(|seal| seal.next_offset);
    let evidence = [
        (segment.state.base, Source::Listed),
        (segment.store.base(), Source::BaseSector),
        (segment.proven.as_ref().map(|proven| proven.start), Source::WatermarkFile),
        (sealed_end, Source::PreviousSeal),
    ];
    evidence.into_iter().find_map(|(offset, source)| Some(FirstOffset { offset: offset?, source }))
}

/// Counts records from the start of `segments[first]` to the next known offset. If they lead exactly there,
/// returns the first offsets on the way. The start may be a listed offset that is in doubt, which the fit
/// then confirms.
fn fit(
    list: List,
    segments: &[SegmentFindings],
    table: &[Option<FirstOffset>],
    first: usize,
) -> Option<Vec<FirstOffset>> {
    let known = |number: usize| Some(table.get(number).copied()??.offset);
    let start = segments.get(first)?;
    let mut offset = known(first).or(start.state.base)?;
    let mut offsets = Vec::new();
    for number in first.. {
        let [segment, next] = list.neighbours(segments, number)?;
        offsets.push(offset);
        offset = offset.checked_add(gapless_count(segment)?)?;
        let Some(end) = known(number + 1) else { continue };
        let source = Source::Fit { with: if known(first).is_some() { start.id } else { next.id } };
        return (end == offset)
            .then(|| offsets.iter().map(|&offset| FirstOffset { offset, source }).collect());
    }
    None
}

/// The number of records in a segment. `None` if the segment is empty, was not scanned, or has a gap.
pub(crate) fn gapless_count(segment: &SegmentFindings) -> Option<u64> {
    let mut runs = segment.scan.as_ref()?.runs.iter();
    let end =
        runs.try_fold(0, |end, run| (run.ordinals.start <= end).then_some(run.ordinals.end.max(end)))?;
    (end > 0).then_some(end.into())
}

#[cfg(test)]
mod tests;
