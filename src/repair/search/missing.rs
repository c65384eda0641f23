//! Lists the records that are missing from the stores of a log. All functions are pure.
//!
//! A record counts as missing only if there is proof that it existed. The proof can be a MANIFEST
//! edit, or a record with a higher offset. It can also be a frame that marks the record as durable.
//! But damage at the end of the log can destroy both the records and the proof. So if the log's end
//! is unknown, the repair also searches beyond the last known record.
//!
//! [`is_open`] says whether a store's end is unknown, [`Store::missing`] says which records the store
//! lacks, and [`is_needed`] says which of them are worth a search.

use std::ops::Range;

use super::carve::Wanted;
use crate::format::frame::Seed;
use crate::format::scan::Run;
use crate::manifest::{OffsetRanges, State};
use crate::recovery::verdict::Assessment;
use crate::recovery::{Findings, SegmentFindings, StoreFindings};
use crate::support::sort;

/// A store in which records are missing.
#[derive(Debug, Clone)]
pub(crate) struct Lacking {
    pub(crate) id: u64,
    pub(crate) seed: Seed,
    /// The offset of the first record, if it is known.
    pub(crate) base: Option<u64>,
    /// The epoch in the store's base sector, if this sector is intact.
    pub(crate) epoch: Option<u64>,
    /// The intact frames in the store's file.
    pub(crate) runs: Vec<Run>,
    /// The ordinals of the lone frames among them: see [`Outcome::lone`](crate::format::scan::Outcome::lone).
    pub(crate) lone: Vec<u32>,
    /// Frames that are valid for this store, but belong to another one. The repair must erase them.
    pub(crate) foreign: Vec<Run>,
    /// The expected number of records in the store, if known.
    pub(crate) count: Option<u32>,
    /// The position after the last record, if it is known.
    pub(crate) length: Option<u64>,
    /// The ordinals of the missing records.
    pub(crate) missing: Vec<Range<u32>>,
    /// Whether the head sector and the base sector are intact.
    pub(crate) has_head: bool,
    pub(crate) has_base: bool,
    /// Whether the store may have grown beyond `count` records. If so, a copy found elsewhere may
    /// contain the extra records.
    pub(crate) is_open: bool,
}

/// Returns the stores that have missing records. Set `may_be_outdated` if the MANIFEST may be an
/// old copy. In that case, the log may be longer than the MANIFEST's `Close` edit says.
pub(crate) fn lacking(findings: &Findings, state: &State, may_be_outdated: bool) -> Vec<Lacking> {
    let Some(assessment) = &findings.assessment else { return Vec::new() };
    let mut all = Vec::new();
    for (number, segment) in findings.segments.iter().enumerate() {
        let next = findings.segments.get(number + 1).and_then(|next| next.base);
        all.extend(look(segment, state, assessment, next, may_be_outdated));
    }
    all
}

impl Lacking {
    /// A rebuilt MANIFEST ends a store after its last intact record. If later records are missing, that is not
    /// the store's length, and the repair would shift all other records to fit a restored one into it.
    pub(crate) fn forget_guessed_length(&mut self) {
        let Some(last) = self.runs.last() else { return };
        let lacks_its_end = self.count.is_some_and(|count| last.ordinals.end < count);
        if lacks_its_end && self.length == Some(last.positions.end) {
            self.length = None;
        }
    }

    /// Moves lone frames from `runs` to `foreign`, and counts their records as missing.
    pub(crate) fn reject_lone_frames(&mut self, is_foreign: impl Fn(&Run) -> bool) {
        self.foreign.extend(self.runs.extract_if(.., |run| run.ordinals.len() == 1 && is_foreign(run)));
        self.missing.extend(self.foreign.iter().map(|run| run.ordinals.clone()));
        sort::by_key(&mut self.missing, |ordinals| ordinals.start);
    }

    /// Creates the description of a missing store. Only the store's id is known.
    pub(crate) fn unknown(id: u64, seed: Seed) -> Lacking {
        Lacking {
            id,
            seed,
            base: None,
            epoch: None,
            runs: Vec::new(),
            lone: Vec::new(),
            foreign: Vec::new(),
            count: None,
            length: None,
            missing: missing_of(&[], u32::MAX),
            has_head: false,
            has_base: false,
            is_open: true,
        }
    }
}

/// Lists the missing records that the repair needs to find.
pub(crate) fn wanted(lacking: &[Lacking]) -> Wanted {
    let mut wanted = Wanted::default();
    for store in lacking {
        store.missing.iter().for_each(|ordinals| wanted.add(store.seed, ordinals.clone()));
    }
    wanted
}

/// Collects the facts about one store, and lets the functions below decide. `next_base` is the start of the
/// next segment.
fn look(
    segment: &SegmentFindings,
    state: &State,
    assessment: &Assessment,
    next_base: Option<u64>,
    may_be_outdated: bool,
) -> Option<Lacking> {
    let head = segment.store.head().filter(|head| head.uuid == state.uuid && head.id == segment.id);
    let (end, length) = stated_end(segment, state).unzip();
    let store = Store {
        base: segment.base,
        end,
        next_base,
        runs: segment.scan.as_ref().map_or(&[], |scan| &scan.runs),
        is_gone: match segment.store {
            StoreFindings::Missing | StoreFindings::Unreadable { .. } => true,
            StoreFindings::Present { .. } => head.is_none() && !segment.has_frames(),
            StoreFindings::Listed { .. } => false,
        },
        is_open: is_open(Sealing::of(segment, state), Manifest::of(state, may_be_outdated)),
    };
    let mut missing = store.missing(assessment.proven_end);
    missing.retain(|ordinals| is_needed(store.base, ordinals, state.front, &state.lost));
    (!missing.is_empty()).then(|| Lacking {
        id: segment.id,
        seed: Seed::of_segment(&state.uuid, segment.id),
        base: store.base,
        epoch: segment.store.epoch(),
        runs: store.runs.to_vec(),
        lone: segment.scan.as_ref().map_or_else(Vec::new, |scan| scan.lone.clone()),
        foreign: Vec::new(),
        count: end.and_then(|end| store.ordinal(end)),
        length,
        missing,
        has_head: head.is_some(),
        has_base: segment.store.base().is_some(),
        is_open: store.is_open,
    })
}

/// Returns the offset and the position after the store's last record, if the MANIFEST states them.
fn stated_end(segment: &SegmentFindings, state: &State) -> Option<(u64, u64)> {
    let is_active = state.unsealed().next().is_some_and(|(id, _)| id == segment.id);
    match (segment.state.seal, state.closed) {
        (Some(seal), _) => Some((seal.next_offset, seal.length)),
        (None, Some(close)) if is_active && close.length > 0 => Some((close.next_offset, close.length)),
        (None, _) => None,
    }
}

#[derive(Debug, Clone, Copy)]
enum Sealing {
    Unsealed,
    Sealed,
    /// The last segment of a backup. In the original log, it may have received more records.
    SealedByBackup,
}

impl Sealing {
    fn of(segment: &SegmentFindings, state: &State) -> Sealing {
        let is_of_last_epoch = segment.store.epoch() == Some(state.history.current().id);
        match segment.state.seal {
            None => Sealing::Unsealed,
            Some(seal) if state.copied == Some(seal.next_offset) && is_of_last_epoch => {
                Sealing::SealedByBackup
            }
            Some(_) => Sealing::Sealed,
        }
    }
}

/// What the MANIFEST knows about the end of the log.
#[derive(Debug, Clone, Copy)]
enum Manifest {
    /// It ends with a `Close` edit, so nothing was appended afterwards.
    Closed,
    /// The writer did not close the log.
    Unclosed,
    /// It may be an old copy, so even a `Close` edit proves no end.
    MaybeOutdated,
}

impl Manifest {
    fn of(state: &State, may_be_outdated: bool) -> Manifest {
        match (may_be_outdated, state.closed) {
            (true, _) => Manifest::MaybeOutdated,
            (false, Some(_)) => Manifest::Closed,
            (false, None) => Manifest::Unclosed,
        }
    }
}

/// Whether the store may have received records that the MANIFEST does not know of.
fn is_open(sealing: Sealing, manifest: Manifest) -> bool {
    match (sealing, manifest) {
        (Sealing::Sealed, _) | (_, Manifest::Closed) => false,
        (Sealing::SealedByBackup, Manifest::Unclosed) => false,
        (Sealing::SealedByBackup, Manifest::MaybeOutdated) => true,
        (Sealing::Unsealed, Manifest::Unclosed | Manifest::MaybeOutdated) => true,
    }
}

/// The facts that decide which records a store lacks.
#[derive(Debug, Clone, Copy)]
struct Store<'a> {
    /// The offset of the first record.
    base: Option<u64>,
    /// The offset after the last record, if the MANIFEST states it.
    end: Option<u64>,
    /// The offset of the next store's first record.
    next_base: Option<u64>,
    runs: &'a [Run],
    /// Whether the file is missing or unreadable, or has neither this store's head nor one of its frames.
    is_gone: bool,
    /// See [`is_open`].
    is_open: bool,
}

/// What is left of the records that a store certainly had.
#[derive(Debug, Clone, Copy)]
enum Remains {
    All,
    Part,
    Nothing,
}

impl Store<'_> {
    /// Returns the ordinals to search for. The log is known to have reached the offset `proven_end`.
    fn missing(&self, proven_end: u64) -> Vec<Range<u32>> {
        let count = self.proven_count(proven_end);
        let mut missing = missing_of(self.runs, count);
        let remains = match (self.is_gone, missing.is_empty()) {
            (true, _) => Remains::Nothing,
            (false, false) => Remains::Part,
            (false, true) => Remains::All,
        };
        if self.may_have_had_more(remains) {
            missing.push(count.max(self.intact_end())..u32::MAX);
        }
        missing
    }

    /// Returns the number of records that the store certainly had.
    fn proven_count(&self, proven_end: u64) -> u32 {
        let count_below = |offset| self.ordinal(offset).unwrap_or(0);
        match (self.end, self.next_base) {
            (Some(end), _) => count_below(end),
            (None, Some(next_base)) => count_below(proven_end.min(next_base)).max(self.intact_end()),
            (None, None) => count_below(proven_end).max(self.intact_end()),
        }
    }

    /// Whether to search beyond the last record that is proven or intact.
    fn may_have_had_more(&self, remains: Remains) -> bool {
        match (self.is_open, remains) {
            // Without a first offset, even a stated end gives no number of records.
            (false, Remains::Nothing) => self.base.is_none(),
            (false, Remains::Part | Remains::All) => false,
            // The damage may also have destroyed the proof of later records.
            (true, Remains::Nothing | Remains::Part) => true,
            (true, Remains::All) => !self.reaches_next_store(),
        }
    }

    /// Whether no offset lies between the last intact record and the next store.
    fn reaches_next_store(&self) -> bool {
        let room = self.next_base.and_then(|next_base| self.ordinal(next_base));
        room.is_some_and(|room| room <= self.intact_end())
    }

    /// The ordinal after the last intact record.
    fn intact_end(&self) -> u32 {
        self.runs.last().map_or(0, |run| run.ordinals.end)
    }

    /// `None` if the first offset is unknown, or if no store can hold that many records.
    fn ordinal(&self, offset: u64) -> Option<u32> {
        u32::try_from(offset.saturating_sub(self.base?)).ok()
    }
}

/// Whether the log still needs one of these records. It needs none below `front`, which
/// `truncate_front` has removed, and none that a previous repair has marked as `lost`.
fn is_needed(base: Option<u64>, ordinals: &Range<u32>, front: u64, lost: &OffsetRanges) -> bool {
    let Some(base) = base else { return true };
    let offset = |ordinal: u32| base.saturating_add(ordinal.into());
    let offsets = offset(ordinals.start).max(front)..offset(ordinals.end);
    !offsets.is_empty() && !lost.covers(&offsets)
}

/// Returns the ordinals below `end` whose records have no intact frame.
fn missing_of(runs: &[Run], end: u32) -> Vec<Range<u32>> {
    let mut missing = Vec::new();
    let mut next = 0;
    for run in runs {
        if run.ordinals.start > next && next < end {
            missing.push(next..run.ordinals.start.min(end));
        }
        next = next.max(run.ordinals.end);
    }
    missing.extend((next < end).then_some(next..end));
    missing
}

#[cfg(test)]
mod tests;
