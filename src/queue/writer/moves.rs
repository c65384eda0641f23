//! Frees space. The log can delete only its first segment, so the jobs there must end, move, or be dropped.
//!
//! A job moves by a copy at the end of the log, which replaces it in one record. Invariant: before a segment
//! is deleted, the records that end or replace its jobs are durable, and so is a later checkpoint.

use super::Writer;
use super::copies::{Copied, Space};
use super::holds::Holds;
use super::plan::{self, Load};
use crate::error::Result;
use crate::log::SegmentInfo;
use crate::queue::stored::read::{RunReader, TrackedReader};
use crate::support::mutant::{self, Mutant};

/// What a deletion does if a backup holds all finished segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum IfHeld {
    Keep,
    Delete,
}

impl Writer {
    pub(super) fn first_segment_before(&self, end: u64) -> Option<SegmentInfo> {
        self.log.segments().into_iter().next().filter(|first| first.base < end)
    }

    /// Whether at most half of the records of the first segment are jobs, and none is in the backlog.
    pub(super) fn has_few_jobs(&self, first: &SegmentInfo) -> bool {
        let jobs = self.state.count_tracked_before(first.end);
        jobs <= (first.end - first.base) / 2 && self.first_run_before(first.end).is_none()
    }

    fn has_jobs_before(&mut self, end: u64) -> Result<bool> {
        // A run only knows where the search for its first job begins, which can be much earlier.
        while let Some(run) = self.first_run_before(end) {
            if run.are_copies {
                return Ok(true);
            }
            let mut reader = RunReader::new(&self.log, &run);
            match reader.next()?.filter(|job| job.header.id == run.ids.start) {
                Some(job) => self.state.backlog.skip_to(job.header.id, job.offset()),
                // Only a take or a move gives up a job that cannot be read.
                None => return Ok(true),
            }
            if self.state.backlog.run_with(run.ids.start).is_some_and(|run| run.offset < end) {
                return Ok(true);
            }
        }
        Ok(self.state.tracked_before(end).next().is_some())
    }

    /// Deletes segments before the first job, because their space is needed. It deletes those that a backup
    /// holds only if there are no others. Returns whether there were any.
    pub(super) fn delete_finished(&mut self) -> Result<bool> {
        self.delete_about(u64::MAX, IfHeld::Delete)
    }

    /// Deletes the segments before the first job that no backup holds.
    pub(super) fn delete_unheld(&mut self) -> Result<bool> {
        self.delete_about(u64::MAX, IfHeld::Keep)
    }

    /// The same, but it leaves some to the next call if there are many.
    pub(super) fn delete_some_finished(&mut self, freed_bytes: u64) -> Result<bool> {
        if self.awaits_repair() {
            self.reserve.measure_segments(self.contents());
            return Ok(false);
        }
        self.delete_about(plan::bytes_to_delete(freed_bytes), IfHeld::Keep)
    }

    fn delete_about(&mut self, bytes: u64, if_held: IfHeld) -> Result<bool> {
        let segments = self.reserve.measure_segments(self.contents());
        let Some(first) = segments.first() else { return Ok(false) };
        if self.has_jobs_before(first.end)? {
            return Ok(false);
        }
        let needed = self.state.first_needed_offset().unwrap_or(u64::MAX);
        let last = segments.last().filter(|last| last.sealed).map(|last| last.end);
        let ends = segments.iter().skip(1).map(|next| next.base).chain(last);
        let mut ends = ends.take_while(|end| *end <= needed).peekable();
        let Some(first_end) = ends.peek().copied() else { return Ok(false) };
        let holds = self.holds();
        let may_break_hold = if_held == IfHeld::Delete || mutant::on(Mutant::QueueHoldIgnored);
        let breaks_hold = may_break_hold && holds.first_held() < first_end;
        let first_kept = if breaks_hold { u64::MAX } else { holds.first_held() };
        if ends.clone().any(|end| end > first_kept) {
            self.postpone_for_hold();
        }
        let mut ends = ends.take_while(|end| *end <= first_kept);
        let most_segments = count_to_reach(&segments, bytes);
        let Some(front) = ends.by_ref().take(most_segments).last() else { return Ok(false) };
        if ends.next().is_some() {
            self.tally.demand_look();
        }
        let front = self.front_with_checkpoint(front, &segments)?;
        self.delete_before(front, &holds).map(|()| true)
    }

    /// Returns `front`, with a checkpoint at or after it. If there is no room for one, returns an earlier front.
    fn front_with_checkpoint(&mut self, front: u64, segments: &[SegmentInfo]) -> Result<u64> {
        let last_checkpoint = self.checkpoints.offset;
        if last_checkpoint >= Some(front) || mutant::on(Mutant::QueueCountsDeleted) {
            return Ok(front);
        }
        match self.checkpoint() {
            // A restored queue has no reserve, and can have segments that it had already deleted.
            Err(error) if error.is_no_space() && !mutant::on(Mutant::QueueDeletionNeedsRoom) => {
                self.tally.demand_look();
                let bases = segments.iter().skip(1).map(|next| next.base);
                bases.rev().find(|base| Some(*base) <= last_checkpoint).ok_or(error)
            }
            written => written.map(|()| front),
        }
    }

    fn delete_before(&mut self, front: u64, holds: &Holds) -> Result<()> {
        self.accept_loss_before(front)?;
        if !mutant::on(Mutant::QueueDeletedUnsynced) {
            self.log.sync()?;
        }
        self.assert_is_unneeded(front);
        self.log.truncate_front(front)?;
        self.warn_of_broken_hold(holds, front);
        self.log.engine()?.remove_files();
        self.reserve.measure_segments(self.contents());
        self.wakes.pushers = true;
        self.reserve.refill(self.contents())
    }

    /// After a power cut, the records from `front` on must give the whole state.
    fn assert_is_unneeded(&self, front: u64) {
        // These mutants show that the tests notice the loss itself.
        if mutant::on(Mutant::QueueDeletedUnsynced) || mutant::on(Mutant::QueueCountsDeleted) {
            return;
        }
        let kept = front..self.log.durable_end();
        let has_checkpoint = self.checkpoints.offset.is_some_and(|offset| kept.contains(&offset));
        assert!(self.state.tracked_before(front).next().is_none(), "a tracked job would be deleted");
        assert!(has_checkpoint, "no durable checkpoint would keep the counts");
        assert!(kept.end >= self.log.offsets().end, "the end or the copy of a job may not be durable");
    }

    /// Whether the reserve pays for moving `first`. Half a move would free nothing, and use up the space with
    /// which jobs could end.
    pub(super) fn can_move(&mut self, first: &SegmentInfo) -> Result<bool> {
        self.reserve.refill(self.contents())?;
        let plan = self.plan();
        if plan.needed_to_move(plan.most_in(first.length)) <= self.reserve.bytes() {
            return Ok(true);
        }
        let needed = plan.needed_to_move(self.load_before(first.end)?);
        if needed > self.reserve.bytes() && needed - self.reserve.bytes() <= self.reserve.bytes_to_squeeze() {
            self.reserve.squeeze(self.contents())?;
            self.reserve.refill(self.contents())?;
        }
        Ok(needed <= self.reserve.bytes())
    }

    fn load_before(&self, end: u64) -> Result<Load> {
        let reasons = self.state.reasons.before(end).map(|reason| u64::from(reason.bytes));
        let mut load = Load { bytes: reasons.sum(), ..Load::default() };
        let mut reader = TrackedReader::new(&self.log);
        for tracked in self.state.tracked_before(end) {
            if let Some(job) = reader.read(&tracked)? {
                load = load.with_job(job.stored_bytes());
            }
        }
        for run in self.state.backlog.runs_before(end) {
            let mut reader = RunReader::new(&self.log, run);
            while let Some(job) = reader.next()?.filter(|job| job.offset() < end) {
                load = load.with_job(job.stored_bytes());
            }
        }
        Ok(load)
    }

    /// Returns the end of the first segment. The copies must go into another one.
    pub(super) fn begin_move(&mut self) -> Result<Option<u64>> {
        if self.log.segments().len() == 1 {
            self.log.seal()?;
        }
        Ok(self.log.segments().first().map(|first| first.end))
    }

    /// Goes on with the move that is under way, after a call that has appended `call_bytes`.
    pub(super) fn move_some(&mut self, call_bytes: u64) -> Result<()> {
        let Some(end) = self.moving_before.take() else { return Ok(()) };
        let bytes = self.plan().bytes_to_move(call_bytes, self.reserve.free_bytes());
        let enough = self.tally.call_bytes().saturating_add(bytes);
        while self.tally.call_bytes() < enough {
            match self.copy_some(end, Space::Free)? {
                Copied::Some => {}
                Copied::NothingLeft => return self.delete_some_finished(0).map(drop),
                Copied::NoRoom => return self.move_next(u64::MAX).map(drop),
            }
        }
        self.moving_before = Some(end);
        Ok(())
    }

    /// Moves all jobs of the first segment, and deletes it. Returns whether it is gone.
    pub(super) fn move_first_segment(&mut self) -> Result<bool> {
        let Some(end) = self.begin_move()? else { return Ok(false) };
        while self.copy_some(end, Space::Reserve)? == Copied::Some {}
        // A listing after each segment would make a pass grow, so that comes when the call ends.
        if self.checkpoints.is_far_back() {
            self.checkpoint_counts()?;
            self.checkpoints.is_overdue = true;
        }
        self.delete_finished()
    }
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
