//! Finds the offsets of a journal's stores, and its end. It copes with a lost MANIFEST.
//!
//! Invariant: the end counts as proven only if no missing or unreadable byte can hide later records.

use std::path::Path;

use crate::disk::Disk;
use crate::error::Result;
use crate::manifest::{SegmentState, State};
use crate::recovery::assessment::Verdict;
use crate::recovery::beside_writer::{Inspected, inspect_beside_writer};
use crate::recovery::findings::{Findings, SegmentFindings};
use crate::recovery::inspect::{Depth, inspect_files, sectors};
use crate::recovery::plan::lost_edit;
use crate::recovery::{unfinished, verdict};
use crate::segment::store::{FIRST_FRAME, Origin};
use crate::support::mutant::{self, Mutant};

/// The files of a journal's log.
pub(super) struct Layout {
    pub(super) findings: Findings,
    /// Whether the list of segments is that of the MANIFEST. Otherwise it is that of the directory.
    pub(super) has_manifest: bool,
    pub(super) is_end_proven: bool,
    /// See [`Inspected::is_disturbed`].
    pub(super) is_disturbed: bool,
}

/// # Errors
/// Fails if the system refuses a read.
pub(super) fn find(disk: &dyn Disk, directory: &Path) -> Result<Layout> {
    let Inspected { mut findings, is_disturbed } = inspect_beside_writer(disk, directory)?;
    let has_manifest = findings.manifest.state().is_some_and(|state| lost_edit(&findings, state).is_none());
    if has_manifest {
        ignore_damaged_spares(&mut findings);
    } else {
        findings = inspect_stores(disk, findings)?;
    }
    let is_end_proven = (has_manifest || ends_with_spares(&findings.segments))
        && is_loss_bounded(&findings)
        && unfinished::pending(disk, directory)?.is_none();
    Ok(Layout { findings, has_manifest, is_end_proven, is_disturbed })
}

/// No store after the first unsealed one has an acknowledged write, so its damage hides none. But a file
/// that is missing or short still counts: it may be part of an unfinished copy, with an older MANIFEST.
fn ignore_damaged_spares(findings: &mut Findings) {
    let Findings { manifest, segments, unnamed, assessment, .. } = findings;
    let Some(state) = manifest.state() else { return };
    let Some((active, _)) = state.unsealed().next() else { return };
    let is_spare = |segment: &&SegmentFindings| {
        segment.id > active
            && segment.state.born.is_none()
            && segment.store.length().is_some_and(|length| length >= FIRST_FRAME)
            && segment.store.base().is_none()
            && segment.scan.as_ref().is_some_and(|scan| scan.runs.is_empty())
    };
    let spares = segments.iter().rev().take_while(is_spare).count();
    let used = segments.get(..segments.len() - spares).unwrap_or_default();
    if assessment.as_ref().is_some_and(|assessment| !assessment.loss_is_bounded) {
        *assessment = Some(verdict::assess(state, used, unnamed));
    }
}

fn is_loss_bounded(findings: &Findings) -> bool {
    let Some(assessment) = &findings.assessment else { return false };
    let last_placed = assessment.placed.last().map(|placed| placed.id);
    // A power cut alone can leave frames without offsets too, but then they were never acknowledged.
    let ends_unplaced =
        assessment.verdict == Verdict::Damage && assessment.unplaced.last().copied() > last_placed;
    assessment.loss_is_bounded && !ends_unplaced
}

/// A log fills its spare stores in the order of their ids. So if the next id after the last used one is
/// still spare, no later store can be missing.
fn ends_with_spares(segments: &[SegmentFindings]) -> bool {
    if mutant::on(Mutant::JournalEndAssumed) {
        return true;
    }
    let is_spare = |segment: &SegmentFindings| {
        segment.store.head().is_some_and(|head| head.origin == Origin::Roll)
            && segment.store.base().is_none()
            && segment.scan.as_ref().is_some_and(|scan| scan.runs.is_empty() && scan.tail.is_none())
    };
    let Some(last_used) = segments.iter().rposition(|segment| !is_spare(segment)) else { return false };
    let rest = segments.get(last_used..).unwrap_or_default();
    rest.len() > 1 && rest.is_sorted_by(|one, next| one.id.checked_add(1) == Some(next.id))
}

/// Inspects the directory as if a MANIFEST listed each of its stores as unsealed.
fn inspect_stores(disk: &dyn Disk, findings: Findings) -> Result<Findings> {
    let Findings { directory, listing, .. } = &findings;
    let mut uuid = None;
    for id in listing.stores.keys() {
        let store = sectors(disk, directory, *id, (&[0; 16], *id))?;
        uuid = store.head().map(|head| head.uuid).or(uuid);
    }
    let (Some(uuid), Some(first)) = (uuid, listing.stores.keys().next()) else { return Ok(findings) };
    let front = sectors(disk, directory, *first, (&uuid, *first))?.base();
    let mut state = State::begin(uuid, 0, front.unwrap_or(0));
    for id in listing.stores.keys() {
        state.segments.insert(*id, SegmentState { base: None, born: None, seal: None });
        state.last_id = *id;
    }
    inspect_files(disk, directory, listing.clone(), state, Depth::Opening)
}
