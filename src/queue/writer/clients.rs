//! Follows the processes that have jobs: those that have died, and those that come back to a new owner.
//!
//! Invariant: a living client keeps its jobs and its receipts.

use std::collections::{BTreeMap, BTreeSet};

use super::Writer;
use super::failure::{Ending, Interrupted};
use crate::error::Result;
use crate::queue::request::{Restated, Standing};
use crate::queue::stored::read::StoredJob;
use crate::queue::stored::record::{Caller, Event, Tracked};
use crate::queue::stored::status::{Holder, Stage, Status};
use crate::support::mutant::{self, Mutant};

impl Writer {
    /// The running jobs of each client.
    pub(in crate::queue) fn jobs_of_clients(&self) -> BTreeMap<u32, Vec<Tracked>> {
        let mut jobs: BTreeMap<u32, Vec<Tracked>> = BTreeMap::new();
        for job in self.state.running() {
            if let Some(holder) = job.status.holder() {
                jobs.entry(holder.client).or_default().push(job);
            }
        }
        jobs
    }

    /// Takes back the jobs of all other clients, and forgets their calls.
    pub(in crate::queue) fn keep_only_clients(&mut self, living: &BTreeSet<u32>) {
        self.processes.keep_only(living);
        self.state.receipts.retain(|(client, _), _| living.contains(client));
        for (client, jobs) in self.jobs_of_clients() {
            if living.contains(&client) && !mutant::on(Mutant::QueueLivingRobbed) {
                continue;
            }
            let ending = Ending::Crash(interrupted(&jobs));
            for job in jobs {
                self.end_attempt_or_warn(job.id, ending);
            }
            // The opening of an unshared queue does that itself.
            if client != Holder::UNSHARED {
                self.write_or_warn();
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
            if !known.contains(&(job.id, job.status.holder()))
                && !self.keep_for_supervisor(&job)
                && !mutant::on(Mutant::QueueTakeStranded)
            {
                self.end_attempt_or_warn(job.id, Ending::Unseen);
            }
        }
        for job in restated {
            if let Some(taken_millis) = job.taken_millis {
                self.processes.note_take(job.held.holder, taken_millis);
            }
            self.watch(client, [job.held], job.age_millis);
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
            // A failed sync may have taken back the job itself, and given its id to another.
            if restated.standing != Standing::Durable && !mutant::on(Mutant::QueueReusedIdRevived) {
                return Ok(());
            }
            let Some(job) = self.read_by_id(id)? else { return Ok(()) };
            let trusts_count = mutant::on(Mutant::QueueEndedAttemptRevived);
            let is_lost =
                if trusts_count { before.attempts < restated.attempts } else { self.is_as_pushed(&job) };
            if !is_lost {
                return Ok(());
            }
            let status = Status { attempts: restated.attempts, stage: Stage::Running(holder), ..before };
            self.append_essential(&[Event::Status(Tracked { id, offset: job.offset(), status })])
                .map(drop)?;
        }
        self.start_timer(id, holder, restated.age_millis);
        self.start_isolation(id, holder, before.crashes, restated.age_millis);
        Ok(())
    }

    /// Whether no record shows that `job` was ever handed out. If a client has it all the same, a failed write
    /// or sync has lost that attempt.
    ///
    /// For any other job, a lost attempt would look like one that has ended, because `retry_failed` resets the
    /// count. So a shared queue syncs those attempts before it answers, and only the stored [`Holder`] counts.
    pub(super) fn is_as_pushed(&self, job: &StoredJob) -> bool {
        let Some(Tracked { status, .. }) = self.state.tracked(job.header.id) else { return true };
        // Only its label keeps such a job out of the backlog.
        if status == Status::NEW && !job.label().is_plain() {
            return true;
        }
        status.attempts == 0 && status.delay().is_some() && status.delay() == job.header.status.delay()
    }

    /// Lets each running job whose age is unknown begin now.
    pub(super) fn start_missing_timers(&mut self) {
        for job in self.jobs_of_clients().into_values().flatten() {
            let Some(holder) = job.status.holder() else { continue };
            if !self.timers.has(job.id) {
                self.start_timer(job.id, holder, 0);
            }
            if !self.isolation.has(job.id) {
                self.start_isolation(job.id, holder, job.status.crashes, 0);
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

fn interrupted(jobs: &[Tracked]) -> Interrupted {
    let counted = jobs.iter().filter(|job| job.status.holder().is_some_and(|holder| !holder.is_borrowed));
    Interrupted { jobs: jobs.len(), suspects: counted.filter(|job| job.status.is_suspect()).count() }
}
