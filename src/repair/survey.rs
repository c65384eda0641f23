//! A survey reads every byte of a log, and finds out what a repair must do. If the MANIFEST is
//! damaged, the survey rebuilds the list of segments from the stores.
//!
//! The survey lists the stores that must be rewritten ([`Mend`]). A rewrite can fix a damaged head.
//! So a store with no other damage counts as intact. The survey changes no files.
//! [`plan`](super::plan()) turns the survey's results into repair steps.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

use super::action::Unusable;
use super::files::corrected_view::{Arrangement, View};
use super::files::places::{FileAt, Reach, store_at};
use super::files::reserved_names::refuse_unfinished_import;
use super::guesses;
use super::mend::{Mend, mend};
use super::rebuild::guessing::{Guessing, RecordIds};
use super::rebuild::manifest::{self as rebuild, Hints};
use super::rebuild::records::{Restored, Restorer};
use super::rebuild::store::Back;
use super::rebuild::{snapshots, values};
use super::search::identify::{self, Known};
use super::search::skipped::Skipped;
use super::search::snapshots::{self as copies, SnapshotCopy};
use super::search::unused_records::{self, Fork};
use crate::disk::Disk;
use crate::error::Result;
use crate::format::names;
use crate::format::scan::Run;
use crate::manifest::{self, OffsetRanges, Reading, Seal, State, Tail};
use crate::recovery::redo::LostStores;
use crate::recovery::verdict::Verdict;
use crate::recovery::{
    Before, find_positions, inspect_again, inspect_as, inspect_files, list, lost_edit, position_after,
    sectors, verdict,
};
use crate::recovery::{Depth, Findings, SegmentFindings, StoreFindings};
use crate::segment::store::FIRST_FRAME;
use crate::support::sort;

/// The files from which the repair gets the list of segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Basis {
    /// Use the MANIFEST. If the MANIFEST is damaged, use the stores.
    Manifest,
    /// Use only the stores.
    Stores,
}

/// Describes why the log's own MANIFEST was not used. The log's state then comes from the stores,
/// or from a MANIFEST at another path.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rebuilt {
    /// What is wrong with the log's own MANIFEST.
    pub why: Unusable,
    /// The path of the substitute MANIFEST, if the survey found one. The path is relative to the
    /// log's directory.
    pub found_in: Option<String>,
    /// Messages that tell the operator which information was lost with the MANIFEST.
    pub unknown: Vec<String>,
}

impl Rebuilt {
    fn found_in(path: &str) -> Rebuilt {
        Rebuilt {
            why: Unusable::Elsewhere,
            found_in: Some(path.to_string()),
            unknown: vec![format!(
                "{path} may be an old MANIFEST. In that case, truncated records may appear again, and the latest \
                 named values (put_meta) are missing"
            )],
        }
    }
}

/// Everything that is known about a log.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Survey {
    /// The results of the inspection. The inspection treats the stores in `mends` as if they were
    /// already repaired. If the survey rebuilt the log's state, `findings.manifest` contains the
    /// rebuilt state.
    pub findings: Findings,
    /// The stores that must be written again.
    pub mends: Vec<Mend>,
    /// Why the survey did not use the log's own MANIFEST. `None` if the survey used it.
    pub rebuilt: Option<Rebuilt>,
    /// Whether the end of the log is unknown. This can happen if the last bytes of an unsealed
    /// store are unreadable, or if some records have unknown offsets. The end is also unknown if
    /// the old MANIFEST lists more records than the stores contain.
    pub open_end: bool,
    /// Whether the survey found any damage, even damage that the repair can fix without loss. By
    /// default, a damaged log cannot be opened.
    pub was_damaged: bool,
    /// Whether the log was not closed, and its shared [`Journal`](crate::Journal) is missing, or so damaged
    /// that nothing proves the log's end.
    pub lacks_journal: bool,
    /// The files that could not be searched for missing records.
    pub skipped: Vec<Skipped>,
    /// Copies that have diverged from this log.
    pub forks: Vec<Fork>,
    /// The other logs in the directory. Maps each log's uuid to one of its files.
    pub other_logs: BTreeMap<[u8; 16], FileAt>,
    /// The misnamed, misplaced, and restored stores.
    pub(super) arranged: Arrangement,
    /// The segment ids in the names of the store files.
    pub(super) files: BTreeSet<u64>,
    /// The unmodified results of the first scan. In these results, the stores listed in `mends`
    /// still appear as damaged.
    pub(super) scanned: Vec<SegmentFindings>,
    /// The segments in which the first scan found damage.
    pub(super) hit: BTreeSet<u64>,
    /// The ids of misplaced stores whose correct path is occupied by another file.
    pub(super) shadowed: Vec<u64>,
    /// Segments that contain records with unknown offsets.
    pub(super) unplaced: Vec<u64>,
    /// Messages for the operator about records that the search found but could not use.
    pub(super) notes: Vec<String>,
    /// The log's first offset, if a MANIFEST contains it.
    stated_start: Option<u64>,
    /// See [`Loss::before_start`](super::Loss::before_start).
    pub(super) before_start: Option<Range<u64>>,
    /// The offsets of all found records, including records of removed segments.
    pub(super) seen: Vec<(Range<u64>, FileAt)>,
    /// The intact copies of damaged snapshots.
    pub(super) snapshots: Vec<SnapshotCopy>,
    /// The records that this survey has guessed.
    pub(super) guessed: RecordIds,
    /// The lone frames that are still in their stores, but count as missing because nobody has accepted them.
    pub(super) refused: RecordIds,
    /// The offsets that an earlier repair has given up, and that the caller now wants to be guessed.
    pub(super) regained: OffsetRanges,
    /// The result if the caller accepted every guess. `None` if this is that result.
    pub(super) with_guesses: Option<Box<Survey>>,
}

impl Survey {
    /// The survey for a caller who accepts every guess.
    pub fn with_all_guesses(&self) -> &Survey {
        self.with_guesses.as_deref().unwrap_or(self)
    }

    /// Whether files are missing that can have had any number of records after the known ones.
    pub(super) fn lacks_its_end(&self) -> bool {
        self.open_end || self.findings.assessment.as_ref().is_some_and(|it| !it.loss_is_bounded)
    }

    /// The log may have synced records in these stores after its last write to the journal. Only a Seal or
    /// a later store bounds them.
    pub(super) fn knows_end_of(&self, lost: &LostStores) -> bool {
        self.scanned.iter().any(|segment| match Some(segment.id).cmp(&lost.last_id()) {
            Ordering::Less => false,
            Ordering::Equal => segment.state.seal.is_some(),
            Ordering::Greater => segment.store.base().is_some(),
        })
    }

    /// Whether nothing but the store of segment `id` says where that segment ends.
    fn can_have_grown(&self, id: u64) -> bool {
        let is_closed = self.state().is_some_and(|state| state.closed.is_some());
        let is_sealed = self.segment(id).is_some_and(|segment| segment.state.seal.is_some());
        let has_successor = self.findings.segments.iter().any(|later| later.id > id && later.base.is_some());
        !is_closed && !is_sealed && !has_successor
    }

    /// Whether restoring segment `id` relies on a copy of its store, which can be older than the store.
    fn needs_copy(&self, id: u64, restored: Option<&Vec<Back>>) -> bool {
        match restored.filter(|restored| !restored.is_empty()) {
            Some(restored) => restored.iter().any(Back::may_be_from_copy),
            None => !self.segment(id).is_some_and(SegmentFindings::has_frames),
        }
    }

    fn damaged_segments(&self) -> BTreeSet<u64> {
        let damage = self.findings.assessment.iter().flat_map(|assessment| &assessment.damage);
        self.mends.iter().map(|mend| mend.id).chain(damage.map(|damage| damage.id)).collect()
    }

    /// Corrects the `hit` of the first scan. `self` is the survey of the restored stores.
    fn confirmed_hits(&self, mut hit: BTreeSet<u64>, arranged: &Arrangement) -> BTreeSet<u64> {
        // The first scan can report damage by mistake. For example, if store 3 is missing, the scan
        // can report that store 2 is too short. Keep only the damage that the second scan confirms.
        let left = self.damaged_segments();
        hit.retain(|id| left.contains(id));
        hit.extend(arranged.patched.keys());
        // The restored records can reveal the first offset of a store that has lost its base sector.
        hit.extend(self.mends.iter().filter(|mend| mend.base_gone).map(|mend| mend.id));
        hit
    }

    /// Whether segment `id` now lacks a record that was intact in the earlier survey (`before`).
    /// Restoring a store must never lose an intact record, other than one that is `foreign`.
    fn has_lost_records(&self, before: &Survey, id: u64, foreign: &RecordIds) -> bool {
        let Some((old, new)) = before.segment(id).zip(self.segment(id)) else { return false };
        let count = new.state.seal.zip(new.base).map(|(seal, base)| seal.next_offset.saturating_sub(base));
        let ordinals = |run: &Run| u64::from(run.ordinals.start)..u64::from(run.ordinals.end);
        let mut lost = OffsetRanges::default();
        let is_own = |run: &&Run| !foreign.contains(&(id, run.ordinals.start));
        old.scan.iter().flat_map(|scan| &scan.runs).filter(is_own).for_each(|run| lost.insert(ordinals(run)));
        new.scan.iter().flat_map(|scan| &scan.runs).for_each(|run| lost.remove(ordinals(run)));
        lost.iter().any(|range| count.is_none_or(|count| range.start < count))
    }

    pub(super) fn segment(&self, id: u64) -> Option<&SegmentFindings> {
        let segments = &self.findings.segments;
        segments.get(segments.binary_search_by_key(&id, |segment| segment.id).ok()?)
    }

    /// Marks the stores that the repair must move or rewrite.
    fn arrange(&mut self, arranged: Arrangement, restored: BTreeMap<u64, Vec<Back>>, files: BTreeSet<u64>) {
        for (id, path) in &arranged.misnamed {
            if let Some(mend) = self.write_again(*id) {
                mend.misnamed = Some(path.clone());
            }
        }
        for (id, back) in restored {
            if let Some(mend) = self.write_again(id) {
                mend.back = back;
            }
        }
        let moved: BTreeSet<u64> =
            arranged.misnamed.values().filter_map(|path| names::id_of_store(path)).collect();
        let is_shadowed = |id: &&u64| arranged.misnamed.contains_key(*id) && !moved.contains(*id);
        self.shadowed = files.iter().filter(is_shadowed).copied().collect();
        (self.arranged, self.files) = (arranged, files);
    }

    /// Returns the `Mend` for segment `id`. Creates the `Mend` if it is not in `mends` yet.
    fn write_again(&mut self, id: u64) -> Option<&mut Mend> {
        if !self.mends.iter().any(|mend| mend.id == id) {
            let segment = self.segment(id)?;
            let (head, epoch) = (*segment.store.head()?, segment.store.epoch());
            let base = segment.base?;
            self.mends.push(Mend::of_whole(id, head, base, epoch));
            sort::by_key(&mut self.mends, |mend| mend.id);
        }
        self.mends.iter_mut().find(|mend| mend.id == id)
    }

    /// Whether the log once had more segments after its last known record. Without a MANIFEST, only
    /// two things can reveal a later segment. One is an index whose store is missing. The other is
    /// a segment with unknown offsets. `unplaced` is the id of the last segment with unknown
    /// offsets.
    fn ends_before(&self, unplaced: Option<&u64>) -> bool {
        let Findings { listing, segments, .. } = &self.findings;
        let last = segments.iter().rfind(|segment| segment.base.is_some()).map(|segment| &segment.id);
        let indexed = listing.indexes.keys().rfind(|id| !listing.stores.contains_key(id));
        self.rebuilt.as_ref().is_some_and(|rebuilt| rebuilt.found_in.is_none())
            && unplaced.max(indexed) > last
    }

    /// Warns about every segment that has intact records but no known first offset.
    fn note_unplaced(&mut self, mut files: BTreeMap<u64, FileAt>, arranged: &Arrangement) {
        let has_records = |id: &u64| {
            let scan = self.segment(*id).and_then(|segment| segment.scan.as_ref());
            scan.is_some_and(|scan| scan.runs.iter().any(|run| !run.ordinals.is_empty()))
        };
        // Use `assessment.unplaced` only if the log is damaged. After a power cut, even an
        // undamaged log can have a segment with unknown offsets.
        let damaged = self.findings.assessment.iter().filter(|it| it.verdict == Verdict::Damage);
        let listed = damaged.flat_map(|it| it.unplaced.iter().copied()).filter(has_records);
        for id in listed.chain(self.unplaced.iter().copied()) {
            files
                .entry(id)
                .or_insert_with(|| arranged.misnamed.get(&id).map_or(store_at(id), FileAt::inside));
        }
        self.notes.extend(unused_records::unplaced(&self.findings.directory, files.values()));
        self.unplaced = files.into_keys().collect();
    }

    /// Completes the named values and snapshots of a rebuilt MANIFEST. `own` is the MANIFEST that the log had.
    #[inline(never)] // for the stack
    fn settle_values(&mut self, reach: Reach<'_>, own: &Reading, basis: Basis) -> Result<()> {
        let Findings { manifest: Reading::Whole { state, .. }, segments, assessment, .. } =
            &mut self.findings
        else {
            return Ok(());
        };
        let Some(rebuilt) = &mut self.rebuilt else { return Ok(()) };
        let (before, is_complete) = match own {
            Reading::Whole { state, .. } => (state.meta.clone(), basis == Basis::Manifest),
            Reading::Absent | Reading::Damaged(_) => (state.meta.clone(), false),
        };
        let end = assessment.as_ref().map_or(0, |it| it.proven_end.max(it.valid_end));
        if let Some(saved) = (!is_complete).then(|| values::newest_backup(reach, state, end)).flatten() {
            self.before_start = self.before_start.take().and_then(|offsets| saved.unremoved(state, offsets));
            values::restore(state, segments, saved, &mut rebuilt.unknown);
        }
        rebuilt.unknown.extend(values::consumer_notes(&before, state));
        rebuilt.unknown.extend(snapshots::list_again(reach, &mut self.findings, end)?);
        Ok(())
    }

    /// Returns the state of the log, if it is known.
    pub fn state(&self) -> Option<&State> {
        match &self.findings.manifest {
            Reading::Whole { state, .. } => Some(state),
            Reading::Absent | Reading::Damaged(_) => None,
        }
    }
}

/// The caller's arguments. `seen` has results that need no second scan, and `accepted` the offsets to guess.
#[derive(Clone, Copy)]
pub(super) struct Request<'a> {
    pub(super) basis: Basis,
    pub(super) seen: &'a [SegmentFindings],
    pub(super) accepted: &'a OffsetRanges,
}

pub(super) fn survey_in(reach: Reach<'_>, request: Request<'_>, guessing: &Guessing) -> Result<Box<Survey>> {
    let Request { basis, seen, accepted } = request;
    let Reach { disk, directory, places } = reach;
    let listing = list(disk, directory)?;
    refuse_unfinished_import(&listing, directory)?;
    let mut known = Known::of(reach, &listing)?;
    let regained = guesses::regain(&mut known.reading, accepted);
    let mut arranged = Arrangement { misnamed: known.misnamed.clone(), ..Arrangement::default() };
    let view = View::new(disk, directory, places, &arranged);
    let before = Before { segments: seen, changed: view.moved() };
    let mut survey = survey_as_named(&view, directory, &known, basis, &before)?;
    survey.hit = survey.damaged_segments();
    survey.was_damaged =
        survey.findings.assessment.as_ref().is_some_and(|found| found.verdict == Verdict::Damage);
    let files: BTreeSet<u64> = listing.stores.keys().copied().collect();
    let (findings, stated_start) = (&survey.findings, survey.stated_start);
    let is_rebuilt = survey.rebuilt.is_some();
    let mut restored = survey.state().map_or_else(Restored::default, |state| {
        let (arranged, files) = (&arranged, &files);
        Restorer { reach, findings, state, arranged, files, is_rebuilt, stated_start, guessing }.restore()
    });
    let mut guessed = guesses::guessed_in(&restored.back);
    if matches!(known.reading, Reading::Absent)
        && findings.listing.stores.is_empty()
        && restored.patched.is_empty()
        && survey.state().is_none_or(|state| manifest::snapshots::listed(state).is_empty())
    {
        // No store and no snapshot was found. The repair must not build an empty log from the uuid alone. So repeat
        // the survey with `uuid: None`.
        return survey_as_named(&view, directory, &Known { uuid: None, ..known }, basis, &before);
    }
    (arranged.patched, known.is_outdated) = (restored.patched, restored.is_outdated);
    while !arranged.patched.is_empty() {
        let view = View::new(disk, directory, places, &arranged);
        let changed = arranged.patched.keys().copied().collect();
        let before = Before { segments: &survey.scanned, changed };
        let mut whole = survey_as_named(&view, directory, &known, basis, &before)?;
        let has_lost_records = |id: &u64| whole.has_lost_records(&survey, *id, &restored.foreign);
        if let Some(id) = arranged.patched.keys().copied().find(has_lost_records) {
            arranged.patched.remove(&id);
            restored.back.remove(&id);
            continue;
        }
        let is_from_copy = |id: &u64| survey.needs_copy(*id, restored.back.get(id));
        let may_be_old = |id: &u64| whole.can_have_grown(*id) && is_from_copy(id);
        whole.open_end |= survey.lacks_its_end() && arranged.patched.keys().any(may_be_old);
        whole.hit = whole.confirmed_hits(survey.hit, &arranged);
        whole.scanned = survey.scanned;
        whole.was_damaged = survey.was_damaged;
        survey = whole;
        break;
    }
    survey.notes = restored.notes.into_iter().collect();
    (survey.seen, survey.other_logs) = (restored.seen, restored.other_logs);
    survey.skipped = restored.skipped.into_iter().collect();
    survey.open_end |= known.may_be_old || survey.ends_before(restored.unplaced.keys().next_back());
    survey.note_unplaced(restored.unplaced, &arranged);
    survey.forks = unused_records::forks(directory, &restored.forks);
    let (foreign, back) = (&restored.foreign, &mut restored.back);
    survey.refused = guesses::settle_lone_frames(&survey.scanned, foreign, guessing, back);
    guessed.extend(guesses::guessed_in(back));
    (survey.guessed, survey.regained) = (guessed, regained);
    survey.arrange(arranged, restored.back, files);
    survey.settle_values(reach, &known.reading, basis)?;
    survey.snapshots = survey.state().map(|state| copies::find(reach, state)).unwrap_or_default();
    Ok(survey)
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
    let mut hints = Hints::of(remains.edits);
    hints.uuid = hints.uuid.or(remains.uuid);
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
    let generation = remains.generation.unwrap_or(generation).max(generation);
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
    let reading = Reading::Whole { state, generation, tail: Tail::Clean, length: 0, edits: 0 };
    let findings = inspect_as(disk, &directory, listing, reading, Depth::Everything)?;
    let mut survey = mended(disk, findings, Some(Rebuilt { why, found_in: None, unknown }))?;
    let reach = survey.findings.assessment.as_ref().map_or(0, |found| found.proven_end.max(found.valid_end));
    survey.stated_start = hints.stated_start();
    survey.before_start = before_start;
    survey.unplaced = settled.unplaced.clone();
    // The old MANIFEST may list more records than the stores contain. In that case, the end of the
    // log is unknown.
    survey.open_end |= settled.unplaced_behind() || known_end.is_some_and(|end| end > reach);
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
        open_end: false,
        was_damaged: false,
        lacks_journal: false,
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
    let last_placed = findings.assessment.as_ref().and_then(|it| it.placed.last()).map(|place| place.id);
    // Unreadable bytes at the end of an unsealed store may have contained records. Only a Close
    // edit or a later segment can show how many records were there.
    let bounded = |id: u64| state.closed.is_some() || last_placed > Some(id);
    survey.open_end = survey.mends.iter().any(|mend| {
        let segment = findings.segments.iter().find(|segment| segment.id == mend.id);
        let last = segment.and_then(|s| s.scan.as_ref()).and_then(|scan| scan.runs.last());
        let end = last.map_or(FIRST_FRAME, |run| run.positions.end);
        let unsealed = segment.is_some_and(|segment| segment.state.seal.is_none());
        unsealed && mend.unreadable.iter().any(|range| range.end > end) && !bounded(mend.id)
    });
    let mut assessment = verdict::assess(state, &findings.segments, &findings.unnamed);
    // Records with unknown offsets may be the newest records in the log. So if any record has an
    // unknown offset, the end of the log is unknown too.
    let records = |id: &u64| {
        let segment = findings.segments.iter().find(|segment| segment.id == *id);
        let runs =
            segment.and_then(|segment| segment.scan.as_ref()).map_or(&[][..], |scan| scan.runs.as_slice());
        runs.iter().any(|run| run.whole_ordinal > run.ordinals.start)
    };
    survey.open_end |= state.closed.is_none() && assessment.unplaced.iter().any(records);
    find_positions(disk, &findings.directory, &mut assessment)?;
    findings.assessment = Some(assessment);
    survey.findings = findings;
    Ok(survey)
}
