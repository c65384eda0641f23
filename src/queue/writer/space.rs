//! Decides when jobs move: to keep the rule of [`plan`](super::plan), to free a long log, or to fit a new size.
//!
//! Invariant: a reserve below its floor is a state, and no error. The queue moves what it can pay for, and
//! goes on handing out jobs.

use std::io;

use super::Writer;
use super::plan::{Load, Plan};
use super::reserve::{Admission, Contents};
use super::tally::Look;
use crate::disk::quota;
use crate::error::{Error, Result};
use crate::format::queue::{HEADER_BYTES, segment_bytes_above};
use crate::queue::stored::record;
use crate::support::mutant::{self, Mutant};

impl Writer {
    pub(super) fn contents(&self) -> Contents {
        let totals = &self.state.totals;
        let load = Load {
            jobs: self.state.jobs(),
            bytes: totals.job_bytes.saturating_add(self.state.reasons.bytes()),
            largest_bytes: totals.largest_bytes.into(),
        };
        // The header and the frame of a part, and the item that names it.
        let headers = if self.has_version_5() { 3 } else { 0 };
        let least_bytes = self.reserve.least_segment_bytes();
        Contents {
            load,
            receipt_bytes: ((self.state.receipts.len() + headers) * HEADER_BYTES) as u64,
            wanted_segment_bytes: segment_bytes_above(
                least_bytes,
                self.settings.max_bytes(),
                totals.job_bytes,
            ),
        }
    }

    pub(super) fn plan(&self) -> Plan {
        self.reserve.plan(self.contents())
    }

    /// The reserve pays for each receipt, so this can make room for a push.
    pub(in crate::queue) fn forget_receipt(&mut self, client: u32, slot: u8) {
        self.wakes.pushers |= self.state.receipts.remove(&(client, slot)).is_some();
    }

    /// A call looks at the reserve again after this many small records.
    pub(super) fn records_in_a_step(&self) -> u64 {
        self.plan().step_bytes() / record::stored_bytes(0)
    }

    /// Makes the reserve whole for more records. Returns `false` if the queue's size has no room for both.
    pub(super) fn admit(&mut self, pushed: Load) -> Result<bool> {
        self.admit_deferring(pushed, 0)
    }

    /// See [`Reserve::admit`](super::reserve::Reserve::admit).
    pub(super) fn admit_deferring(&mut self, pushed: Load, deferred_bytes: u64) -> Result<bool> {
        let admission = self.reserve.admit(self.contents(), pushed, deferred_bytes)?;
        if admission == Admission::Barely {
            self.tally.demand_look();
        }
        Ok(admission != Admission::Refused)
    }

    /// See [`Reserve::lend`](super::reserve::Reserve::lend).
    pub(in crate::queue) fn lend_reserve(
        &mut self,
        create: &mut dyn FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        self.reserve.lend(self.contents(), create)
    }

    /// Deletes finished segments, and moves the jobs that keep more than their own size from being deleted.
    /// Each call does a share of that work which follows from its own size.
    pub(super) fn tidy_if_due(&mut self) -> Result<()> {
        let tidied = self.tidy_some();
        self.tally.end_call();
        tidied
    }

    fn tidy_some(&mut self) -> Result<()> {
        let call_bytes = self.tally.call_bytes();
        if self.tally.is_look_due(self.reserve.segment_bytes() / 4) || self.is_postponed_work_due() {
            self.look_for_space()?;
        }
        self.move_some(call_bytes)?;
        self.list_some(self.tally.call_bytes())
    }

    fn look_for_space(&mut self) -> Result<()> {
        let Look { freed_bytes, is_shrinking } = self.tally.begin_look(self.state.totals.job_bytes);
        // No job will stay behind.
        let is_draining = is_shrinking && self.resting_jobs() == 0;
        let was_postponed = self.take_postponed();
        self.delete_some_finished(freed_bytes)?;
        let plan = self.plan();
        let is_near_long_pass = plan.is_near_long_pass(self.reserve.free_bytes(), self.resting_jobs());
        if (plan.is_untidy(is_draining) || is_near_long_pass) && !self.awaits_repair() {
            self.moving_before = self.begin_move()?;
            // A hold can leave many segments to move, and an idle queue has no other reason to go on.
            if was_postponed {
                self.postpone_for_hold();
            }
        }
        self.checkpoint_if_due()?;
        self.reserve.refill(self.contents())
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
        if !self.tally.is_try_due(plan.step_bytes()) && self.reserve.bytes() > 0 {
            return;
        }
        if self.reserve.bytes() < plan.enough()
            && let Err(error) = self.restore_floor()
        {
            // The caller's own record may still fit.
            self.failed_upkeep("moving jobs to free space", &error);
        }
        self.tally.note_try();
    }

    fn restore_floor(&mut self) -> Result<()> {
        for delete in [Writer::delete_unheld, Writer::delete_finished] {
            delete(self)?;
            self.reserve.refill(self.contents())?;
            if self.reserve.bytes() >= self.plan().floor() {
                return Ok(());
            }
        }
        self.reserve.remove_leftovers()?;
        let end = self.log.offsets().end;
        loop {
            self.reserve.tighten(self.contents())?;
            self.reserve.refill(self.contents())?;
            let plan = self.plan();
            let can_gain = self.tally.most_useless_bytes() >= plan.step_bytes();
            if self.reserve.bytes() >= plan.enough() || !can_gain || !self.move_next(end)? {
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
            self.tally.note_whole_pass();
        }
        Ok(is_gone)
    }

    /// Makes the files fit the size that the queue was opened with. Fails if that size is new, and the jobs
    /// need more.
    pub(in crate::queue) fn adopt_size(&mut self) -> Result<()> {
        let max_bytes = self.settings.max_bytes();
        let earlier = self.state.totals.max_bytes;
        self.reserve.measure_disk(self.contents())?;
        self.reserve.lay(self.contents(), earlier.max(max_bytes))?;
        if earlier > max_bytes {
            self.shrink_to(quota::for_files(max_bytes))?;
            self.reserve.lower_size(max_bytes)?;
        }
        self.state.totals.max_bytes = max_bytes;
        self.checkpoints.is_overdue |= earlier != max_bytes;
        Ok(())
    }

    fn shrink_to(&mut self, limit: u64) -> Result<()> {
        let can_fit = self.state.totals.job_bytes < limit;
        if can_fit && self.needed_bytes() > limit {
            self.reserve.remove_leftovers()?;
            self.move_to_fit(limit)?;
        }
        // A script without the size can have stored many more reasons. They must not lock the program out.
        let missing_bytes = self.needed_bytes().saturating_sub(limit);
        if can_fit && (1..=self.excess_reason_bytes()).contains(&missing_bytes) {
            self.forget_excess_reasons();
            self.move_to_fit(limit)?;
        }
        if can_fit && self.needed_bytes() > limit {
            self.reserve.squeeze(self.contents())?;
            self.reserve.measure_segments(self.contents());
        }
        // If the reserve cannot grow beyond the new size either, a refusal would gain nothing.
        self.reserve.refill(self.contents())?;
        let needed = self.needed_bytes().min(self.reserve.used_bytes());
        if needed > limit {
            let max_bytes = self.settings.max_bytes();
            return Err(too_small(max_bytes, needed.saturating_add(max_bytes - limit)));
        }
        Ok(())
    }

    /// Makes at most one pass.
    fn move_to_fit(&mut self, limit: u64) -> Result<()> {
        let end = self.log.offsets().end;
        self.reserve.tighten(self.contents())?;
        while self.needed_bytes() > limit && self.move_next(end)? {
            self.reserve.tighten(self.contents())?;
        }
        Ok(())
    }

    fn needed_bytes(&self) -> u64 {
        self.reserve.needed_bytes(self.contents())
    }
}

pub(in crate::queue) fn too_small(max_bytes: u64, needed: u64) -> Error {
    let why = format!(
        "{max_bytes} bytes are too few for what the queue already stores, which needs about {needed}. No job is \
         lost. To shrink the queue, open it without max_bytes, cancel or finish some of its oldest jobs, and close \
         it. Repeat that until this opening succeeds"
    );
    Error::InvalidOption { option: "max_bytes", why }
}
