//! A survey reads every byte of a log, and finds out what a repair must do. If the MANIFEST is
//! damaged, the survey rebuilds the list of segments from the stores.
//!
//! The survey lists the stores that must be rewritten ([`Mend`]). A rewrite can fix a damaged head.
//! So a store with no other damage counts as intact. The survey changes no files.
//! [`plan`](super::plan()) turns the survey's results into repair steps.

pub(super) mod stages;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::action::Unusable;
use super::end::{self, Doubt};
use super::files::corrected_view::Arrangement;
use super::files::places::{FileAt, Reach, store_at};
use super::mend::Mend;
use super::rebuild::guessing::RecordIds;
use super::rebuild::records::Restored;
use super::rebuild::store::Back;
use super::rebuild::{snapshots, values};
use super::search::skipped::Skipped;
use super::search::snapshots::SnapshotCopy;
use super::search::unused_records::{self, Fork};
use crate::error::Result;
use crate::format::names;
use crate::format::scan::Run;
use crate::manifest::{OffsetRanges, Reading, State};
use crate::recovery::verdict::Verdict;
use crate::recovery::{Findings, SegmentFindings};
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
    /// Whether the survey found any damage, even damage that the repair can fix without loss. By
    /// default, a damaged log cannot be opened.
    pub was_damaged: bool,
    /// The files that could not be searched for missing records.
    pub skipped: Vec<Skipped>,
    /// Copies that have diverged from this log.
    pub forks: Vec<Fork>,
    /// The other logs in the directory. Maps each log's uuid to one of its files.
    pub other_logs: BTreeMap<[u8; 16], FileAt>,
    pub(super) end: end::Evidence,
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

    /// Whether any number of acknowledged records may have followed the known ones.
    pub fn lacks_its_end(&self) -> bool {
        !self.doubts().is_empty()
    }

    /// Whether the log was not closed, and its shared [`Journal`](crate::Journal) is missing, or so damaged
    /// that nothing proves the log's end.
    pub fn lacks_journal(&self) -> bool {
        self.end.lacks_journal
    }

    /// Like [`Survey::lacks_its_end`], but a missing store alone is no reason. It may have been a spare one.
    pub fn may_lack_records_at_its_end(&self) -> bool {
        self.doubts().iter().any(|doubt| *doubt != Doubt::LostStore)
    }

    fn doubts(&self) -> Vec<Doubt> {
        let Survey { findings, scanned, mends, end: evidence, .. } = self;
        end::doubts(&end::Seen { findings, scanned, mends, evidence })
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

    /// Takes over what only the `first` look has seen. `self` is the survey of the restored stores.
    fn inherit(&mut self, first: Survey, arranged: &Arrangement, restored: &Restored) {
        if first.lacks_its_end() {
            let is_from_copy = |id: &u64| first.needs_copy(*id, restored.back.get(id));
            self.end.from_copies = arranged.patched.keys().copied().filter(is_from_copy).collect();
        }
        self.hit = self.confirmed_hits(first.hit, arranged);
        self.scanned = first.scanned;
        self.was_damaged = first.was_damaged;
    }

    /// Corrects the `hit` of the first scan.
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
        self.findings.segment(id)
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
        if !is_complete {
            values::restore_mark_of_streams(reach, state);
        }
        rebuilt.unknown.extend(values::consumer_notes(&before, state));
        rebuilt.unknown.extend(snapshots::list_again(reach, &mut self.findings, end)?);
        Ok(())
    }

    /// Returns the state of the log, if it is known.
    pub fn state(&self) -> Option<&State> {
        self.findings.manifest.state()
    }
}
