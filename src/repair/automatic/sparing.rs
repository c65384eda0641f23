//! Decides how an automatic repair does without space. All functions are pure.
//!
//! Such a repair corrects stores in place, and writes no index. Invariants: it overwrites no byte
//! from which it restores a record. So after a crash at any step, the next repair finds all records.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::disk::quota::BLOCK_BYTES;
use crate::format::names;
use crate::format::scan::Run;
use crate::manifest::{OffsetRanges, State};
use crate::recovery::SegmentFindings;
use crate::repair::files::corrected_view::From;
use crate::repair::mend::Mend;
use crate::repair::plan::Plan;
use crate::repair::survey::Survey;
use crate::segment::store::{BASE_POSITION, FIRST_FRAME, Head};

/// A store that gets its corrections in place.
pub(super) struct Overwrite {
    pub(super) mend: Mend,
    /// The bytes to write. They are damaged, or may not be durable.
    pub(super) positions: OffsetRanges,
    /// Unreadable bytes in records whose checksums prove that these bytes were zeros. Other unreadable
    /// bytes stay, because they show that records may be missing.
    pub(super) zeros: Vec<Range<u64>>,
    /// The length that the file must grow to, if it was cut inside records that the repair restores.
    pub(super) grown_length: Option<u64>,
}

/// What a repair does before it writes its new files.
pub(super) struct Savings {
    pub(super) overwrites: Vec<Overwrite>,
    /// The records that the repair gives up, and that the old MANIFEST must list until then.
    pub(super) missing: OffsetRanges,
    /// The ids of stores that may end in reserved space, each with the length that its records need.
    pub(super) needed_lengths: Vec<(u64, u64)>,
    /// The files that the log can do without, or make again.
    pub(super) derived: Vec<String>,
    /// The stores that the log had already dropped, but whose deletion a crash has prevented or undone.
    pub(super) dropped: Vec<String>,
    /// Whether the repair still has to copy bytes, which may lie in the files of an earlier repair.
    pub(super) copies: bool,
}

/// Takes the steps out of `plan` that need no new file.
pub(super) fn take_savings(plan: &mut Plan, survey: &Survey) -> Savings {
    let mended: BTreeSet<u64> = plan.mends.iter().map(|mend| mend.id).collect();
    let is_in_place = |mend: &Mend| {
        let has_file = survey.arranged.patched.get(&mend.id).is_none_or(|patched| patched.has_own);
        has_file && mend.misnamed.is_none() && sources_of(survey, mend.id).all(|id| !mended.contains(&id))
    };
    let (in_place, copied): (Vec<Mend>, Vec<Mend>) = plan.mends.drain(..).partition(is_in_place);
    plan.take_out.retain(|name| !in_place.iter().any(|mend| mend.is_in(name)));
    plan.mends = copied;
    plan.indexes.clear();
    in_place.iter().for_each(|mend| seal_within_file(plan, survey, mend.id));
    let overwrite = |mend: Mend| Overwrite {
        grown_length: survey
            .segment(mend.id)
            .map(frames_end)
            .filter(|end| *end > file_length(survey, mend.id)),
        positions: positions_to_write(survey, &mend),
        zeros: unreadable_zeros(survey, &mend),
        mend,
    };
    Savings {
        overwrites: in_place.into_iter().map(overwrite).collect(),
        missing: missing(plan, survey),
        needed_lengths: needed_lengths(plan, survey),
        derived: derived_files(plan, survey),
        dropped: dropped_stores(survey),
        copies: !plan.mends.is_empty() || !plan.snapshots.is_empty(),
    }
}

/// If the report calls the end uncertain, one missing record there keeps that doubt alive.
fn missing(plan: &Plan, survey: &Survey) -> OffsetRanges {
    // Such a log stays damaged anyway.
    if survey.rebuilt.is_some() {
        return OffsetRanges::default();
    }
    let mut missing = plan.loss.offsets.clone();
    if plan.loss.open_from.is_none() && (plan.has_unplaced || !plan.beyond.is_empty()) {
        missing.insert(plan.offsets.end..plan.offsets.end.saturating_add(1));
    }
    missing
}

/// Whether the log may end in such a record, which an interrupted repair has listed.
pub(super) fn has_listed_doubt(survey: &Survey) -> bool {
    let (Some(state), Some(assessment)) = (survey.state(), &survey.findings.assessment) else { return false };
    let end = assessment.proven_end;
    let is_listed = state.damaged.iter().last().is_some_and(|offsets| offsets.end == end);
    is_listed && state.closed.is_none_or(|close| close.next_offset < end)
}

/// The stores in which the repair has found misplaced bytes of store `id`.
fn sources_of(survey: &Survey, id: u64) -> impl Iterator<Item = u64> {
    let patches = survey.arranged.patched.get(&id).into_iter().flat_map(|patched| &patched.patches);
    patches.filter_map(|patch| match &patch.from {
        From::File(file, _) => names::id_of_store(file.path().file_name()?.to_str()?),
        From::Own | From::Zeros | From::Memory(_) => None,
    })
}

fn runs_of(segment: &SegmentFindings) -> impl Iterator<Item = &Run> {
    segment.scan.iter().flat_map(|scan| &scan.runs)
}

fn frames_end(segment: &SegmentFindings) -> u64 {
    runs_of(segment).last().map_or(FIRST_FRAME, |run| run.positions.end)
}

/// The length of a store on the disk, without the corrections that the survey has seen.
fn file_length(survey: &Survey, id: u64) -> u64 {
    let scanned = survey.scanned.iter().find(|segment| segment.id == id);
    scanned.and_then(|segment| segment.store.length()).unwrap_or(0)
}

/// A copy of a store that was cut gets its old length back. In place, there is no room for that.
fn seal_within_file(plan: &mut Plan, survey: &Survey, id: u64) {
    let end = survey.segment(id).map_or(FIRST_FRAME, frames_end);
    let seal = plan.state.segments.get_mut(&id).and_then(|segment| segment.seal.as_mut());
    if let Some(seal) = seal.filter(|seal| seal.length > file_length(survey, id)) {
        seal.length = seal.length.min(end);
    }
}

fn positions_to_write(survey: &Survey, mend: &Mend) -> OffsetRanges {
    let mut positions = OffsetRanges::default();
    unproven_positions(survey, mend.id).into_iter().for_each(|range| positions.insert(range));
    mend.unreadable.iter().for_each(|range| positions.remove(range.clone()));
    if mend.head_gone || mend.base_gone {
        // The system cannot write a part of a block that it cannot read.
        let is_unreadable = mend.unreadable.iter().any(|range| range.start < FIRST_FRAME);
        let length = survey.segment(mend.id).and_then(|segment| segment.store.length());
        let block = length.map_or(FIRST_FRAME, |length| length.min(BLOCK_BYTES));
        positions.insert(0..if is_unreadable { block } else { FIRST_FRAME });
    }
    let patches = survey.arranged.patched.get(&mend.id).into_iter().flat_map(|patched| &patched.patches);
    let changes = patches.filter(|patch| patch.from != From::Own);
    changes.for_each(|patch| positions.insert(patch.at.clone()));
    positions
}

fn unreadable_zeros(survey: &Survey, mend: &Mend) -> Vec<Range<u64>> {
    let intact = survey.segment(mend.id).into_iter().flat_map(runs_of).map(|run| &run.positions);
    let within = |intact: &Range<u64>| {
        let start = intact.start;
        let end = intact.end;
        mend.unreadable.iter().map(move |range| range.start.max(start)..range.end.min(end))
    };
    intact.flat_map(within).filter(|range| !range.is_empty()).collect()
}

/// The intact bytes of a store that may be only in the page cache. After a failed sync, only another
/// write takes them to the disk.
fn unproven_positions(survey: &Survey, id: u64) -> Vec<Range<u64>> {
    let Some(segment) = survey.segment(id).filter(|it| it.state.seal.is_none()) else { return Vec::new() };
    let start = match survey.findings.assessment.as_ref().and_then(|it| it.proven_position) {
        Some((proven_id, position)) if proven_id == id && position > FIRST_FRAME => position,
        _ => BASE_POSITION,
    };
    let intact = runs_of(segment).map(|run| run.positions.clone()).chain(Some(BASE_POSITION..FIRST_FRAME));
    intact.map(|range| range.start.max(start)..range.end).filter(|range| !range.is_empty()).collect()
}

fn needed_lengths(plan: &Plan, survey: &Survey) -> Vec<(u64, u64)> {
    let patched = survey.arranged.patched.keys().copied();
    let involved: BTreeSet<u64> = patched.flat_map(|id| sources_of(survey, id).chain([id])).collect();
    let closed = survey.state().and_then(|state| state.closed).map_or(0, |close| close.length);
    let needed = |segment: &SegmentFindings| {
        let seals = [segment.state.seal, plan.state.segments.get(&segment.id).and_then(|after| after.seal)];
        let born = segment.state.born.map_or(0, |born| born.length);
        let is_active = segment.state.seal.is_none() && plan.state.segments.contains_key(&segment.id);
        let listed = born.max(if is_active { closed } else { 0 });
        seals.into_iter().flatten().map(|seal| seal.length).fold(frames_end(segment).max(listed), u64::max)
    };
    let is_plain = |segment: &&SegmentFindings| {
        let is_misnamed = survey.arranged.misnamed.contains_key(&segment.id);
        segment.scan.is_some() && !is_misnamed && !involved.contains(&segment.id)
    };
    survey.findings.segments.iter().filter(is_plain).map(|segment| (segment.id, needed(segment))).collect()
}

fn derived_files(plan: &Plan, survey: &Survey) -> Vec<String> {
    // The index of a missing store is evidence that this store has existed.
    let indexed = survey.findings.listing.indexes.keys().filter(|id| plan.state.segments.contains_key(id));
    // A crash can leave a whole MANIFEST under this name. It matters only if the real one is lost.
    let next = survey.rebuilt.is_none().then(|| crate::manifest::NEXT_NAME.to_string());
    indexed.map(|id| names::index(*id)).chain(next).collect()
}

/// A recovery would delete these too. Only the log's own MANIFEST proves that a store was dropped, and only
/// if the names of the files can be trusted.
fn dropped_stores(survey: &Survey) -> Vec<String> {
    let is_trusted = survey.rebuilt.is_none() && survey.arranged.misnamed.is_empty();
    let Some(state) = survey.state().filter(|_| is_trusted) else { return Vec::new() };
    let dropped = survey.findings.unnamed.iter().filter(|store| is_dropped(store.id, store.head, state));
    dropped.map(|store| names::store(store.id)).collect()
}

/// Whether the log has dropped the store with the name `id`, which `state` does not list.
fn is_dropped(id: u64, head: Option<Head>, state: &State) -> bool {
    let is_own = head.is_some_and(|head| head.id == id && head.uuid == state.uuid);
    is_own && id <= state.last_id && !state.quarantined.contains(&id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::segment::store::Origin;

    #[test]
    fn a_repair_deletes_only_a_store_that_this_log_has_dropped() {
        let uuid = [1; 16];
        let mut state = State::begin(uuid, 0, 0);
        state.last_id = 5;
        state.quarantined.insert(4);
        let head = |id, uuid| Some(Head { version: 1, origin: Origin::Roll, uuid, id, created_millis: 0 });

        assert!(is_dropped(5, head(5, uuid), &state));
        assert!(!is_dropped(5, head(5, [2; 16]), &state), "a store of another log");
        assert!(!is_dropped(5, head(3, uuid), &state), "a store under a wrong name");
        assert!(!is_dropped(5, None, &state), "a store with a damaged head");
        assert!(!is_dropped(4, head(4, uuid), &state), "a store on its way into quarantine");
        assert!(!is_dropped(6, head(6, uuid), &state), "a store that is newer than the MANIFEST");
    }
}
