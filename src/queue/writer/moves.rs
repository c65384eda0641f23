//! Frees space. The log can delete only its first segment, so the jobs there must end, move, or be dropped.
//!
//! A job moves by a copy at the end of the log, which replaces it in one record. Invariant: before a segment
//! is deleted, the records that end or replace its jobs are durable, and so is a later checkpoint.

use super::Writer;
use super::plan::Load;
use crate::error::Result;
use crate::log::SegmentInfo;
use crate::queue::stored::read::{self, RunReader, StoredJob};
use crate::queue::stored::record::{Event, JobHeader, ReasonAt, Run, Tracked};
use crate::queue::stored::state::Location;
use crate::queue::stored::status::Status;
use crate::support::mutant::{self, Mutant};

impl Writer {
    pub(super) fn first_segment_before(&self, end: u64) -> Option<SegmentInfo> {
        self.log.segments().into_iter().next().filter(|first| first.base < end)
    }

    /// Whether at most half of the records of the first segment are jobs, and none is in the backlog.
    pub(super) fn has_few_jobs(&self, first: &SegmentInfo) -> bool {
        let jobs = self.state.all_tracked().filter(|job| job.offset < first.end).count() as u64;
        jobs <= (first.end - first.base) / 2 && self.runs_before(first.end).is_empty()
    }

    fn runs_before(&self, end: u64) -> Vec<Run> {
        self.state.backlog.runs().filter(|run| run.offset < end).cloned().collect()
    }

    fn reasons_before(&self, end: u64) -> Vec<ReasonAt> {
        self.state.reasons.all().filter(|reason| reason.offset < end).copied().collect()
    }

    /// Deletes the segments before the first job. Returns whether there were any.
    pub(super) fn delete_finished(&mut self) -> Result<bool> {
        let segments = self.measure_segments();
        let Some(first) = segments.first() else { return Ok(false) };
        // A run only knows where the search for its first job begins, which can be much earlier.
        for run in self.runs_before(first.end).into_iter().filter(|run| !run.are_copies) {
            if self.read_or_give_up(&Location::Backlog(run))?.is_some_and(|job| job.offset() < first.end) {
                return Ok(false);
            }
        }
        // This mostly ends at the first job, so a take costs the same beside many delayed ones.
        if self.state.all_tracked().any(|job| job.offset < first.end) {
            return Ok(false);
        }
        let needed = self.state.first_needed_offset().unwrap_or(u64::MAX);
        let last = segments.last().filter(|last| last.sealed).map(|last| last.end);
        let ends = segments.iter().skip(1).map(|next| next.base).chain(last);
        let Some(front) = ends.take_while(|end| *end <= needed).last() else { return Ok(false) };

        let is_checkpoint_kept = self.checkpoints.offset.is_some_and(|offset| offset >= front);
        if !is_checkpoint_kept && !mutant::on(Mutant::QueueCountsDeleted) {
            self.checkpoint()?;
        }
        if !mutant::on(Mutant::QueueDeletedUnsynced) {
            self.log.sync()?;
        }
        self.assert_is_unneeded(front);
        self.log.truncate_front(front)?;
        self.log.core()?.remove_files();
        self.measure_segments();
        self.wakes.pushers = true;
        self.refill_reserve()?;
        Ok(true)
    }

    /// After a power cut, the records from `front` on must give the whole state.
    fn assert_is_unneeded(&self, front: u64) {
        // These mutants show that the tests notice the loss itself.
        if mutant::on(Mutant::QueueDeletedUnsynced) || mutant::on(Mutant::QueueCountsDeleted) {
            return;
        }
        let kept = front..self.log.durable_end();
        let has_checkpoint = self.checkpoints.offset.is_some_and(|offset| kept.contains(&offset));
        assert!(has_checkpoint, "no durable checkpoint would keep the counts");
        assert!(kept.end >= self.log.offsets().end, "the end or the copy of a job may not be durable");
    }

    /// Whether the reserve pays for moving `first`. Half a move would free nothing, and use up the space with
    /// which jobs could end.
    pub(super) fn can_move(&mut self, first: &SegmentInfo) -> Result<bool> {
        self.refill_reserve()?;
        let plan = self.plan();
        if plan.needed_to_move(plan.most_in(first.length)) <= self.reserve_bytes {
            return Ok(true);
        }
        let needed = plan.needed_to_move(self.load_before(first.end)?);
        if needed > self.reserve_bytes && needed - self.reserve_bytes <= self.bytes_to_squeeze() {
            self.squeeze()?;
            self.refill_reserve()?;
        }
        Ok(needed <= self.reserve_bytes)
    }

    fn load_before(&self, end: u64) -> Result<Load> {
        let reasons = self.reasons_before(end).into_iter().map(|reason| u64::from(reason.bytes));
        let mut load = Load { bytes: reasons.sum(), ..Load::default() };
        for tracked in self.state.all_tracked().filter(|job| job.offset < end) {
            if let Some(job) = read::tracked_job(&self.log, tracked)? {
                load = load.with_job(job.stored_bytes());
            }
        }
        for run in self.runs_before(end) {
            let mut reader = RunReader::new(&self.log, &run);
            while let Some(job) = reader.next()?.filter(|job| job.offset() < end) {
                load = load.with_job(job.stored_bytes());
            }
        }
        Ok(load)
    }

    /// Moves the jobs of the first segment, and deletes it. Returns whether it is gone.
    pub(super) fn move_first_segment(&mut self) -> Result<bool> {
        // The copies must go into another segment.
        if self.log.segments().len() == 1 {
            self.log.seal()?;
        }
        let Some(end) = self.log.segments().first().map(|first| first.end) else { return Ok(false) };
        let tracked: Vec<Tracked> =
            self.state.all_tracked().filter(|job| job.offset < end).copied().collect();
        for tracked in tracked {
            if let Some(job) = self.read_or_give_up(&Location::Tracked(tracked))? {
                self.copy(&job, tracked.status)?;
            }
        }
        for run in self.runs_before(end) {
            self.move_run(&run, end)?;
        }
        for reason in self.reasons_before(end) {
            self.move_reason(reason)?;
        }
        // A listing after each segment would make a pass grow, so that comes when the call ends.
        if self.checkpoints.is_far_back() {
            self.checkpoint_counts()?;
            self.checkpoints.is_overdue = true;
        }
        self.delete_finished()
    }

    fn move_run(&mut self, run: &Run, end: u64) -> Result<()> {
        let mut reader = RunReader::new(&self.log, run);
        let mut ids = run.ids.clone();
        while let Some(job) = self.next_of(&mut reader, ids.clone())?.filter(|job| job.offset() < end) {
            self.copy(&job, Status::NEW)?;
            self.pass(&job);
            ids.start = job.header.id + 1;
        }
        Ok(())
    }

    fn move_reason(&mut self, at: ReasonAt) -> Result<()> {
        let mut text = read::reason(&self.log, &at)?;
        if mutant::on(Mutant::QueueReasonUnmoved) {
            text = None;
        }
        let Some(text) = &text else {
            self.state.reasons.remove(&(at.id..at.id + 1));
            return Ok(());
        };
        self.append_essential(&[Event::Reason { id: at.id, attempts: at.attempts, text }]).map(drop)
    }

    fn copy(&mut self, job: &StoredJob, status: Status) -> Result<()> {
        let mut header = JobHeader { status, is_copy: true, ..job.header };
        if mutant::on(Mutant::QueueCopyForgets) {
            header.status = Status::NEW;
        }
        self.append_essential(&[Event::Job { header, payload: job.payload() }]).map(drop)
    }
}
