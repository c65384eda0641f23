//! Follows the processes that have jobs: those that have died, and those that come back to a new owner.
//!
//! Invariant: a living client keeps its jobs and its receipts.

use std::collections::{BTreeMap, BTreeSet};

use super::Writer;
use super::failure::Ending;
use crate::error::Result;
use crate::queue::request::Restated;
use crate::queue::stored::record::{Caller, Event, Tracked};
use crate::queue::stored::status::{Holder, Stage, Status};
use crate::support::mutant::{self, Mutant};

impl Writer {
    /// The running jobs of each client.
    pub(in crate::queue) fn jobs_of_clients(&self) -> BTreeMap<u32, Vec<Tracked>> {
        let mut jobs: BTreeMap<u32, Vec<Tracked>> = BTreeMap::new();
        for job in self.state.all_tracked() {
            if let Some(holder) = job.status.holder() {
                jobs.entry(holder.client).or_default().push(*job);
            }
        }
        jobs
    }

    /// Takes back the jobs of all other clients, and forgets their calls.
    pub(in crate::queue) fn keep_only_clients(&mut self, living: &BTreeSet<u32>) {
        self.state.receipts.retain(|(client, _), _| living.contains(client));
        for (client, jobs) in self.jobs_of_clients() {
            if living.contains(&client) && !mutant::on(Mutant::QueueLivingRobbed) {
                continue;
            }
            let ending = Ending::Crash { was_alone: jobs.len() == 1 };
            for job in jobs {
                if client == Holder::UNSHARED && self.settings.backoff().is_none() {
                    // The next opening would decide the same, so a full queue need not pay for a record.
                    self.take_back(job, ending);
                    self.checkpoints.is_overdue = true;
                } else {
                    self.end_attempt_or_warn(job.id, ending);
                }
            }
        }
    }

    /// Makes the jobs of `client` those that it says it has.
    pub(in crate::queue) fn restate(&mut self, client: u32, restated: &[Restated]) {
        let mut known = BTreeSet::new();
        for job in restated {
            known.insert((job.held.id, Some(job.held.holder)));
        }
        for job in self.jobs_of_clients().remove(&client).unwrap_or_default() {
            // The answer to its take was lost.
            if !known.contains(&(job.id, job.status.holder())) && !mutant::on(Mutant::QueueTakeStranded) {
                self.end_attempt_or_warn(job.id, Ending::Unseen);
            }
        }
        for job in restated {
            if let Err(error) = self.confirm(job) {
                self.failed_upkeep("storing that a worker still has its job", &error);
            }
        }
    }

    fn confirm(&mut self, restated: &Restated) -> Result<()> {
        let id = restated.held.id;
        let holder = restated.held.holder;
        self.keep_reserve();
        let before = self.state.tracked(id).map_or(Status::NEW, |job| job.status);
        if before.holder() != Some(holder) {
            // A failed write or sync has lost the record of this attempt, unless the queue counts it.
            let is_uncounted = before.attempts < restated.attempts;
            let is_lost = is_uncounted || holder.is_borrowed && before.stage == Stage::Waiting;
            let Some(job) = self.read_by_id(id)?.filter(|_| is_lost) else { return Ok(()) };
            let status = Status { attempts: restated.attempts, stage: Stage::Running(holder), ..before };
            self.append_essential(&[Event::Status(Tracked { id, offset: job.offset(), status })])
                .map(drop)?;
        }
        self.start_timer(id, holder, restated.age_millis);
        Ok(())
    }

    /// Gives the whole time limit to each running job whose age is unknown.
    pub(super) fn start_missing_timers(&mut self) {
        for job in self.jobs_of_clients().into_values().flatten() {
            if let Some(holder) = job.status.holder().filter(|_| !self.timers.has(job.id)) {
                self.start_timer(job.id, holder, 0);
            }
        }
    }

    /// The result of a call that has already taken effect.
    pub(in crate::queue) fn earlier_result(&self, caller: Caller) -> Option<u64> {
        if mutant::on(Mutant::QueueReceiptIgnored) {
            return None;
        }
        let receipt = self.state.receipts.get(&(caller.client, caller.slot))?;
        (receipt.caller == caller).then_some(receipt.result)
    }
}
