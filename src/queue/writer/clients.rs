//! Follows the processes that have jobs: those that have died, and those that come back to a new owner.
//!
//! Invariant: a living client keeps its jobs and its receipts.

use std::collections::{BTreeMap, BTreeSet};

use super::attempts::{self, Attempts};
use super::failure::{Ending, Interrupted};
use super::ledger::Ledger;
use super::upkeep::Upkeep;
use super::{lookup, supervision};
use crate::error::Result;
use crate::queue::request::{Restated, Standing};
use crate::queue::stored::read::StoredJob;
use crate::queue::stored::record::{Event, Tracked};
use crate::queue::stored::status::{Holder, Stage, Status};
use crate::support::mutant::{self, Mutant};

/// The running jobs of each client.
pub(super) fn jobs_of_clients(ledger: &Ledger) -> BTreeMap<u32, Vec<Tracked>> {
    let mut jobs: BTreeMap<u32, Vec<Tracked>> = BTreeMap::new();
    for job in ledger.state().running() {
        if let Some(holder) = job.status.holder() {
            jobs.entry(holder.client).or_default().push(job);
        }
    }
    jobs
}

/// Takes back the jobs of all other clients, and forgets their calls.
pub(super) fn keep_only_clients(
    ledger: &mut Ledger,
    upkeep: &mut Upkeep,
    attempts: &mut Attempts,
    living: &BTreeSet<u32>,
) {
    attempts.processes.keep_only(living);
    ledger.state_mut().receipts.keep_only(living);
    for (client, jobs) in jobs_of_clients(ledger) {
        if living.contains(&client) && !mutant::on(Mutant::QueueLivingRobbed) {
            continue;
        }
        let ending = Ending::Crash(interrupted(&jobs));
        for job in jobs {
            attempts.end_attempt_or_warn(ledger, upkeep, job.id, ending);
        }
        // The opening of an unshared queue does that itself.
        if client != Holder::UNSHARED {
            attempts::write_or_warn(ledger);
        }
    }
}

/// Makes the jobs of `client` those that it says it has.
pub(super) fn restate(
    ledger: &mut Ledger,
    upkeep: &mut Upkeep,
    attempts: &mut Attempts,
    client: u32,
    restated: &[Restated],
) {
    let mut known = BTreeSet::new();
    for job in restated {
        known.insert((job.held.id, Some(job.held.holder)));
    }
    for job in jobs_of_clients(ledger).remove(&client).unwrap_or_default() {
        // The answer to its take was lost.
        if !known.contains(&(job.id, job.status.holder()))
            && !supervision::keep_for_supervisor(ledger, attempts, &job)
            && !mutant::on(Mutant::QueueTakeStranded)
        {
            attempts.end_attempt_or_warn(ledger, upkeep, job.id, Ending::Unseen);
        }
    }
    for job in restated {
        attempts.processes.note_take(job.held.holder, job.taken_millis);
        supervision::watch(ledger, attempts, client, [job.held], job.age_millis);
        if let Err(error) = confirm(ledger, upkeep, attempts, job) {
            ledger.warnings.failed_upkeep("storing that a worker still has its job", &error);
        }
    }
}

fn confirm(
    ledger: &mut Ledger,
    upkeep: &mut Upkeep,
    attempts: &mut Attempts,
    restated: &Restated,
) -> Result<()> {
    let id = restated.held.id;
    let holder = restated.held.holder;
    upkeep.keep_reserve(ledger);
    let before = ledger.state().tracked(id).map_or(Status::NEW, |job| job.status);
    if before.holder() != Some(holder) {
        // A failed sync may have taken back the job itself, and given its id to another.
        if restated.standing != Standing::Durable && !mutant::on(Mutant::QueueReusedIdRevived) {
            return Ok(());
        }
        let Some(job) = lookup::read_by_id(ledger, id)? else { return Ok(()) };
        let trusts_count = mutant::on(Mutant::QueueEndedAttemptRevived);
        let is_lost =
            if trusts_count { before.attempts < restated.attempts } else { is_as_pushed(ledger, &job) };
        if !is_lost {
            return Ok(());
        }
        let status = Status { attempts: restated.attempts, stage: Stage::Running(holder), ..before };
        ledger.append_essential(&[Event::Status(Tracked { id, offset: job.offset(), status })]).map(drop)?;
    }
    attempts.start_timer(ledger, id, holder, restated.age_millis);
    attempts.start_isolation(ledger, id, holder, before.crashes, restated.age_millis);
    Ok(())
}

/// Whether no record shows that `job` was ever handed out. If a client has it all the same, a failed write
/// or sync has lost that attempt.
///
/// For any other job, a lost attempt would look like one that has ended, because `retry_failed` resets the
/// count. So a shared queue syncs those attempts before it answers, and only the stored [`Holder`] counts.
pub(super) fn is_as_pushed(ledger: &Ledger, job: &StoredJob) -> bool {
    let Some(Tracked { status, .. }) = ledger.state().tracked(job.header.id) else { return true };
    // Only its label keeps such a job out of the backlog.
    if status == Status::NEW && !job.label().is_plain() {
        return true;
    }
    status.attempts == 0 && status.delay().is_some() && status.delay() == job.header.status.delay()
}

fn interrupted(jobs: &[Tracked]) -> Interrupted {
    let counted = jobs.iter().filter(|job| job.status.holder().is_some_and(|holder| !holder.is_borrowed));
    Interrupted { jobs: jobs.len(), suspects: counted.filter(|job| job.status.is_suspect()).count() }
}
