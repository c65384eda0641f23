//! Keeps the way back open for the jobs that damage has cost, while a repair could bring them back.
//!
//! They count as lost, but only in memory. Invariant: until the queue accepts their loss, it writes no listing,
//! and stores counts without them. So a replay of the repaired log finds them again.

use std::ops::Range;

use super::warnings::{Warnings, report};
use crate::error::Result;
use crate::log::Log;
use crate::manifest::OffsetRanges;
use crate::queue::stored::missing::{Gap, MissingJobs};
use crate::queue::stored::record::{Event, Outcome, Totals};
use crate::queue::stored::replay::Replayed;
use crate::queue::stored::state::State;
use crate::support::mutant::{self, Mutant};

#[derive(Default)]
pub(super) struct Damage {
    /// The jobs that a repair could bring back.
    missing: Option<MissingJobs>,
    /// See [`Damage::take_newly_lost`].
    newly_lost: Vec<Range<u64>>,
}

impl Damage {
    /// Tells what the replay has missed, and waits for a repair if one can help.
    pub(super) fn after(replayed: &mut Replayed, warnings: &mut Warnings) -> Damage {
        let Some(missing) = replayed.missing.take() else { return Damage::default() };
        if missing.await_repair() && !mutant::on(Mutant::QueueDamageIsLoss) {
            let totals = &mut replayed.state.totals;
            totals.uncounted_losses = totals.uncounted_losses.saturating_add(missing.may_be_more.into());
            warn_of_damage(warnings, missing.jobs);
            return Damage { missing: Some(missing), newly_lost: Vec::new() };
        }
        match missing.gap {
            _ if missing.jobs == 0 => {}
            Gap::BeforeStart => report!(warnings, error, jobs = missing.jobs;
                "these jobs are lost, because the log begins after their records. If it was restored to a \
                 point, restore a whole backup instead"),
            Gap::GivenUp | Gap::Damaged(_) => report!(warnings, error, jobs = missing.jobs;
                "these jobs are lost, because a repair has given up their records"),
        }
        Damage::default()
    }

    /// Moves the jobs in the `damaged` records here from `state`. Returns whether there were any.
    pub(super) fn add(
        &mut self,
        log: &Log,
        state: &mut State,
        damaged: &OffsetRanges,
        warnings: &mut Warnings,
    ) -> Result<bool> {
        let ids = MissingJobs::add_damaged(&mut self.missing, log, state, damaged)?;
        if !ids.is_empty() {
            self.newly_lost.extend(ids.iter());
            warn_of_damage(warnings, ids.count());
        }
        Ok(!ids.is_empty())
    }

    /// The ids of the jobs that were lost since the last call. Workers may have been running them.
    pub(super) fn take_newly_lost(&mut self) -> Vec<Range<u64>> {
        std::mem::take(&mut self.newly_lost)
    }

    pub(super) fn has_missing(&self) -> bool {
        self.missing.is_some()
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

    pub(super) fn is_missing(&self, id: u64) -> bool {
        self.missing.as_ref().is_some_and(|missing| missing.ids.contains(id))
    }

    /// The end of the missing job that has `key`. Otherwise, a repair would bring back a second job with it.
    pub(super) fn end_of_key(&self, key: &[u8]) -> Option<Event<'static>> {
        let id = self.missing.as_ref()?.id_of_key(key)?;
        Some(Event::End { ids: id..id + 1, outcome: Outcome::Lost, job_bytes: 0 })
    }

    /// A record now ends these jobs, and counts them. One that was missing must not count twice.
    pub(super) fn note_end(&mut self, ids: &Range<u64>, outcome: Outcome, totals: &mut Totals) {
        if outcome == Outcome::Lost {
            self.newly_lost.push(ids.clone());
        }
        let Some(missing) = &mut self.missing else { return };
        let ended = missing.ids.count_in(ids).min(missing.jobs);
        missing.ids.remove(ids.clone());
        missing.jobs -= ended;
        totals.lost = totals.lost.saturating_sub(ended);
    }

    /// Forgets the missing jobs, if damaged records are before `offset`. The next checkpoint stores their loss.
    pub(super) fn take_before(&mut self, offset: u64) -> Option<MissingJobs> {
        self.missing.take_if(|missing| matches!(missing.gap, Gap::Damaged(first) if first < offset))
    }

    /// For a checkpoint that has failed.
    pub(super) fn put_back(&mut self, missing: MissingJobs) {
        self.missing = Some(missing);
    }
}

fn warn_of_damage(warnings: &mut Warnings, jobs: u64) {
    report!(warnings, error, jobs = jobs;
        "the queue is damaged, and goes on without at least these jobs. They count as lost, but a repair \
         with a backup brings them back until the queue needs their space. Run log-repair check");
}
