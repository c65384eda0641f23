//! Keeps the way back open for the jobs that damage has cost, while a repair could bring them back.
//!
//! They count as lost, but only in memory. Invariant: until the queue accepts their loss, it writes no listing,
//! and stores counts without them. So a replay of the repaired log finds them again.

use std::ops::Range;

use super::Writer;
use super::warnings::report;
use crate::error::Result;
use crate::manifest::OffsetRanges;
use crate::queue::stored::missing::{Gap, MissingJobs};
use crate::queue::stored::record::{Event, Outcome, Totals};
use crate::support::mutant::{self, Mutant};

/// A queue that nobody repairs keeps at most this much that it could have freed.
const MOST_WASTE_BYTES: u64 = 256 << 20;

impl Writer {
    /// Tells what the replay has missed, and waits for a repair if one can help.
    pub(in crate::queue) fn adopt_missing(&mut self, missing: MissingJobs) {
        if missing.await_repair() && !mutant::on(Mutant::QueueDamageIsLoss) {
            let totals = &mut self.state.totals;
            totals.uncounted_losses = totals.uncounted_losses.saturating_add(missing.may_be_more.into());
            self.warn_of_damage(missing.jobs);
            self.missing = Some(missing);
            return;
        }
        match missing.gap {
            _ if missing.jobs == 0 => {}
            Gap::BeforeStart => report!(self, error, jobs = missing.jobs;
                "these jobs are lost, because the log begins after their records. If it was restored to a \
                 point, restore a whole backup instead"),
            Gap::GivenUp | Gap::Damaged(_) => report!(self, error, jobs = missing.jobs;
                "these jobs are lost, because a repair has given up their records"),
        }
    }

    fn warn_of_damage(&mut self, jobs: u64) {
        report!(self, error, jobs = jobs;
            "the queue is damaged, and goes on without at least these jobs. They count as lost, but a repair \
             with a backup brings them back until the queue needs their space. Run log-repair check");
    }

    /// Whether the queue leaves its segments alone, as long as it has room.
    pub(super) fn awaits_repair(&self) -> bool {
        self.missing.is_some() && self.plan().waste() < MOST_WASTE_BYTES
    }

    /// The counts for a checkpoint.
    pub(super) fn without_missing(&self, totals: Totals) -> Totals {
        let Some(missing) = &self.missing else { return totals };
        Totals {
            lost: totals.lost.saturating_sub(missing.jobs),
            uncounted_losses: totals.uncounted_losses.saturating_sub(missing.may_be_more.into()),
            ..totals
        }
    }

    /// Notes records that a look at the jobs could not read. That ends no job.
    pub(super) fn note_damage(&mut self, mut damaged: OffsetRanges) -> Result<()> {
        if damaged.is_empty() {
            return Ok(());
        }
        let known = self.log.gaps()?;
        known.lost.iter().for_each(|gap| damaged.remove(gap));
        for offsets in damaged.iter().filter(|offsets| !known.damaged.covers(offsets)) {
            // Without that, the next opening would not count these jobs before their turn.
            if let Err(error) = self.declare_damaged(offsets) {
                self.failed_upkeep("storing that records are damaged", &error);
            }
        }
        let ids = MissingJobs::add_damaged(&mut self.missing, &self.log, &mut self.state, &damaged)?;
        if ids.is_empty() {
            return Ok(());
        }
        for ids in ids.iter() {
            self.timers.stop_all(&ids);
            self.isolation.stop_all(&ids);
        }
        self.checkpoints.abandon_listing();
        self.wakes.pushers = true;
        self.warn_of_damage(ids.count());
        Ok(())
    }

    fn declare_damaged(&mut self, offsets: Range<u64>) -> Result<()> {
        self.seal_if_last_segment_has(offsets.end - 1)?;
        self.log.sync()?;
        self.log.declare_damaged(offsets)
    }

    pub(super) fn is_missing(&self, id: u64) -> bool {
        self.missing.as_ref().is_some_and(|missing| missing.ids.contains(id))
    }

    /// The end of the missing job that has `key`. Otherwise, a repair would bring back a second job with it.
    pub(super) fn end_of_missing_key(&self, key: &[u8]) -> Option<Event<'static>> {
        let id = self.missing.as_ref()?.id_of_key(key)?;
        Some(Event::End { ids: id..id + 1, outcome: Outcome::Lost, job_bytes: 0 })
    }

    /// A record now ends the job `id`, and counts it. If it was missing, it must not count twice.
    pub(super) fn note_end_of_missing(&mut self, id: u64) {
        let Some(missing) = self.missing.as_mut().filter(|missing| missing.ids.contains(id)) else { return };
        missing.ids.remove(id..id + 1);
        if missing.jobs > 0 {
            missing.jobs -= 1;
            self.state.totals.lost -= 1;
        }
    }

    /// Gives up the missing jobs for good, if damaged records are before `offset`.
    pub(super) fn accept_loss_before(&mut self, offset: u64) -> Result<()> {
        let is_before =
            |missing: &mut MissingJobs| matches!(missing.gap, Gap::Damaged(first) if first < offset);
        let Some(missing) = self.missing.take_if(is_before) else { return Ok(()) };
        if let Err(error) = self.checkpoint() {
            self.missing = Some(missing);
            return Err(error);
        }
        report!(self, error, jobs = missing.jobs;
            "the queue gives up its damaged jobs for good. No repair brings them back any more");
        Ok(())
    }
}
