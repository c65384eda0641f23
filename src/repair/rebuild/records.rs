//! Restores missing records. A record counts as lost only after all attempts have failed.
//!
//! The search of all files comes first, so that an intact copy always beats a guess. If records are still
//! missing after the stores were assembled, the last attempt reassembles frames from fragments.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::guessing::{Effort, Guessing, RecordIds};
use super::join_fragments::Reassembler;
use super::store::{Assembled, Back, assemble};
use crate::format::frame::Seed;
use crate::format::names;
use crate::manifest::{OffsetRanges, State};
use crate::recovery::Findings;
use crate::repair::files::corrected_view::{Arrangement, Patched};
use crate::repair::files::places::{FileAt, Reach, store_at};
use crate::repair::search::block::Block;
use crate::repair::search::carve::FoundBase;
use crate::repair::search::forks;
use crate::repair::search::fragments::Fragments;
use crate::repair::search::frames::{Found, Intact, Pieces, Scanned, search};
use crate::repair::search::missing::{Lacking, lacking};
use crate::repair::search::skipped::Skipped;
use crate::repair::search::unlisted;
use crate::support::sort;

/// The stores that can be restored.
#[derive(Debug, Default)]
pub(crate) struct Restored {
    pub(crate) patched: BTreeMap<u64, Patched>,
    pub(crate) back: BTreeMap<u64, Vec<Back>>,
    /// The frames that only seemed to be intact records, each with its segment's id and its ordinal.
    pub(crate) foreign: RecordIds,
    /// Messages for the operator about records that the search found but could not use.
    pub(crate) notes: BTreeSet<String>,
    /// Segments whose records were found, but whose first offset is unknown.
    pub(crate) unplaced: BTreeMap<u64, FileAt>,
    /// The copies of stores that conflict with the log or with each other.
    pub(crate) forks: BTreeSet<FileAt>,
    pub(crate) skipped: BTreeSet<Skipped>,
    /// The offsets of all found records, including records of removed segments.
    pub(crate) seen: Vec<(Range<u64>, FileAt)>,
    /// Whether a sealed store has more records than the MANIFEST says.
    pub(crate) is_outdated: bool,
    pub(crate) other_logs: BTreeMap<[u8; 16], FileAt>,
}

impl Restored {
    fn add(&mut self, id: u64, store: Assembled) {
        self.patched.insert(id, store.patched);
        self.back.insert(id, store.back);
    }
}

/// Restores the missing records of one log.
pub(crate) struct Restorer<'a> {
    pub(crate) reach: Reach<'a>,
    pub(crate) findings: &'a Findings,
    pub(crate) state: &'a State,
    pub(crate) arranged: &'a Arrangement,
    /// The segment ids in the names of the store files.
    pub(crate) files: &'a BTreeSet<u64>,
    /// Whether `state` may lack some segments and epochs.
    pub(crate) is_rebuilt: bool,
    /// The log's first offset, if a MANIFEST contains it. A rebuilt `state` can begin later.
    pub(crate) stated_start: Option<u64>,
    pub(crate) guessing: &'a Guessing,
    pub(crate) effort: Effort,
}

impl Restorer<'_> {
    /// Searches once, and then narrows the finds down before it uses any of them.
    #[inline(never)] // for the stack
    pub(crate) fn restore(&self) -> Restored {
        let mut restored = Restored::default();
        let Some(mut wanted) = self.wanted() else { return restored };
        let scanned = self.scanned();
        let mut found = search(self.reach, &wanted, &scanned, self.state);

        // A foreign frame would make the true copies of its record look like forks, so it goes first.
        for store in &mut wanted {
            self.reject_foreign_frames(store, &found, &scanned, &mut restored);
            self.remove_forks_and_rivals(store, &mut found, &mut restored);
        }
        // Any fork also discredits the later segments in its directory, so those need all forks.
        self.find_forks_of_intact_stores(&wanted, &mut found);
        self.remove_later_forks(&mut found);
        // What is left of the segments that the MANIFEST lacks is now this log's.
        wanted.extend(self.adopt_unlisted(&mut found, &mut restored));

        // Only the stores that intact copies cannot complete get guesses.
        wanted.retain_mut(|store| !self.restore_from_copies(store, &mut found, &mut restored));
        if !wanted.is_empty() && !self.guessing.allows_nothing() {
            self.reassemble(&wanted, &mut found, &mut restored);
        }
        restored.notes.extend(self.notes(&found));
        restored.seen = self.seen(&found);
        Restored { skipped: found.skipped, forks: found.forks, other_logs: found.other_logs, ..restored }
    }

    /// Returns the stores that lack records. `None` if no search can find anything.
    fn wanted(&self) -> Option<Vec<Lacking>> {
        let Findings { listing, unnamed, .. } = self.findings;
        let has_other_files = !listing.strange.is_empty() || !self.reach.places.is_empty();
        let has_other_stores = !unnamed.is_empty() || !listing.quarantined.is_empty();
        let mut wanted = lacking(self.findings, self.state, has_other_files);
        if self.is_rebuilt {
            wanted.iter_mut().for_each(Lacking::forget_guessed_length);
        }
        (!wanted.is_empty() || self.is_rebuilt || has_other_files || has_other_stores).then_some(wanted)
    }

    fn remove_forks_and_rivals(&self, store: &mut Lacking, found: &mut Found, restored: &mut Restored) {
        let pieces = found.pieces.entry(store.id).or_default();
        found.forks.extend(self.remove_forks(store, pieces, restored));
        found.forks.extend(forks::remove_rivals(self.reach, pieces));
    }

    /// Returns the found segments that belong to the log, although its state does not list them.
    fn adopt_unlisted(&self, found: &mut Found, restored: &mut Restored) -> Vec<Lacking> {
        let unlisted = unlisted::choose(self.findings, self.state, self.is_rebuilt, self.stated_start, found);
        for store in &unlisted.accepted {
            found.forks.extend(forks::remove_rivals(self.reach, found.pieces.entry(store.id).or_default()));
        }
        restored.unplaced = unlisted.unplaced;
        unlisted.accepted
    }

    /// Returns whether the store is complete.
    fn restore_from_copies(&self, store: &mut Lacking, found: &mut Found, restored: &mut Restored) -> bool {
        let pieces = found.pieces.entry(store.id).or_default();
        let has_grown = pieces.blocks.iter().any(|block| Some(block.ordinals.end) > store.count);
        if store.is_open && has_grown {
            (store.count, store.length) = (None, None);
            restored.is_outdated |= self.state.segments.get(&store.id).is_some_and(|it| it.seal.is_some());
        }
        self.assemble(store, pieces, restored)
    }

    fn scanned(&self) -> Scanned<'_> {
        sort::into_map(self.findings.segments.iter().filter_map(|segment| {
            let seed = Seed::of_segment(&self.state.uuid, segment.id);
            Some((self.own(segment.id)?, Intact { seed, runs: &segment.scan.as_ref()?.runs }))
        }))
    }

    /// A misplaced frame with a damaged ordinal can be valid for the store in which it lies: see
    /// `search::neighbours`. The frames beside it reveal that, and so does the real record.
    fn reject_foreign_frames(
        &self,
        store: &mut Lacking,
        found: &Found,
        scanned: &Scanned<'_>,
        restored: &mut Restored,
    ) {
        let Some(own) = self.own(store.id) else { return };
        // Other files can be forks, and a lone frame can itself be the foreign one.
        let is_trusted = |block: &&Block| block.ordinals.len() > 1 && scanned.contains_key(&block.file);
        let blocks = found.pieces.get(&store.id).into_iter().flat_map(|pieces| &pieces.blocks);
        let elsewhere = ordinals_of(blocks.clone().filter(is_trusted));
        // A frame that no neighbour confirms gives way to any copy that has such a neighbour.
        let confirmed = ordinals_of(blocks.filter(|block| !block.is_lone));
        let lone = store.lone.clone();
        store.reject_lone_frames(|run| {
            let ordinal = run.ordinals.start.into();
            let is_beaten = lone.binary_search(&run.ordinals.start).is_ok() && confirmed.contains(ordinal);
            is_beaten
                || elsewhere.contains(ordinal)
                || found.foreign.contains(&(own.clone(), run.positions.start))
        });
        restored.foreign.extend(store.foreign.iter().map(|run| (store.id, run.ordinals.start)));
    }

    /// Computes the offsets of the records in `found`. Omits records that `truncate_back` removed.
    fn seen(&self, found: &Found) -> Vec<(Range<u64>, FileAt)> {
        let mut seen = Vec::new();
        for pieces in found.pieces.values() {
            let Some((_, base)) = pieces.bases.first() else { continue };
            let Some(end) = self.state.history.holds_to(base.epoch) else { continue };
            let offset = |ordinal: u32| base.base.saturating_add(ordinal.into()).min(end);
            seen.extend(
                pieces
                    .blocks
                    .iter()
                    .map(|it| (offset(it.ordinals.start)..offset(it.ordinals.end), it.file.clone())),
            );
        }
        seen
    }

    /// Finds the *forks* (diverged copies) of intact stores. The repair does not use forks. But a
    /// fork contains records that are not in the log. So warn the operator before somebody deletes
    /// the fork.
    fn find_forks_of_intact_stores(&self, lacking: &[Lacking], found: &mut Found) {
        for segment in &self.findings.segments {
            if lacking.binary_search_by_key(&segment.id, |store| store.id).is_err()
                && let (Some(own), Some(scan), Some(pieces)) =
                    (self.own(segment.id), &segment.scan, found.pieces.get(&segment.id))
                && pieces.blocks.iter().any(|block| block.file.within().is_some())
            {
                found.forks.extend(forks::find(self.reach, &own, &scan.runs, pieces));
            }
        }
    }

    fn own(&self, id: u64) -> Option<FileAt> {
        own_file(id, self.arranged, self.files)
    }

    /// Restores as much of `store` as possible. Returns whether the store is complete.
    fn assemble(&self, store: &Lacking, pieces: &Pieces, restored: &mut Restored) -> bool {
        let own = self.own(store.id);
        let Some(assembled) =
            assemble(self.reach, own.as_ref(), store, pieces, &BTreeMap::new(), self.guessing)
        else {
            return false;
        };
        let is_whole = assembled.is_whole;
        restored.add(store.id, assembled);
        is_whole
    }

    /// Removes from `pieces` all records that come from a fork. A fork is a copy of the log that
    /// later received different records. Returns the fork's files.
    fn remove_forks(&self, store: &mut Lacking, pieces: &mut Pieces, restored: &mut Restored) -> Vec<FileAt> {
        let is_known = |epoch| self.is_rebuilt || self.state.history.holds_to(epoch).is_some();
        let mut files = pieces.keep_epochs(|epoch| store.epoch.map_or(is_known(epoch), |own| own == epoch));
        // A backup's history keeps stores whose records a truncation or a restore has removed.
        let is_removed = |(file, base): &&(FileAt, FoundBase)| {
            file.is_retired() && self.state.history.holds_to(base.epoch).is_some_and(|end| end <= base.base)
        };
        let removed: Vec<FileAt> =
            pieces.bases.iter().filter(is_removed).map(|(file, _)| file.clone()).collect();
        files.extend(pieces.remove_files(|file| !self.is_rebuilt && removed.contains(file)));
        let Some(own) = self.own(store.id) else { return files };
        let others = forks::find(self.reach, &own, &store.runs, pieces);
        match forks::original(self.reach, store, pieces, &others).filter(|_| !self.is_rebuilt) {
            Some(original) => {
                pieces.remove_files(|file| *file != original);
                store.runs.clear();
                let [own, original] = [&own, &original].map(|file| names::shell(file.path()));
                restored.notes.insert(format!(
                    "{own} and {original} contain different records. Only {original} matches the MANIFEST, so \
                     the repair uses that file"
                ));
            }
            None => {
                files.extend(pieces.remove_files(|file| others.contains(file)));
            }
        }
        files
    }

    /// A fork (a diverged copy of the log) may have extra segments after this log's last record.
    /// This function removes the extra segments from `found`. After finding a fork's file, it also
    /// rejects all later segments in that file's directory.
    fn remove_later_forks(&self, found: &mut Found) {
        let last = self.findings.segments.iter().rev().find_map(|segment| {
            let run =
                segment.scan.as_ref()?.runs.iter().rfind(|run| run.whole_ordinal > run.ordinals.start)?;
            let mut block = Block::of(&self.own(segment.id)?, run, None);
            block.ordinals.end = run.whole_ordinal;
            Some((segment.id, (segment.base?, block)))
        });
        let Some((id, last)) = last else { return };
        // The log's own stores can still contain records that `truncate_back` removed. Do not treat
        // these stores as forks.
        let is_own =
            |file: &FileAt| file.within().and_then(|path| names::id_of_store(path.to_str()?)).is_some();
        let suspects =
            found.pieces.values().flat_map(|it| forks::with_other_last_record(self.reach, &last, it));
        let suspects: Vec<FileAt> = suspects.filter(|file| !is_own(file)).collect();
        // Skip sealed segments and removed segments, because the MANIFEST is authoritative for
        // them.
        let is_new = |id: &u64| {
            self.state
                .segments
                .get(id)
                .map_or(self.is_rebuilt || *id > self.state.last_id, |it| it.seal.is_none())
        };
        for (_, pieces) in found.pieces.range_mut(id + 1..).filter(|(id, _)| is_new(id)) {
            let folders =
                sort::into_set(found.forks.iter().chain(&suspects).map(|file| file.path().parent()));
            let mut files = pieces.remove_files(|file| folders.contains(&file.path().parent()));
            files.extend(forks::remove_rivals(self.reach, pieces));
            if forks::replaces(self.reach, &last, pieces) {
                files.extend(pieces.remove_files(|_| true));
            }
            found.forks.extend(files);
        }
    }

    /// Uses fragments to reassemble the records that are still missing in `stores`.
    fn reassemble(&self, stores: &[Lacking], found: &mut Found, restored: &mut Restored) {
        found.gaps.retain(|gap| !found.forks.contains(&gap.file));
        let fragments = Fragments::read(self.reach, std::mem::take(&mut found.gaps));
        let mut reassembler = Reassembler::new(&fragments, self.effort);
        for store in stores {
            let pieces = found.pieces.entry(store.id).or_default();
            if store.base.is_none() && pieces.bases.is_empty() && pieces.blocks.is_empty() {
                continue;
            }
            let mut present = OffsetRanges::default();
            for Back { ordinals, .. } in restored.back.get(&store.id).into_iter().flatten() {
                present.insert(ordinals.start.into()..ordinals.end.into());
            }
            let last = pieces.blocks.iter().map(|block| block.ordinals.end);
            let last = last.chain(store.runs.last().map(|run| run.ordinals.end)).max().unwrap_or(0);
            let missing = store.missing.iter().filter(|range| !range.is_empty());
            let missing = missing.flat_map(|range| fragments.starts.range(range.clone()));
            let near = self.own(store.id).or_else(|| pieces.bases.first().map(|(file, _)| file.clone()));
            let mut frames = BTreeMap::new();
            for (&ordinal, _) in missing {
                // If the record count is unknown, try at most three ordinals beyond `last`.
                let last = frames.last_key_value().map_or(last, |(ordinal, _)| last.max(*ordinal));
                if ordinal >= store.count.unwrap_or(last.saturating_add(4)) {
                    break;
                }
                if !present.contains(ordinal.into()) && self.guessing.allows(store.id, ordinal) {
                    frames.extend(
                        reassembler.frame(store.seed, ordinal, near.as_ref()).map(|frame| (ordinal, frame)),
                    );
                }
            }
            if !frames.is_empty()
                && let Some(assembled) =
                    assemble(self.reach, self.own(store.id).as_ref(), store, pieces, &frames, self.guessing)
            {
                restored.add(store.id, assembled);
            }
        }
        if reassembler.is_limited() {
            let note = "parts of the lost records may still exist. The search stopped combining parts, because a \
                        wrong combination could match a checksum by chance";
            restored.notes.insert(note.to_string());
        }
    }

    /// Describes the search results that need a decision by the operator.
    fn notes(&self, found: &Found) -> Vec<String> {
        let directory = self.reach.directory;
        let shown = |file: &FileAt| names::shell(file.path());
        let full =
            |file: &FileAt| file.within().map_or(shown(file), |path| names::shell(&directory.join(path)));
        let mut notes = Vec::new();
        if let Some((file, position)) = found.manifest.as_ref().filter(|_| self.stated_start.is_none()) {
            notes.push(format!(
                "{} contains a MANIFEST of this log, which may help to recover more data. Extract it, and then \
                 make a new plan. To extract it, run: tail -c +{} {} | head -c 16M > {}",
                shown(file),
                position + 1,
                full(file),
                names::shell(&directory.join("extracted-manifest"))
            ));
        }
        if found.is_cut {
            notes.push("the search found too many pieces, and ignored some. Search fewer files".to_string());
        }
        notes
    }
}

fn ordinals_of<'a>(blocks: impl Iterator<Item = &'a Block>) -> OffsetRanges {
    let mut ordinals = OffsetRanges::default();
    for block in blocks {
        ordinals.insert(block.ordinals.start.into()..block.ordinals.end.into());
    }
    ordinals
}

/// Returns the file that contains the store of segment `id`.
fn own_file(id: u64, arranged: &Arrangement, files: &BTreeSet<u64>) -> Option<FileAt> {
    match arranged.misnamed.get(&id) {
        Some(path) => Some(FileAt::inside(path)),
        // Another segment's store uses this file name.
        None if arranged.misnamed.values().any(|path| *path == names::store(id)) => None,
        None => files.contains(&id).then_some(store_at(id)),
    }
}
