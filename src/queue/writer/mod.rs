//! The one place that changes a queue. A lock lets one thread at a time use it.
//!
//! `requests` leads each command to its call: `push`, `take`, `changes`, `clients`, `supervision` or `attempts`.
//! A call names the components that it can change. [`Ledger`] appends records and applies them, and `lookup` reads
//! jobs. [`Upkeep`] frees space and writes checkpoints. [`Attempts`] times the running jobs. [`Order`] chooses the
//! next job. [`Syncs`] makes the records durable that no call waits for, and [`ReservedIds`] keeps their ids unique.
//!
//! Invariant: no method waits for another thread of the program, and only the freeing of space waits for a
//! sync. So the pushes and acknowledgements of all threads share their syncs.

mod attempts;
mod changes;
mod checkpoints;
mod clients;
mod copies;
mod damage;
mod deadline;
mod failure;
mod holds;
mod ids;
mod isolation;
mod keys;
mod ledger;
mod limit;
mod lookup;
mod losses;
mod moves;
mod opening;
mod order;
mod origin;
mod plan;
mod processes;
mod push;
mod reasons;
mod recovered;
mod requests;
mod reserve;
mod settings_copy;
mod supervision;
mod syncs;
mod take;
mod tally;
mod timers;
mod upkeep;
mod version;
mod warnings;

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use super::request::Restated;
use super::settings::Settings;
use super::stored::read;
use super::stored::state::Location;
use super::stored::stats::{PushTime, QueueStats};
use crate::error::Result;
use crate::log::Log;
use crate::sharing::Slots;
use crate::support::metrics::{self, QueueMetrics};
use crate::support::mutant::{self, Mutant};
use attempts::Attempts;
use ids::ReservedIds;
use ledger::{Ledger, Wakes};
pub(super) use limit::check_limit;
use order::Order;
pub(super) use origin::{Origin, Patience};
use processes::Processes;
pub(super) use requests::{Applied, Tried};
use syncs::Syncs;
use upkeep::Upkeep;
pub(super) use upkeep::too_small;

pub(super) struct Writer {
    ledger: Ledger,
    upkeep: Upkeep,
    attempts: Attempts,
    order: Order,
    syncs: Syncs,
    ids: ReservedIds,
    oldest: PushTime,
    metrics: QueueMetrics,
}

impl Writer {
    pub(super) fn log(&self) -> &Log {
        &self.ledger.log
    }

    pub(super) fn settings(&self) -> Settings {
        self.ledger.settings()
    }

    pub(super) fn wakes(&mut self) -> &mut Wakes {
        &mut self.ledger.wakes
    }

    pub(super) fn end_late_attempts(&mut self) {
        self.attempts.end_late_attempts(&mut self.ledger, &mut self.upkeep);
    }

    pub(super) fn time_to_next_expiry(&self) -> Duration {
        self.attempts.time_to_next_expiry(&self.ledger)
    }

    pub(super) fn sync_if_due(&mut self) -> Duration {
        self.syncs.sync_if_due(&self.ledger)
    }

    fn oldest_millis(&mut self) -> Result<Option<u64>> {
        let Some(oldest) = self.ledger.state().oldest_unfailed() else { return Ok(None) };
        self.oldest.or_read(oldest.id(), || match &oldest {
            Location::Backlog(run) => self.ledger.peek_pushed_millis(run),
            Location::Tracked(job) => {
                Ok(read::tracked_job(&self.ledger.log, job)?.map(|it| it.header.pushed_millis))
            }
        })
    }

    /// Does what follows each call. The call has taken effect, so a failure here is only logged.
    pub(super) fn finish_call(&mut self) {
        if !mutant::on(Mutant::QueueNeverFreed)
            && let Err(error) = self.upkeep.tidy_if_due(&mut self.ledger)
        {
            self.ledger.warnings.failed_upkeep("freeing the space of finished jobs", &error);
        }
        if metrics::ON {
            // The next take reports a job that cannot be read.
            let oldest_millis = self.oldest_millis().ok().flatten();
            let stats = QueueStats::of(self.ledger.state(), None);
            self.metrics.jobs(stats.waiting, stats.running, stats.failed, oldest_millis);
            self.metrics.losses(stats.dropped, stats.lost, stats.uncounted_losses);
        }
    }

    pub(super) fn close(&mut self) -> Result<()> {
        // It only spares the next opening a replay.
        if let Err(error) = self.upkeep.checkpoints().write_if_changed(&mut self.ledger) {
            self.ledger.warnings.failed_upkeep("writing a checkpoint", &error);
        }
        if let Err(error) = self.ids.release(&self.ledger) {
            self.ledger.warnings.failed_upkeep("releasing the reserved ids", &error);
        }
        self.ledger.log.close()
    }

    /// How long until a delay ends.
    pub(in crate::queue) fn time_to_next_delay_end(&self) -> Duration {
        let left =
            self.ledger.state().next_delay_end().map(|end| end.saturating_sub(self.ledger.now_millis()));
        left.map_or(Duration::MAX, Duration::from_millis)
    }
}

/// What only the owner of a shared queue needs.
impl Writer {
    pub(super) fn restate(&mut self, client: u32, is_operator: bool, jobs: &[Restated]) {
        if !is_operator {
            self.attempts.note_program();
        }
        clients::restate(&mut self.ledger, &mut self.upkeep, &mut self.attempts, client, jobs);
    }

    pub(super) fn keep_only_clients(&mut self, living: &BTreeSet<u32>) {
        clients::keep_only_clients(&mut self.ledger, &mut self.upkeep, &mut self.attempts, living);
    }

    /// The clients that have jobs.
    pub(super) fn workers(&self) -> impl Iterator<Item = u32> {
        self.ledger.state().running().filter_map(|job| Some(job.status.holder()?.client))
    }

    pub(super) fn processes(&mut self) -> &mut Processes {
        &mut self.attempts.processes
    }

    pub(super) fn keep_only_slots(&mut self, client: u32, in_use: Slots) {
        in_use.others().for_each(|slot| self.ledger.forget_receipt(client, slot));
    }

    pub(super) fn lend_reserve(&mut self, create: &mut dyn FnMut() -> io::Result<()>) -> io::Result<()> {
        self.ledger.lend_reserve(create)
    }

    pub(super) fn take_warnings(&mut self) -> Vec<String> {
        self.ledger.warnings.take()
    }
}
