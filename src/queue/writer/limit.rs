//! Keeps the tracked jobs within `max_tracked_jobs`, which bounds the queue's memory.
//!
//! Damage, or an opening without that option, can leave more. Invariant: no push or take then adds to them,
//! and those that are due still run.

use super::ledger::Ledger;
use super::lookup;
use crate::error::{Error, QueueLimit, Result};
use crate::queue::request::{Push, full};
use crate::queue::settings::MOST_TRACKED;
use crate::queue::stored::record::{Event, Outcome};
use crate::queue::stored::state::State;
use crate::support::mutant::{self, Mutant};

/// A client names all its jobs in one greeting.
const MOST_OF_A_CLIENT: u64 = 100_000;

/// Refuses a new limit below what the queue has.
pub(in crate::queue) fn check_limit(state: &State, given: Option<u64>) -> Result<()> {
    let jobs = state.tracked_jobs();
    let earlier = state.totals.most_tracked.unwrap_or(MOST_TRACKED);
    let Some(limit) = given.filter(|limit| *limit != earlier && *limit < jobs) else { return Ok(()) };
    let why = format!(
        "{limit} is below the {jobs} jobs that the queue already tracks. No job is lost. Open the queue with a \
         higher limit, and finish or cancel some jobs first"
    );
    Err(Error::InvalidOption { option: "max_tracked_jobs", why })
}

pub(super) fn room_of_client(ledger: &Ledger, client: u32) -> u64 {
    MOST_OF_A_CLIENT.saturating_sub(ledger.state().jobs_of_client(client))
}

/// Refuses a push that could wait for years, or for ever.
pub(super) fn check_tracking(ledger: &Ledger, push: &Push<'_>) -> Result<()> {
    let jobs = push.jobs.len() as u64;
    let limit = ledger.settings().most_tracked();
    let for_delays = if mutant::on(Mutant::QueueDelaysFillLimit) {
        limit
    } else {
        ledger.settings().most_tracked_for_delays()
    };
    if !push.options.delay.is_zero() && ledger.state().tracked_jobs() + jobs > for_delays {
        return Err(full(ledger.log.directory(), QueueLimit::DelayedJobs));
    }
    if push.options.has_priority_or_key() && jobs > limit {
        let why = format!(
            "it is {limit}, so a batch of {jobs} jobs with a priority can never fit. Nothing was pushed. \
             Push smaller batches, or raise the limit"
        );
        return Err(Error::InvalidOption { option: "max_tracked_jobs", why });
    }
    Ok(())
}

/// How many jobs of `push` the limit has no room for.
fn excess_of(ledger: &Ledger, push: &Push<'_>) -> u64 {
    let tracked = if push.options.has_priority_or_key() { push.jobs.len() as u64 } else { 0 };
    tracked.saturating_sub(ledger.room_to_track())
}

pub(super) fn can_track(ledger: &Ledger, push: &Push<'_>, may_drop: bool) -> bool {
    let droppable = if may_drop { ledger.state().tracked_jobs() - ledger.state().running_jobs() } else { 0 };
    excess_of(ledger, push) <= droppable
}

/// The ends of the oldest tracked jobs that must give way to `push`. Dropping others would free no room.
/// They go into the batch of that push, so one that fails drops nothing.
pub(super) fn drops_for(ledger: &mut Ledger, push: &Push<'_>) -> Result<Vec<Event<'static>>> {
    let mut ends = Vec::new();
    let mut from_id = 0;
    for _ in 0..excess_of(ledger, push) {
        let Some(oldest) = ledger.state().first_idle_from(from_id) else { break };
        from_id = oldest.id + 1;
        if let Some(job) = lookup::read_by_id(ledger, oldest.id)? {
            let job_bytes = job.stored_bytes();
            ends.push(Event::End { ids: oldest.id..from_id, outcome: Outcome::Dropped, job_bytes });
        }
    }
    Ok(ends)
}
