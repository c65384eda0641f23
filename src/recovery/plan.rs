//! Decides how to open a log. The input is the `Findings` from `inspect`. All functions are pure.
//!
//! The plan says which segments to seal, copy, drop, or move to `quarantine/`. Records below
//! `proven_end` are known to be durable, and are never removed. Intact records from `proven_end`
//! onwards might not be durable, so recovery copies them to a new store. Any bytes after those
//! records stay in the old file, and recovery may move that file to `quarantine/`. After a crash,
//! Stonelog never appends to an old store.

use std::ops::Range;

use super::damage::end_of_batches;
use super::findings::{Findings, SegmentFindings, StoreFindings, UnnamedStore};
use super::report::{CutTail, Recovery};
use super::reserved::{self, Shortened};
use super::verdict::{Assessment, DamageFound, DamageKind, Placed, Verdict};
use crate::error::{Damage, Error, Result};
use crate::format::names::{self, LARGEST_END};
use crate::manifest::{self, Born, Close, Reading, Seal, SegmentState, State};
use crate::options::DamagePolicy;
use crate::segment::store::{FIRST_FRAME, Origin};
use crate::support::mutant::{self, Mutant};
use crate::support::sort;

/// If the last segment has at most this many bytes, recovery copies the segment instead of sealing
/// it. Without this rule, repeated power cuts could leave many tiny sealed segments. The rule
/// applies only to an intact segment.
pub(crate) const COPY_WHOLE_BYTES: u64 = 1 << 20;

/// What recovery must do with a log directory.
#[derive(Debug, Clone)]
pub enum Planned {
    /// The recovery must create a new log.
    Begin,
    /// Recover the log, and then open it.
    Proceed(Box<Plan>),
    /// Open the log read-only, and change nothing. The number of lost records is unknown, so the
    /// next offset is unknown too.
    ReadsOnly(Box<Damage>),
}

/// A store that must be moved to `quarantine/`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Moved {
    /// The segment id of the store.
    pub id: u64,
    /// The reason for the move. Recovery writes the reason into a JSON file next to the store.
    pub why: String,
}

/// A range of frames to copy from a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyPiece {
    /// The segment from which the records are copied.
    pub id: u64,
    /// The byte range of the frames in the old store.
    pub positions: Range<u64>,
    /// The ordinals of the records in the old segment.
    pub ordinals: Range<u32>,
    /// The offset after the last record.
    pub end: u64,
}

/// Records that must be copied into a new store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Copy {
    /// The id of the new segment.
    pub id: u64,
    /// The offset of the first record.
    pub base: u64,
    /// The offset after the last record.
    pub end: u64,
    /// The parts to copy, in order.
    pub pieces: Vec<CopyPiece>,
}

impl Copy {
    /// Returns the number of bytes that must be copied.
    pub fn bytes(&self) -> u64 {
        self.pieces.iter().map(|piece| piece.positions.end - piece.positions.start).sum()
    }
}

/// The steps of a recovery, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The records to copy before the new manifest is written.
    pub copy: Option<Copy>,
    /// The contents of the new manifest. The store for the copied records is added later, when its
    /// length is known.
    pub state: State,
    /// The generation of the new manifest.
    pub generation: u64,
    /// Empty segments. If the disk is full, recovery removes them in its first step.
    pub unused: Vec<u64>,
    /// The ids of unfinished stores, left by an interrupted recovery. If the disk is full, the
    /// recovery shortens these files to free space.
    pub leftover_copies: Vec<u64>,
    /// The stores to shorten after the new manifest is durable. Shortening removes only unused
    /// space.
    pub shorten: Vec<Shortened>,
    /// The stores to move to `quarantine/` after the new manifest is durable.
    pub quarantine: Vec<Moved>,
    /// The files that are removed after the new manifest is durable.
    pub remove: Vec<String>,
    /// The active segment's id, and the length of its store. `None` if there is no active segment.
    pub active: Option<(u64, u64)>,
    /// The report about the recovery.
    pub recovery: Recovery,
}

/// Makes a plan.
///
/// # Errors
/// Returns [`Error::Damaged`](crate::Error::Damaged) if the manifest is damaged. For other damage,
/// `policy` decides whether to return this error.
pub fn plan(findings: &Findings, policy: DamagePolicy) -> Result<Planned> {
    plan_with(findings, policy, Thrift::Comfortable)
}

/// How much disk space a plan may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Thrift {
    /// The usual amount of space.
    Comfortable,
    /// Use as little space as possible, because the disk is full.
    Sparing,
}

/// Makes a plan. `thrift` decides how much disk space the plan may use.
pub(crate) fn plan_with(findings: &Findings, policy: DamagePolicy, thrift: Thrift) -> Result<Planned> {
    let (state, generation) = match &findings.manifest {
        Reading::Absent => return begin(findings),
        Reading::Damaged(damage) => return Err(damage.clone().into()),
        Reading::Whole { state, generation, .. } => (state, *generation),
    };
    let Some(assessment) = &findings.assessment else { return begin(findings) };
    if let Some(damage) = lost_edit(findings, state) {
        return Err(damage.into());
    }
    if let Some(damage) = standing_damage(findings, state, assessment) {
        if policy == DamagePolicy::Refuse {
            return Err(damage.into());
        }
        if !assessment.loss_is_bounded {
            return Ok(Planned::ReadsOnly(Box::new(damage)));
        }
    }
    let planner = Planner { findings, old: state, assessment, generation, thrift };
    let plan = planner.plan();
    check_end(findings, plan.recovery.next_offset)?;
    Ok(Planned::Proceed(Box::new(plan)))
}

/// Returns an error if `end` exceeds `LARGEST_END`.
pub(crate) fn check_end(findings: &Findings, end: u64) -> Result<()> {
    if end <= LARGEST_END {
        return Ok(());
    }
    Err(Damage::of(
        &findings.directory,
        &findings.directory,
        format!("the next offset would be {end}, which is too high for any log"),
    )
    .into())
}

fn begin(findings: &Findings) -> Result<Planned> {
    if findings.listing.is_unfinished_backup() {
        return Err(Error::BackupUnfinished { directory: findings.directory.clone() });
    }
    let Some(file) = findings.listing.proof_of_a_log() else { return Ok(Planned::Begin) };
    Err(Damage {
        directory: findings.directory.clone(),
        file: findings.directory.join(manifest::FILE_NAME),
        position: None,
        offsets: None,
        what: match findings.listing.is_unfinished_import() {
            true => "the MANIFEST is missing, because an import or a salvage has not finished".to_string(),
            false => "the MANIFEST is missing, but other Stonelog files exist".to_string(),
        },
        proof: (!findings.listing.is_unfinished_import())
            .then(|| format!("the file {file} proves that the log had a MANIFEST")),
        has_advice: false,
    }
    .into())
}

/// Whether the manifest has lost the edit that added `store`. Two conditions must be true. First,
/// the store's id is above `state.last_id`, so the manifest does not know the store. Second, the
/// store's frames prove that the manifest listed it in the past.
///
/// Stonelog normally adds a store to the manifest before writing frames to the store. So if a
/// normal store contains a frame, the manifest must have listed the store. But when Stonelog copies
/// a store, it writes the frames first and updates the manifest afterwards. So in a copied store, a
/// frame counts as proof only if it marks one of the store's records as durable.
fn proves_a_lost_edit(store: &UnnamedStore, state: &State) -> bool {
    let may_be_copy = store.head.is_none_or(|head| head.origin == Origin::Copy && head.uuid == state.uuid);
    let was_named = store.in_service || (store.has_frames && !may_be_copy);
    store.id > state.last_id && was_named && !mutant::on(Mutant::UnnamedStoreRemoved)
}

/// Reports damage if the manifest has lost an edit. In that case, opening the log fails regardless
/// of the `DamagePolicy`.
pub(crate) fn lost_edit(findings: &Findings, state: &State) -> Option<Damage> {
    let unlisted = findings.unnamed.iter().find(|store| proves_a_lost_edit(store, state)).map(|store| {
        format!("{} contains records, but the MANIFEST does not list this store", names::store(store.id))
    });
    let moved = moved_by_lost_truncation(findings, state).map(|id| {
        format!("{} was begun after a truncation, but the MANIFEST lacks that truncation", names::store(id))
    });
    let proof = unlisted.or(moved)?;
    Some(Damage {
        proof: Some(proof),
        ..Damage::of(
            &findings.directory,
            &findings.directory.join(manifest::FILE_NAME),
            "the MANIFEST is outdated: its latest entries are missing",
        )
    })
}

/// Finds a store that contradicts the manifest about its first offset, and whose epoch shows that the
/// manifest is the one that is wrong.
fn moved_by_lost_truncation(findings: &Findings, state: &State) -> Option<u64> {
    let moved = findings.segments.iter().find(|segment| segment.follows_lost_truncation(state))?;
    // Beside a writer, the assessment keeps only the damage that the writer's work does not explain.
    let mut damage = findings.assessment.iter().flat_map(|assessment| &assessment.damage);
    damage.any(|found| found.id == moved.id && found.kind == DamageKind::Base).then_some(moved.id)
}

/// When Stonelog refuses to open a damaged log, the error reports one problem. This function
/// chooses that problem.
pub(crate) fn standing_damage(findings: &Findings, state: &State, assessment: &Assessment) -> Option<Damage> {
    if assessment.verdict == Verdict::Damage {
        // A lost journal explains the gaps in the stores, and the user may be able to put it back.
        let of_journal = assessment.damage.iter().find(|found| found.kind == DamageKind::Journal);
        let with_offsets = assessment.damage.iter().find(|found| found.offsets.is_some());
        let first = of_journal.or(with_offsets).or(assessment.damage.first());
        let proof = Some(assessment.proof.describe(assessment.proven_end));
        let file_of = |found: &DamageFound| match found.kind {
            DamageKind::Journal => findings.directory.clone(),
            _ => findings.store_path(found.id),
        };
        return Some(Damage {
            directory: findings.directory.clone(),
            file: first.map_or_else(|| findings.directory.clone(), file_of),
            position: first.and_then(|found| found.position),
            offsets: first.and_then(|found| found.offsets.clone()),
            what: first
                .map_or_else(|| "acknowledged records are missing".to_string(), |found| found.what.clone()),
            proof,
            has_advice: of_journal.is_some(),
        });
    }
    let range = state.damaged.iter().next()?;
    let holder =
        findings.segments.iter().rev().find(|segment| segment.base.is_some_and(|base| base <= range.start));
    Some(Damage {
        offsets: Some(range),
        proof: Some("the MANIFEST lists these records as damaged".to_string()),
        ..Damage::of(
            &findings.directory,
            &holder.map_or_else(|| findings.directory.clone(), |segment| findings.store_path(segment.id)),
            "these records were found damaged earlier, and have not been repaired",
        )
    })
}

/// Finds the intact batches between offset `proven` and the next gap. Returns the offset after the
/// last of these batches.
pub(crate) fn reach_beyond(assessment: &Assessment, proven: u64) -> u64 {
    if assessment.verdict != Verdict::Damage {
        return assessment.valid_end.max(proven);
    }
    end_of_batches(&assessment.placed, proven)
}

struct Planner<'a> {
    findings: &'a Findings,
    old: &'a State,
    assessment: &'a Assessment,
    generation: u64,
    thrift: Thrift,
}

impl Planner<'_> {
    fn plan(&self) -> Plan {
        let clean = self.assessment.close_holds;
        let mut state = State { closed: None, ..self.old.clone() };
        let recovery = Recovery {
            begun: false,
            clean,
            verdict: self.assessment.verdict,
            proven_end: self.assessment.proven_end,
            proof: self.assessment.proof.describe(self.assessment.proven_end),
            valid_end: self.assessment.valid_end,
            next_offset: self.assessment.valid_end.max(self.old.front),
            scanned_bytes: self.findings.scanned_bytes(),
            copied: 0..0,
            cut: Vec::new(),
            removed: Vec::new(),
            quarantined: Vec::new(),
            damaged: Vec::new(),
        };
        let unused = self.unused();
        state.quarantined.retain(|id| self.findings.listing.stores.contains_key(id));
        let mut plan = Plan {
            copy: None,
            state,
            generation: self.generation.saturating_add(1),
            unused,
            leftover_copies: self.leftover_copies(),
            shorten: Vec::new(),
            quarantine: Vec::new(),
            remove: Vec::new(),
            active: None,
            recovery,
        };
        if let Some(close) = self.old.closed.filter(|_| clean) {
            self.reopen(&mut plan, close);
        } else {
            self.recover(&mut plan);
        }
        // New records will use the offsets `next_offset..`. So remove that range from `damaged` and
        // `lost`.
        let next_offset = plan.recovery.next_offset;
        plan.state.damaged.remove(next_offset..u64::MAX);
        plan.state.lost.remove(next_offset..u64::MAX);
        if self.assessment.verdict == Verdict::Damage {
            plan.recovery.damaged = plan.state.damaged.iter().collect();
        }
        self.tidy(&mut plan);
        plan
    }

    /// Plans how to reopen a cleanly closed log. New records go into the existing active segment.
    fn reopen(&self, plan: &mut Plan, close: Close) {
        let mut unsealed = self.old.unsealed().map(|(id, _)| id);
        if let Some(active) = unsealed.next().filter(|_| close.length > 0) {
            plan.active = Some((active, close.length));
            // If the manifest lacks the segment's first offset, use the value from the store's base
            // sector.
            let base = self.findings.segments.iter().find(|s| s.id == active).and_then(|s| s.base);
            if let Some(segment) = plan.state.segments.get_mut(&active) {
                segment.base = segment.base.or(base);
                // The `Close` edit may be the only proof that the newest records are durable. The
                // new manifest will not contain that edit. So copy the offset and length from
                // `Close` into the segment's `born` field.
                let proven = segment.base.is_some_and(|base| base <= close.next_offset);
                segment.born = segment
                    .born
                    .filter(|_| !proven)
                    .or(proven.then_some(Born { durable_end: close.next_offset, length: close.length }));
            }
        }
        let active = plan.active.map(|(id, _)| id);
        plan.state.segments.retain(|id, segment| segment.seal.is_some() || Some(*id) == active);
        plan.recovery.next_offset = close.next_offset.max(self.old.front);
        self.declare_damage(plan);
    }

    /// Plans the recovery after a crash. The records below `proven_end` stay in their segments, and
    /// recovery seals these segments. The intact records after them are copied to a new store. All
    /// other bytes are excluded from the log.
    fn recover(&self, plan: &mut Plan) {
        let proven = self.assessment.proven_end;
        let end = reach_beyond(self.assessment, proven);
        let last = self.assessment.placed.iter().rposition(|place| place.base < proven);
        let whole =
            last.and_then(|index| self.assessment.placed.get(index)).filter(|place| self.copied_whole(place));
        self.declare_damage(plan);
        self.seal_proven(plan, last, whole.map(|place| place.id));

        let from = whole.map_or(proven, |place| place.base);
        // The copy stops at `end`, where the first gap begins. Even a gap below the log's first
        // offset stops the copy.
        let pieces = if end > self.old.front { self.pieces(from, end) } else { Vec::new() };
        let covered = pieces.last().map_or(from, |piece| piece.end);
        // Skip the copy if `truncate_front` has already removed all records in `from..covered`.
        let served = if covered > from.max(self.old.front) {
            plan.copy = Some(Copy { id: self.fresh_id(), base: from, end: covered, pieces });
            plan.recovery.copied = from..covered;
            covered
        } else {
            proven
        };
        self.let_go(plan, served);
        // Do not change a damaged store, because a repair may need it.
        if self.assessment.verdict != Verdict::Damage {
            let pieces = plan.copy.iter().flat_map(|copy| &copy.pieces);
            let copied = sort::into_map(pieces.map(|piece| (piece.id, piece.positions.clone())));
            plan.shorten = reserved::unused(self.unsealed(), &plan.state, &copied);
        }
        plan.recovery.next_offset = served.max(self.old.front);
    }

    /// Whether to replace the whole segment with a copy. Recovery does this only for a small,
    /// intact segment.
    fn copied_whole(&self, place: &Placed) -> bool {
        let intact =
            self.assessment.verdict != Verdict::Damage && place.tail.is_none() && place.runs.len() == 1;
        let Some(run) = place.runs.first() else { return false };
        // Truncated records may be missing. The copy would stop at that gap, and leave out later records.
        let end = place.base.saturating_add(run.whole_ordinal.into());
        let has_all = run.ordinals.start == 0 && end >= self.assessment.proven_end;
        let bytes = run.whole_position - FIRST_FRAME;
        intact && has_all && bytes <= COPY_WHOLE_BYTES && self.thrift == Thrift::Comfortable
    }

    fn declare_damage(&self, plan: &mut Plan) {
        if self.assessment.verdict != Verdict::Damage {
            return;
        }
        let missing = |id: u64| {
            let segments = &self.findings.segments;
            let found = segments.binary_search_by_key(&id, |segment| segment.id);
            found
                .ok()
                .and_then(|place| segments.get(place))
                .is_some_and(|s| s.state.seal.is_some() && s.store.length().is_none())
        };
        let sealed_end = self.old.sealed_end();
        for found in &self.assessment.damage {
            let Some(offsets) = &found.offsets else { continue };
            if offsets.start >= sealed_end || missing(found.id) {
                plan.state.damaged.insert(offsets.start.max(self.old.front)..offsets.end);
            }
        }
    }

    /// Seals every segment that has records below `proven_end`. If `whole` is `Some(id)`, a copy
    /// will replace segment `id`, so this function skips it.
    fn seal_proven(&self, plan: &mut Plan, last: Option<usize>, whole: Option<u64>) {
        let proven = self.assessment.proven_end;
        let last_id = last.and_then(|index| self.assessment.placed.get(index)).map(|place| place.id);
        let mut cursor = self.old.sealed_end();
        for segment in self.unsealed() {
            if last_id.is_none_or(|last| segment.id > last) || whole == Some(segment.id) {
                continue;
            }
            let place = self.assessment.placed.iter().find(|place| place.id == segment.id);
            let next =
                self.assessment.placed.iter().find(|place| place.id > segment.id).map(|place| place.base);
            let base = place.map_or(cursor, |place| place.base);
            let next_offset = next.unwrap_or(proven).min(proven).max(base);
            let millis = segment.store.head().map_or(0, |head| head.created_millis);
            let seal = Seal {
                next_offset,
                length: self.sealed_length(segment, place, next_offset),
                first_millis: millis,
                // 0 means that the time is unknown. The frames still have their own timestamps.
                last_millis: 0,
            };
            let entry = SegmentState { base: Some(base), born: segment.state.born, seal: Some(seal) };
            plan.state.segments.insert(segment.id, entry);
            if let Some(tail) = place.and_then(|place| place.tail.clone()) {
                let start = tail.start.max(seal.length);
                plan.recovery.cut.extend(self.cut(segment.id, start..tail.end, false));
            }
            cursor = next_offset;
        }
    }

    /// Returns the store length to save in the `Seal` edit. `end` is the segment's end offset.
    fn sealed_length(&self, segment: &SegmentFindings, place: Option<&Placed>, end: u64) -> u64 {
        let file = segment.store.length().unwrap_or(0);
        let Some(place) = place else { return FIRST_FRAME.min(file) };
        if let Some((id, position)) = self.assessment.proven_position
            && id == segment.id
            && end == self.assessment.proven_end
        {
            return position;
        }
        if let Some(position) = place.limit_position.filter(|_| place.limit == Some(end)) {
            return position;
        }
        // If the last complete batch ends at offset `end`, seal the segment after this batch. Any
        // later frames belong to an incomplete batch.
        let whole = place.runs.iter().rfind(|run| {
            place.base.saturating_add(u64::from(run.whole_ordinal)) == end
                && run.whole_ordinal > run.ordinals.start
        });
        if let Some(run) = whole {
            return run.whole_position;
        }
        let before = place.runs.iter().rfind(|run| {
            place.base.saturating_add(u64::from(run.ordinals.end)) <= end && !run.ordinals.is_empty()
        });
        before.map_or(FIRST_FRAME.min(file), |run| run.records_end())
    }

    /// Finds the frames of the records in `from..end`.
    fn pieces(&self, from: u64, end: u64) -> Vec<CopyPiece> {
        let mut pieces = Vec::new();
        let mut next = from;
        for place in &self.assessment.placed {
            for run in &place.runs {
                let start = place.base.saturating_add(u64::from(run.ordinals.start));
                let whole = place.base.saturating_add(u64::from(run.whole_ordinal));
                if next >= end || !(start <= next && next < whole) {
                    continue;
                }
                let position = match self.assessment.proven_position {
                    // If a gap follows the last proven record, the next run begins behind that gap.
                    Some((id, position)) if id == place.id && next == self.assessment.proven_end => {
                        position.max(run.positions.start)
                    }
                    _ => run.positions.start,
                };
                let Ok(first) = u32::try_from(next - place.base) else { continue };
                pieces.push(CopyPiece {
                    id: place.id,
                    positions: position..run.whole_position,
                    ordinals: first..run.whole_ordinal,
                    end: whole,
                });
                next = whole;
            }
        }
        pieces
    }

    /// Removes the remaining unsealed segments from the log. A store goes to `quarantine/` if it
    /// contains data that recovery will not copy.
    fn let_go(&self, plan: &mut Plan, end: u64) {
        for segment in self.unsealed() {
            let sealed = plan.state.segments.get(&segment.id).is_some_and(|s| s.seal.is_some());
            if sealed {
                continue;
            }
            plan.state.segments.remove(&segment.id);
            let place = self.assessment.placed.iter().find(|place| place.id == segment.id);
            let tail = segment.scan.as_ref().and_then(|scan| scan.tail.clone());
            let uncopied = place.is_some_and(|place| place.base >= end && !place.runs.is_empty())
                || self.assessment.unplaced.contains(&segment.id)
                // If the store was not scanned, assume that it contains records.
                || segment.scan.is_none();
            if segment.store.length().is_none() {
                continue;
            }
            if (tail.is_some() || uncopied) && !mutant::on(Mutant::CutDiscarded) {
                let length = segment.store.length().unwrap_or(FIRST_FRAME);
                let cut = tail.unwrap_or(FIRST_FRAME..length.max(FIRST_FRAME));
                plan.recovery.cut.extend(self.cut(segment.id, cut, true));
                plan.state.quarantined.insert(segment.id);
            }
        }
    }

    fn cut(&self, id: u64, positions: Range<u64>, quarantined: bool) -> Option<CutTail> {
        (!positions.is_empty()).then(|| CutTail { file: names::store(id), positions, quarantined })
    }

    /// Finds the files that are not in the new manifest.
    fn tidy(&self, plan: &mut Plan) {
        let keep = |id: &u64| plan.state.segments.contains_key(id);
        let mut remove = Vec::new();
        for id in self.findings.listing.stores.keys().filter(|id| !keep(id)) {
            if plan.state.quarantined.contains(id) {
                plan.quarantine.push(Moved {
                    id: *id,
                    why: "nothing proves that its records were acknowledged, and there is no copy of them"
                        .to_string(),
                });
                plan.recovery.quarantined.push(names::store(*id));
            } else if self.has_frames_without_head(*id) {
                plan.quarantine.push(Moved {
                    id: *id,
                    why: "its file header is damaged, so its records cannot be identified".to_string(),
                });
                plan.recovery.quarantined.push(names::store(*id));
            } else if self.is_anothers(*id) {
                // Do not delete this store, because its records may exist nowhere else.
                plan.quarantine
                    .push(Moved { id: *id, why: "it belongs to another segment or another log".to_string() });
                plan.recovery.quarantined.push(names::store(*id));
            } else {
                remove.push(names::store(*id));
            }
        }
        remove
            .extend(self.findings.listing.indexes.keys().filter(|id| !keep(id)).map(|id| names::index(*id)));
        let temporary = self.findings.listing.temporary.iter().filter(|name| *name != manifest::NEXT_NAME);
        remove.extend(temporary.cloned());
        if self.findings.listing.journal {
            remove.push(names::JOURNAL.to_string());
        }
        plan.recovery.removed = remove.clone();
        plan.remove = remove;
    }

    /// Whether the head of store `id` belongs to another segment or another log. Always returns
    /// `false` for a store that is listed in the manifest.
    fn is_anothers(&self, id: u64) -> bool {
        let head = self.findings.unnamed.iter().find(|store| store.id == id).and_then(|store| store.head);
        head.is_some_and(|head| head.id != id || head.uuid != self.old.uuid)
    }

    /// Whether a store has frames but no intact head. The most likely cause is a crash while
    /// `truncate_back` was copying records into the store.
    fn has_frames_without_head(&self, id: u64) -> bool {
        let mut unnamed = self.findings.unnamed.iter();
        unnamed.any(|store| store.id == id && store.head.is_none() && store.has_frames)
    }

    fn unsealed(&self) -> impl Iterator<Item = &SegmentFindings> {
        self.findings.segments.iter().filter(|segment| segment.state.seal.is_none())
    }

    fn leftover_copies(&self) -> Vec<u64> {
        let is_copy = |store: &&UnnamedStore| {
            store.id > self.old.last_id && store.head.is_some_and(|head| head.origin == Origin::Copy)
        };
        self.findings.unnamed.iter().filter(is_copy).map(|store| store.id).collect()
    }

    /// Returns the spare segments that contain no records.
    fn unused(&self) -> Vec<u64> {
        let empty = |segment: &&SegmentFindings| {
            matches!(segment.store, StoreFindings::Present { head: Some(_), base: None, .. })
                && segment.scan.as_ref().is_some_and(|scan| scan.runs.is_empty() && scan.tail.is_none())
        };
        let last_used = self.unsealed().filter(|segment| !empty(segment)).map(|segment| segment.id).max();
        self.unsealed()
            .filter(empty)
            .map(|s| s.id)
            .filter(|id| last_used.is_none_or(|last| *id > last))
            .collect()
    }

    /// Returns an id that was never used.
    fn fresh_id(&self) -> u64 {
        let listed = self.findings.listing.stores.keys().next_back().copied().unwrap_or(0);
        listed.max(self.old.last_id).saturating_add(1)
    }
}

impl Plan {
    /// Adds the copied store to `self.state`, so that the new manifest lists the store.
    pub(crate) fn name_copy(&mut self, copy: &Copy, length: u64) {
        copy_is_named(&mut self.state, copy, length);
        self.active = Some((copy.id, length));
    }
}

/// Adds a finished copy to `state` as a new segment. `length` is the size of the new store in
/// bytes.
pub(crate) fn copy_is_named(state: &mut State, copy: &Copy, length: u64) {
    let born = Born { durable_end: copy.end, length };
    state.segments.insert(copy.id, SegmentState { base: Some(copy.base), born: Some(born), seal: None });
    state.last_id = state.last_id.max(copy.id);
}
