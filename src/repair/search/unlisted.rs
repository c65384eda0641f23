//! If the MANIFEST is missing or outdated, the search may find *unlisted* segments: segments
//! without a MANIFEST entry. This module decides which of them belong to the log. All functions are
//! pure.
//!
//! Invariant: an unlisted segment is accepted only if it adds records to the log. The segment must
//! fill a gap, or extend the log at its start or end.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::frames::{Found, Pieces};
use super::missing::Lacking;
use crate::format::frame::Seed;
use crate::manifest::State;
use crate::recovery::Findings;
use crate::repair::files::places::FileAt;
use crate::support::sort;

/// If a segment has no head sector, its id is computed from the checksum seed. That id must differ
/// from a known id by at most `NEAR`. For frames from another log, the computed id is random and
/// far from the known ids.
const NEAR: u64 = 16;

/// Segments that the search found, but that are not in the MANIFEST.
#[derive(Debug, Default)]
pub(crate) struct Unlisted {
    pub(crate) accepted: Vec<Lacking>,
    /// Segments whose first offset is unknown.
    pub(crate) unplaced: BTreeMap<u64, FileAt>,
}

/// Chooses the segments to add to the log. `stated_start` is the log's first offset, if a MANIFEST
/// contains it.
pub(crate) fn choose(
    findings: &Findings,
    state: &State,
    is_rebuilt: bool,
    stated_start: Option<u64>,
    found: &mut Found,
) -> Unlisted {
    let mut placed = offsets(findings);
    let last = placed.last_key_value().map(|(id, _)| *id);
    let epoch = last_epoch(findings, state, stated_start.is_some());
    let with_head = found.pieces.iter().filter(|(_, pieces)| !pieces.heads.is_empty()).map(|(id, _)| id);
    let known: BTreeSet<u64> = with_head.chain(state.segments.keys()).copied().collect();
    let mut unlisted = Unlisted::default();
    let is_unlisted = |id: u64| !state.segments.contains_key(&id) && (is_rebuilt || id > state.last_id);
    // Visit the highest id first. To check a segment, the loop must know where the next segment
    // starts.
    for (&id, pieces) in found.pieces.iter_mut().rev().filter(|(id, _)| is_unlisted(**id)) {
        if known.range(id.saturating_sub(NEAR)..=id.saturating_add(NEAR)).next().is_none() {
            continue;
        }
        let is_later = last.is_none_or(|last| id > last);
        let epoch = epoch.filter(|_| is_later).or(pieces.bases.first().map(|(_, base)| base.epoch));
        found.forks.extend(pieces.keep_epochs(|other| Some(other) == epoch));
        let before = placed.range(..id).next_back().map(|(_, offsets)| offsets.end);
        let next = placed.range(id..).next().map(|(id, offsets)| (*id, offsets.start));
        let start = before.max(stated_start).unwrap_or(0);
        let gap = start..next.map_or(u64::MAX, |(_, base)| base);
        if gap.is_empty() || state.lost.covers(&gap) {
            continue;
        }
        let Some(offsets) = offsets_of(pieces) else {
            unlisted.unplaced.extend(pieces.blocks.first().map(|block| (id, block.file.clone())));
            continue;
        };
        // Reject a segment that is much older than the log's first segment. The log may have
        // deleted the segment long ago, and this copy may come from an old backup.
        let is_detached = !is_later
            && before.is_none()
            && next.is_some_and(|(next, base)| offsets.end < base && id + NEAR < next);
        if offsets.start < gap.end && (offsets.end > gap.start || offsets.start == gap.start) && !is_detached
        {
            unlisted.accepted.push(Lacking::unknown(id, Seed::of_segment(&state.uuid, id)));
            placed.insert(id, offsets);
        }
    }
    unlisted
}

/// Returns the log's latest epoch. A segment may extend the end of the log only if it has this
/// epoch. A segment with another epoch could belong to a diverged copy of the log.
fn last_epoch(findings: &Findings, state: &State, has_manifest: bool) -> Option<u64> {
    let of_store = findings.segments.iter().rev().find_map(|segment| segment.store.epoch());
    if has_manifest { Some(state.history.current().id) } else { of_store }
}

/// Returns the offset range of each segment, from its first offset to its last intact record.
fn offsets(findings: &Findings) -> BTreeMap<u64, Range<u64>> {
    let offsets = findings.segments.iter().filter_map(|segment| {
        let last = segment.scan.as_ref().and_then(|scan| scan.runs.last());
        let (base, records) = (segment.base?, last.map_or(0, |run| run.ordinals.end));
        let limit = segment.state.seal.map_or(u64::MAX, |seal| seal.next_offset);
        Some((segment.id, base..base.saturating_add(u64::from(records)).min(limit)))
    });
    sort::into_map(offsets)
}

fn offsets_of(pieces: &Pieces) -> Option<Range<u64>> {
    let base = pieces.bases.first()?.1.base;
    let records = pieces.blocks.iter().map(|block| block.ordinals.end).max().unwrap_or(0);
    Some(base..base.saturating_add(u64::from(records)))
}
