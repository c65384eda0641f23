//! Makes a [`Survey`]: looks at the files, rebuilds the list of segments if the MANIFEST is unusable, and
//! looks again with the restored records.
//!
//! Invariant: no stage changes a file. Each look goes through a view that shows the corrections so far.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::{Basis, Rebuilt, Survey};
use crate::disk::Disk;
use crate::error::Result;
use crate::manifest::{self, OffsetRanges, Reading, Seal, State};
use crate::recovery::verdict::{self, Verdict};
use crate::recovery::{
    Before, Depth, Findings, SegmentFindings, StoreFindings, find_positions, inspect_again, inspect_as,
    inspect_files, list, lost_edit, position_after, sectors,
};
use crate::repair::action::Unusable;
use crate::repair::files::corrected_view::{Arrangement, View};
use crate::repair::files::places::Reach;
use crate::repair::files::reserved_names::refuse_unfinished_import;
use crate::repair::mend::mend;
use crate::repair::rebuild::guessing::{Effort, Guessing, RecordIds};
use crate::repair::rebuild::manifest::{self as rebuild, Hints};
use crate::repair::rebuild::records::{Restored, Restorer};
use crate::repair::rebuild::snapshots;
use crate::repair::search::identify::{self, Known};
use crate::repair::search::{snapshots as copies, unused_records};
use crate::repair::{end, guesses};
use crate::segment::store::FIRST_FRAME;

/// The caller's arguments. `seen` has results that need no second scan, and `accepted` the offsets to guess.
#[derive(Clone, Copy)]
pub(in crate::repair) struct Request<'a> {
    pub(in crate::repair) basis: Basis,
    pub(in crate::repair) seen: &'a [SegmentFindings],
    pub(in crate::repair) accepted: &'a OffsetRanges,
    pub(in crate::repair) effort: Effort,
}

/// Looks at the files as they are, searches for the records that they lack, and then looks at the stores as
/// a repair would leave them.
pub(in crate::repair) fn survey_in(
    reach: Reach<'_>,
    request: Request<'_>,
    guessing: &Guessing,
) -> Result<Box<Survey>> {
    let listing = list(reach.disk, reach.directory)?;
    refuse_unfinished_import(&listing, reach.directory)?;
    let mut known = Known::of(reach, &listing)?;
    let regained = guesses::regain(&mut known.reading, request.accepted);
    let arranged = Arrangement { misnamed: known.misnamed.clone(), ..Arrangement::default() };
    let files = listing.stores.keys().copied().collect();
    let mut surveyor = Surveyor { reach, request, guessing, known, arranged, files };

    let first = surveyor.look_first()?;
    let mut restored = surveyor.search(&first);
    if surveyor.has_only_a_uuid(&first, &restored) {
        // The repair must not build an empty log from that.
        surveyor.known.uuid = None;
        return surveyor.look_first();
    }
    let guessed = guesses::guessed_in(&restored.back);
    let mut survey = surveyor.look_again(first, &mut restored)?;
    survey.guessed = guessed;
    survey.regained = regained;
    surveyor.complete(&mut survey, restored)?;
    Ok(survey)
}

/// The stages of [`survey_in`], in order.
struct Surveyor<'a> {
    reach: Reach<'a>,
    request: Request<'a>,
    guessing: &'a Guessing,
    known: Known,
    /// Each look sees the stores through these corrections.
    arranged: Arrangement,
    /// The segment ids in the names of the store files.
    files: BTreeSet<u64>,
}

impl Surveyor<'_> {
    fn view(&self) -> View<'_> {
        View::new(self.reach.disk, self.reach.directory, self.reach.places, &self.arranged)
    }

    fn look(&self, before: &Before<'_>) -> Result<Box<Survey>> {
        survey_as_named(&self.view(), self.reach.directory, &self.known, self.request.basis, before)
    }

    /// Sees each store under its right name, but with all its damage.
    fn look_first(&self) -> Result<Box<Survey>> {
        let mut survey = self.look(&Before { segments: self.request.seen, changed: self.view().moved() })?;
        survey.hit = survey.damaged_segments();
        let verdict = survey.findings.assessment.as_ref().map(|assessment| assessment.verdict);
        survey.was_damaged = verdict == Some(Verdict::Damage);
        Ok(survey)
    }

    fn search(&self, first: &Survey) -> Restored {
        let Some(state) = first.state() else { return Restored::default() };
        let restorer = Restorer {
            reach: self.reach,
            findings: &first.findings,
            state,
            arranged: &self.arranged,
            files: &self.files,
            is_rebuilt: first.rebuilt.is_some(),
            stated_start: first.stated_start,
            guessing: self.guessing,
            effort: self.request.effort,
        };
        restorer.restore()
    }

    /// Whether no MANIFEST, no store and no snapshot was found.
    fn has_only_a_uuid(&self, first: &Survey, restored: &Restored) -> bool {
        matches!(self.known.reading, Reading::Absent)
            && first.findings.listing.stores.is_empty()
            && restored.patched.is_empty()
            && first.state().is_none_or(|state| manifest::snapshots::listed(state).is_empty())
    }

    /// Sees the restored stores. Gives up each restoration that would cost an intact record.
    fn look_again(&mut self, first: Box<Survey>, restored: &mut Restored) -> Result<Box<Survey>> {
        self.arranged.patched = std::mem::take(&mut restored.patched);
        self.known.is_outdated = restored.is_outdated;
        while !self.arranged.patched.is_empty() {
            let changed = self.arranged.patched.keys().copied().collect();
            let mut second = self.look(&Before { segments: &first.scanned, changed })?;
            let is_harmful = |id: &u64| second.has_lost_records(&first, *id, &restored.foreign);
            let Some(id) = self.arranged.patched.keys().copied().find(is_harmful) else {
                second.inherit(*first, &self.arranged, restored);
                return Ok(second);
            };
            self.arranged.patched.remove(&id);
            restored.back.remove(&id);
        }
        Ok(first)
    }

    /// Adds what the search has found, and what only a damaged MANIFEST or snapshot needs.
    fn complete(self, survey: &mut Survey, mut restored: Restored) -> Result<()> {
        survey.end.has_moved_store = self.known.may_be_old;
        survey.end.last_found_unplaced = restored.unplaced.keys().next_back().copied();
        survey.notes = restored.notes.into_iter().collect();
        survey.note_unplaced(restored.unplaced, &self.arranged);
        survey.seen = restored.seen;
        survey.other_logs = restored.other_logs;
        survey.skipped = restored.skipped.into_iter().collect();
        survey.forks = unused_records::forks(self.reach.directory, &restored.forks);

        let back = &mut restored.back;
        survey.refused = guesses::settle_lone_frames(&survey.scanned, &restored.foreign, self.guessing, back);
        survey.guessed.extend(guesses::guessed_in(back));
        survey.arrange(self.arranged, restored.back, self.files);

        survey.settle_values(self.reach, &self.known.reading, self.request.basis)?;
        survey.snapshots = survey.state().map(|state| copies::find(self.reach, state)).unwrap_or_default();
        Ok(())
    }
}

/// Surveys the log. Assumes that every store on `disk` has the correct file name.
fn survey_as_named(
    disk: &dyn Disk,
    directory: &Path,
    known: &Known,
    basis: Basis,
    before: &Before<'_>,
) -> Result<Box<Survey>> {
    let listing = list(disk, directory)?;
    let findings = inspect_again(disk, directory, listing, known.reading.clone(), Depth::Everything, before)?;
    let gone = match &findings.manifest {
        Reading::Absent if findings.listing.stores.is_empty() && known.uuid.is_none() => None,
        Reading::Absent => Some((Unusable::Missing, 0)),
        Reading::Damaged(damage) => Some((Unusable::Damaged(damage.what.clone()), 0)),
        Reading::Whole { state, generation, .. } => {
            match (known.is_outdated || lost_edit(&findings, state).is_some(), basis) {
                (true, _) => Some((Unusable::Outdated, *generation)),
                (false, Basis::Stores) => Some((Unusable::Ignored, *generation)),
                (false, Basis::Manifest) => None,
            }
        }
    };
    let Some((why, generation)) = gone else {
        let rebuilt = known.found_in.as_ref().map(|path| Rebuilt::found_in(path));
        return mended(disk, findings, rebuilt);
    };
    let entries = known.entries_in.as_ref().filter(|_| basis == Basis::Manifest);
    let remains = entries.map(|name| manifest::remains_of(disk, directory, name)).transpose()?;
    rebuild(disk, findings, remains.unwrap_or_default(), known.uuid, why, generation)
}

/// Computes the state of the log from its stores.
#[inline(never)] // for the stack
fn rebuild(
    disk: &dyn Disk,
    findings: Findings,
    remains: manifest::Remains,
    uuid: Option<[u8; 16]>,
    why: Unusable,
    generation: u64,
) -> Result<Box<Survey>> {
    let directory = findings.directory.clone();
    let (old_front, known_end) = match &findings.manifest {
        Reading::Whole { state, .. } => (Some(state.front), highest_offset(state)),
        Reading::Absent | Reading::Damaged(_) => (None, None),
    };
    let generation = remains.generation.unwrap_or(generation).max(generation);
    let uuid_in_head = remains.uuid;
    let mut hints = Hints::of_remains(remains);
    hints.uuid = hints.uuid.or(uuid_in_head);
    if let Reading::Whole { state, .. } = &findings.manifest
        && hints.uuid.is_some()
    {
        // This MANIFEST lacks only its last edit, so it still shows which segments were removed.
        // Any unlisted id up to `last_id` belongs to a removed segment.
        let known = state.segments.keys().copied().collect::<Vec<_>>();
        let stores = findings.listing.stores.keys();
        hints.dropped.extend(stores.filter(|id| **id <= state.last_id && !known.contains(id)));
    }
    let uuid = hints.uuid.or(uuid).ok_or_else(|| identify::no_identity(&directory))?;
    let mut stores = BTreeMap::new();
    for id in findings.listing.stores.keys() {
        stores.insert(*id, sectors(disk, &directory, *id, (&uuid, *id))?);
    }
    hints.doubt_lost_truncations(&uuid, stores.iter().filter_map(|(id, store)| Some((*id, store.epoch()?))));
    let guess = rebuild::first_guess(uuid, &hints, &stores);
    let listing = findings.listing;
    let seen = inspect_files(disk, &directory, listing.clone(), guess.clone(), Depth::Everything)?;
    let settled = rebuild::settle(&hints, &seen.segments);
    let mut seals = BTreeMap::new();
    for place in &settled.places {
        let found = seen.segments.binary_search_by_key(&place.id, |segment| segment.id);
        let segment = found.ok().and_then(|at| seen.segments.get(at));
        let (Some(end), Some(segment)) = (place.seal, segment) else { continue };
        let length = sealed_length(disk, &directory, segment, end.saturating_sub(place.base))?;
        let millis = segment.store.head().map_or(0, |head| head.created_millis);
        let seal = Seal { next_offset: end, length, first_millis: millis, last_millis: 0 };
        seals.insert(place.id, seal);
    }
    let mut state = rebuild::state(&guess, &hints, &settled, &seals);
    // Only segment 1 shows where a log began. A program must not take the rest for all its records.
    if !hints.knows_origin() && !listing.snapshots.is_empty() && !state.segments.contains_key(&1) {
        state.first_offset = 0;
    }
    let mut unknown = rebuild::unknown(&hints, &settled);
    if seen.segments.iter().all(is_unused) {
        unknown.extend(snapshots::begin_at_newest(disk, &directory, &listing, &mut state)?);
    }
    let before_start = rebuild::unproven_removal(&hints, &settled, old_front, state.front);
    let reading = Reading::of_state(state, generation);
    let findings = inspect_as(disk, &directory, listing, reading, Depth::Everything)?;
    let mut survey = mended(disk, findings, Some(Rebuilt { why, found_in: None, unknown }))?;
    survey.stated_start = hints.stated_start();
    survey.before_start = before_start;
    survey.unplaced = settled.unplaced.clone();
    survey.end.is_from_stores = true;
    survey.end.listed_end = known_end;
    survey.end.rebuild_ends_unplaced = settled.unplaced_behind();
    Ok(survey)
}

/// The highest end offset that `state` mentions.
fn highest_offset(state: &State) -> Option<u64> {
    let declared = [&state.lost, &state.damaged].into_iter().filter_map(|ranges| ranges.iter().last());
    let ends = declared.map(|range| range.end).chain(state.closed.map(|close| close.next_offset));
    ends.chain([state.front, state.sealed_end()]).max()
}

/// Whether a segment is a spare one, which has never had a record.
fn is_unused(segment: &SegmentFindings) -> bool {
    let is_empty = segment.scan.as_ref().is_some_and(|scan| scan.runs.is_empty());
    is_empty && matches!(segment.store, StoreFindings::Present { head: Some(_), base: None, .. })
}

/// Returns the value for `Seal::length`: the position after the store's last intact record. Ignores
/// records with `ordinal >= records`.
fn sealed_length(disk: &dyn Disk, directory: &Path, segment: &SegmentFindings, records: u64) -> Result<u64> {
    let file = segment.store.length().unwrap_or(0);
    let Some(scan) = &segment.scan else { return Ok(FIRST_FRAME.min(file)) };
    let ordinal = u32::try_from(records).unwrap_or(u32::MAX);
    if let Some(position) = position_after(disk, directory, segment.id, &scan.runs, ordinal)? {
        return Ok(position);
    }
    let before = scan.runs.iter().rfind(|run| run.ordinals.end <= ordinal);
    Ok(before.map_or(FIRST_FRAME.min(file), |run| run.positions.end))
}

/// Lists the stores that can be fixed by rewriting them, for example stores with a damaged head.
/// Then assesses the log as if these stores were already rewritten.
#[inline(never)] // for the stack
fn mended(disk: &dyn Disk, mut findings: Findings, rebuilt: Option<Rebuilt>) -> Result<Box<Survey>> {
    let mut survey = Box::new(Survey {
        findings: findings.clone(),
        mends: Vec::new(),
        rebuilt,
        was_damaged: false,
        end: end::Evidence::default(),
        skipped: Vec::new(),
        forks: Vec::new(),
        other_logs: BTreeMap::new(),
        arranged: Arrangement::default(),
        files: BTreeSet::new(),
        scanned: findings.segments.clone(),
        hit: BTreeSet::new(),
        shadowed: Vec::new(),
        unplaced: Vec::new(),
        notes: Vec::new(),
        stated_start: None,
        before_start: None,
        seen: Vec::new(),
        snapshots: Vec::new(),
        guessed: RecordIds::new(),
        refused: RecordIds::new(),
        regained: OffsetRanges::default(),
        with_guesses: None,
    });
    let Reading::Whole { state, .. } = &survey.findings.manifest else { return Ok(survey) };
    survey.stated_start = Some(state.front);
    survey.mends = findings.segments.iter_mut().filter_map(|segment| mend(state, segment)).collect();
    let mut assessment = verdict::assess(state, &findings.segments, &findings.unnamed);
    find_positions(disk, &findings.directory, &mut assessment)?;
    findings.assessment = Some(assessment);
    survey.findings = findings;
    Ok(survey)
}
