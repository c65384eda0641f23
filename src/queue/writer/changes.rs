//! Retries, discards and cancels jobs that no worker has, and ends their delays.
//!
//! Invariant: the records of one change and its receipt are one batch. So a repeated call changes nothing.

use super::attempts::{Attempts, add_end};
use super::ledger::Ledger;
use super::upkeep::Upkeep;
use super::{keys, lookup, losses};
use crate::error::Result;
use crate::queue::request::{Change, IDS_IN_A_CHANGE};
use crate::queue::stored::read::RunReader;
use crate::queue::stored::record::{Caller, Event, Receipt, Tracked};
use crate::queue::stored::state::Location;
use crate::queue::stored::status::{Delay, Failure, Stage, Status};
use crate::support::mutant::{self, Mutant};

/// Clearing reads each job for its size. Other calls get their turn after this much.
const CLEARED_AT_ONCE: u64 = 1 << 20;

type Events = Vec<Event<'static>>;

/// Returns the number of changed jobs.
pub(super) fn change(
    ledger: &mut Ledger,
    upkeep: &mut Upkeep,
    attempts: &mut Attempts,
    change: &Change,
    caller: Option<Caller>,
) -> Result<u64> {
    if let Some(result) = caller.and_then(|caller| ledger.state().receipts.result_of(caller)) {
        return Ok(result);
    }
    attempts.follow_clock(ledger, upkeep);
    upkeep.keep_reserve(ledger);
    let now_millis = ledger.now_millis();
    let mut events = match change {
        Change::RetryFailed(ids) => keys::with_unique_keys(
            ledger,
            attempts,
            failed_among(ledger, ids).map(|job| retried(job, now_millis)).collect(),
        )?,
        Change::DiscardFailed(ids) => ends_of(ledger, failed_among(ledger, ids).map(|job| job.id).collect())?,
        Change::Cancel(ids) => ends_of(ledger, distinct(ids).filter(|id| is_idle(ledger, *id)).collect())?,
        Change::RunNow(ids) => {
            distinct(ids).filter_map(|id| made_due(ledger.state().tracked(id)?, now_millis)).collect()
        }
        Change::ClearBelow(end) => oldest_ends(ledger, upkeep, *end)?,
    };
    let jobs = |event: &Event<'_>| match event {
        Event::End { ids, .. } => ids.end - ids.start,
        _ => 1,
    };
    let result = events.iter().map(jobs).sum();
    if result > 0 {
        events.extend(caller.map(|caller| Event::Receipt(Receipt { caller, result })));
        ledger.append_essential(&events).map(drop)?;
    }
    Ok(result)
}

fn failed_among(ledger: &Ledger, ids: &[u64]) -> impl Iterator<Item = Tracked> {
    distinct(ids).filter_map(|id| ledger.state().tracked(id)).filter(|job| job.status.stage == Stage::Failed)
}

fn is_idle(ledger: &Ledger, id: u64) -> bool {
    if mutant::on(Mutant::QueueRunningCancelled) {
        return true;
    }
    ledger.state().tracked(id).is_none_or(|job| job.status.holder().is_none())
}

fn ends_of(ledger: &mut Ledger, ids: Vec<u64>) -> Result<Events> {
    let mut ends = Vec::new();
    for id in ids {
        debug_assert!(is_idle(ledger, id), "a worker has this job");
        if let Some(job) = lookup::read_by_id(ledger, id)? {
            add_end(&mut ends, id, job.stored_bytes());
        } else if ledger.damage().is_missing(id) {
            // Otherwise, a repair would bring it back.
            lookup::give_up(ledger, id..id + 1)?;
        }
        // The caller can give any number.
        losses::forget(ledger, id..id.saturating_add(1))?;
    }
    Ok(ends)
}

/// The ends of some idle jobs below `end`. It is empty only if there is no such job.
fn oldest_ends(ledger: &mut Ledger, upkeep: &mut Upkeep, end: u64) -> Result<Events> {
    let mut ends = Vec::new();
    while ends.is_empty() {
        match ledger.state().oldest_idle().filter(|oldest| oldest.id() < end) {
            // No repair and no backup may bring back a job that is cleared.
            None => {
                upkeep.checkpoints().accept_loss_before(ledger, u64::MAX)?;
                return losses::forget(ledger, 0..end).map(|()| ends);
            }
            Some(Location::Tracked(oldest)) => {
                let ids = ledger.state().tracked_from(oldest.id).map(|job| job.id).take_while(|id| *id < end);
                ends =
                    ends_of(ledger, ids.filter(|id| is_idle(ledger, *id)).take(IDS_IN_A_CHANGE).collect())?;
            }
            Some(Location::Backlog(run)) => {
                let mut reader = RunReader::new(&ledger.log, &run);
                let mut next = lookup::next_of(ledger, &mut reader, run.ids.clone())?;
                let mut bytes = 0;
                while let Some(job) = next.filter(|job| job.header.id < end && bytes < CLEARED_AT_ONCE) {
                    add_end(&mut ends, job.header.id, job.stored_bytes());
                    bytes += job.stored_bytes();
                    // After a gap, the next call counts the lost jobs.
                    next = reader.next()?.filter(|next| next.header.id == job.header.id + 1);
                }
            }
        }
    }
    Ok(ends)
}

/// Without its mark, a move would put the job back into the backlog, where a late worker could claim it. See
/// [`is_as_pushed`](super::clients::is_as_pushed).
fn retried(job: Tracked, now_millis: u64) -> Tracked {
    let failure = (!mutant::on(Mutant::QueueRetriedLooksNew)).then(|| Failure::mark(now_millis));
    Tracked { status: Status { failure, has_lost_key: job.status.has_lost_key, ..Status::NEW }, ..job }
}

/// `None` unless the job is delayed.
fn made_due(job: Tracked, now_millis: u64) -> Option<Event<'static>> {
    let Stage::Delayed(delay) = job.status.stage else { return None };
    // The start of a pause is also the stored time of the failure.
    let start_millis = job.status.failure.and(delay.start_millis()).unwrap_or(now_millis).min(now_millis);
    let stage = Stage::Due(Delay::new(start_millis, (now_millis - start_millis).into()));
    Some(Event::Status(Tracked { status: Status { stage, ..job.status }, ..job }))
}

fn distinct(ids: &[u64]) -> impl Iterator<Item = u64> {
    debug_assert!(ids.len() <= IDS_IN_A_CHANGE);
    let is_first = |(place, id): &(usize, &u64)| !ids.iter().take(*place).any(|earlier| earlier == *id);
    ids.iter().enumerate().filter(is_first).map(|(_, id)| *id)
}
