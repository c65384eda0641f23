//! The tracked jobs that can be handed out now, in each order that a take needs. All functions are pure.
//!
//! Invariant: a job's place follows from its stored status alone. So it outlasts a crash and a takeover.

use std::collections::{BTreeMap, BTreeSet};

use super::record::Tracked;

/// A time of the system's clock, which can go back. A time in the future is from before such a step, so it
/// is earlier than all others. Otherwise, a wrong clock would let one kind of job starve the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Time {
    BeforeStep(u64),
    Past(u64),
}

impl Time {
    fn new(millis: u64, clock_millis: u64) -> Time {
        if millis > clock_millis { Time::BeforeStep(millis) } else { Time::Past(millis) }
    }
}

/// A job that has failed before, and can run again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Retry {
    due_millis: u64,
    pub(crate) id: u64,
}

impl Retry {
    fn of(job: &Tracked) -> Option<Retry> {
        let has_run = job.status.attempts > 0 || job.status.is_suspect();
        has_run.then(|| Retry { due_millis: job.status.due_millis(), id: job.id })
    }

    /// Whether it runs before the first attempt of a job that was pushed at this time.
    pub(crate) fn precedes(self, pushed_millis: u64, clock_millis: u64) -> bool {
        Time::new(self.due_millis, clock_millis) < Time::new(pushed_millis, clock_millis)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Ready {
    untried_ids: BTreeSet<u64>,
    /// The ids in `retries`.
    tried_ids: BTreeSet<u64>,
    /// By their number of crashes.
    retries: BTreeMap<u8, BTreeSet<Retry>>,
}

impl Ready {
    pub(super) fn jobs(&self) -> usize {
        self.untried_ids.len() + self.tried_ids.len()
    }

    pub(super) fn insert(&mut self, job: &Tracked) {
        if let Some(retry) = Retry::of(job) {
            self.tried_ids.insert(job.id);
            self.retries_like(job).insert(retry);
        } else {
            self.untried_ids.insert(job.id);
        }
    }

    pub(super) fn remove(&mut self, job: &Tracked) {
        if let Some(retry) = Retry::of(job) {
            self.tried_ids.remove(&job.id);
            let was_there = self.retries_like(job).remove(&retry);
            debug_assert!(was_there, "the place of a job has changed while it was ready");
        } else {
            self.untried_ids.remove(&job.id);
        }
    }

    fn retries_like(&mut self, job: &Tracked) -> &mut BTreeSet<Retry> {
        self.retries.entry(job.status.crashes).or_default()
    }

    pub(crate) fn has_suspects(&self) -> bool {
        self.retries.range(1..).any(|(_, suspects)| !suspects.is_empty())
    }

    pub(crate) fn oldest(&self) -> Option<u64> {
        self.untried_ids.first().into_iter().chain(self.tried_ids.first()).min().copied()
    }

    pub(crate) fn oldest_untried(&self) -> Option<u64> {
        self.untried_ids.first().copied()
    }

    /// The retry that became due first, of those with up to `most_crashes`.
    pub(crate) fn first_retry(&self, most_crashes: u8, clock_millis: u64) -> Option<Retry> {
        let future = Retry { due_millis: clock_millis.saturating_add(1), id: 0 };
        let first = |retries: &BTreeSet<Retry>| retries.range(future..).next().or(retries.first()).copied();
        let candidates = self.retries.range(..=most_crashes).filter_map(|(_, retries)| first(retries));
        candidates.min_by_key(|retry| (Time::new(retry.due_millis, clock_millis), retry.id))
    }
}
