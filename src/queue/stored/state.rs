//! What a queue knows about its jobs. All functions are pure.
//!
//! A running queue and a replay change the state in the same way, with [`State::apply`]. Invariant: a job
//! is in exactly one of `backlog`, `started` and `failed`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::backlog::Backlog;
use super::record::{self, Event, JobHeader, Listing, Outcome, Run, Stage, Status, Totals, Tracked};

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) totals: Totals,
    pub(crate) backlog: Backlog,
    /// The jobs that are running, or that will run again.
    started: BTreeMap<u64, Tracked>,
    failed: BTreeMap<u64, Tracked>,
    /// The ids in `started` that can be handed out now.
    ready: BTreeSet<u64>,
    /// The end of the delay, and the id, of each delayed job in `started`.
    delayed: BTreeSet<(u64, u64)>,
    /// No delay has started after this time.
    latest_delay_millis: u64,
}

/// Where a job is.
#[derive(Debug, Clone)]
pub(crate) enum Location {
    Tracked(Tracked),
    /// It is the first job of this run.
    Backlog(Run),
}

impl Location {
    /// The job's record is not before this offset.
    pub(crate) fn offset(&self) -> u64 {
        match self {
            Location::Tracked(job) => job.offset,
            Location::Backlog(run) => run.offset,
        }
    }

    pub(crate) fn id(&self) -> u64 {
        match self {
            Location::Tracked(job) => job.id,
            Location::Backlog(run) => run.ids.start,
        }
    }
}

impl State {
    /// Applies the record at `offset`. Damage can hide any earlier record, so no event may rely on one.
    pub(crate) fn apply(&mut self, event: &Event<'_>, offset: u64) {
        match event {
            Event::Job { header, payload } => self.add(header, offset, record::stored_bytes(payload.len())),
            Event::Status(job) => self.track(*job),
            Event::End { ids, outcome, job_bytes } => self.end(ids, *outcome, *job_bytes),
            Event::Checkpoint { totals, listing: None } => {
                self.totals = Totals { next_id: totals.next_id.max(self.totals.next_id), ..*totals };
            }
            Event::Checkpoint { totals, listing: Some(listing) } => *self = State::listed(*totals, listing),
        }
    }

    fn listed(totals: Totals, listing: &Listing) -> State {
        let mut state = State { totals, ..State::default() };
        for run in &listing.runs {
            state.remove(&run.ids);
            state.backlog.insert(run.clone());
        }
        for job in &listing.tracked {
            state.track(*job);
        }
        state
    }

    fn add(&mut self, header: &JobHeader, offset: u64, bytes: u64) {
        if !header.is_copy {
            self.totals.job_bytes = self.totals.job_bytes.saturating_add(bytes);
            self.totals.largest_bytes = self.totals.largest_bytes.max(bytes.try_into().unwrap_or(u32::MAX));
        }
        if header.status != Status::NEW {
            return self.track(Tracked { id: header.id, offset, status: header.status });
        }
        let ids = header.id..header.id + 1;
        self.remove(&ids);
        self.backlog.insert(Run { ids, offset, are_copies: header.is_copy });
    }

    /// Sets the status of a job.
    pub(crate) fn track(&mut self, job: Tracked) {
        self.remove(&(job.id..job.id + 1));
        match job.status.stage {
            Stage::Failed => {
                self.failed.insert(job.id, job);
                return;
            }
            Stage::Waiting => {
                self.ready.insert(job.id);
            }
            Stage::Delayed(delay) => {
                self.delayed.insert((delay.end_millis(), job.id));
                self.latest_delay_millis = self.latest_delay_millis.max(delay.start_millis());
            }
            Stage::Running => {}
        }
        self.started.insert(job.id, job);
    }

    fn end(&mut self, ids: &Range<u64>, outcome: Outcome, job_bytes: u64) {
        self.remove(ids);
        let count = match outcome {
            Outcome::Finished => &mut self.totals.finished,
            Outcome::Dropped => &mut self.totals.dropped,
            Outcome::Lost => &mut self.totals.lost,
        };
        *count = count.saturating_add(ids.end - ids.start);
        self.totals.job_bytes = self.totals.job_bytes.saturating_sub(job_bytes);
        if self.jobs() == 0 {
            self.totals.job_bytes = 0;
            self.totals.largest_bytes = 0;
        }
    }

    /// Forgets the jobs with these ids, and makes sure that no push gets one of them.
    fn remove(&mut self, ids: &Range<u64>) {
        self.totals.next_id = self.totals.next_id.max(ids.end);
        self.backlog.remove(ids);
        while let Some((&id, _)) = self.failed.range(ids.clone()).next() {
            self.failed.remove(&id);
        }
        while let Some((&id, job)) = self.started.range(ids.clone()).next() {
            if let Stage::Delayed(delay) = job.status.stage {
                self.delayed.remove(&(delay.end_millis(), id));
            }
            self.ready.remove(&id);
            self.started.remove(&id);
        }
    }

    /// Makes the delayed jobs ready whose time has come. Otherwise, a clock that was a year ahead would
    /// hold a job for a year, so a delay also ends if the clock is before its start.
    pub(crate) fn end_delays(&mut self, clock_millis: u64) {
        let mut ended: Vec<u64> =
            self.delayed.range(..=(clock_millis, u64::MAX)).map(|(_, id)| *id).collect();
        if clock_millis < self.latest_delay_millis {
            self.latest_delay_millis = clock_millis;
            let is_ahead = |job: &&Tracked| match job.status.stage {
                Stage::Delayed(delay) => delay.start_millis() > clock_millis,
                _ => false,
            };
            ended.extend(self.started.values().filter(is_ahead).map(|job| job.id));
        }
        for id in ended {
            if let Some(job) = self.tracked(id) {
                self.track(Tracked { status: Status { stage: Stage::Waiting, ..job.status }, ..job });
            }
        }
    }

    pub(crate) fn next_delay_end(&self) -> Option<u64> {
        self.delayed.first().map(|(end, _)| *end)
    }

    /// The number of jobs in the queue, in any stage.
    pub(crate) fn jobs(&self) -> u64 {
        self.backlog.jobs() + self.tracked_jobs()
    }

    pub(crate) fn tracked_jobs(&self) -> u64 {
        self.started.len() as u64 + self.failed_jobs()
    }

    pub(crate) fn failed_jobs(&self) -> u64 {
        self.failed.len() as u64
    }

    pub(crate) fn delayed_jobs(&self) -> u64 {
        self.delayed.len() as u64
    }

    pub(crate) fn running_jobs(&self) -> u64 {
        (self.started.len() - self.ready.len() - self.delayed.len()) as u64
    }

    /// How many ids the queue knows the fate of. Unless damage hides records, that is all of them.
    pub(crate) fn accounted_ids(&self) -> u64 {
        let counts = [self.totals.finished, self.totals.dropped, self.totals.lost];
        counts.into_iter().fold(self.jobs(), u64::saturating_add)
    }

    pub(crate) fn tracked(&self, id: u64) -> Option<Tracked> {
        self.started.get(&id).or_else(|| self.failed.get(&id)).copied()
    }

    pub(crate) fn all_tracked(&self) -> impl Iterator<Item = &Tracked> {
        self.started.values().chain(self.failed.values())
    }

    pub(crate) fn first_failed_from(&self, id: u64) -> Option<Tracked> {
        self.failed.range(id..).next().map(|(_, job)| *job)
    }

    /// The oldest job that has run before, and can run now.
    pub(crate) fn oldest_returned(&self) -> Option<Tracked> {
        self.tracked(*self.ready.first()?)
    }

    /// The oldest job that can run now.
    pub(crate) fn oldest_ready(&self) -> Option<Location> {
        self.older_or_backlog(self.oldest_returned())
    }

    /// The oldest job that has not failed.
    pub(crate) fn oldest_unfailed(&self) -> Option<Location> {
        self.older_or_backlog(self.started.values().next().copied())
    }

    /// The oldest job that no worker has.
    pub(crate) fn oldest_idle(&self) -> Option<Location> {
        let started = self.started.values().find(|job| job.status.stage != Stage::Running);
        let oldest = started.into_iter().chain(self.failed.values().next()).min_by_key(|job| job.id);
        self.older_or_backlog(oldest.copied())
    }

    fn older_or_backlog(&self, job: Option<Tracked>) -> Option<Location> {
        let backlog = self.backlog.runs().next().cloned().map(Location::Backlog);
        job.map(Location::Tracked).into_iter().chain(backlog).min_by_key(Location::id)
    }

    /// No job has its bytes before this offset. `None` if the queue is empty.
    pub(crate) fn first_needed_offset(&self) -> Option<u64> {
        let runs = self.backlog.runs().map(|run| run.offset);
        self.all_tracked().map(|job| job.offset).chain(runs).min()
    }

    pub(crate) fn listing(&self) -> Listing {
        Listing {
            runs: self.backlog.runs().cloned().collect(),
            tracked: self.all_tracked().copied().collect(),
        }
    }

    /// The size of [`State::listing`] in a checkpoint.
    pub(crate) fn listing_bytes(&self) -> u64 {
        (self.backlog.runs().len() as u64 + self.tracked_jobs()) * record::HEADER_BYTES as u64
    }
}
