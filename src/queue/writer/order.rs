//! Chooses the job that a take gets next. Without a backoff, and for borrowed jobs, that is the oldest one.
//!
//! Invariant: with a backoff, a retry runs after the jobs that were pushed before it became due, and before
//! later ones. So neither starves the other.

use std::time::Duration;

use super::Writer;
use super::isolation::Waits;
use crate::error::Result;
use crate::queue::settings::MOST_TRACKED;
use crate::queue::stored::ready::Retry;
use crate::queue::stored::state::Location;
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

impl Writer {
    pub(super) fn follows_backoff(&self, holder: Holder) -> bool {
        self.settings.backoff().is_some() && !holder.is_borrowed
    }

    /// Whether the end of a job can let a take go on.
    pub(super) fn has_suspects(&self) -> bool {
        self.state.ready.has_suspects() || self.isolation.has_suspects()
    }

    pub(super) fn choose(&mut self, holder: Holder) -> Result<Next> {
        if !self.follows_backoff(holder) {
            let oldest = self.older_or_backlog(self.state.ready.oldest());
            return Ok(oldest.map_or(Next::Nothing, |location| Next::Job { location, before: None }));
        }
        let waits = self.waits_of(holder.client);
        if let Some(time) = waits.for_any_job {
            return Ok(Next::held_back(time));
        }
        let most_crashes = waits.for_second_suspect.map_or(MOST_CRASHES, |skip| skip.most_crashes);
        let retry = self.state.ready.first_retry(most_crashes, self.now_millis());
        if let Some(location) = self.older_or_backlog(self.state.ready.oldest_untried())
            && !retry.map_or(Ok(false), |retry| self.is_turn_of(retry, &location))?
        {
            return Ok(Next::Job { location, before: retry });
        }
        let Some(job) = retry.and_then(|retry| self.state.tracked(retry.id)) else {
            let skip = waits.for_second_suspect.filter(|_| self.state.ready.has_suspects());
            return Ok(skip.map_or(Next::Nothing, |skip| Next::held_back(skip.time)));
        };
        Ok(match waits.for_suspect {
            Some(time) if job.status.is_suspect() => Next::held_back(time),
            _ => Next::Job { location: Location::Tracked(job), before: None },
        })
    }

    /// A job from the backlog would have to be tracked, so at the limit none can run.
    fn older_or_backlog(&self, id: Option<u64>) -> Option<Location> {
        let job = id.and_then(|id| self.state.tracked(id));
        if self.state.tracked_jobs() < MOST_TRACKED {
            return self.state.older_or_backlog(job);
        }
        job.map(Location::Tracked)
    }

    fn is_turn_of(&mut self, retry: Retry, untried: &Location) -> Result<bool> {
        if mutant::on(Mutant::QueueRetriesFirst) {
            return Ok(true);
        }
        if mutant::on(Mutant::QueueRetriesLast) {
            return Ok(false);
        }
        // A job that cannot be read goes first, so that the take counts it as lost.
        let pushed_millis = self.first_untried.pushed_millis(&self.log, untried)?;
        Ok(pushed_millis.is_some_and(|pushed| retry.precedes(pushed, self.now_millis())))
    }

    fn waits_of(&self, client: u32) -> Waits {
        if !self.has_suspects() || mutant::on(Mutant::QueueSuspectsTogether) {
            return Waits::default();
        }
        let mut waits = self.isolation.waits(client, self.log.outer_disk().steady_millis());
        if mutant::on(Mutant::QueueSuspectJoined) {
            waits.for_any_job = None;
        }
        if mutant::on(Mutant::QueueSuspectJoins) {
            waits.for_suspect = None;
        }
        waits
    }
}
