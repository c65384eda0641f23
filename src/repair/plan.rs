//! Decides the steps of a repair. All functions are pure.
//!
//! If the log was not closed, the repair uses the recovery planner to find the end of the log.
//! Unlike a recovery, a repair also restores damaged stores, and marks missing records as lost. A
//! repaired log is always closed: its MANIFEST has a `Close` edit with the log's end offset.
//!
//! A record is lost if it has no intact frame. The cause of the damage does not matter. The planner
//! checks the frames itself, because the damage report does not always list every lost record.

use std::collections::BTreeSet;
use std::ops::Range;

use super::action::{Action, Loss, LossRefused};
use super::cause::{Cause, Recovered, causes};
use super::files::corrected_view::Arrangement;
use super::files::places::FileAt;
use super::mend::Mend;
use super::rebuild::store::How;
use super::search::snapshots::SnapshotCopy;
use super::search::unused_records::{Fork, substitutes};
use super::stated_end::{check_stated_end, room_for_records, with_end};
use super::survey::Survey;
use crate::error::{Error, Result};
use crate::format::names;
use crate::format::scan::Run;
use crate::manifest::{self, Close, OffsetRanges, Reading, Seal, State, Tail};
use crate::options::DamagePolicy;
use crate::recovery::verdict::{Assessment, Proof, Verdict};
use crate::recovery::{self, Copy, Findings, Listing, Planned, SegmentFindings, StoreFindings, Thrift};
use crate::segment::store::FIRST_FRAME;
use crate::support::mutant::{self, Mutant};
use crate::support::sort;

/// A plan for a repair.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Plan {
    /// The steps, in order. The list is empty if no repair is needed.
    pub actions: Vec<Action>,
    /// The acknowledged records that will be lost.
    pub loss: Loss,
    /// Messages that tell the operator what the repair cannot recover. An example is a named value
    /// that existed only in the old MANIFEST.
    pub unknown: Vec<String>,
    /// The offsets of the repaired log, including lost records.
    pub offsets: Range<u64>,
    /// The damaged or missing records that the repair restores.
    pub recovered: Vec<Recovered>,
    /// The guesses that the caller has not accepted. The repair does not use them.
    pub guesses: Vec<Recovered>,
    /// The plan for a caller who accepts those guesses too. `None` if there are none.
    pub with_guesses: Option<Box<Plan>>,
    /// The known causes of the damage.
    pub causes: Vec<Cause>,
    /// Intact records that follow a gap in the log. Nothing proves that they were acknowledged, so
    /// the repaired log ends before the gap. The repair does not delete the files that contain
    /// these records.
    pub beyond: Vec<Range<u64>>,
    /// The lone frames in the log's stores that the caller has not accepted as guesses, by their offsets.
    pub lone: Vec<u64>,
    /// Whether any intact records have unknown offsets. The repaired log excludes these records.
    pub has_unplaced: bool,
    pub(super) state: State,
    pub(super) generation: u64,
    pub(super) copy: Option<Copy>,
    pub(super) mends: Vec<Mend>,
    pub(super) indexes: Vec<u64>,
    pub(super) take_out: Vec<String>,
    pub(super) arranged: Arrangement,
    pub(super) snapshots: Vec<SnapshotCopy>,
    /// The content of the file `report`, which only an automatic repair has.
    pub(super) report: Option<String>,
    /// The `open_from` of the plan without an end, if the caller has stated one.
    asked_from: Option<u64>,
    has_stated_end: bool,
}

impl Plan {
    /// Plans to move the log's files aside, and to begin the empty log `state`.
    pub(super) fn of_new_log(listing: &Listing, mut state: State) -> Plan {
        let next_offset = state.front;
        state.closed = Some(Close { length: 0, next_offset });
        let stores_and_snapshots = listing.stores.keys().chain(listing.snapshots.keys());
        let mut take_out: Vec<String> = stores_and_snapshots.map(|id| names::file(*id)).collect();
        take_out.extend(listing.indexes.keys().map(|id| names::index(*id)));
        take_out.extend(listing.watermark.then(|| names::WATERMARK.to_string()));
        if listing.manifest {
            take_out.push(manifest::FILE_NAME.to_string());
        }
        Plan {
            actions: vec![Action::WriteManifest { generation: 1, next_offset }],
            loss: Loss::default(),
            unknown: Vec::new(),
            offsets: next_offset..next_offset,
            recovered: Vec::new(),
            guesses: Vec::new(),
            with_guesses: None,
            causes: Vec::new(),
            beyond: Vec::new(),
            lone: Vec::new(),
            has_unplaced: false,
            state,
            generation: 1,
            copy: None,
            mends: Vec::new(),
            indexes: Vec::new(),
            take_out,
            arranged: Arrangement::default(),
            snapshots: Vec::new(),
            report: None,
            asked_from: None,
            has_stated_end: false,
        }
    }

    /// If the log's end is unknown, and the caller has not stated it, returns the first offset that may be
    /// lost. The end of [`Plan::offsets`] is then the lowest possible end.
    pub fn asks_from(&self) -> Option<u64> {
        self.loss.open_from.filter(|_| !self.has_stated_end)
    }

    /// Whether no repair is needed.
    pub fn is_nothing(&self) -> bool {
        self.actions.is_empty()
    }

    /// Returns the total number of lost records, including those from previous repairs.
    pub fn lost_in_all(&self) -> u64 {
        self.state.lost.count()
    }

    /// The offset of each damaged snapshot that the repair replaces, and the file with its copy.
    pub fn recovered_snapshots(&self) -> impl ExactSizeIterator<Item = (u64, &FileAt)> {
        self.snapshots.iter().map(|copy| (copy.entry.offset, &copy.file))
    }

    /// Returns the offset ranges that will be lost. The caller must accept this loss before the
    /// repair.
    pub fn to_accept(&self) -> Vec<Range<u64>> {
        self.loss.ranges(self.offsets.end)
    }

    /// Returns the offsets that this repair marks as lost. Unlike [`Plan::to_accept`], they all lie
    /// within the repaired log.
    pub fn to_mark(&self) -> impl Iterator<Item = Range<u64>> {
        let within = |range: Range<u64>| range.start.max(self.offsets.start)..range.end;
        self.to_accept().into_iter().map(within).filter(|range| !range.is_empty())
    }

    /// Checks that `named` contains exactly the records that will be lost.
    ///
    /// If the log's end was unknown, `named` may also include all offsets from the [`Loss::open_from`]
    /// of the plan without an end. The repair still keeps the intact records among them.
    ///
    /// # Errors
    /// Fails if `named` has missing or extra offsets. The error lists the expected ranges.
    pub fn accepts(&self, named: &[Range<u64>]) -> std::result::Result<(), LossRefused> {
        if mutant::on(Mutant::RepairLossUnnamed) {
            return Ok(());
        }
        let wanted = self.to_accept();
        let union = |ranges: &[Range<u64>]| {
            let mut all = OffsetRanges::default();
            ranges.iter().for_each(|range| all.insert(range.clone()));
            all
        };
        // The caller passes an empty range such as `7..7` to confirm that the log ends at offset 7.
        // `union` ignores empty ranges, so they need a separate check.
        let said = |range: &Range<u64>| !range.is_empty() || named.contains(range);
        if union(&wanted) == union(named) && wanted.iter().all(said) {
            return Ok(());
        }
        // A stated end can save unproven records, which the first plan has asked the caller to give up.
        if let Some(from) = self.asked_from.filter(|from| *from < self.offsets.end) {
            let mut asked = union(&wanted);
            asked.insert(from..self.offsets.end);
            if asked == union(named) {
                return Ok(());
            }
        }
        Err(LossRefused { wanted, named: named.to_vec(), open_from: self.asks_from() })
    }
}

/// Makes a plan.
///
/// If the files do not show where the log ended, you must set `end` to the log's end offset. The
/// plan treats all records below `end` as acknowledged. Without `end`, a record counts as
/// acknowledged only if the files prove that it was durable. You can also use `end` to keep the
/// intact records that follow a gap ([`Plan::beyond`]). For example, if records 5 and 6 are
/// missing, set `end` to 7, the first offset after the gap.
///
/// # Errors
/// Returns [`Error::RepairRefused`] if there is no log, or if `end` is not a possible end offset
/// for this log. [`Error::Damaged`] if the files contradict each other.
pub fn plan(survey: &Survey, end: Option<u64>) -> Result<Plan> {
    let mut plan = plan_to_end(survey, end)?;
    offer_guesses(&mut plan, survey, end);
    Ok(plan)
}

/// Adds the guesses that `survey` has not used to its plan.
#[inline(never)] // for the stack
pub(super) fn offer_guesses(plan: &mut Plan, survey: &Survey, end: Option<u64>) {
    let Some(survey) = &survey.with_guesses else { return };
    // A guess can prove more records, so that `end` is no longer possible.
    let Ok(other) = plan_to_end(survey, end).or_else(|_| plan_to_end(survey, None)) else { return };
    let used =
        sort::into_set(plan.recovered.iter().filter(|it| it.how.is_guess()).map(|it| it.offsets.start));
    let is_unused = |it: &&Recovered| it.how.is_guess() && !used.contains(&it.offsets.start);
    plan.guesses = other.recovered.iter().filter(is_unused).cloned().collect();
    if !plan.guesses.is_empty() {
        plan.causes.clone_from(&other.causes);
        plan.with_guesses = Some(Box::new(other));
    }
}

fn plan_to_end(survey: &Survey, end: Option<u64>) -> Result<Plan> {
    let mut plan = plan_with(survey, end, Thrift::Comfortable)?;
    if end.is_some() {
        let without_end = plan_with(survey, None, Thrift::Comfortable);
        plan.asked_from = without_end.ok().and_then(|it| it.loss.open_from);
        plan.has_stated_end = true;
    }
    Ok(plan)
}

/// Like [`plan`]. A sparing plan copies no record: it seals the records of a crash where they are.
pub(super) fn plan_with(survey: &Survey, end: Option<u64>, thrift: Thrift) -> Result<Plan> {
    let verdict = survey.findings.assessment.as_ref().map(|assessment| assessment.verdict);
    // In a damaged log, do not assume that a gap is only an unfinished write. The intact records after
    // the gap may have been acknowledged. Let the caller decide whether to keep them.
    let ends_at_gap = |plan: &Plan| {
        verdict == Some(Verdict::Damage) && !plan.beyond.is_empty() && plan.loss.open_from.is_none()
    };
    let planned = plan_for(survey, end, survey.lacks_its_end(), thrift);
    let is_open = match &planned {
        Ok(plan) => ends_at_gap(plan),
        // A caller who was asked for the end may choose one for which the files have no room.
        Err(Error::RepairRefused { .. }) if end.is_some() => {
            ends_at_gap(&plan_for(survey, None, survey.lacks_its_end(), thrift)?)
        }
        Err(_) => false,
    };
    if is_open { plan_for(survey, end, true, thrift) } else { planned }
}

fn plan_for(survey: &Survey, end: Option<u64>, open: bool, thrift: Thrift) -> Result<Plan> {
    let (Reading::Whole { state, generation, tail, .. }, Some(assessment)) =
        (&survey.findings.manifest, &survey.findings.assessment)
    else {
        let directory = names::shell(&survey.findings.directory);
        return Err(Error::RepairRefused {
            why: format!(
                "{directory} contains no MANIFEST and no store. Check the path. If the directory contains an \
                 archive or a disk image, run: log-repair salvage {directory} --carve --out DEST"
            ),
        });
    };
    let reach =
        recovery::reach_beyond(assessment, assessment.proven_end).max(assessment.valid_end).max(state.front);
    // If the caller passes `end`, all records below that offset count as acknowledged.
    let stated = end.filter(|end| open || (state.closed.is_none() && *end > reach));
    if let Some(end) = stated {
        let limit = (!open).then(|| reach.saturating_add(room_for_records(survey)));
        check_stated_end(assessment, end, reach, limit)?;
    }
    let open_from = open.then(|| start_of_open_loss(state, assessment, reach, stated));
    let seals_in_place = thrift == Thrift::Sparing && state.closed.is_none();
    let findings = match open || stated.is_some() || seals_in_place {
        true => with_end(&survey.findings, assessment, stated.unwrap_or(reach)),
        false => survey.findings.clone(),
    };
    let planner = Planner {
        survey,
        old: state,
        findings: &findings,
        generation: generation.saturating_add(1),
        open_from,
        torn_manifest: matches!(tail, Tail::Torn(_)),
        thrift,
    };
    planner.plan()
}

/// Returns the offset after the last record of which the repair can say whether it is lost.
fn start_of_open_loss(state: &State, assessment: &Assessment, reach: u64, stated: Option<u64>) -> u64 {
    // That file is only a lower bound. So the records that it alone proves belong to the one range whose end
    // the caller must state, and `reach` is the least that the caller may say.
    let is_lower_bound = assessment.proof == Proof::WatermarkFile;
    let least = if is_lower_bound { state.sealed_end().max(state.front) } else { reach };
    let intact = assessment.placed.iter().flat_map(|place| {
        place.runs.iter().map(|run| place.base.saturating_add(u64::from(run.ordinals.end)))
    });
    intact.max().unwrap_or(least).min(stated.unwrap_or(reach)).max(least)
}

/// Returns the damaged or missing records that the repair restores. `runs(id)` must return the
/// intact frames of segment `id`.
fn recovered<'a>(mends: &[Mend], offsets: &Range<u64>, runs: impl Fn(u64) -> &'a [Run]) -> Vec<Recovered> {
    let mut all: Vec<Recovered> = Vec::new();
    for mend in mends {
        let within = |ordinals: &Range<u32>| {
            mend.base.saturating_add(u64::from(ordinals.start)).max(offsets.start)
                ..mend.base.saturating_add(u64::from(ordinals.end)).min(offsets.end)
        };
        if let Some(path) = &mend.misnamed {
            let mut moved = OffsetRanges::default();
            runs(mend.id).iter().for_each(|run| moved.insert(within(&run.ordinals)));
            mend.back.iter().for_each(|back| moved.remove(within(&back.ordinals)));
            all.extend(moved.iter().map(|offsets| Recovered {
                id: mend.id,
                offsets,
                how: How::Moved(path.clone()),
            }));
        }
        for back in &mend.back {
            let next = Recovered { id: mend.id, offsets: within(&back.ordinals), how: back.how.clone() };
            match all.last_mut() {
                Some(last) if last.continues_in(&next) => last.offsets.end = next.offsets.end,
                _ => all.push(next),
            }
        }
    }
    all.retain(|recovered| !recovered.offsets.is_empty());
    all
}

struct Planner<'a> {
    survey: &'a Survey,
    /// The state of the log before the repair.
    old: &'a State,
    findings: &'a Findings,
    generation: u64,
    open_from: Option<u64>,
    torn_manifest: bool,
    thrift: Thrift,
}

/// The state of the log after the repair, and the records that must be copied.
struct Core {
    state: State,
    copy: Option<Copy>,
    next_offset: u64,
}

impl Planner<'_> {
    fn plan(&self) -> Result<Plan> {
        let mut core = if self.keeps_its_end() { self.keep_the_end() } else { self.recover()? };
        let dropped = self.drop_what_is_gone(&mut core);
        self.seal_short(&mut core);
        let mut mends = self.mends(&core);
        mends.extend(self.unsynced(&core, &mends));
        sort::by_key(&mut mends, |mend| mend.id);
        mends.iter_mut().for_each(|mend| mend.count_on(self.runs(mend.id)));
        let loss = self.settle_losses(&mut core);
        let indexes = self.indexes(&core);
        core.state.damaged = OffsetRanges::default();
        core.state.quarantined.clear();
        let take_out = self.take_out(&core, &mends, &indexes);
        let recovered =
            recovered(&self.survey.mends, &(core.state.front..core.next_offset), |id| self.runs(id));
        let mut plan = Plan {
            actions: Vec::new(),
            loss,
            unknown: self.unknown(),
            offsets: core.state.front..core.next_offset,
            beyond: self.beyond(core.next_offset),
            lone: self.lone(&core),
            has_unplaced: !self.survey.unplaced.is_empty(),
            causes: self.causes(&recovered),
            recovered,
            guesses: Vec::new(),
            with_guesses: None,
            state: core.state,
            generation: self.generation,
            copy: core.copy,
            mends,
            indexes,
            take_out,
            arranged: self.survey.arranged.clone(),
            snapshots: self.survey.snapshots.clone(),
            report: None,
            asked_from: None,
            has_stated_end: false,
        };
        plan.unknown.extend(substitutes(
            &self.findings.directory,
            &self.survey.seen,
            &plan.loss.ranges(u64::MAX),
        ));
        plan.actions = self.actions(&plan, &dropped);
        Ok(plan)
    }

    fn unknown(&self) -> Vec<String> {
        let rebuilt = self.survey.rebuilt.iter().flat_map(|rebuilt| &rebuilt.unknown);
        rebuilt
            .chain(&self.survey.notes)
            .cloned()
            .chain(self.survey.forks.iter().map(Fork::describe))
            .collect()
    }

    fn causes(&self, recovered: &[Recovered]) -> Vec<Cause> {
        let Survey { scanned, hit, arranged, .. } = self.survey;
        causes(self.old, scanned, hit, arranged, recovered, self.survey.rebuilt.is_some())
    }

    fn segment(&self, id: u64) -> Option<&SegmentFindings> {
        self.findings.segment(id)
    }

    fn runs(&self, id: u64) -> &[Run] {
        self.segment(id).and_then(|segment| segment.scan.as_ref()).map_or(&[], |scan| scan.runs.as_slice())
    }

    /// Whether the store's head has the expected log uuid and segment id.
    fn is_own(&self, segment: &SegmentFindings) -> bool {
        let head = segment.store.head();
        let whole = segment.store.length().is_some_and(|length| length >= FIRST_FRAME);
        whole && head.is_some_and(|head| head.uuid == self.old.uuid && head.id == segment.id)
    }

    /// Whether the log was closed, and its active store matches the Close edit.
    fn keeps_its_end(&self) -> bool {
        let Some(close) = self.old.closed.filter(|_| self.open_from.is_none()) else { return false };
        let Some((id, _)) = self.old.unsealed().next().filter(|_| close.length > 0) else {
            // According to the `Close` edit, there is no active segment. Confirm this by checking
            // that all unsealed stores are empty.
            let mut unsealed = self.findings.segments.iter().filter(|s| s.state.seal.is_none());
            let empty = |s: &SegmentFindings| {
                self.is_own(s) && s.scan.as_ref().is_some_and(|scan| scan.runs.is_empty())
            };
            return close.next_offset >= self.old.sealed_end() && unsealed.all(empty);
        };
        let base = self.segment(id).and_then(|segment| segment.base).unwrap_or_else(|| self.old.sealed_end());
        let wanted = close.next_offset.saturating_sub(base);
        let long_enough = self.segment(id).and_then(|s| s.store.length()).is_some_and(|l| l >= close.length);
        let chain = self.segment(id).and_then(|segment| segment.scan.as_ref()).and_then(|scan| scan.chain());
        let held = chain.map_or(0, |run| u64::from(run.ordinals.end));
        let ends = chain.map_or(FIRST_FRAME, Run::records_end);
        let only = self.runs(id).len() <= 1;
        let ours = self.segment(id).is_some_and(|segment| self.is_own(segment));
        // Check that the store's record count matches the `Close` edit exactly. Extra records would
        // mean that the MANIFEST is outdated.
        ours && long_enough && held == wanted && ends == close.length && only
    }

    /// Plans the repair of a closed log whose last records are intact. The next offset stays the
    /// same.
    fn keep_the_end(&self) -> Core {
        let mut state = self.old.clone();
        let close = self.old.closed.unwrap_or(Close { length: 0, next_offset: self.old.sealed_end() });
        let active = self.old.unsealed().next().filter(|_| close.length > 0).map(|(id, _)| id);
        state.segments.retain(|id, segment| {
            let ours = || self.segment(*id).is_some_and(|segment| self.is_own(segment));
            segment.seal.is_some() || active == Some(*id) || ours()
        });
        Core { state, copy: None, next_offset: close.next_offset.max(self.old.front) }
    }

    /// Finds the end of a log that has no usable `Close` edit. Runs the normal recovery planner
    /// with `DamagePolicy::Serve`.
    fn recover(&self) -> Result<Core> {
        let plan = match recovery::plan_with(self.findings, DamagePolicy::Serve, self.thrift)? {
            Planned::Proceed(plan) => *plan,
            Planned::ReadsOnly(damage) => return Err((*damage).into()),
            Planned::Begin => return Err(Error::RepairRefused { why: "there is no log here".to_string() }),
        };
        let next_offset = plan.recovery.next_offset;
        let mut state = plan.state;
        // Mark the log as closed. `length: 0` means that there is no active segment yet. If the
        // plan copies records into a new store, a later step adds that store to the MANIFEST. The
        // new store then becomes the only unsealed segment.
        state.closed = Some(Close { length: 0, next_offset });
        Ok(Core { state, copy: plan.copy, next_offset })
    }

    /// Removes the segments that lost all their records.
    fn drop_what_is_gone(&self, core: &mut Core) -> Vec<(u64, &'static str)> {
        let mut gone = Vec::new();
        for (id, state) in &core.state.segments {
            let Some(segment) = self.segment(*id) else { continue };
            let why = match &segment.store {
                StoreFindings::Missing => Some("its store is missing"),
                StoreFindings::Unreadable { .. } => Some("its store cannot be read"),
                StoreFindings::Present { .. } => {
                    let holds = self.runs(*id).iter().any(|run| !run.ordinals.is_empty());
                    (!self.is_own(segment) && !holds).then_some("its store contains none of its records")
                }
                StoreFindings::Listed { .. } => None,
            };
            let short = segment.store.length().is_some_and(|length| length < FIRST_FRAME);
            let why = why.or(short.then_some("its store is cut off before its first record"));
            // Remove only sealed segments. `keep_the_end` or `recover` has already handled the
            // unsealed ones.
            let why = why.filter(|_| state.seal.is_some());
            // Only a rewrite gives a store its correct name, and a rewrite needs the first offset.
            let stays_misnamed = self.survey.arranged.misnamed.contains_key(id)
                && !self.survey.mends.iter().any(|mend| mend.id == *id);
            let why =
                why.or(stays_misnamed.then_some("its store is misnamed, and its first offset is unknown"));
            // The recovery seals such a store without its records, if a later one has durable records.
            let is_unplaced = self.findings.assessment.iter().any(|found| found.unplaced.contains(id));
            let why = why.or((is_unplaced && state.seal.is_some()).then_some("its first offset is unknown"));
            gone.extend(why.map(|why| (*id, why)));
        }
        for (id, _) in &gone {
            core.state.segments.remove(id);
        }
        // Store each segment's first offset explicitly in the MANIFEST. Normally, the MANIFEST
        // omits that offset, because a segment begins where the previous segment ends. But the loop
        // above may have removed the previous segment.
        for (id, segment) in &mut core.state.segments {
            let known = self.segment(*id).and_then(|segment| segment.base);
            segment.base = segment.base.or(known);
        }
        gone
    }

    /// Finds stores that are shorter than the length in their `Seal` edit. Sets the length in the
    /// `Seal` edit to the end of the last intact frame.
    fn seal_short(&self, core: &mut Core) {
        let ids: Vec<u64> = core.state.segments.keys().copied().collect();
        for id in ids {
            let length = self.segment(id).and_then(|segment| segment.store.length());
            let end = self.runs(id).last().map_or(FIRST_FRAME, |run| run.positions.end);
            if let Some(segment) = core.state.segments.get_mut(&id)
                && let (Some(seal), Some(length)) = (segment.seal, length)
                && length < seal.length
            {
                segment.seal = Some(Seal { length: end.min(length), ..seal });
            }
        }
    }

    /// Returns the stores to rewrite. Skips the stores that the repair removes from the log.
    fn mends(&self, core: &Core) -> Vec<Mend> {
        let kept = |mend: &&Mend| core.state.segments.contains_key(&mend.id);
        self.survey.mends.iter().filter(kept).cloned().collect()
    }

    /// Returns the intact records at or after `next_offset`. The result is empty for a closed log.
    fn beyond(&self, next_offset: u64) -> Vec<Range<u64>> {
        let mut beyond = OffsetRanges::default();
        let unsealed = self.findings.segments.iter().filter(|segment| segment.state.seal.is_none());
        for segment in unsealed.filter(|_| self.old.closed.is_none()) {
            let Some(base) = segment.base else { continue };
            for run in self.runs(segment.id) {
                let offset = |ordinal: u32| base.saturating_add(u64::from(ordinal));
                // Report only records that follow a gap. If `run` starts exactly at `next_offset`,
                // there is no gap. In that case, `run` is just an unfinished batch.
                if offset(run.ordinals.start) > next_offset {
                    beyond.insert(offset(run.ordinals.start)..offset(run.whole_ordinal));
                }
            }
        }
        beyond.iter().collect()
    }

    /// Returns the offsets of the lone frames that nobody has accepted.
    fn lone(&self, core: &Core) -> Vec<u64> {
        let offset = |(id, ordinal): &(u64, u32)| {
            let listed = core.state.segments.get(id);
            let base = listed.and_then(|listed| listed.base).or(self.segment(*id)?.base)?;
            let offset = base.saturating_add((*ordinal).into());
            // An offset after the segment's end may belong to the next segment.
            let end = listed.and_then(|listed| listed.seal).map_or(base, |seal| seal.next_offset);
            (offset < end || offset >= core.next_offset).then_some(offset)
        };
        self.survey.refused.iter().filter_map(offset).collect()
    }

    /// Returns the stores that must be rewritten, because they may contain unsynced records. If the
    /// caller passes an `end` above `proven_end`, the repair keeps records that might never have
    /// been synced. To make these records durable, the repair rewrites their store before it seals
    /// the store.
    fn unsynced(&self, core: &Core, mends: &[Mend]) -> Vec<Mend> {
        let proven = self.survey.findings.assessment.as_ref().map_or(0, |assessment| assessment.proven_end);
        let beyond = core.state.segments.iter().filter_map(|(id, state)| {
            let (seal, segment) = (state.seal?, self.segment(*id)?);
            let fresh = segment.state.seal.is_none() && seal.next_offset > proven.max(state.base?);
            let fresh = fresh && !mutant::on(Mutant::RepairSealUnsynced);
            let unmended = !mends.iter().any(|mend| mend.id == *id);
            let (head, base) = (*segment.store.head()?, state.base?);
            let holds = self.runs(*id).iter().any(|run| !run.ordinals.is_empty());
            let whole = Mend::of_whole(*id, head, base, segment.store.epoch());
            (fresh && unmended && holds).then_some(Mend { unsynced: true, ..whole })
        });
        beyond.collect()
    }

    /// Finds the lost records. A record is lost if it has no intact frame.
    fn settle_losses(&self, core: &mut Core) -> Loss {
        let mut lost = OffsetRanges::default();
        lost.insert(core.state.front..core.next_offset);
        for (id, segment) in &core.state.segments {
            let Some(base) = segment.base.or_else(|| self.segment(*id).and_then(|s| s.base)) else {
                continue;
            };
            let limit = segment.seal.map_or(core.next_offset, |seal| seal.next_offset);
            for run in self.runs(*id) {
                let start = base.saturating_add(u64::from(run.ordinals.start));
                let end = base.saturating_add(u64::from(run.ordinals.end)).min(limit);
                if start < end {
                    lost.remove(start..end);
                }
            }
        }
        let in_log = core.state.front..core.next_offset;
        for offset in self.lone(core).into_iter().filter(|offset| in_log.contains(offset)) {
            lost.insert(offset..offset + 1);
        }
        if let Some(copy) = &core.copy {
            lost.remove(copy.base..copy.end);
        }
        let mut offsets = lost.clone();
        for known in self.old.lost.iter() {
            offsets.remove(known);
        }
        let mut all = self.old.lost.clone();
        lost.iter().for_each(|range| all.insert(range));
        all.remove(0..core.state.front);
        all.remove(core.next_offset..u64::MAX);
        core.state.lost = all;
        // The records that move to the new store do not count as lost.
        let copied = core.copy.as_ref().map_or(0, |copy| copy.end);
        let open_from = self.open_from.map(|from| from.max(copied));
        if let Some(from) = open_from {
            offsets.remove(from..u64::MAX);
        }
        Loss { offsets, open_from, before_start: self.survey.before_start.clone() }
    }

    /// Returns the sealed segments that need a new index.
    fn indexes(&self, core: &Core) -> Vec<u64> {
        let wanted = |id: &u64, seal: Seal| {
            let segment = self.segment(*id);
            let before = segment.and_then(|segment| segment.state.seal);
            let same = before.is_some_and(|b| (b.next_offset, b.length) == (seal.next_offset, seal.length));
            !same || segment.is_some_and(|segment| segment.index_defect.is_some())
        };
        let sealed = core.state.segments.iter().filter_map(|(id, segment)| Some((*id, segment.seal?)));
        sealed.filter(|(id, seal)| wanted(id, *seal)).map(|(id, _)| id).collect()
    }

    /// Returns the replaced and obsolete files. The repair moves them out of the log directory.
    fn take_out(&self, core: &Core, mends: &[Mend], indexes: &[u64]) -> Vec<String> {
        let listing = &self.findings.listing;
        let mut out = BTreeSet::new();
        let keeps = |id: &u64| core.state.segments.contains_key(id);
        // If a misnamed store uses the file name of another segment, move it. Leave all other
        // misnamed stores in place.
        let real = |id: u64| match self.survey.arranged.misnamed.get(&id) {
            Some(path) => Some(path.clone()).filter(|path| names::id_of_store(path).is_some()),
            None => self.survey.files.contains(&id).then_some(names::store(id)),
        };
        out.extend(listing.stores.keys().filter(|id| !keeps(id)).filter_map(|id| real(*id)));
        out.extend(mends.iter().filter_map(|mend| real(mend.id)));
        if !mutant::on(Mutant::RepairMovedOver) {
            out.extend(self.survey.shadowed.iter().map(|id| names::store(*id)));
        }
        let stale = |id: &&u64| !keeps(id) || indexes.contains(id) || self.is_stale_index(core, **id);
        out.extend(listing.indexes.keys().filter(stale).map(|id| names::index(*id)));
        let unfinished = |name: &&String| names::id_of_unfinished_index(name).is_some();
        out.extend(listing.temporary.iter().filter(unfinished).cloned());
        if listing.journal {
            out.insert(names::JOURNAL.to_string());
        }
        let mut out: Vec<String> = out.into_iter().collect();
        out.extend(listing.watermark.then(|| names::WATERMARK.to_string()));
        // Move the old MANIFEST last, so that it stays in the log's directory as long as possible.
        if listing.manifest {
            out.push(manifest::FILE_NAME.to_string());
        }
        out
    }

    /// Whether the index is stale, because the end of its segment has changed.
    fn is_stale_index(&self, core: &Core, id: u64) -> bool {
        let now = core.state.segments.get(&id).and_then(|segment| segment.seal);
        let before = self.segment(id).and_then(|segment| segment.state.seal);
        now.is_some() && now != before
    }

    fn actions(&self, plan: &Plan, dropped: &[(u64, &'static str)]) -> Vec<Action> {
        let mut actions = Vec::new();
        actions.extend(
            self.survey
                .rebuilt
                .iter()
                .map(|r| Action::RebuildManifest { why: r.why.clone(), found_in: r.found_in.clone() }),
        );
        actions.extend(plan.mends.iter().map(|mend| Action::RewriteStore { mend: mend.clone() }));
        actions.extend(plan.copy.iter().map(|copy| Action::Copy {
            id: copy.id,
            offsets: copy.base..copy.end,
            from: copy.pieces.iter().map(|piece| piece.id).collect(),
        }));
        for (id, segment) in &plan.state.segments {
            let before = self.segment(*id).and_then(|found| found.state.seal);
            if let Some(seal) = segment.seal.filter(|seal| before != Some(*seal)) {
                actions.push(Action::Seal { id: *id, next_offset: seal.next_offset, length: seal.length });
            }
        }
        actions.extend(dropped.iter().map(|(id, why)| Action::Drop { id: *id, why }));
        let open = plan.loss.open_from.map(|from| from..plan.offsets.end).filter(|range| !range.is_empty());
        for offsets in plan.loss.offsets.iter().chain(open) {
            let holder = |segment: &&SegmentFindings| segment.base.is_some_and(|base| base <= offsets.start);
            let segment = self.findings.segments.iter().rev().find(holder).map(|segment| segment.id);
            actions.push(Action::DeclareLost { offsets, segment });
        }
        actions.extend(plan.indexes.iter().map(|id| Action::WriteIndex { id: *id }));
        for name in &plan.take_out {
            let replaced = plan.mends.iter().any(|mend| mend.is_in(name))
                || names::id_of_index(name).is_some_and(|id| plan.indexes.contains(&id))
                || [manifest::FILE_NAME, names::WATERMARK].contains(&name.as_str());
            if !replaced {
                actions.push(Action::TakeOut { name: name.clone(), why: self.why_out(plan, name, dropped) });
            }
        }
        let why = "it is damaged or missing";
        actions.extend(
            plan.snapshots.iter().map(|copy| Action::TakeOut { name: names::file(copy.entry.id), why }),
        );
        let changed = plan.state.lost != self.old.lost
            || !self.old.damaged.is_empty()
            || !self.survey.regained.is_empty()
            || self.old.closed.is_none()
            || plan.state.segments.len() != self.old.segments.len()
            || plan.loss.open_from.is_some()
            || self.torn_manifest;
        if !actions.is_empty() || changed {
            actions
                .push(Action::WriteManifest { generation: plan.generation, next_offset: plan.offsets.end });
        }
        actions
    }

    fn why_out(&self, plan: &Plan, name: &str, dropped: &[(u64, &'static str)]) -> &'static str {
        if name == names::JOURNAL {
            return "the repaired log needs no shared journal";
        }
        let Some(id) = names::id_of_store(name) else { return "it belongs to no segment of the log" };
        if self.survey.shadowed.contains(&id) {
            return "another file is the correct store of this segment";
        }
        // For a misnamed store, use its real segment id, not the id in the file name.
        let id = self
            .survey
            .arranged
            .misnamed
            .iter()
            .find(|(_, under)| *under == name)
            .map_or(id, |(own, _)| *own);
        let copied = plan.copy.iter().any(|copy| copy.pieces.iter().any(|piece| piece.id == id));
        if dropped.iter().any(|(gone, _)| *gone == id) && !self.survey.unplaced.contains(&id) {
            "it contains no intact record"
        } else if copied {
            "its records were copied"
        } else if self.runs(id).iter().any(|run| !run.ordinals.is_empty()) {
            match self.segment(id).and_then(|segment| segment.base) {
                Some(_) => "nothing proves that its records were acknowledged",
                None => {
                    "the offsets of its records are unknown, and nothing proves that they were acknowledged"
                }
            }
        } else if self.survey.unplaced.contains(&id) {
            "the offsets of its records are unknown"
        } else if self.segment(id).is_none() {
            "it was already removed from the log"
        } else {
            "it contains no record"
        }
    }
}
