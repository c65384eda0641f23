//! Decides when jobs move: to keep the rule of [`plan`](super::plan), to free a long log, or to fit a new size.
//!
//! Invariant: a reserve below its floor is a state, and no error. The queue moves what it can pay for, and
//! goes on handing out jobs.

use super::checkpoints::Checkpoints;
use super::ledger::Ledger;
use super::moves::{self, IfHeld, Moves};
use super::reasons;
use super::tally::Look;
use crate::disk::quota;
use crate::error::{Error, Result};
use crate::queue::stored::replay::Replayed;
use crate::support::mutant::{self, Mutant};

/// The work that no call asks for, and that each call does a share of.
pub(super) struct Upkeep {
    checkpoints: Checkpoints,
    moves: Moves,
}

impl Upkeep {
    pub(super) fn after(replayed: &Replayed) -> Upkeep {
        Upkeep { checkpoints: Checkpoints::after(replayed), moves: Moves::default() }
    }

    pub(super) fn checkpoints(&mut self) -> &mut Checkpoints {
        &mut self.checkpoints
    }

    /// See [`Moves::delete_finished`].
    pub(super) fn delete_finished(&mut self, ledger: &mut Ledger) -> Result<bool> {
        self.moves.delete_finished(ledger, &mut self.checkpoints)
    }

    /// See [`Moves::move_next`].
    pub(super) fn move_next(&mut self, ledger: &mut Ledger, end: u64) -> Result<bool> {
        self.moves.move_next(ledger, &mut self.checkpoints, end)
    }

    /// Deletes finished segments, and moves the jobs that keep more than their own size from being deleted.
    /// Each call does a share of that work which follows from its own size.
    pub(super) fn tidy_if_due(&mut self, ledger: &mut Ledger) -> Result<()> {
        let tidied = self.tidy_some(ledger);
        ledger.tally.end_call();
        tidied
    }

    /// Whether a push of `bytes` would have no share of any work.
    pub(super) fn stays_idle_after(&self, ledger: &Ledger, bytes: u64) -> bool {
        !self.is_look_due_after(ledger, bytes)
            && !self.moves.is_under_way()
            && !self.checkpoints.is_listing()
            && !ledger.tally.is_checkpoint_overdue()
    }

    fn is_look_due_after(&self, ledger: &Ledger, bytes: u64) -> bool {
        let every_bytes = ledger.reserve.segment_bytes() / 4;
        ledger.tally.is_look_due(every_bytes.saturating_sub(bytes))
            || self.moves.is_postponed_work_due(ledger)
    }

    fn tidy_some(&mut self, ledger: &mut Ledger) -> Result<()> {
        let call_bytes = ledger.tally.call_bytes();
        if self.is_look_due_after(ledger, 0) {
            self.look_for_space(ledger)?;
        }
        self.moves.move_some(ledger, &mut self.checkpoints, call_bytes)?;
        self.checkpoints.list_some(ledger, ledger.tally.call_bytes())
    }

    fn look_for_space(&mut self, ledger: &mut Ledger) -> Result<()> {
        let Look { freed_bytes, is_shrinking } = ledger.tally.begin_look(ledger.state().totals.job_bytes);
        // No job will stay behind.
        let is_draining = is_shrinking && resting_jobs(ledger) == 0;
        let was_postponed = self.moves.take_postponed();
        self.moves.delete_some_finished(ledger, &mut self.checkpoints, freed_bytes)?;
        let plan = ledger.plan();
        let is_near_long_pass = plan.is_near_long_pass(ledger.reserve.free_bytes(), resting_jobs(ledger));
        if (plan.is_untidy(is_draining) || is_near_long_pass) && !moves::awaits_repair(ledger) {
            self.moves.begin_in_steps(ledger)?;
            // A hold can leave many segments to move, and an idle queue has no other reason to go on.
            if was_postponed {
                self.moves.postpone_for_hold(ledger);
            }
        }
        self.checkpoints.write_if_due(ledger)?;
        ledger.reserve.refill(ledger.contents())
    }

    /// Wins back useless records before the reserve is too small for that. Each call that uses the reserve
    /// begins here.
    pub(super) fn keep_reserve(&mut self, ledger: &mut Ledger) {
        if mutant::on(Mutant::QueueReserveUnkept) {
            return;
        }
        let plan = ledger.plan();
        // Without any reserve, each call looks whether somebody has freed space.
        if !ledger.tally.is_try_due(plan.step_bytes()) && ledger.reserve.bytes() > 0 {
            return;
        }
        if ledger.reserve.bytes() < plan.enough()
            && let Err(error) = self.restore_floor(ledger)
        {
            // The caller's own record may still fit.
            ledger.warnings.failed_upkeep("moving jobs to free space", &error);
        }
        ledger.tally.note_try();
    }

    fn restore_floor(&mut self, ledger: &mut Ledger) -> Result<()> {
        for if_held in [IfHeld::Keep, IfHeld::Delete] {
            self.moves.delete_about(ledger, &mut self.checkpoints, u64::MAX, if_held)?;
            ledger.reserve.refill(ledger.contents())?;
            if ledger.reserve.bytes() >= ledger.plan().floor() {
                return Ok(());
            }
        }
        ledger.reserve.remove_leftovers()?;
        let end = ledger.log.offsets().end;
        loop {
            ledger.reserve.tighten(ledger.contents())?;
            ledger.reserve.refill(ledger.contents())?;
            let plan = ledger.plan();
            let can_gain = ledger.tally.most_useless_bytes() >= plan.step_bytes();
            if ledger.reserve.bytes() >= plan.enough()
                || !can_gain
                || !self.moves.move_next(ledger, &mut self.checkpoints, end)?
            {
                return Ok(());
            }
        }
    }

    /// Lays the reserve of a queue that was just opened. Until [`Upkeep::adopt_size`], its earlier size counts too.
    pub(super) fn lay_reserve(&mut self, ledger: &mut Ledger) -> Result<()> {
        let max_bytes = ledger.settings().max_bytes().max(ledger.state().totals.max_bytes);
        ledger.reserve.measure_disk(ledger.contents())?;
        ledger.reserve.lay(ledger.contents(), max_bytes)
    }

    /// Makes the files fit the size that the queue was opened with. Fails if that size is new, and the jobs
    /// need more.
    pub(super) fn adopt_size(&mut self, ledger: &mut Ledger) -> Result<()> {
        let max_bytes = ledger.settings().max_bytes();
        let earlier = ledger.state().totals.max_bytes;
        if earlier > max_bytes {
            self.shrink_to(ledger, quota::for_files(max_bytes))?;
            ledger.reserve.lower_size(max_bytes)?;
        }
        ledger.state_mut().totals.max_bytes = max_bytes;
        if earlier != max_bytes {
            ledger.tally.demand_checkpoint();
        }
        Ok(())
    }

    fn shrink_to(&mut self, ledger: &mut Ledger, limit: u64) -> Result<()> {
        let can_fit = ledger.state().totals.job_bytes < limit;
        if can_fit && needed_bytes(ledger) > limit {
            ledger.reserve.remove_leftovers()?;
            self.store_segment_size(ledger)?;
            self.move_to_fit(ledger, limit)?;
        }
        // A script without the size can have stored many more reasons. They must not lock the program out.
        let missing_bytes = needed_bytes(ledger).saturating_sub(limit);
        if can_fit && (1..=reasons::excess_bytes(ledger)).contains(&missing_bytes) {
            reasons::forget_excess(ledger);
            self.move_to_fit(ledger, limit)?;
        }
        if can_fit && needed_bytes(ledger) > limit {
            ledger.reserve.squeeze(ledger.contents())?;
            ledger.reserve.measure_segments(ledger.contents());
        }
        // If the reserve cannot grow beyond the new size either, a refusal would gain nothing.
        ledger.reserve.refill(ledger.contents())?;
        let needed = needed_bytes(ledger).min(ledger.reserve.used_bytes());
        if needed > limit {
            let max_bytes = ledger.settings().max_bytes();
            return Err(too_small(max_bytes, needed.saturating_add(max_bytes - limit)));
        }
        Ok(())
    }

    /// A salvage or an import cuts segments as the last checkpoint says. With the old size, it would put all
    /// jobs that move now into one segment, which the new size has no room to move again.
    fn store_segment_size(&mut self, ledger: &mut Ledger) -> Result<()> {
        match self.checkpoints.write_counts(ledger) {
            Err(error) if error.is_no_space() => Ok(()),
            written => written,
        }
    }

    /// Makes at most one pass.
    fn move_to_fit(&mut self, ledger: &mut Ledger, limit: u64) -> Result<()> {
        let end = ledger.log.offsets().end;
        loop {
            ledger.reserve.tighten(ledger.contents())?;
            // A refill changes the estimate by up to a block, and the caller decides after a refill.
            ledger.reserve.refill(ledger.contents())?;
            if needed_bytes(ledger) <= limit || !self.moves.move_next(ledger, &mut self.checkpoints, end)? {
                return Ok(());
            }
        }
    }
}

fn resting_jobs(ledger: &Ledger) -> u64 {
    ledger.state().delayed_jobs() + ledger.state().failed_jobs()
}

fn needed_bytes(ledger: &Ledger) -> u64 {
    ledger.reserve.needed_bytes(ledger.contents())
}

pub(in crate::queue) fn too_small(max_bytes: u64, needed: u64) -> Error {
    let why = format!(
        "{max_bytes} bytes are too few for what the queue already stores, which needs about {needed}. No job is \
         lost. To shrink the queue, open it without max_bytes, cancel or finish some of its oldest jobs, and close \
         it. Repeat that until this opening succeeds"
    );
    Error::InvalidOption { option: "max_bytes", why }
}
