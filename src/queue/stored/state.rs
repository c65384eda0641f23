//! What a queue knows about its jobs. All functions are pure.
//!
//! A running queue and a replay change the state in the same way, with [`State::apply`]. Invariant: a job
//! is in either `backlog` or `table`, and its id is below the next one.

use std::borrow::Borrow;
use std::ops::Range;

use super::backlog::Backlog;
use super::label::{Digest, Label};
use super::part::{self, Item};
use super::ready::Ready;
use super::reasons::Reasons;
use super::receipts::Receipts;
use super::record::{self, Event, JobHeader, Listing, Outcome, ReasonAt, Run, SettingsCopy, Totals, Tracked};
use super::restarts::Restarts;
use super::sorted::merge;
use super::status::{Delay, Stage, Status};
use super::table::{Entry, Table};
use crate::format::fields::stable_hash;
use crate::support::mutant::{self, Mutant};

/// One call makes at most this many delayed jobs ready.
const DELAYS_IN_A_STEP: usize = 20_000;

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) totals: Totals,
    pub(crate) backlog: Backlog,
    pub(crate) reasons: Reasons,
    pub(crate) receipts: Receipts,
    pub(crate) settings: Option<Box<SettingsCopy>>,
    table: Table,
    restarts: Restarts,
    /// The delays up to this time have ended, although one step was not enough to make their jobs ready.
    overdue_millis: Option<u64>,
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
            Event::Job { header, label, .. } => {
                self.count_space(event);
                self.add(header, *label, offset);
            }
            // Only a replay knows whether the other parts are there. It calls `apply_part`.
            Event::Part { .. } => {}
            Event::Status(job) => self.track(*job),
            Event::End { ids, outcome, job_bytes } => self.end(ids, *outcome, *job_bytes),
            &Event::Reason { id, attempts, text } => {
                let bytes = record::stored_bytes(text.len()).try_into().unwrap_or(u32::MAX);
                self.reasons.insert(ReasonAt { id, attempts, offset, bytes });
            }
            Event::Receipt(receipt) => self.receipts.keep(receipt),
            Event::Checkpoint { totals, receipts, listing, settings } => {
                match listing {
                    Some(listing) => *self = State::listed(*totals, listing),
                    None => {
                        self.totals = Totals { next_id: totals.next_id.max(self.totals.next_id), ..*totals }
                    }
                }
                self.settings.clone_from(settings);
                self.receipts = Receipts::default();
                receipts.iter().for_each(|receipt| self.receipts.keep(receipt));
            }
        }
    }

    /// Applies the records of one append. The backlog changes once for a whole push or take.
    pub(crate) fn apply_all<'a>(
        &mut self,
        events: impl IntoIterator<Item: Borrow<Event<'a>>, IntoIter: Clone>,
        first_offset: u64,
    ) {
        let events = events.into_iter();
        let applied = self
            .apply_plain_push(events.clone(), first_offset)
            .or_else(|| self.apply_plain_take(events.clone()));
        for (event, offset) in events.zip(first_offset..).skip(applied.unwrap_or(0)) {
            // A checkpoint only repeats the state.
            if !matches!(event.borrow(), Event::Checkpoint { .. }) {
                self.apply(event.borrow(), offset);
            }
        }
    }

    /// If `events` begin with new jobs for the backlog, applies those, and returns their number.
    fn apply_plain_push<'a>(
        &mut self,
        events: impl Iterator<Item: Borrow<Event<'a>>>,
        offset: u64,
    ) -> Option<usize> {
        let first = self.totals.next_id;
        let mut jobs = 0;
        for (event, id) in events.zip(first..) {
            match event.borrow() {
                Event::Job { header, label, .. }
                    if header.id == id && !header.is_copy && is_for_backlog(header, *label) =>
                {
                    self.count_space(event.borrow())
                }
                _ => break,
            }
            jobs += 1;
        }
        if jobs == 0 {
            return None;
        }
        self.totals.next_id += jobs as u64;
        self.backlog.insert(Run { ids: first..self.totals.next_id, offset, are_copies: false });
        Some(jobs)
    }

    /// The same for the statuses of consecutive jobs of one run.
    fn apply_plain_take<'a>(&mut self, events: impl Iterator<Item: Borrow<Event<'a>>>) -> Option<usize> {
        let mut events = events.peekable();
        let &Event::Status(first) = events.peek()?.borrow() else { return None };
        let mut jobs = 0;
        for (event, id) in events.zip(first.id..self.backlog.run_with(first.id)?.ids.end) {
            match event.borrow() {
                Event::Status(job) if job.id == id => {
                    self.table.insert(Entry { job: *job, label: Digest::default() })
                }
                _ => break,
            }
            jobs += 1;
        }
        self.backlog.remove(&(first.id..first.id + jobs as u64));
        Some(jobs)
    }

    /// Replaces the jobs with these ids. Returns `None` if this release cannot read the items.
    pub(super) fn apply_part(&mut self, ids: &Range<u64>, items: &[u8]) -> Option<()> {
        self.forget(ids);
        part::decode(items, ids, |item| match item {
            Item::Run(run) => self.backlog.insert(run),
            Item::Job(mut entry, reason) => {
                if mutant::on(Mutant::QueueKeysUnlisted) {
                    entry.label.key_hash = 0;
                }
                self.table.insert(entry);
                reason.into_iter().for_each(|reason| self.reasons.insert(reason));
            }
        })
    }

    /// Until then, the state can only apply records and count its jobs.
    pub(super) fn finish_replay(&mut self) {
        self.forget_reasons_without_jobs();
        self.table.build_indexes();
    }

    /// Damage can leave such a text, which nothing would ever free.
    fn forget_reasons_without_jobs(&mut self) {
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

    fn count_space(&mut self, event: &Event<'_>) {
        if let Event::Job { header: JobHeader { is_copy: false, .. }, label, payload } = event {
            let bytes = record::stored_bytes(label.bytes() + payload.len());
            self.totals.job_bytes = self.totals.job_bytes.saturating_add(bytes);
            self.totals.largest_bytes = self.totals.largest_bytes.max(bytes.try_into().unwrap_or(u32::MAX));
        }
    }

    fn add(&mut self, header: &JobHeader, label: Label<'_>, offset: u64) {
        if !is_for_backlog(header, label) {
            return self.set(Tracked { id: header.id, offset, status: header.status }, Some(label.digest()));
        }
        let ids = header.id..header.id + 1;
        self.remove(&ids);
        self.backlog.insert(Run { ids, offset, are_copies: header.is_copy });
    }

    /// Sets the status of a job.
    pub(crate) fn track(&mut self, job: Tracked) {
        self.set(job, None);
    }

    fn set(&mut self, job: Tracked, label: Option<Digest>) {
        self.reasons.follow(&job);
        if job.id >= self.totals.next_id {
            self.totals.next_id = job.id + 1;
            return self.table.insert(Entry { job, label: label.unwrap_or_default() });
        }
        let was_tracked = self.table.set(job, label);
        if !was_tracked {
            self.backlog.remove(&(job.id..job.id + 1));
        }
    }

    fn end(&mut self, ids: &Range<u64>, outcome: Outcome, job_bytes: u64) {
        self.forget(ids);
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

    /// Removes jobs without counting them.
    pub(super) fn forget(&mut self, ids: &Range<u64>) {
        self.remove(ids);
        self.reasons.remove(ids);
    }

    /// Forgets the jobs with these ids, and makes sure that no push gets one of them.
    fn remove(&mut self, ids: &Range<u64>) {
        let are_new = ids.start >= self.totals.next_id;
        self.totals.next_id = self.totals.next_id.max(ids.end);
        if !are_new && self.table.remove(ids) < ids.end - ids.start {
            self.backlog.remove(ids);
        }
    }

    /// Makes the delayed jobs ready whose time has come.
    pub(crate) fn end_delays(&mut self, clock_millis: u64) {
        let has_gone_back = clock_millis < self.table.indexes.latest_delay_millis;
        if has_gone_back {
            self.follow_step_back(clock_millis);
        }
        self.end_restarted_delays(clock_millis);
        let ids: Vec<u64> = self.table.indexes.delayed.due_ids(clock_millis).take(DELAYS_IN_A_STEP).collect();
        for id in &ids {
            if let Some(&Entry { job, .. }) = self.table.pending.get(*id)
                && let Stage::Delayed(delay) = job.status.stage
            {
                let forgets = mutant::on(Mutant::QueueDueTimeForgotten);
                self.set_stage(job, if forgets { Stage::Waiting } else { Stage::Due(delay) });
            }
        }
        self.overdue_millis = (ids.len() == DELAYS_IN_A_STEP).then_some(clock_millis);
    }

    /// Goes on with [`State::end_delays`] for a take of this many jobs, which must not skip any that are due.
    pub(crate) fn end_delays_for(&mut self, jobs: u64) {
        for _ in 0..jobs / DELAYS_IN_A_STEP as u64 {
            let Some(clock_millis) = self.overdue_millis else { return };
            self.end_delays(clock_millis);
        }
    }

    /// A delay that has begun keeps its end, even if the earlier clock had already passed it.
    fn follow_step_back(&mut self, clock_millis: u64) {
        self.table.indexes.latest_delay_millis = clock_millis;
        let mut from_id = 0;
        loop {
            let Some(&Entry { job, .. }) = self.table.pending.iter_from(from_id).next() else { return };
            from_id = job.id + 1;
            match job.status.stage {
                Stage::Due(delay) if delay.is_under_way(clock_millis) => {
                    self.set_stage(job, Stage::Delayed(delay))
                }
                Stage::Delayed(delay) if !delay.starts_after(clock_millis) => {}
                Stage::Delayed(_) if mutant::on(Mutant::QueueStepEndsDelay) => {
                    self.set_stage(job, Stage::Waiting)
                }
                Stage::Delayed(delay) => self.restarts.begin(job.id, delay, clock_millis),
                _ => {}
            }
        }
    }

    /// Otherwise, a clock that was an hour ahead would add an hour to each backoff. Once the clock has reached the
    /// stored start, it may have been corrected, so the stored end counts.
    fn end_restarted_delays(&mut self, clock_millis: u64) {
        while let Some((id, delay, end_millis)) = self.restarts.take_ended(clock_millis) {
            if let Some(&Entry { job, .. }) = self.table.pending.get(id)
                && job.status.stage == Stage::Delayed(delay)
                && delay.starts_after(clock_millis)
            {
                self.set_stage(job, Stage::Due(Delay::new(end_millis, 0)));
            }
        }
    }

    fn set_stage(&mut self, job: Tracked, stage: Stage) {
        self.track(Tracked { status: Status { stage, ..job.status }, ..job });
    }

    pub(crate) fn next_delay_end(&self) -> Option<u64> {
        self.table.indexes.delayed.first_end().into_iter().chain(self.restarts.first_end()).min()
    }

    /// Since when the first job can run, of those whose status says that.
    pub(super) fn first_due_millis(&self) -> Option<u64> {
        let overdue = self.table.indexes.delayed.first_end().filter(|end| self.is_overdue(*end));
        self.ready().first_due_millis().into_iter().chain(overdue).min()
    }

    fn is_overdue(&self, end_millis: u64) -> bool {
        self.overdue_millis.is_some_and(|clock_millis| end_millis <= clock_millis)
    }

    /// The tracked jobs that can be handed out now.
    pub(crate) fn ready(&self) -> &Ready {
        &self.table.indexes.ready
    }

    /// The number of jobs in the queue, in any stage.
    pub(crate) fn jobs(&self) -> u64 {
        self.backlog.jobs() + self.tracked_jobs()
    }

    pub(crate) fn tracked_jobs(&self) -> u64 {
        self.table.len() as u64
    }

    pub(crate) fn failed_jobs(&self) -> u64 {
        self.table.failed.len() as u64
    }

    pub(crate) fn delayed_jobs(&self) -> u64 {
        let delayed = &self.table.indexes.delayed;
        (delayed.jobs() - self.overdue_millis.map_or(0, |millis| delayed.due_jobs(millis))) as u64
    }

    pub(crate) fn running_jobs(&self) -> u64 {
        self.table.running.len() as u64
    }

    pub(crate) fn jobs_of_client(&self, client: u32) -> u64 {
        self.table.indexes.clients.get(&client).copied().unwrap_or(0)
    }

    /// How many ids the queue knows the fate of. Unless damage hides records, that is all of them.
    pub(crate) fn accounted_ids(&self) -> u64 {
        let counts = [self.totals.finished, self.totals.dropped, self.totals.lost];
        counts.into_iter().fold(self.jobs(), u64::saturating_add)
    }

    pub(crate) fn tracked(&self, id: u64) -> Option<Tracked> {
        self.table.get(id).map(|entry| self.current(entry.job))
    }

    fn current(&self, mut job: Tracked) -> Tracked {
        if let Stage::Delayed(delay) = job.status.stage
            && self.is_overdue(delay.end_millis())
        {
            job.status.stage = Stage::Due(delay);
        }
        job
    }

    pub(crate) fn label(&self, id: u64) -> Digest {
        self.table.get(id).map(|entry| entry.label).unwrap_or_default()
    }

    /// The jobs that may hold `key`.
    pub(crate) fn ids_with_hash_of(&self, key: &[u8]) -> Vec<u64> {
        let hash = stable_hash(key);
        let pairs = self.table.indexes.keys.iter_from((hash, 0));
        pairs.take_while(|(other, _)| *other == hash).map(|(_, id)| *id).collect()
    }

    /// The hash and the id of each of these jobs that holds a key.
    pub(super) fn key_hashes_of(&self, ids: &Range<u64>) -> impl Iterator<Item = (u64, u64)> {
        self.table.iter_from(ids.start).take_while(|entry| entry.job.id < ids.end).filter_map(Entry::by_key)
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = Tracked> {
        self.table.running.iter().map(|entry| entry.job)
    }

    /// The tracked jobs from `id` on, by their ids.
    pub(crate) fn tracked_from(&self, id: u64) -> impl Iterator<Item = Tracked> {
        self.table.iter_from(id).map(|entry| self.current(entry.job))
    }

    /// The tracked jobs whose offset is below `end`. The running ones come last, because they may soon end.
    pub(crate) fn tracked_before(&self, end: u64) -> impl Iterator<Item = Tracked> {
        let idle = self.table.indexes.offsets.ids_below(end).filter_map(|id| self.tracked(id));
        idle.chain(self.running().filter(move |job| job.offset < end))
    }

    pub(crate) fn count_tracked_before(&self, end: u64) -> u64 {
        let running = self.running().filter(|job| job.offset < end).count();
        (running + self.table.indexes.offsets.count_below((end, 0))) as u64
    }

    pub(crate) fn oldest_failed(&self) -> Option<Tracked> {
        self.table.failed.first().map(|entry| entry.job)
    }

    /// Whether a job can run now.
    pub(crate) fn has_ready(&self) -> bool {
        !self.ready().is_empty() || self.backlog.jobs() > 0
    }

    /// The oldest job that has not failed.
    pub(crate) fn oldest_unfailed(&self) -> Option<Location> {
        self.older_or_backlog(older(self.table.pending.first(), self.table.running.first()))
    }

    /// The oldest job that no worker has.
    pub(crate) fn oldest_idle(&self) -> Option<Location> {
        self.older_or_backlog(self.first_idle_from(0))
    }

    /// The oldest tracked job from `id` on that no worker has.
    pub(crate) fn first_idle_from(&self, id: u64) -> Option<Tracked> {
        older(
            self.table.pending.iter_from(id).next().copied(),
            self.table.failed.iter_from(id).next().copied(),
        )
    }

    pub(crate) fn older_or_backlog(&self, job: Option<Tracked>) -> Option<Location> {
        let backlog = self.backlog.runs().next().cloned().map(Location::Backlog);
        job.map(Location::Tracked).into_iter().chain(backlog).min_by_key(Location::id)
    }

    /// No job has its bytes or its reason before this offset. `None` if the queue is empty.
    pub(crate) fn first_needed_offset(&self) -> Option<u64> {
        let others = [
            self.backlog.first_offset(),
            self.reasons.first_offset(),
            self.table.indexes.offsets.least_value(),
        ];
        self.running().map(|job| job.offset).chain(others.into_iter().flatten()).min()
    }

    /// What a listing says of the jobs from `id` on.
    pub(crate) fn items_from(&self, id: u64) -> impl Iterator<Item = Item> {
        let rest_of = move |run: &Run| {
            let skipped = id.saturating_sub(run.ids.start);
            let ids = run.ids.start + skipped..run.ids.end;
            Item::Run(Run { ids, offset: run.offset.saturating_add(skipped), ..*run })
        };
        let jobs = self.table.iter_from(id).map(|entry| Item::Job(*entry, self.reasons.of(entry.job.id)));
        merge(jobs, self.backlog.runs_from(id).map(rest_of), |item| item.ids().start)
    }

    /// About the most that a listing takes.
    pub(crate) fn listing_bytes(&self) -> u64 {
        let others = self.backlog.runs().len() + self.reasons.len();
        (others as u64 + self.tracked_jobs()) * record::HEADER_BYTES as u64
    }
}

fn is_for_backlog(header: &JobHeader, label: Label<'_>) -> bool {
    header.status == Status::NEW && label.is_plain()
}

fn older(one: Option<Entry>, other: Option<Entry>) -> Option<Tracked> {
    one.into_iter().chain(other).map(|entry| entry.job).min_by_key(|job| job.id)
}

#[cfg(test)]
mod tests;
