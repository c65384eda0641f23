//! Frees space. The log can delete only its first segment, so the jobs there must end, move, or be dropped.
//!
//! A job moves by a copy at the end of the log, which replaces it in one record. Invariant: before a segment
//! is deleted, the records that end or replace its jobs are durable, and so is a later checkpoint.

use super::checkpoints::Checkpoints;
use super::copies::{self, Budget, Copied};
use super::holds::{self, Holds};
use super::ledger::Ledger;
use super::losses;
use super::plan::{self, Load};
use crate::error::Result;
use crate::log::SegmentInfo;
use crate::log::internals::LogInternals;
use crate::queue::stored::read::{RunReader, TrackedReader};
use crate::support::mutant::{self, Mutant};

/// A queue that nobody repairs keeps at most this much that it could have freed.
const MOST_WASTE_BYTES: u64 = 256 << 20;
/// While a hold keeps segments, a call looks this often whether a backup has released them.
const HOLD_CHECK_MILLIS: u64 = 1000;

/// What a deletion does if a backup holds all finished segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IfHeld {
    Keep,
    Delete,
}

/// The work on the log's front that later calls go on with.
#[derive(Default)]
pub(super) struct Moves {
    /// The end of the first segment, while its jobs move in steps.
    moving_before: Option<u64>,
    /// When the queue last looked for space, if a hold has left work for later.
    postponed_millis: Option<u64>,
}

impl Moves {
    /// Makes a later call look for space again, even if no call appends anything.
    pub(super) fn postpone_for_hold(&mut self, ledger: &Ledger) {
        self.postponed_millis = Some(ledger.steady_millis());
    }

    /// Begins a look for space. Returns whether a hold has postponed work until now.
    pub(super) fn take_postponed(&mut self) -> bool {
        self.postponed_millis.take().is_some()
    }

    pub(super) fn is_postponed_work_due(&self, ledger: &Ledger) -> bool {
        self.postponed_millis.is_some_and(|since| since.abs_diff(ledger.steady_millis()) >= HOLD_CHECK_MILLIS)
    }

    pub(super) fn is_under_way(&self) -> bool {
        self.moving_before.is_some()
    }

    pub(super) fn begin_in_steps(&mut self, ledger: &Ledger) -> Result<()> {
        self.moving_before = begin_move(ledger)?;
        Ok(())
    }

    /// Deletes segments before the first job, because their space is needed. It deletes those that a backup
    /// holds only if there are no others. Returns whether there were any.
    pub(super) fn delete_finished(
        &mut self,
        ledger: &mut Ledger,
        checkpoints: &mut Checkpoints,
    ) -> Result<bool> {
        self.delete_about(ledger, checkpoints, u64::MAX, IfHeld::Delete)
    }

    /// Deletes those that no backup holds, and leaves some to the next call if there are many.
    pub(super) fn delete_some_finished(
        &mut self,
        ledger: &mut Ledger,
        checkpoints: &mut Checkpoints,
        freed_bytes: u64,
    ) -> Result<bool> {
        if awaits_repair(ledger) {
            ledger.reserve.measure_segments(ledger.contents());
            return Ok(false);
        }
        self.delete_about(ledger, checkpoints, plan::bytes_to_delete(freed_bytes), IfHeld::Keep)
    }

    pub(super) fn delete_about(
        &mut self,
        ledger: &mut Ledger,
        checkpoints: &mut Checkpoints,
        bytes: u64,
        if_held: IfHeld,
    ) -> Result<bool> {
        let segments = ledger.reserve.measure_segments(ledger.contents());
        let Some(first) = segments.first() else { return Ok(false) };
        if has_jobs_before(ledger, first.end)? {
            return Ok(false);
        }
        let needed = ledger.state().first_needed_offset().unwrap_or(u64::MAX);
        let last = segments.last().filter(|last| last.sealed).map(|last| last.end);
        let ends = segments.iter().skip(1).map(|next| next.base).chain(last);
        let mut ends = ends.take_while(|end| *end <= needed).peekable();
        let Some(first_end) = ends.peek().copied() else { return Ok(false) };
        let holds = holds::current(ledger);
        let may_break_hold = if_held == IfHeld::Delete || mutant::on(Mutant::QueueHoldIgnored);
        let breaks_hold = may_break_hold && holds.first_held() < first_end;
        let first_kept = if breaks_hold { u64::MAX } else { holds.first_held() };
        if ends.clone().any(|end| end > first_kept) {
            self.postpone_for_hold(ledger);
        }
        let mut ends = ends.take_while(|end| *end <= first_kept);
        let most_segments = count_to_reach(&segments, bytes);
        let Some(front) = ends.by_ref().take(most_segments).last() else { return Ok(false) };
        if ends.next().is_some() {
            ledger.tally.demand_look();
        }
        let front = front_with_checkpoint(ledger, checkpoints, front, &segments)?;
        delete_before(ledger, checkpoints, front, &holds).map(|()| true)
    }

    /// Goes on with the move that is under way, after a call that has appended `call_bytes`.
    pub(super) fn move_some(
        &mut self,
        ledger: &mut Ledger,
        checkpoints: &mut Checkpoints,
        call_bytes: u64,
    ) -> Result<()> {
        let Some(end) = self.moving_before.take() else { return Ok(()) };
        let bytes = ledger.plan().bytes_to_move(call_bytes, ledger.reserve.free_bytes());
        let enough = ledger.tally.call_bytes().saturating_add(bytes);
        while ledger.tally.call_bytes() < enough {
            match copies::copy_some(ledger, end, Budget::Free)? {
                Copied::Some => {}
                Copied::NothingLeft => return self.delete_some_finished(ledger, checkpoints, 0).map(drop),
                Copied::NoRoom => return self.move_next(ledger, checkpoints, u64::MAX).map(drop),
            }
        }
        self.moving_before = Some(end);
        Ok(())
    }

    /// Moves all jobs of the first segment, and deletes it. Returns whether it is gone.
    fn move_first_segment(&mut self, ledger: &mut Ledger, checkpoints: &mut Checkpoints) -> Result<bool> {
        let Some(end) = begin_move(ledger)? else { return Ok(false) };
        while copies::copy_some(ledger, end, Budget::Reserve)? == Copied::Some {}
        // A listing after each segment would make a pass grow, so that comes when the call ends.
        if ledger.tally.is_checkpoint_far_back() {
            checkpoints.write_counts(ledger)?;
            ledger.tally.demand_checkpoint();
        }
        self.delete_finished(ledger, checkpoints)
    }

    /// Takes the next step of a pass over the records before `end`. Returns whether a segment is gone.
    pub(super) fn move_next(
        &mut self,
        ledger: &mut Ledger,
        checkpoints: &mut Checkpoints,
        end: u64,
    ) -> Result<bool> {
        let Some(first) = first_segment_before(ledger, end) else { return Ok(false) };
        if !can_move(ledger, &first)? {
            return Ok(false);
        }
        let is_gone = self.move_first_segment(ledger, checkpoints)?;
        if ledger.log.offsets().start >= end {
            ledger.tally.note_whole_pass();
        }
        Ok(is_gone)
    }
}

/// Whether the queue leaves its segments alone, as long as it has room.
pub(super) fn awaits_repair(ledger: &Ledger) -> bool {
    ledger.damage().has_missing() && ledger.plan().waste() < MOST_WASTE_BYTES
}

pub(super) fn first_segment_before(ledger: &Ledger, end: u64) -> Option<SegmentInfo> {
    ledger.log.segments().into_iter().next().filter(|first| first.base < end)
}

/// Whether at most half of the records of the first segment are jobs, and none is in the backlog.
pub(super) fn has_few_jobs(ledger: &Ledger, first: &SegmentInfo) -> bool {
    let jobs = ledger.state().count_tracked_before(first.end);
    jobs <= (first.end - first.base) / 2 && copies::first_run_before(ledger, first.end).is_none()
}

fn has_jobs_before(ledger: &mut Ledger, end: u64) -> Result<bool> {
    // A run only knows where the search for its first job begins, which can be much earlier.
    while let Some(run) = copies::first_run_before(ledger, end) {
        if run.are_copies {
            return Ok(true);
        }
        let mut reader = RunReader::new(&ledger.log, &run);
        match reader.next()?.filter(|job| job.header.id == run.ids.start) {
            Some(job) => ledger.state_mut().backlog.skip_to(job.header.id, job.offset()),
            // A take or a move deals with a job that cannot be read.
            None => return Ok(true),
        }
        if ledger.state().backlog.run_with(run.ids.start).is_some_and(|run| run.offset < end) {
            return Ok(true);
        }
    }
    Ok(ledger.state().tracked_before(end).next().is_some())
}

/// Returns `front`, with a checkpoint at or after it. If there is no room for one, returns an earlier front.
fn front_with_checkpoint(
    ledger: &mut Ledger,
    checkpoints: &mut Checkpoints,
    front: u64,
    segments: &[SegmentInfo],
) -> Result<u64> {
    let last_checkpoint = checkpoints.newest_offset();
    if last_checkpoint >= Some(front) || mutant::on(Mutant::QueueCountsDeleted) {
        return Ok(front);
    }
    match checkpoints.write(ledger) {
        // A restored queue has no reserve, and can have segments that it had already deleted.
        Err(error) if error.is_no_space() && !mutant::on(Mutant::QueueDeletionNeedsRoom) => {
            ledger.tally.demand_look();
            let bases = segments.iter().skip(1).map(|next| next.base);
            bases.rev().find(|base| Some(*base) <= last_checkpoint).ok_or(error)
        }
        written => written.map(|()| front),
    }
}

fn delete_before(
    ledger: &mut Ledger,
    checkpoints: &mut Checkpoints,
    front: u64,
    holds: &Holds,
) -> Result<()> {
    checkpoints.accept_loss_before(ledger, front)?;
    if !mutant::on(Mutant::QueueDeletedUnsynced) {
        ledger.log.sync()?;
    }
    assert_is_unneeded(ledger, checkpoints, front);
    ledger.truncate_front(front)?;
    holds::warn_if_broken(ledger, holds, front);
    ledger.log.engine()?.remove_files();
    ledger.reserve.measure_segments(ledger.contents());
    ledger.wakes.pushers = true;
    ledger.reserve.refill(ledger.contents())?;
    losses::store_if_room(ledger)
}

/// After a power cut, the records from `front` on must give the whole state.
fn assert_is_unneeded(ledger: &Ledger, checkpoints: &Checkpoints, front: u64) {
    // These mutants show that the tests notice the loss itself.
    if mutant::on(Mutant::QueueDeletedUnsynced) || mutant::on(Mutant::QueueCountsDeleted) {
        return;
    }
    let kept = front..ledger.log.durable_end();
    let has_checkpoint = checkpoints.newest_offset().is_some_and(|offset| kept.contains(&offset));
    assert!(ledger.state().tracked_before(front).next().is_none(), "a tracked job would be deleted");
    assert!(has_checkpoint, "no durable checkpoint would keep the counts");
    assert!(kept.end >= ledger.log.offsets().end, "the end or the copy of a job may not be durable");
}

/// Whether the reserve pays for moving `first`. Half a move would free nothing, and use up the space with
/// which jobs could end.
fn can_move(ledger: &mut Ledger, first: &SegmentInfo) -> Result<bool> {
    ledger.reserve.refill(ledger.contents())?;
    let plan = ledger.plan();
    if plan.needed_to_move(plan.most_in(first.length)) <= ledger.reserve.bytes() {
        return Ok(true);
    }
    let needed = plan.needed_to_move(load_before(ledger, first.end)?);
    if needed > ledger.reserve.bytes() && needed - ledger.reserve.bytes() <= ledger.reserve.bytes_to_squeeze()
    {
        ledger.reserve.squeeze(ledger.contents())?;
        ledger.reserve.refill(ledger.contents())?;
    }
    Ok(needed <= ledger.reserve.bytes())
}

fn load_before(ledger: &Ledger, end: u64) -> Result<Load> {
    let reasons = ledger.state().reasons.before(end).map(|reason| u64::from(reason.bytes));
    let mut load = Load { bytes: reasons.sum(), ..Load::default() };
    let mut reader = TrackedReader::new(&ledger.log);
    for tracked in ledger.state().tracked_before(end) {
        if let Some(job) = reader.read(&tracked)? {
            load = load.with_job(job.stored_bytes());
        }
    }
    for run in ledger.state().backlog.runs_before(end) {
        let mut reader = RunReader::new(&ledger.log, run);
        while let Some(job) = reader.next()?.filter(|job| job.offset() < end) {
            load = load.with_job(job.stored_bytes());
        }
    }
    Ok(load)
}

/// Returns the end of the first segment. The copies must go into another one.
fn begin_move(ledger: &Ledger) -> Result<Option<u64>> {
    if ledger.log.segments().len() == 1 {
        ledger.log.seal()?;
    }
    Ok(ledger.log.segments().first().map(|first| first.end))
}

/// How many of the first segments have `bytes` together, or else the number of all.
fn count_to_reach(segments: &[SegmentInfo], bytes: u64) -> usize {
    let mut missing = bytes;
    for (index, segment) in segments.iter().enumerate() {
        missing = missing.saturating_sub(segment.length);
        if missing == 0 {
            return index + 1;
        }
    }
    segments.len()
}
