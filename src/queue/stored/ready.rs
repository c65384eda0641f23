//! The tracked jobs that can be handed out now, in each order that a take needs. All functions are pure.
//!
//! Invariant: a job's place follows from its stored status alone. So it outlasts a crash and a takeover.

use std::collections::BTreeMap;

use super::record::Tracked;
use super::sorted::{Index, Sorted, merge};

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
#[derive(Debug, Clone, Copy)]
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

/// The ready jobs of one priority.
#[derive(Debug, Default)]
pub(crate) struct Level {
    /// The untried jobs whose status does not say since when they can run.
    undated_ids: Sorted<u64>,
    /// The ids in `due`.
    due_ids: Sorted<u64>,
    /// The other untried jobs, by that time.
    due: Index,
    /// The ids in `retries`.
    tried_ids: Sorted<u64>,
    /// By their number of crashes, and then by the time from which they can run.
    retries: BTreeMap<u8, Index>,
}

impl Level {
    fn is_empty(&self) -> bool {
        self.undated_ids.is_empty() && self.due_ids.is_empty() && self.tried_ids.is_empty()
    }

    /// The ids that `job` belongs to, and its index by time.
    fn places_of(&mut self, job: &Tracked) -> (&mut Sorted<u64>, Option<&mut Index>) {
        if Retry::of(job).is_some() {
            (&mut self.tried_ids, Some(self.retries.entry(job.status.crashes).or_default()))
        } else if job.status.due_millis() > 0 {
            (&mut self.due_ids, Some(&mut self.due))
        } else {
            (&mut self.undated_ids, None)
        }
    }

    /// Their ids, oldest first.
    pub(crate) fn untried(&self) -> impl Iterator<Item = u64> {
        merge(self.undated_ids.iter().copied(), self.due_ids.iter().copied(), |id| *id)
    }

    pub(crate) fn oldest_untried(&self) -> Option<u64> {
        self.untried().next()
    }

    pub(crate) fn oldest_tried(&self) -> Option<u64> {
        self.tried_ids.first()
    }

    pub(crate) fn oldest(&self) -> Option<u64> {
        self.oldest_untried().into_iter().chain(self.oldest_tried()).min()
    }

    /// The retry that became due first, of those with up to `most_crashes`.
    pub(crate) fn first_retry(&self, most_crashes: u8, clock_millis: u64) -> Option<Retry> {
        let future = (clock_millis.saturating_add(1), 0);
        let first = |retries: &Index| retries.iter_from(future).next().copied().or(retries.first());
        let candidates = self.retries.range(..=most_crashes).filter_map(|(_, retries)| first(retries));
        let (due_millis, id) = candidates.min_by_key(|(due, id)| (Time::new(*due, clock_millis), *id))?;
        Some(Retry { due_millis, id })
    }
}

#[derive(Debug, Default)]
pub(crate) struct Ready {
    /// By priority. None is empty.
    levels: BTreeMap<i8, Level>,
    suspects: usize,
}

impl Ready {
    pub(crate) fn is_empty(&self) -> bool {
        self.levels.is_empty()
    }

    pub(super) fn insert(&mut self, job: &Tracked, priority: i8) {
        let (ids, by_time) = self.levels.entry(priority).or_default().places_of(job);
        ids.insert(job.id);
        if let Some(by_time) = by_time {
            by_time.insert((job.status.due_millis(), job.id));
        }
        self.suspects += usize::from(job.status.is_suspect());
    }

    pub(super) fn remove(&mut self, job: &Tracked, priority: i8) {
        let level = self.levels.entry(priority).or_default();
        let (ids, by_time) = level.places_of(job);
        let had_id = ids.remove(job.id).is_some();
        let had_time = by_time.is_none_or(|index| index.remove((job.status.due_millis(), job.id)).is_some());
        debug_assert!(had_id && had_time, "the place of a job has changed while it was ready");
        if level.is_empty() {
            self.levels.remove(&priority);
        }
        self.suspects -= usize::from(job.status.is_suspect());
    }

    pub(crate) fn has_suspects(&self) -> bool {
        self.suspects > 0
    }

    pub(crate) fn has_untried(&self) -> bool {
        self.levels.values().any(|level| level.oldest_untried().is_some())
    }

    pub(crate) fn level(&self, priority: i8) -> Option<&Level> {
        self.levels.get(&priority)
    }

    /// The highest priority up to `most` that has a job.
    pub(crate) fn highest_priority(&self, most: i8) -> Option<i8> {
        self.levels.range(..=most).next_back().map(|(priority, _)| *priority)
    }

    /// Since when the first job can run, of those whose status says that.
    pub(super) fn first_due_millis(&self) -> Option<u64> {
        let indexes = self.levels.values().flat_map(|level| level.retries.values().chain([&level.due]));
        indexes.filter_map(|index| index.iter_from((1, 0)).next()).map(|(millis, _)| *millis).min()
    }

    /// The oldest of the other jobs.
    pub(super) fn oldest_undated(&self) -> Option<u64> {
        let retries = self.levels.values().flat_map(|level| level.retries.values());
        let undated = self.levels.values().filter_map(|level| level.undated_ids.first());
        retries.filter_map(|index| index.ids_below(1).next()).chain(undated).min()
    }
}
