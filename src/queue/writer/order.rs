//! Chooses the job that a take gets next. It has the highest priority. Without a backoff, and for borrowed
//! jobs, it is the oldest one of those.
//!
//! Invariant: with a backoff, a retry runs after the jobs that were pushed before it became due, and before
//! later ones of its priority. So neither starves the other.

use std::time::Duration;

use super::Writer;
use super::isolation::Waits;
use crate::error::Result;
use crate::queue::stored::ready::{Level, Retry};
use crate::queue::stored::record::Tracked;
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

    fn has_suspects(&self) -> bool {
        self.state.ready().has_suspects() || self.isolation.has_suspects()
    }

    pub(super) fn choose(&mut self, holder: Holder) -> Result<Next> {
        if self.room_of_client(holder.client) == 0 {
            return Ok(Next::HeldBack(Duration::MAX));
        }
        let mut priority = self.highest_priority(i8::MAX);
        if !self.follows_backoff(holder) {
            let oldest = priority.and_then(|priority| self.older_or_backlog(priority, Level::oldest));
            return Ok(oldest.map_or(Next::Nothing, |location| Next::Job { location, before: None }));
        }
        let waits = self.waits_of(holder.client);
        if let Some(time) = waits.for_any_job {
            return Ok(Next::held_back(time));
        }
        // A priority has nothing for this client if all its jobs are suspects that it must skip.
        while let Some(tried) = priority {
            match self.choose_fairly(tried, &waits)? {
                Next::Nothing => priority = tried.checked_sub(1).and_then(|most| self.highest_priority(most)),
                next => return Ok(next),
            }
        }
        let skip = waits.for_second_suspect.filter(|_| self.state.ready().has_suspects());
        Ok(skip.map_or(Next::Nothing, |skip| Next::held_back(skip.time)))
    }

    /// The highest priority up to `most` that has a job which can run.
    fn highest_priority(&self, most: i8) -> Option<i8> {
        let of_backlog = self.first_of_backlog(most.min(0)).map(|_| 0);
        if of_backlog.is_some() && mutant::on(Mutant::QueuePriorityIgnored) {
            return of_backlog;
        }
        if mutant::on(Mutant::QueueLimitStalls) && self.room_to_track() == 0 && self.state.backlog.jobs() > 0
        {
            return None;
        }
        self.state.ready().highest_priority(most).max(of_backlog)
    }

    fn choose_fairly(&mut self, priority: i8, waits: &Waits) -> Result<Next> {
        let most_crashes = waits.for_second_suspect.map_or(MOST_CRASHES, |skip| skip.most_crashes);
        let level = self.state.ready().level(priority);
        let retry = level.and_then(|level| level.first_retry(most_crashes, self.now_millis()));
        if let Some(location) = self.older_or_backlog(priority, Level::oldest_untried)
            && !retry.map_or(Ok(false), |retry| self.is_turn_of(retry, &location))?
        {
            return Ok(Next::Job { location, before: retry });
        }
        let Some(job) = retry.and_then(|retry| self.state.tracked(retry.id)) else {
            return Ok(Next::Nothing);
        };
        Ok(match waits.for_suspect {
            Some(time) if job.status.is_suspect() => Next::held_back(time),
            _ => Next::Job { location: Location::Tracked(job), before: None },
        })
    }

    /// The id of the backlog's first job, if that competes with the jobs of `priority`. It would have to be
    /// tracked, so at the limit it cannot run.
    fn first_of_backlog(&self, priority: i8) -> Option<u64> {
        let run = self.state.backlog.runs().next().filter(|_| priority == 0 && self.room_to_track() > 0)?;
        Some(run.ids.start)
    }

    fn older_or_backlog(&self, priority: i8, oldest: fn(&Level) -> Option<u64>) -> Option<Location> {
        let job = self.state.ready().level(priority).and_then(oldest).and_then(|id| self.state.tracked(id));
        if self.first_of_backlog(priority).is_some() {
            return self.state.older_or_backlog(job);
        }
        job.map(Location::Tracked)
    }

    /// The untried jobs that come right after the chosen job `id`, unless it is the turn of a retry first.
    pub(super) fn tracked_after(&self, id: u64, holder: Holder) -> impl Iterator<Item = Tracked> {
        let priority = self.state.label(id).priority;
        let level = self.state.ready().level(priority).filter(|level| level.oldest_untried() == Some(id));
        let tried = level.and_then(Level::oldest_tried).filter(|_| !self.follows_backoff(holder));
        let plain =
            self.first_of_backlog(priority).filter(|_| !mutant::on(Mutant::QueueBatchIgnoresPriority));
        let end = tried.into_iter().chain(plain).min().unwrap_or(u64::MAX);
        let ids = level.into_iter().flat_map(Level::untried).skip(1).take_while(move |id| *id < end);
        ids.filter_map(|id| self.state.tracked(id))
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
        let mut waits = self.isolation.waits(client, self.steady_millis());
        if mutant::on(Mutant::QueueSuspectJoined) {
            waits.for_any_job = None;
        }
        if mutant::on(Mutant::QueueSuspectJoins) {
            waits.for_suspect = None;
        }
        waits
    }
}
