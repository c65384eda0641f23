//! What a queue knows about its jobs. All functions are pure.
//!
//! A running queue and a replay change the state in the same way, with [`State::apply`]. Invariant: a job
//! is in exactly one of `backlog`, `started` and `failed`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::backlog::Backlog;
use super::ready::Ready;
use super::reasons::Reasons;
use super::record::{self, Event, JobHeader, Listing, Outcome, ReasonAt, Receipt, Run, Totals, Tracked};
use super::status::{Stage, Status};
use crate::support::mutant::{self, Mutant};

/// A clock that is further than this before the start of a delay says nothing about that delay.
const LARGEST_STEP_MILLIS: u64 = 24 * 60 * 60 * 1000;

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) totals: Totals,
    pub(crate) backlog: Backlog,
    pub(crate) reasons: Reasons,
    /// By client and slot.
    pub(crate) receipts: BTreeMap<(u32, u8), Receipt>,
    /// The jobs that are running or delayed, or that will run again.
    started: BTreeMap<u64, Tracked>,
    failed: BTreeMap<u64, Tracked>,
    /// The jobs in `started` that can be handed out now.
    pub(crate) ready: Ready,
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
            &Event::Reason { id, attempts, text } => {
                let bytes = record::stored_bytes(text.len()).try_into().unwrap_or(u32::MAX);
                self.reasons.insert(ReasonAt { id, attempts, offset, bytes });
            }
            Event::Receipt(receipt) => self.keep(receipt),
            Event::Checkpoint { totals, receipts, listing } => {
                match listing {
                    Some(listing) => *self = State::listed(*totals, listing),
                    None => {
                        self.totals = Totals { next_id: totals.next_id.max(self.totals.next_id), ..*totals }
                    }
                }
                self.receipts.clear();
                receipts.iter().for_each(|receipt| self.keep(receipt));
            }
        }
    }

    fn keep(&mut self, receipt: &Receipt) {
        self.receipts.insert((receipt.caller.client, receipt.caller.slot), *receipt);
    }

    /// Damage can leave such a text, which nothing would ever free.
    pub(super) fn forget_reasons_without_jobs(&mut self) {
        let ids = self.reasons.all().map(|reason| reason.id);
        let ids: Vec<u64> = ids.filter(|id| self.tracked(*id).is_none()).collect();
        ids.into_iter().for_each(|id| self.reasons.remove(&(id..id + 1)));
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
        for reason in &listing.reasons {
            state.reasons.insert(*reason);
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
        self.reasons.follow(&job);
        match job.status.stage {
            Stage::Failed => {
                self.failed.insert(job.id, job);
                return;
            }
            Stage::Waiting | Stage::Due(_) => self.ready.insert(&job),
            Stage::Delayed(delay) => {
                self.delayed.insert((delay.end_millis(), job.id));
                self.latest_delay_millis = self.latest_delay_millis.max(delay.start_millis());
            }
            Stage::Running(_) => {}
        }
        self.started.insert(job.id, job);
    }

    fn end(&mut self, ids: &Range<u64>, outcome: Outcome, job_bytes: u64) {
        self.remove(ids);
        self.reasons.remove(ids);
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
        let are_new = ids.start >= self.totals.next_id;
        self.totals.next_id = self.totals.next_id.max(ids.end);
        if are_new || self.backlog.remove(ids) == ids.end - ids.start {
            return;
        }
        while let Some((&id, _)) = self.failed.range(ids.clone()).next() {
            self.failed.remove(&id);
        }
        // The ids of a batch have no gaps, so they need no search.
        let mut id = ids.start;
        while id < ids.end {
            let Some(job) = self.started.remove(&id) else {
                id = self.started.range(id..).next().map_or(ids.end, |(next, _)| *next);
                continue;
            };
            match job.status.stage {
                Stage::Delayed(delay) => {
                    self.delayed.remove(&(delay.end_millis(), id));
                }
                Stage::Waiting | Stage::Due(_) => self.ready.remove(&job),
                Stage::Running(_) | Stage::Failed => {}
            }
            id += 1;
        }
    }

    /// Makes the delayed jobs ready whose time has come. Returns whether any delay has changed.
    pub(crate) fn end_delays(&mut self, clock_millis: u64) -> bool {
        let has_gone_back = clock_millis < self.latest_delay_millis;
        if has_gone_back {
            self.follow_step_back(clock_millis);
        }
        let delayed = self.delayed.len();
        while let Some(&(_, id)) = self.delayed.first().filter(|(end, _)| *end <= clock_millis)
            && let Some(job) = self.tracked(id)
            && let Stage::Delayed(delay) = job.status.stage
        {
            let forgets = mutant::on(Mutant::QueueDueTimeForgotten);
            self.set_stage(job, if forgets { Stage::Waiting } else { Stage::Due(delay) });
        }
        has_gone_back || self.delayed.len() < delayed
    }

    /// A delay that starts in the future begins again now. Otherwise, a clock that was an hour ahead would
    /// add an hour to each backoff.
    fn follow_step_back(&mut self, clock_millis: u64) {
        self.latest_delay_millis = clock_millis;
        let delayed: Vec<Tracked> = self.delayed.iter().filter_map(|(_, id)| self.tracked(*id)).collect();
        for job in delayed {
            let Stage::Delayed(delay) = job.status.stage else { continue };
            match delay.start_millis().saturating_sub(clock_millis) {
                0 => {}
                _ if mutant::on(Mutant::QueueStepEndsDelay) => self.set_stage(job, Stage::Waiting),
                1..=LARGEST_STEP_MILLIS => {
                    self.set_stage(job, Stage::Delayed(delay.begun_again(clock_millis)))
                }
                _ => self.set_stage(job, Stage::Waiting),
            }
        }
    }

    fn set_stage(&mut self, job: Tracked, stage: Stage) {
        self.track(Tracked { status: Status { stage, ..job.status }, ..job });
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
        (self.started.len() - self.ready.jobs() - self.delayed.len()) as u64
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

    /// The tracked jobs from `id` on, by their ids.
    pub(crate) fn tracked_from(&self, id: u64) -> impl Iterator<Item = &Tracked> {
        let mut started = self.started.range(id..).map(|(_, job)| job).peekable();
        let mut failed = self.failed.range(id..).map(|(_, job)| job).peekable();
        std::iter::from_fn(move || {
            let next_failed = failed.peek().map_or(u64::MAX, |job| job.id);
            started.next_if(|job| job.id < next_failed).or_else(|| failed.next())
        })
    }

    pub(crate) fn oldest_failed(&self) -> Option<Tracked> {
        self.failed.values().next().copied()
    }

    /// Whether a job can run now.
    pub(crate) fn has_ready(&self) -> bool {
        self.ready.jobs() > 0 || self.backlog.jobs() > 0
    }

    /// The oldest job that has not failed.
    pub(crate) fn oldest_unfailed(&self) -> Option<Location> {
        self.older_or_backlog(self.started.values().next().copied())
    }

    /// The oldest job that no worker has.
    pub(crate) fn oldest_idle(&self) -> Option<Location> {
        let started = self.started.values().find(|job| job.status.holder().is_none());
        let oldest = started.into_iter().chain(self.failed.values().next()).min_by_key(|job| job.id);
        self.older_or_backlog(oldest.copied())
    }

    pub(crate) fn older_or_backlog(&self, job: Option<Tracked>) -> Option<Location> {
        let backlog = self.backlog.runs().next().cloned().map(Location::Backlog);
        job.map(Location::Tracked).into_iter().chain(backlog).min_by_key(Location::id)
    }

    /// No job has its bytes or its reason before this offset. `None` if the queue is empty.
    pub(crate) fn first_needed_offset(&self) -> Option<u64> {
        let runs = self.backlog.runs().map(|run| run.offset);
        let reasons = self.reasons.all().map(|reason| reason.offset);
        self.all_tracked().map(|job| job.offset).chain(runs).chain(reasons).min()
    }

    pub(crate) fn needs_version_4(&self) -> bool {
        self.reasons.bytes() > 0
            || !self.receipts.is_empty()
            || self.all_tracked().any(|job| job.status.needs_version_4())
    }

    pub(crate) fn listing(&self) -> Listing {
        Listing {
            runs: self.backlog.runs().cloned().collect(),
            tracked: self.all_tracked().copied().collect(),
            reasons: self.reasons.all().copied().collect(),
        }
    }

    /// The size of [`State::listing`] in a checkpoint.
    pub(crate) fn listing_bytes(&self) -> u64 {
        let others = self.backlog.runs().len() + self.reasons.all().len();
        (others as u64 + self.tracked_jobs()) * record::HEADER_BYTES as u64
    }
}
