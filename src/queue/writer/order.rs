//! Chooses the job that a take gets next. It has the highest priority. Without a backoff, and for borrowed
//! jobs, it is the oldest one of those.
//!
//! Invariant: with a backoff, a retry runs after the jobs that were pushed before it became due, and before
//! later ones of its priority. So neither starves the other.

use std::time::Duration;

use super::isolation::{Isolation, Waits};
use super::ledger::Ledger;
use super::{attempts, limit};
use crate::error::Result;
use crate::queue::stored::ready::{Level, Retry};
use crate::queue::stored::record::Tracked;
use crate::queue::stored::state::Location;
use crate::queue::stored::stats::PushTime;
use crate::queue::stored::status::{Holder, MOST_CRASHES};
use crate::support::mutant::{self, Mutant};

pub(super) enum Next {
    Job {
        location: Location,
        /// A batch must not go on past the turn of this retry.
        before: Option<Retry>,
    },
    /// This client must wait for one of its own jobs, for at most this time. Another one may get a job.
    HeldBack(Duration),
    Nothing,
}

impl Next {
    fn held_back(millis: u64) -> Next {
        Next::HeldBack(Duration::from_millis(millis))
    }
}

#[derive(Default)]
pub(super) struct Order {
    first_untried: PushTime,
}

impl Order {
    pub(super) fn choose(&mut self, ledger: &Ledger, isolation: &Isolation, holder: Holder) -> Result<Next> {
        if limit::room_of_client(ledger, holder.client) == 0 {
            return Ok(Next::HeldBack(Duration::MAX));
        }
        let mut priority = highest_priority(ledger, i8::MAX);
        if !attempts::follows_backoff(ledger, holder) {
            let oldest = priority.and_then(|priority| older_or_backlog(ledger, priority, Level::oldest));
            return Ok(oldest.map_or(Next::Nothing, |location| Next::Job { location, before: None }));
        }
        let waits = waits_of(ledger, isolation, holder.client);
        if let Some(time) = waits.for_any_job {
            return Ok(Next::held_back(time));
        }
        // A priority has nothing for this client if all its jobs are suspects that it must skip.
        while let Some(tried) = priority {
            match self.choose_fairly(ledger, tried, &waits)? {
                Next::Nothing => {
                    priority = tried.checked_sub(1).and_then(|most| highest_priority(ledger, most))
                }
                next => return Ok(next),
            }
        }
        let skip = waits.for_second_suspect.filter(|_| ledger.state().ready().has_suspects());
        Ok(skip.map_or(Next::Nothing, |skip| Next::held_back(skip.time)))
    }

    fn choose_fairly(&mut self, ledger: &Ledger, priority: i8, waits: &Waits) -> Result<Next> {
        let most_crashes = waits.for_second_suspect.map_or(MOST_CRASHES, |skip| skip.most_crashes);
        let level = ledger.state().ready().level(priority);
        let retry = level.and_then(|level| level.first_retry(most_crashes, ledger.now_millis()));
        if let Some(location) = older_or_backlog(ledger, priority, Level::oldest_untried)
            && !retry.map_or(Ok(false), |retry| self.is_turn_of(ledger, retry, &location))?
        {
            return Ok(Next::Job { location, before: retry });
        }
        let Some(job) = retry.and_then(|retry| ledger.state().tracked(retry.id)) else {
            return Ok(Next::Nothing);
        };
        Ok(match waits.for_suspect {
            Some(time) if job.status.is_suspect() => Next::held_back(time),
            _ => Next::Job { location: Location::Tracked(job), before: None },
        })
    }

    fn is_turn_of(&mut self, ledger: &Ledger, retry: Retry, untried: &Location) -> Result<bool> {
        if mutant::on(Mutant::QueueRetriesFirst) {
            return Ok(true);
        }
        if mutant::on(Mutant::QueueRetriesLast) {
            return Ok(false);
        }
        // A job that cannot be read goes first, so that the take counts it as lost.
        let pushed_millis = self.first_untried.pushed_millis(&ledger.log, untried)?;
        Ok(pushed_millis.is_some_and(|pushed| retry.precedes(pushed, ledger.now_millis())))
    }
}

fn has_suspects(ledger: &Ledger, isolation: &Isolation) -> bool {
    ledger.state().ready().has_suspects() || isolation.has_suspects()
}

/// The highest priority up to `most` that has a job which can run.
fn highest_priority(ledger: &Ledger, most: i8) -> Option<i8> {
    let of_backlog = first_of_backlog(ledger, most.min(0)).map(|_| 0);
    if of_backlog.is_some() && mutant::on(Mutant::QueuePriorityIgnored) {
        return of_backlog;
    }
    if mutant::on(Mutant::QueueLimitStalls)
        && ledger.room_to_track() == 0
        && ledger.state().backlog.jobs() > 0
    {
        return None;
    }
    ledger.state().ready().highest_priority(most).max(of_backlog)
}

/// The id of the backlog's first job, if that competes with the jobs of `priority`. It would have to be
/// tracked, so at the limit it cannot run.
fn first_of_backlog(ledger: &Ledger, priority: i8) -> Option<u64> {
    let run = ledger.state().backlog.runs().next().filter(|_| priority == 0 && ledger.room_to_track() > 0)?;
    Some(run.ids.start)
}

fn older_or_backlog(ledger: &Ledger, priority: i8, oldest: fn(&Level) -> Option<u64>) -> Option<Location> {
    let job =
        ledger.state().ready().level(priority).and_then(oldest).and_then(|id| ledger.state().tracked(id));
    if first_of_backlog(ledger, priority).is_some() {
        return ledger.state().older_or_backlog(job);
    }
    job.map(Location::Tracked)
}

/// The untried jobs that come right after the chosen job `id`, unless it is the turn of a retry first.
pub(super) fn tracked_after(ledger: &Ledger, id: u64, holder: Holder) -> impl Iterator<Item = Tracked> {
    let priority = ledger.state().label(id).priority;
    let level = ledger.state().ready().level(priority).filter(|level| level.oldest_untried() == Some(id));
    let tried = level.and_then(Level::oldest_tried).filter(|_| !attempts::follows_backoff(ledger, holder));
    let plain = first_of_backlog(ledger, priority).filter(|_| !mutant::on(Mutant::QueueBatchIgnoresPriority));
    let end = tried.into_iter().chain(plain).min().unwrap_or(u64::MAX);
    let ids = level.into_iter().flat_map(Level::untried).skip(1).take_while(move |id| *id < end);
    ids.filter_map(|id| ledger.state().tracked(id))
}

fn waits_of(ledger: &Ledger, isolation: &Isolation, client: u32) -> Waits {
    if !has_suspects(ledger, isolation) || mutant::on(Mutant::QueueSuspectsTogether) {
        return Waits::default();
    }
    let mut waits = isolation.waits(client, ledger.steady_millis());
    if mutant::on(Mutant::QueueSuspectJoined) {
        waits.for_any_job = None;
    }
    if mutant::on(Mutant::QueueSuspectJoins) {
        waits.for_suspect = None;
    }
    waits
}
