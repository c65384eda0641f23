//! Decides whether the files show where a damaged log ended. All functions are pure.
//!
//! [`verdict::assess`](crate::recovery::verdict::assess) gives the least possible end. Invariant: only
//! [`doubts`] says that the log may have been longer. The stages of a survey just collect [`Evidence`].

use std::cmp::Ordering;

use super::mend::Mend;
use crate::format::scan::Run;
use crate::manifest::State;
use crate::recovery::verdict::Assessment;
use crate::recovery::{Findings, SegmentFindings};
use crate::segment::store::FIRST_FRAME;

/// A reason why any number of acknowledged records may have followed the known ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Doubt {
    /// A store is missing or unusable, and no later one bounds it.
    LostStore,
    /// The disk cannot read the end of the newest store.
    UnreadableTail,
    /// Records with unknown offsets may be the newest ones.
    UnplacedRecords,
    /// A file or an outdated MANIFEST shows that the log had more than its stores have.
    LaterTrace,
    /// The newest store comes from a copy, which may be older than the original.
    OldCopy,
    /// The shared journal is lost, or has writes for a lost store that nothing bounds.
    Journal,
}

/// What a survey knows beyond its last inspection.
#[derive(Debug, Clone, Default)]
pub(super) struct Evidence {
    /// Whether the list of segments comes from the stores.
    pub(super) is_from_stores: bool,
    /// The highest offset in a MANIFEST that is whole, but is not used.
    pub(super) listed_end: Option<u64>,
    /// Whether the rebuild has left out a store with records, after all that it could place.
    pub(super) rebuild_ends_unplaced: bool,
    /// The last segment whose records the search has found, but could not place.
    pub(super) last_found_unplaced: Option<u64>,
    /// The segments that were restored from copies while the end was in doubt.
    pub(super) from_copies: Vec<u64>,
    /// Whether the active store was found in a subdirectory.
    pub(super) has_moved_store: bool,
    /// Whether the log's shared journal, or its link to that journal, is lost.
    pub(super) lacks_journal: bool,
    /// The last store that is gone, although the journal has writes for it.
    pub(super) last_lost_with_writes: Option<u64>,
}

/// A survey's results, as far as they concern the end.
pub(super) struct Seen<'a> {
    /// With the restored stores, and as if `mends` were done.
    pub(super) findings: &'a Findings,
    /// The segments before any restoring.
    pub(super) scanned: &'a [SegmentFindings],
    pub(super) mends: &'a [Mend],
    pub(super) evidence: &'a Evidence,
}

/// Returns nothing if the log's end is known, or if there is no log.
pub(super) fn doubts(seen: &Seen<'_>) -> Vec<Doubt> {
    let (Some(state), Some(assessment)) = (seen.findings.manifest.state(), &seen.findings.assessment) else {
        return Vec::new();
    };
    let evidence = seen.evidence;
    let may_have_grown = |id: &u64| seen.can_have_grown(state, *id);
    let is_unbounded = |id| !seen.bounds_lost_store(id);
    let table = [
        (Doubt::LostStore, !assessment.loss_is_bounded),
        (Doubt::UnreadableTail, state.closed.is_none() && seen.ends_unreadable(assessment)),
        (
            Doubt::UnplacedRecords,
            evidence.rebuild_ends_unplaced || seen.has_unplaced_batch(state, assessment),
        ),
        (Doubt::LaterTrace, seen.has_later_trace(assessment)),
        (Doubt::OldCopy, evidence.has_moved_store || evidence.from_copies.iter().any(may_have_grown)),
        (Doubt::Journal, evidence.lacks_journal || evidence.last_lost_with_writes.is_some_and(is_unbounded)),
    ];
    table.into_iter().filter_map(|(doubt, applies)| applies.then_some(doubt)).collect()
}

impl Seen<'_> {
    fn runs(&self, id: u64) -> &[Run] {
        let scan = self.findings.segment(id).and_then(|segment| segment.scan.as_ref());
        scan.map_or(&[], |scan| &scan.runs)
    }

    fn is_unsealed(&self, id: u64) -> bool {
        self.findings.segment(id).is_some_and(|segment| segment.state.seal.is_none())
    }

    /// Only a later segment can show how many records such bytes had.
    fn ends_unreadable(&self, assessment: &Assessment) -> bool {
        let last_placed = assessment.placed.last().map(|place| place.id);
        let mut newest =
            self.mends.iter().filter(|mend| self.is_unsealed(mend.id) && last_placed <= Some(mend.id));
        newest.any(|mend| {
            let end = self.runs(mend.id).last().map_or(FIRST_FRAME, |run| run.positions.end);
            mend.unreadable.iter().any(|range| range.end > end)
        })
    }

    fn has_unplaced_batch(&self, state: &State, assessment: &Assessment) -> bool {
        let mut runs = assessment.unplaced.iter().flat_map(|id| self.runs(*id));
        state.closed.is_none() && runs.any(|run| run.whole_ordinal > run.ordinals.start)
    }

    /// Without a MANIFEST, a later segment shows only through its index, or through records without offsets.
    fn has_later_trace(&self, assessment: &Assessment) -> bool {
        let Findings { listing, segments, .. } = self.findings;
        let last_placed = segments.iter().rfind(|segment| segment.base.is_some()).map(|segment| segment.id);
        let last_indexed = listing.indexes.keys().copied().rfind(|id| !listing.stores.contains_key(id));
        let has_later_segment = self.evidence.last_found_unplaced.max(last_indexed) > last_placed;
        let reach = assessment.proven_end.max(assessment.valid_end);
        (self.evidence.is_from_stores && has_later_segment) || self.evidence.listed_end > Some(reach)
    }

    /// Whether nothing but the store of segment `id` says where that segment ends.
    fn can_have_grown(&self, state: &State, id: u64) -> bool {
        let is_sealed = self.findings.segment(id).is_some_and(|segment| segment.state.seal.is_some());
        let has_successor = self.findings.segments.iter().any(|later| later.id > id && later.base.is_some());
        state.closed.is_none() && !is_sealed && !has_successor
    }

    /// The log may have synced records in store `id` after its last write to the journal. Only a Seal or a
    /// later store bounds them.
    fn bounds_lost_store(&self, id: u64) -> bool {
        self.scanned.iter().any(|segment| match segment.id.cmp(&id) {
            Ordering::Less => false,
            Ordering::Equal => segment.state.seal.is_some(),
            Ordering::Greater => segment.store.base().is_some(),
        })
    }
}
