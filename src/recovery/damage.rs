//! Determines which records are missing, and describes the damage. All functions are pure.
//!
//! [`gaps`] compares the expected records with the intact frames. It groups the missing records
//! into ranges, called gaps. [`verdict`](super::verdict) decides whether a gap comes from damage or
//! from an unfinished write.

use std::ops::Range;

use super::assessment::{DamageFound, DamageKind, Placed};
use super::findings::SegmentFindings;
use crate::format::scan::{Broken, Defect, Outcome, Run};
use crate::manifest::State;
use crate::segment::store::FIRST_FRAME;

/// A range of records whose frames are damaged or missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gap {
    /// The offsets of the records.
    pub offsets: Range<u64>,
    /// The position in the store where the gap begins.
    pub position: u64,
    /// The defect at the start of the gap, if it is known.
    pub defect: Option<Defect>,
}

/// Finds the records in `wanted` that have no intact frame. `runs` contains the intact frames of a
/// segment. `base` is the first offset of this segment.
pub fn gaps(base: u64, runs: &[Run], wanted: Range<u64>) -> Vec<Gap> {
    let mut gaps = Vec::new();
    let (mut next, mut position, mut defect) = (wanted.start, FIRST_FRAME, None);
    for run in runs {
        let start = base.saturating_add(u64::from(run.ordinals.start));
        let end = base.saturating_add(u64::from(run.ordinals.end));
        if start > next && next < wanted.end {
            gaps.push(Gap { offsets: next..start.min(wanted.end), position, defect });
        }
        next = next.max(end);
        (position, defect) = (run.positions.end, run.broken);
    }
    if next < wanted.end {
        gaps.push(Gap { offsets: next..wanted.end, position, defect });
    }
    gaps
}

/// Returns the offset after the complete batches that follow the offset `from` without a gap.
pub(super) fn end_of_batches(placed: &[Placed], from: u64) -> u64 {
    let mut end = from;
    for place in placed {
        for run in &place.runs {
            let start = place.base.saturating_add(u64::from(run.ordinals.start));
            let whole = place.base.saturating_add(u64::from(run.whole_ordinal));
            let limit = place.limit.unwrap_or(u64::MAX);
            if start <= end && end < whole.min(limit) {
                end = whole.min(limit);
            }
        }
    }
    end
}

/// Classifies and describes the damage at the start of `gap`.
pub(crate) fn describe_gap(broken: Option<Broken>, gap: &Gap) -> (DamageKind, String) {
    let first = broken.filter(|broken| broken.position == gap.position).map(|broken| broken.defect);
    let defect = gap.defect.or(first);
    let what = defect.map_or("the frames here are damaged", Defect::describe);
    (DamageKind::Frames(defect), what.to_string())
}

/// Describes the missing records in `lost`, separately for each store.
pub(super) fn describe_gaps(
    placed: &[Placed],
    unsealed: &[&SegmentFindings],
    lost: Range<u64>,
    state: &State,
) -> Vec<DamageFound> {
    let mut found = Vec::new();
    let mut covered = lost.start;
    for place in placed {
        let end = place.limit.unwrap_or(lost.end).min(lost.end);
        if covered < place.base.min(lost.end) {
            // The store that contained these records does not exist any more.
            let id = unsealed.iter().map(|s| s.id).take_while(|id| *id < place.id).last().unwrap_or(place.id);
            let what = "no store contains these records".to_string();
            found.push(DamageFound {
                kind: DamageKind::NoStore,
                id,
                position: None,
                offsets: Some(covered..place.base.min(lost.end)),
                what,
            });
        }
        let start = place.base.max(lost.start);
        if start >= end {
            continue;
        }
        let scan = unsealed.iter().find(|s| s.id == place.id).and_then(|s| s.scan.as_ref());
        let runs = scan.map_or_else(Vec::new, Outcome::confirmed_runs);
        for gap in gaps(place.base, &runs, start..end) {
            let (kind, what) = describe_gap(scan.and_then(|scan| scan.broken), &gap);
            found.push(DamageFound {
                kind,
                id: place.id,
                position: Some(gap.position),
                offsets: Some(gap.offsets),
                what,
            });
        }
        covered = covered.max(end);
    }
    if covered < lost.end {
        // No store contains these records, but the report needs a segment id. Use the last segment
        // that could have contained them.
        let holds = |segment: &&&SegmentFindings| segment.base.is_some_and(|base| base <= covered);
        let holder = unsealed.iter().rfind(holds).or(unsealed.last());
        let id = holder.map_or(state.last_id, |segment| segment.id);
        let what = "no store contains these records".to_string();
        found.push(DamageFound {
            kind: DamageKind::NoStore,
            id,
            position: None,
            offsets: Some(covered..lost.end),
            what,
        });
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_are_the_offsets_not_covered_by_any_run() {
        let run = |ordinals: Range<u32>, positions: Range<u64>| Run {
            first_batch_end: None,
            whole_ordinal: ordinals.end,
            whole_position: positions.end,
            ordinals,
            positions,
            broken: Some(Defect::Checksum),
        };
        let runs = [run(0..3, 1024..1100), run(5..6, 1200..1300)];
        let found = gaps(10, &runs, 10..20);
        let gap = |offsets, position, defect| Gap { offsets, position, defect };
        let broken = Some(Defect::Checksum);
        assert_eq!(found, [gap(13..15, 1100, broken), gap(16..20, 1300, broken)]);
        assert_eq!(gaps(10, &[], 10..12), [gap(10..12, 1024, None)]);
    }
}
