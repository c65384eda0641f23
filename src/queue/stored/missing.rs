//! Finds the jobs whose records cannot be read, and takes them out of the state.
//!
//! No record ends such a job, so a replay after a repair finds it again. Invariant: this reads only the records
//! around a gap, and none if the log has no gap before a job.

use std::collections::BTreeMap;
use std::ops::Range;

use super::read::{self, Scan, Scanned};
use super::record::{Event, Run};
use super::state::State;
use crate::error::Result;
use crate::format::fields::stable_hash;
use crate::log::{Log, Record};
use crate::manifest::OffsetRanges;

/// Why a queue lacks jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gap {
    /// Records are damaged, from this offset on. A repair may bring the jobs back.
    Damaged(u64),
    /// A repair has given up their records.
    GivenUp,
    /// Their records are before the start of the log. A restore to a point could do that up to release 0.1.7.
    BeforeStart,
}

/// Jobs that count as lost, although no record of the queue says so yet.
#[derive(Debug, Clone)]
pub struct MissingJobs {
    /// Their number.
    pub jobs: u64,
    /// Whether the gap can hide more.
    pub may_be_more: bool,
    /// Their ids, as far as the other records show them. Some can belong to jobs that have ended in the gap.
    pub ids: OffsetRanges,
    /// The cause.
    pub gap: Gap,
    /// The damaged records that have them.
    pub(super) offsets: OffsetRanges,
    /// The ids that the queue skips, because its last records are unreadable, and may have been pushes.
    pub(super) skipped_ids: Range<u64>,
    /// The ids of those that hold a key, by its hash.
    ids_of_keys: BTreeMap<u64, u64>,
}

impl MissingJobs {
    pub(crate) fn none(gap: Gap) -> MissingJobs {
        MissingJobs {
            jobs: 0,
            may_be_more: false,
            ids: OffsetRanges::default(),
            gap,
            offsets: OffsetRanges::default(),
            skipped_ids: 0..0,
            ids_of_keys: BTreeMap::new(),
        }
    }

    /// Whether a repair may bring them back.
    pub fn await_repair(&self) -> bool {
        matches!(self.gap, Gap::Damaged(_))
    }

    pub(crate) fn id_of_key(&self, key: &[u8]) -> Option<u64> {
        self.ids_of_keys.get(&stable_hash(key)).copied().filter(|id| self.ids.contains(*id))
    }

    /// Moves these jobs here from `state`. Counting them is up to the caller.
    pub(crate) fn take_from(&mut self, state: &mut State, ids: &OffsetRanges) {
        for ids in ids.iter() {
            self.ids_of_keys.extend(state.key_hashes_of(&ids));
            state.forget(&ids);
            self.ids.insert(ids);
        }
    }

    /// Moves the jobs in the `damaged` records from `state` to `missing`, and counts them as lost. Returns their ids.
    pub(crate) fn add_damaged(
        missing: &mut Option<MissingJobs>,
        log: &Log,
        state: &mut State,
        damaged: &OffsetRanges,
    ) -> Result<OffsetRanges> {
        let ids = ids_within(log, state, damaged)?;
        let Some(first) = damaged.iter().next().filter(|_| !ids.is_empty()) else { return Ok(ids) };
        let missing = missing.get_or_insert_with(|| MissingJobs::none(Gap::Damaged(first.start)));
        missing.gap = match missing.gap {
            Gap::Damaged(earlier) => Gap::Damaged(earlier.min(first.start)),
            Gap::GivenUp | Gap::BeforeStart => Gap::Damaged(first.start),
        };
        damaged.iter().for_each(|offsets| missing.offsets.insert(offsets));
        missing.take_from(state, &ids);
        missing.jobs = missing.jobs.saturating_add(ids.count());
        state.totals.lost = state.totals.lost.saturating_add(ids.count());
        Ok(ids)
    }
}

/// The jobs of `state` whose records are in `gaps`.
pub(super) fn ids_within(log: &Log, state: &State, gaps: &OffsetRanges) -> Result<OffsetRanges> {
    let mut ids = OffsetRanges::default();
    let Some(first_offset) = state.first_needed_offset() else { return Ok(ids) };
    let gaps: Vec<Range<u64>> = gaps.iter().filter(|gap| gap.end > first_offset).collect();
    let Some(last_gap) = gaps.last() else { return Ok(ids) };

    for job in state.tracked_before(last_gap.end) {
        if overlaps(&gaps, job.offset..job.offset.saturating_add(1)).next().is_some() {
            ids.insert(job.id..job.id + 1);
        }
    }
    let runs = || state.backlog.runs_before(last_gap.end);
    for run in runs().filter(|run| run.are_copies) {
        copies_within(run, &gaps).for_each(|copies| ids.insert(copies));
    }
    let Some(first_run) = runs().find(|run| !run.are_copies) else { return Ok(ids) };
    let pushed = ids_pushed_within(log, &gaps, first_run.offset)?;
    for run in runs().filter(|run| !run.are_copies) {
        overlaps(&pushed, run.ids.clone()).for_each(|originals| ids.insert(originals));
    }
    Ok(ids)
}

/// The parts of `range` that are in `sorted`.
fn overlaps(sorted: &[Range<u64>], range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let first = sorted.partition_point(|other| other.end <= range.start);
    let touching = sorted.iter().skip(first).take_while(move |other| other.start < range.end);
    touching.map(move |other| other.start.max(range.start)..other.end.min(range.end))
}

fn copies_within(run: &Run, gaps: &[Range<u64>]) -> impl Iterator<Item = Range<u64>> {
    let offsets = run.offset..run.offset.saturating_add(run.ids.end - run.ids.start);
    let id_at = |offset: u64| run.ids.start + (offset - run.offset);
    overlaps(gaps, offsets).map(move |within| id_at(within.start)..id_at(within.end))
}

/// Pushes are in the order of their ids, so those on both sides of a gap bound the ones in it. No job that
/// matters is before `first_offset`.
fn ids_pushed_within(log: &Log, gaps: &[Range<u64>], first_offset: u64) -> Result<Vec<Range<u64>>> {
    let mut ids = OffsetRanges::default();
    let mut searched_end = first_offset;
    for gap in gaps {
        if gap.end <= searched_end {
            continue;
        }
        let before = last_push(log, searched_end..gap.start)?;
        let after = first_push_from(log, gap.end)?;
        ids.insert(before.map_or(0, |push| push.id + 1)..after.map_or(u64::MAX, |push| push.id));
        searched_end = after.map_or(u64::MAX, |push| push.offset);
    }
    Ok(ids.iter().collect())
}

#[derive(Clone, Copy)]
struct Push {
    id: u64,
    offset: u64,
}

fn push_in(log: &Log, record: &Record) -> Result<Option<Push>> {
    match read::decode(log, record)? {
        Some(Event::Job { header, .. }) if !header.is_copy => {
            Ok(Some(Push { id: header.id, offset: record.offset() }))
        }
        _ => Ok(None),
    }
}

fn first_push_from(log: &Log, offset: u64) -> Result<Option<Push>> {
    let mut scan = Scan::new(log, offset..u64::MAX);
    while let Some(scanned) = scan.next()? {
        if let Scanned::Record(record) = scanned
            && let Some(push) = push_in(log, &record)?
        {
            return Ok(Some(push));
        }
    }
    Ok(None)
}

fn last_push(log: &Log, offsets: Range<u64>) -> Result<Option<Push>> {
    let first = offsets.start.max(log.offsets().start);
    let mut end = log.readable_before(offsets.end);
    while end > first {
        if let Some(record) = read::record_at(log, end - 1)?
            && let Some(push) = push_in(log, &record)?
        {
            return Ok(Some(push));
        }
        end = log.readable_before(end - 1);
    }
    Ok(None)
}
