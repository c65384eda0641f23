//! Decides when jobs move: to keep the rule of [`plan`](super::plan), to free a long log, or to fit a new size.
//!
//! Invariant: a reserve below its floor is a state, and no error. The queue moves what it can pay for, and
//! goes on handing out jobs.

use super::Writer;
use crate::disk::quota;
use crate::error::{Error, Result};
use crate::queue::leftovers;
use crate::support::mutant::{self, Mutant};

impl Writer {
    /// Deletes finished segments, and moves the jobs that keep more than their own size from being deleted.
    /// Each call does a share of that work which follows from its own size.
    pub(super) fn tidy_if_due(&mut self) -> Result<()> {
        let tidied = self.tidy_some();
        self.appended_bytes = 0;
        tidied
    }

    fn tidy_some(&mut self) -> Result<()> {
        let call_bytes = self.appended_bytes;
        if self.untidy_bytes >= self.segment_bytes / 4 || self.is_postponed_work_due() {
            self.look_for_space()?;
        }
        self.move_some(call_bytes)?;
        self.list_some(self.appended_bytes)
    }

    fn look_for_space(&mut self) -> Result<()> {
        let freed_bytes = self.earlier_job_bytes.saturating_sub(self.state.totals.job_bytes);
        let is_draining = self.is_draining(freed_bytes);
        self.earlier_job_bytes = self.state.totals.job_bytes;
        self.untidy_bytes = 0;
        let was_postponed = self.take_postponed();
        self.delete_some_finished(freed_bytes)?;
        let plan = self.plan();
        let is_near_long_pass = plan.is_near_long_pass(self.quota.free_bytes(), self.resting_jobs());
        if (plan.is_untidy(is_draining) || is_near_long_pass) && !self.awaits_repair() {
            self.moving_before = self.begin_move()?;
            // A hold can leave many segments to move, and an idle queue has no other reason to go on.
            if was_postponed {
                self.postpone_for_hold();
            }
        }
        self.checkpoint_if_due()?;
        self.refill_reserve()
    }

    /// Whether the jobs have shrunk by more than the log has grown, and none will stay behind.
    fn is_draining(&self, freed_bytes: u64) -> bool {
        freed_bytes > self.untidy_bytes / 2 && self.resting_jobs() == 0
    }

    fn resting_jobs(&self) -> u64 {
        self.state.delayed_jobs() + self.state.failed_jobs()
    }

    /// Wins back useless records before the reserve is too small for that. Each call that uses the reserve
    /// begins here.
    pub(in crate::queue) fn keep_reserve(&mut self) {
        if mutant::on(Mutant::QueueReserveUnkept) {
            return;
        }
        let plan = self.plan();
        // Without any reserve, each call looks whether somebody has freed space.
        if self.untried_bytes < plan.step_bytes() && self.reserve_bytes > 0 {
            return;
        }
        if self.reserve_bytes < plan.enough()
            && let Err(error) = self.restore_floor()
        {
            // The caller's own record may still fit.
            self.failed_upkeep("moving jobs to free space", &error);
        }
        self.untried_bytes = 0;
    }

    fn restore_floor(&mut self) -> Result<()> {
        for delete in [Writer::delete_unheld, Writer::delete_finished] {
            delete(self)?;
            self.refill_reserve()?;
            if self.reserve_bytes >= self.plan().floor() {
                return Ok(());
            }
        }
        leftovers::remove_all(&self.log, &self.quota)?;
        let end = self.log.offsets().end;
        loop {
            self.tighten()?;
            self.refill_reserve()?;
            let plan = self.plan();
            let can_gain = self.useless_bytes >= plan.step_bytes();
            if self.reserve_bytes >= plan.enough() || !can_gain || !self.move_next(end)? {
                return Ok(());
            }
        }
    }

    /// Takes the next step of a pass over the records before `end`. Returns whether a segment is gone.
    pub(super) fn move_next(&mut self, end: u64) -> Result<bool> {
        let Some(first) = self.first_segment_before(end) else { return Ok(false) };
        if !self.can_move(&first)? {
            return Ok(false);
        }
        let is_gone = self.move_first_segment()?;
        if self.log.offsets().start >= end {
            self.useless_bytes = 0;
        }
        Ok(is_gone)
    }

    /// Makes the files fit the size that the queue was opened with. Fails if that size is new, and the jobs
    /// need more.
    pub(in crate::queue) fn adopt_size(&mut self) -> Result<()> {
        let max_bytes = self.settings.max_bytes();
        let earlier = self.state.totals.max_bytes;
        self.quota.set_limit(earlier.max(max_bytes));
        self.lay_reserve()?;
        if earlier > max_bytes {
            self.shrink_to(quota::for_files(max_bytes))?;
            self.quota.set_limit(max_bytes);
            self.release_reserve(self.quota.excess_bytes())?;
        }
        self.state.totals.max_bytes = max_bytes;
        self.checkpoints.is_overdue |= earlier != max_bytes;
        Ok(())
    }

    fn shrink_to(&mut self, limit: u64) -> Result<()> {
        let can_fit = self.state.totals.job_bytes < limit;
        if can_fit && self.needed_bytes() > limit {
            leftovers::remove_all(&self.log, &self.quota)?;
            self.move_to_fit(limit)?;
        }
        // A script without the size can have stored many more reasons. They must not lock the program out.
        let missing_bytes = self.needed_bytes().saturating_sub(limit);
        if can_fit && (1..=self.excess_reason_bytes()).contains(&missing_bytes) {
            self.forget_excess_reasons();
            self.move_to_fit(limit)?;
        }
        if can_fit && self.needed_bytes() > limit {
            self.squeeze()?;
            self.measure_segments();
        }
        // If the reserve cannot grow beyond the new size either, a refusal would gain nothing.
        self.refill_reserve()?;
        let needed = self.needed_bytes().min(self.quota.used_bytes());
        if needed > limit {
            let max_bytes = self.settings.max_bytes();
            return Err(too_small(max_bytes, needed.saturating_add(max_bytes - limit)));
        }
        Ok(())
    }

    /// Makes at most one pass.
    fn move_to_fit(&mut self, limit: u64) -> Result<()> {
        let end = self.log.offsets().end;
        self.tighten()?;
        while self.needed_bytes() > limit && self.move_next(end)? {
            self.tighten()?;
        }
        Ok(())
    }

    /// The space with which the queue could finish its jobs.
    fn needed_bytes(&self) -> u64 {
        self.quota.used_bytes().saturating_sub(self.reserve_bytes).saturating_add(self.plan().enough())
    }
}

pub(in crate::queue) fn too_small(max_bytes: u64, needed: u64) -> Error {
    let why = format!(
        "{max_bytes} bytes are too few for what the queue already stores, which needs about {needed}. No job is \
         lost. Open the queue with its earlier size, and finish some jobs first"
    );
    Error::InvalidOption { option: "max_bytes", why }
}
