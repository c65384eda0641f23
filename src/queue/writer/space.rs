//! Frees space. The log can delete only its first segment, so the jobs there must end, move, or be dropped.
//!
//! A job moves by a copy at the end of the log, which replaces it in one record. Invariant: before a segment
//! is deleted, the records that end or replace its jobs are durable, and so is a later checkpoint.

use super::Writer;
use super::reserve::LIFE_BYTES;
use crate::error::{Error, Result};
use crate::log::SegmentInfo;
use crate::queue::stored::read::{RunReader, StoredJob};
use crate::queue::stored::record::{Event, JobHeader, Outcome, Run, Status, Tracked};
use crate::queue::stored::state::Location;
use crate::support::mutant::{self, Mutant};

impl Writer {
    /// Deletes finished segments, and moves the jobs that keep more than their own size from being deleted.
    pub(super) fn tidy_if_due(&mut self) -> Result<()> {
        if self.untidy_bytes < self.segment_bytes / 4 {
            return Ok(());
        }
        self.untidy_bytes = 0;
        self.delete_finished()?;
        if self.wasted_bytes() > self.state.totals.job_bytes.max(2 * self.segment_bytes) {
            self.move_first_segment()?;
        }
        self.checkpoint_if_due()?;
        self.refill_reserve()
    }

    /// The space that is neither a job's, nor meant for the records that end one.
    fn wasted_bytes(&self) -> u64 {
        let for_ends = self.state.jobs().saturating_mul(LIFE_BYTES);
        self.log_bytes().saturating_sub(self.state.totals.job_bytes).saturating_sub(for_ends)
    }

    fn log_bytes(&self) -> u64 {
        self.log.segments().iter().map(|segment| segment.length).fold(0, u64::saturating_add)
    }

    /// Frees space for a push, if that is worth its cost. Moves no record after `end`. Returns whether
    /// there may be more room now.
    pub(super) fn free_for_push(&mut self, end: u64) -> Result<bool> {
        if self.delete_finished()? {
            return Ok(true);
        }
        let Some(first) = self.first_segment_before(end) else { return self.shrink_spares() };
        let wasted = self.wasted_bytes();
        let is_wasteful = wasted >= self.log_bytes() / 4 && wasted >= self.segment_bytes / 8;
        if is_wasteful || first.sealed && self.has_few_jobs(&first) {
            return self.move_first_segment();
        }
        self.shrink_spares()
    }

    /// A large job makes the prepared segments grow. Returns whether they have shrunk again.
    fn shrink_spares(&mut self) -> Result<bool> {
        let before = self.quota.used_bytes();
        if self.state.jobs() == 0 {
            // The log keeps room to copy its last two commits after a crash.
            self.log.sync()?;
            self.log.core()?.shrink_spares()?;
        }
        Ok(self.quota.used_bytes() < before)
    }

    /// Wins back a reserve that is running out. That happens if jobs are tried again and again: their records
    /// pile up behind the backlog, which must then move.
    pub(super) fn keep_reserve(&mut self) {
        let is_low = self.reserve_bytes < self.bytes_to_move(0, 0);
        // If another program has the space, each try fails. So there is a pause, unless this is the last chance.
        let is_due = self.untried_bytes >= self.segment_bytes / 64 || self.reserve_bytes == 0;
        let can_gain = self.useless_bytes >= self.segment_bytes / 4;
        if !is_low || !is_due || !can_gain || mutant::on(Mutant::QueueReserveUnkept) {
            return;
        }
        self.untried_bytes = 0;
        if let Err(error) = self.move_until_reserve_is_whole() {
            // The caller's own record may still fit.
            self.failed_upkeep("moving jobs to free space", &error);
        }
    }

    fn move_until_reserve_is_whole(&mut self) -> Result<()> {
        self.delete_finished()?;
        self.refill_reserve()?;
        let end = self.log.offsets().end;
        while self.reserve_bytes < self.bytes_to_move(0, 0).midpoint(self.whole_reserve(0, 0)) {
            let Some(first) = self.first_segment_before(end) else {
                self.useless_bytes = 0;
                break;
            };
            // Half a move would free nothing, and use up the space with which jobs could end.
            let is_possible = first.length <= self.reserve_bytes || self.has_few_jobs(&first);
            if !is_possible || !self.move_first_segment()? {
                break;
            }
        }
        Ok(())
    }

    /// Makes the files fit the size that the queue was opened with. Fails if the jobs need more.
    pub(in crate::queue) fn adopt_size(&mut self) -> Result<()> {
        let max_bytes = self.options.max_bytes;
        let earlier = self.state.totals.max_bytes;
        self.measure_segments();
        if earlier > max_bytes {
            self.quota.set_limit(earlier);
            let end = self.log.offsets().end;
            while self.needed_bytes() > max_bytes {
                let can_fit = self.state.totals.job_bytes < max_bytes && self.wasted_bytes() > 0;
                if !can_fit || self.first_segment_before(end).is_none() || !self.move_first_segment()? {
                    return Err(too_small(max_bytes, self.needed_bytes()));
                }
            }
            self.refill_reserve()?;
        }
        self.quota.set_limit(max_bytes);
        self.state.totals.max_bytes = max_bytes;
        self.checkpoints.is_overdue |= earlier != max_bytes;
        Ok(())
    }

    /// The size with which the queue could go on as it is.
    fn needed_bytes(&self) -> u64 {
        let files = self.quota.used_bytes().saturating_sub(self.reserve_bytes);
        let needed = files.saturating_add(self.whole_reserve(0, 0)).saturating_add(2 * self.segment_bytes);
        needed.saturating_add(needed / 64)
    }

    fn first_segment_before(&self, end: u64) -> Option<SegmentInfo> {
        self.log.segments().into_iter().next().filter(|first| first.base < end)
    }

    /// Whether at most half of the records of the first segment are jobs, and none is in the backlog.
    fn has_few_jobs(&self, first: &SegmentInfo) -> bool {
        let jobs = self.state.all_tracked().filter(|job| job.offset < first.end).count() as u64;
        jobs <= (first.end - first.base) / 2 && self.runs_before(first.end).is_empty()
    }

    fn runs_before(&self, end: u64) -> Vec<Run> {
        self.state.backlog.runs().filter(|run| run.offset < end).cloned().collect()
    }

    /// Deletes the segments before the first job. Returns whether there were any.
    fn delete_finished(&mut self) -> Result<bool> {
        let segments = self.measure_segments();
        let Some(first) = segments.first() else { return Ok(false) };
        // A run only knows where the search for its first job begins, which can be much earlier.
        for run in self.runs_before(first.end).into_iter().filter(|run| !run.are_copies) {
            self.read_or_give_up(&Location::Backlog(run))?;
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
        self.log.truncate_front(front)?;
        self.log.core()?.remove_files();
        self.measure_segments();
        self.wakes.pushers = true;
        self.refill_reserve()?;
        Ok(true)
    }

    fn measure_segments(&mut self) -> Vec<SegmentInfo> {
        let segment_bytes = self.options.segment_bytes(self.state.totals.job_bytes);
        self.segment_bytes = segment_bytes;
        self.log.limit_segments(segment_bytes);
        let segments = self.log.segments();
        self.largest_segment_bytes = segments.iter().map(|segment| segment.length).max().unwrap_or(0);
        segments
    }

    /// Moves the jobs of the first segment, and deletes it. Returns whether it is gone.
    fn move_first_segment(&mut self) -> Result<bool> {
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
        self.checkpoint_if_due()?;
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

    fn copy(&mut self, job: &StoredJob, status: Status) -> Result<()> {
        let status = if mutant::on(Mutant::QueueCopyForgets) { Status::NEW } else { status };
        let header = JobHeader { status, is_copy: true, ..job.header };
        self.append_essential(&[Event::Job { header, payload: job.payload() }]).map(drop)
    }

    /// Drops a few of the oldest jobs. Returns `false` if workers have all jobs.
    pub(super) fn drop_oldest(&mut self) -> Result<bool> {
        let before = self.state.jobs();
        let mut bytes = 0;
        while bytes < self.segment_bytes / 8 {
            self.keep_reserve();
            bytes += match self.state.oldest_idle() {
                Some(Location::Tracked(job)) => self.end_tracked(job.id, Outcome::Dropped)?,
                Some(Location::Backlog(run)) => self.drop_start_of(&run)?,
                None => break,
            };
        }
        Ok(self.state.jobs() < before)
    }

    /// Drops the first jobs of a run with one record. Returns the space that they took.
    fn drop_start_of(&mut self, run: &Run) -> Result<u64> {
        let mut reader = RunReader::new(&self.log, run);
        let Some(mut last) = self.next_of(&mut reader, run.ids.clone())? else { return Ok(0) };
        let first_id = last.header.id;
        let mut job_bytes = last.stored_bytes();
        while job_bytes < self.segment_bytes / 8 {
            // After a gap, the next call counts the lost jobs.
            let Some(next) = reader.next()?.filter(|next| next.header.id == last.header.id + 1) else {
                break;
            };
            job_bytes += next.stored_bytes();
            last = next;
        }
        let ids = first_id..last.header.id + 1;
        self.append_essential(&[Event::End { ids, outcome: Outcome::Dropped, job_bytes }]).map(drop)?;
        self.pass(&last);
        Ok(job_bytes)
    }
}

pub(in crate::queue) fn too_small(max_bytes: u64, needed: u64) -> Error {
    let why = format!(
        "{max_bytes} bytes are too few for what the queue already stores, which needs about {needed}. No job is \
         lost. Open the queue with its earlier size, and finish some jobs first"
    );
    Error::InvalidOption { option: "max_bytes", why }
}
