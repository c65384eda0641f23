//! Hands out the jobs that [`order`](super::order) chooses.
//!
//! Invariant: keeping the reserve can move jobs. So it never happens between reading a job and noting its
//! offset.

use std::time::Duration;

use super::attempts::Attempts;
use super::ledger::Ledger;
use super::order::{self, Next, Order};
use super::upkeep::Upkeep;
use super::warnings::{Topic, report};
use super::{clients, limit, lookup};
use crate::error::{QueueLimit, Result};
use crate::queue::request::{Bytes, Take, Taken, full};
use crate::queue::stored::read::{StoredJob, TrackedReader};
use crate::queue::stored::ready::Retry;
use crate::queue::stored::record::{Event, Outcome, Run, Tracked};
use crate::queue::stored::state::Location;
use crate::queue::stored::status::{Failure, Holder, Stage, Status};
use crate::sharing::Needs;
use crate::support::mutant::{self, Mutant};

/// A batch is in memory, and can travel in one frame.
const MOST_BATCH_BYTES: u64 = 64 << 20;

/// The jobs of one take.
pub(super) struct Batch {
    pub(super) jobs: Vec<Taken>,
    /// What their attempts need.
    pub(super) needs: Needs,
    /// A power cut could take back such a job, and give its id to another.
    pub(super) has_unsynced_jobs: bool,
    /// See [`Next::HeldBack`].
    pub(super) held_back: Option<Duration>,
}

/// A job for a take, with its status before that.
struct Chosen {
    job: StoredJob,
    status: Status,
}

impl Chosen {
    fn running(&self, holder: Holder) -> Tracked {
        let attempts = self.status.attempts.saturating_add(u32::from(!holder.is_borrowed));
        // The job can come back without an attempt, and its record may have moved by then.
        let mark = self.status.delay().map(|delay| Failure::mark(delay.end_millis()));
        let failure = self.status.failure.or(mark);
        let status = Status { attempts, stage: Stage::Running(holder), failure, ..self.status };
        Tracked { id: self.job.header.id, offset: self.job.offset(), status }
    }
}

/// How much of a take is used.
struct Room {
    take: Take,
    jobs: u64,
    bytes: u64,
    is_full: bool,
}

impl Room {
    /// Counts `job`, and returns whether it belongs to the batch.
    fn admit(&mut self, job: &StoredJob) -> bool {
        self.jobs += 1;
        self.bytes += job.payload().len() as u64;
        let fits = self.bytes <= self.take.most_bytes.min(MOST_BATCH_BYTES);
        self.is_full = !fits || self.jobs >= self.take.most_jobs;
        fits || self.jobs == 1
    }
}

/// What a take can change.
pub(super) struct Taking<'a> {
    pub(super) ledger: &'a mut Ledger,
    pub(super) upkeep: &'a mut Upkeep,
    pub(super) attempts: &'a mut Attempts,
    pub(super) order: &'a mut Order,
}

impl Taking<'_> {
    /// Hands out the next jobs, and appends their attempts.
    pub(super) fn take(&mut self, take: Take, holder: Holder) -> Result<Batch> {
        self.attempts.follow_clock(self.ledger, self.upkeep);
        let most_jobs = take.most_jobs.min(limit::room_of_client(self.ledger, holder.client));
        self.ledger.state_mut().end_delays_for(most_jobs);
        let mut batch =
            Batch { jobs: Vec::new(), needs: Needs::Nothing, has_unsynced_jobs: false, held_back: None };
        match self.fill(&mut batch, take, holder) {
            Err(error) if batch.jobs.is_empty() => return Err(error),
            // The jobs so far are running, so their worker must get them.
            Err(error) => tracing::debug!(%error, "a batch ends early, and the next take reports why"),
            Ok(()) if batch.jobs.is_empty() => warn_if_takes_stall(self.ledger),
            Ok(()) => {}
        }
        Ok(batch)
    }

    fn fill(&mut self, batch: &mut Batch, take: Take, holder: Holder) -> Result<()> {
        let mut room = Room { take, jobs: 0, bytes: 0, is_full: false };
        while !room.is_full {
            let mut next = self.next_to_take(holder)?;
            if matches!(next, Next::Job { .. }) {
                self.upkeep.keep_reserve(self.ledger);
                next = self.next_to_take(holder)?;
            }
            let jobs = match next {
                Next::Job { location: Location::Backlog(run), before } => {
                    self.read_run(&run, before, holder, &mut room)?
                }
                Next::Job { location: Location::Tracked(job), before } => {
                    self.read_tracked(job, before, holder, &mut room)?
                }
                Next::HeldBack(time) => {
                    batch.held_back = Some(time);
                    break;
                }
                Next::Nothing => break,
            };
            self.begin_attempts(jobs, holder, batch)?;
        }
        Ok(())
    }

    pub(super) fn next_to_take(&mut self, holder: Holder) -> Result<Next> {
        let (state, settings) = (self.ledger.state(), self.ledger.settings());
        let is_blocked = state.backlog.jobs() > 0 && state.ready().is_empty();
        if is_blocked && state.failed_jobs() >= settings.most_tracked() {
            let oldest = state.oldest_failed().filter(|_| settings.drops_oldest());
            let oldest = oldest.ok_or_else(|| full(self.ledger.log.directory(), QueueLimit::FailedJobs))?;
            self.upkeep.keep_reserve(self.ledger);
            lookup::end_tracked(self.ledger, oldest.id, Outcome::Dropped)?;
            lookup::warn_of_drops(self.ledger);
        }
        self.attempts.forget_lost(self.ledger);
        self.order.choose(self.ledger, self.attempts.isolation(), holder)
    }

    /// How many attempts one append may begin.
    fn most_attempts(&self, holder: Holder) -> u64 {
        self.ledger.records_in_a_step().min(limit::room_of_client(self.ledger, holder.client))
    }

    fn is_after(&self, job: &StoredJob, retry: Option<Retry>) -> bool {
        let retry = retry.filter(|_| !mutant::on(Mutant::QueueBatchOvertakes));
        retry.is_some_and(|retry| retry.precedes(job.header.pushed_millis, self.ledger.now_millis()))
    }

    /// Reads `first` and the tracked jobs that follow, until it is the turn of `retry`.
    fn read_tracked(
        &mut self,
        first: Tracked,
        retry: Option<Retry>,
        holder: Holder,
        room: &mut Room,
    ) -> Result<Vec<Chosen>> {
        let job = lookup::read_tracked(self.ledger, &first)?.filter(|job| room.admit(job));
        let mut jobs = Vec::from_iter(job.map(|job| Chosen { job, status: first.status }));
        if jobs.is_empty() || room.is_full {
            return Ok(jobs);
        }
        let most = self.most_attempts(holder);
        let mut reader = TrackedReader::new(&self.ledger.log);
        for next in order::tracked_after(self.ledger, first.id, holder) {
            if room.is_full || jobs.len() as u64 >= most {
                break;
            }
            // The next call counts a lost job.
            let job = reader.read(&next)?.filter(|job| !self.is_after(job, retry) && room.admit(job));
            let Some(job) = job else { break };
            jobs.push(Chosen { job, status: next.status });
        }
        Ok(jobs)
    }

    /// Reads the first jobs of `run`, until it is the turn of `retry`.
    fn read_run(
        &mut self,
        run: &Run,
        retry: Option<Retry>,
        holder: Holder,
        room: &mut Room,
    ) -> Result<Vec<Chosen>> {
        let most = self.most_attempts(holder).min(self.ledger.room_to_track());
        let expected = most.min(room.take.most_jobs).min(run.ids.end - run.ids.start);
        let mut reader = self.ledger.reader_for_take(run).expecting(expected);
        let mut jobs = Vec::with_capacity(expected.try_into().unwrap_or(0));
        let mut next = lookup::next_of(self.ledger, &mut reader, run.ids.clone())?;
        while let Some(job) = next.filter(|job| room.admit(job)) {
            let next_id = job.header.id + 1;
            jobs.push(Chosen { job, status: Status::NEW });
            if room.is_full || jobs.len() as u64 >= most {
                break;
            }
            // After a gap, the next call counts the lost jobs.
            next = reader.next()?.filter(|job| job.header.id == next_id && !self.is_after(job, retry));
        }
        self.ledger.keep_reader(reader);
        Ok(jobs)
    }

    fn begin_attempts(&mut self, jobs: Vec<Chosen>, holder: Holder, batch: &mut Batch) -> Result<()> {
        let Some(last) = jobs.iter().map(|it| &it.job).max_by_key(|job| job.offset()) else { return Ok(()) };
        // The jobs are all tracked, or all from the backlog.
        let may_have_run =
            holder.client != Holder::UNSHARED && self.ledger.state().tracked(last.header.id).is_some();
        let must_be_durable =
            may_have_run && !jobs.iter().all(|it| clients::is_as_pushed(self.ledger, &it.job));
        let running = jobs.iter().map(|job| job.running(holder));
        if holder.needs_record() {
            let events: Vec<Event<'_>> = running.map(Event::Status).collect();
            self.ledger.append_essential(&events).map(drop)?;
        } else {
            running.for_each(|job| self.ledger.state_mut().track(job));
        }
        lookup::pass(self.ledger, last);
        batch.needs = batch.needs.max(needs_of_attempts(must_be_durable));
        batch.has_unsynced_jobs |=
            last.offset() >= self.ledger.log.durable_end() && !mutant::on(Mutant::QueueTakenUnsynced);
        batch.jobs.reserve(jobs.len());
        for chosen in jobs {
            let Tracked { id, status, .. } = chosen.running(holder);
            let job = chosen.job;
            self.attempts.start_timer(self.ledger, id, holder, 0);
            self.attempts.start_isolation(self.ledger, id, holder, status.crashes, 0);
            batch.jobs.push(Taken {
                id,
                attempts: status.attempts,
                holder,
                pushed_millis: job.header.pushed_millis,
                bytes: Bytes::Stored(job),
            });
        }
        Ok(())
    }
}

/// A take has no job. That is usual unless jobs are ready.
pub(super) fn warn_if_takes_stall(ledger: &mut Ledger) {
    let is_stalled = ledger.room_to_track() == 0 && ledger.state().backlog.jobs() > 0;
    if is_stalled && ledger.warnings.begin_pause(Topic::Takes) {
        report!(ledger.warnings, warn, running = ledger.state().running_jobs(),
            delayed = ledger.state().delayed_jobs(), failed = ledger.state().failed_jobs(),
            max_tracked_jobs = ledger.settings().most_tracked();
            "new jobs wait, because too many jobs are running, delayed or failed. Acknowledge jobs, call \
             retry_failed or discard_failed, or raise max_tracked_jobs");
    }
}

fn needs_of_attempts(must_be_durable: bool) -> Needs {
    if must_be_durable && !mutant::on(Mutant::QueueRetryUnsynced) {
        return Needs::Sync;
    }
    if mutant::on(Mutant::QueueAttemptUnwritten) {
        return Needs::Nothing;
    }
    // The job may kill the process. Its attempt needs no sync for that, but must be in the file.
    Needs::Write
}
