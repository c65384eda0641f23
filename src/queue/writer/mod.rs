//! The one place that changes a queue. A lock lets one thread at a time use it.
//!
//! This file has the calls, and `push` makes room for new jobs. `space` decides when jobs move, `moves` frees
//! the log's front, `events` appends, and `reserve` holds the space that `plan` asks for. Each file uses only
//! the later ones.
//!
//! Invariant: no method waits for another thread of the program, and only the freeing of space waits for a
//! sync. So the pushes and acknowledgements of all threads share their syncs.

mod events;
mod moves;
mod plan;
mod push;
mod reserve;
mod space;
mod warnings;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::options::{MOST_TRACKED, QueueOptions, WhenFull};
use super::stored::read::StoredJob;
use super::stored::record::{Delay, Event, Outcome, Stage, Status, Tracked};
use super::stored::replay::Replayed;
use super::stored::state::{Location, State};
use super::stored::stats::{self, QueueStats};
use super::wait::Step;
use crate::disk::quota::Quota;
use crate::error::{Error, Result};
use crate::format::queue::most_segment_bytes;
use crate::log::{Log, Ticket};
use crate::support::metrics::{self, QueueMetrics};
use crate::support::mutant::{self, Mutant};
use events::Checkpoints;
use plan::Layout;
pub(super) use space::too_small;
use warnings::Warnings;

pub(super) struct Writer {
    log: Log,
    options: QueueOptions,
    quota: Arc<Quota>,
    state: State,
    checkpoints: Checkpoints,
    /// The space that is set aside for the records that end jobs.
    reserve_bytes: u64,
    segment_bytes: u64,
    /// The segments, as they were last measured.
    layout: Layout,
    /// See [`Writer::tighten`].
    is_tight: bool,
    /// Only a recovery leaves some, so a push looks for them once.
    may_have_leftovers: bool,
    /// The bytes that were appended or became useless since space was last looked for.
    untidy_bytes: u64,
    /// The same, since the queue last tried to win back its reserve.
    untried_bytes: u64,
    /// At most this much of the log is useless.
    useless_bytes: u64,
    /// The id of the oldest job, and when it was pushed.
    oldest: Option<(u64, Option<u64>)>,
    metrics: QueueMetrics,
    warnings: Warnings,
    pub(super) wakes: Wakes,
}

/// Which waiting calls may succeed now.
#[derive(Debug, Default)]
pub(super) struct Wakes {
    pub(super) takers: bool,
    pub(super) pushers: bool,
}

/// Jobs that the log has accepted.
pub(super) struct Pushed {
    pub(super) ids: Range<u64>,
    /// `None` if there were no jobs.
    pub(super) ticket: Option<Ticket>,
}

/// A job with the number of its attempts.
#[derive(Debug)]
pub(super) struct Attempted {
    pub(super) job: StoredJob,
    pub(super) attempts: u32,
}

/// How a job comes back to the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Return {
    /// No worker has seen it, so the attempt does not count.
    Unseen,
    After(Duration),
}

impl Writer {
    pub(super) fn new(log: Log, options: QueueOptions, quota: Arc<Quota>, replayed: Replayed) -> Writer {
        Writer {
            checkpoints: Checkpoints::after(&replayed),
            reserve_bytes: 0,
            segment_bytes: most_segment_bytes(options.max_bytes),
            layout: Layout::default(),
            is_tight: false,
            may_have_leftovers: true,
            warnings: Warnings::default(),
            untidy_bytes: u64::MAX,
            untried_bytes: u64::MAX,
            useless_bytes: u64::MAX,
            oldest: None,
            metrics: QueueMetrics::of(log.directory()),
            wakes: Wakes::default(),
            state: replayed.state,
            log,
            options,
            quota,
        }
    }

    /// Takes back the jobs whose workers ended with the last process.
    pub(super) fn return_abandoned(&mut self) {
        let is_running = |job: &&Tracked| job.status.stage == Stage::Running;
        let abandoned: Vec<Tracked> = self.state.all_tracked().filter(is_running).copied().collect();
        for job in abandoned {
            let returned = self.returned(job, Return::After(Duration::ZERO));
            self.state.track(returned);
            self.checkpoints.is_overdue = true;
        }
    }

    /// Hands out the oldest job that can run, and appends its attempt.
    pub(super) fn take(&mut self) -> Result<Step<Attempted>> {
        let now_millis = self.now_millis();
        self.state.end_delays(now_millis);
        while self.next_to_take()?.is_some() {
            // This can move the job, so it comes before the job's offset is noted.
            self.keep_reserve();
            let Some(next) = self.next_to_take()? else { break };
            let Some(job) = self.read_or_give_up(&next)? else { continue };
            let id = job.header.id;
            let attempts = self.state.tracked(id).map_or(0, |job| job.status.attempts).saturating_add(1);
            let status = Status { attempts, stage: Stage::Running };
            self.append_essential(&[Event::Status(Tracked { id, offset: job.offset(), status })])
                .map(drop)?;
            self.pass(&job);
            return Ok(Step::Done(Attempted { job, attempts }));
        }
        self.warn_if_takes_stall();
        let pause = self.state.next_delay_end().map(|end| end.saturating_sub(now_millis));
        Ok(Step::Later(pause.map_or(Duration::MAX, Duration::from_millis)))
    }

    fn next_to_take(&mut self) -> Result<Option<Location>> {
        if self.state.failed_jobs() >= MOST_TRACKED && self.state.backlog.jobs() > 0 {
            let oldest = self.state.first_failed_from(0);
            let Some(oldest) = oldest.filter(|_| self.options.when_full == WhenFull::DropOldest) else {
                return Err(
                    self.full("it has 100,000 failed jobs. Retry or discard them, and then take again")
                );
            };
            self.keep_reserve();
            self.end_tracked(oldest.id, Outcome::Dropped)?;
            self.warn_of_drops();
        }
        if self.state.tracked_jobs() < MOST_TRACKED {
            return Ok(self.state.oldest_ready());
        }
        Ok(self.state.oldest_returned().map(Location::Tracked))
    }

    /// Returns `None` if the job was given up as lost while its worker had it.
    pub(super) fn ack(&mut self, id: u64, job_bytes: u64) -> Result<Option<Ticket>> {
        self.keep_reserve();
        if self.state.tracked(id).is_none() {
            return Ok(None);
        }
        let end = Event::End { ids: id..id + 1, outcome: Outcome::Finished, job_bytes };
        self.append_essential(&[end]).map(Some)
    }

    /// Takes a job back from its worker. That holds even after an error, but then only in memory.
    pub(super) fn give_back(&mut self, id: u64, how: Return) -> Result<()> {
        self.keep_reserve();
        let Some(job) = self.state.tracked(id) else { return Ok(()) };
        let returned = self.returned(job, how);
        self.state.track(returned);
        self.wakes = Wakes { takers: true, pushers: true };
        self.append_essential(&[Event::Status(returned)]).map(drop)
    }

    fn returned(&self, job: Tracked, how: Return) -> Tracked {
        debug_assert_eq!(job.status.stage, Stage::Running);
        let attempts = job.status.attempts;
        let status = match how {
            Return::Unseen => Status { attempts: attempts.saturating_sub(1), stage: Stage::Waiting },
            Return::After(_) if self.options.is_last(attempts) => {
                tracing::warn!(directory = %self.log.directory().display(), id = job.id, attempts,
                    "a job has used up its attempts, and is set aside. The queue's method failed() lists such jobs");
                Status { attempts, stage: Stage::Failed }
            }
            Return::After(Duration::ZERO) => Status { attempts, stage: Stage::Waiting },
            Return::After(delay) => {
                let delay = Delay::new(self.now_millis(), delay.as_nanos().div_ceil(1_000_000));
                Status { attempts, stage: Stage::Delayed(delay) }
            }
        };
        Tracked { status, ..job }
    }

    /// The first failed job whose id is at least `from`.
    pub(super) fn failed_from(&mut self, from: u64) -> Result<Option<Attempted>> {
        while let Some(failed) = self.state.first_failed_from(from) {
            if let Some(job) = self.read_or_give_up(&Location::Tracked(failed))? {
                return Ok(Some(Attempted { job, attempts: failed.status.attempts }));
            }
        }
        Ok(None)
    }

    /// Returns whether `id` was a failed job.
    pub(super) fn retry_failed(&mut self, id: u64) -> Result<bool> {
        self.keep_reserve();
        let Some(job) = self.failed(id) else { return Ok(false) };
        self.append_essential(&[Event::Status(Tracked { status: Status::NEW, ..job })]).map(|_| true)
    }

    /// Returns whether `id` was a failed job.
    pub(super) fn discard_failed(&mut self, id: u64) -> Result<bool> {
        self.keep_reserve();
        if self.failed(id).is_none() {
            return Ok(false);
        }
        self.end_tracked(id, Outcome::Finished).map(|_| true)
    }

    fn failed(&self, id: u64) -> Option<Tracked> {
        self.state.tracked(id).filter(|job| job.status.stage == Stage::Failed)
    }

    pub(super) fn stats(&mut self) -> Result<QueueStats> {
        let now_millis = self.now_millis();
        self.state.end_delays(now_millis);
        let oldest = self.oldest_millis()?.map(|pushed| stats::age(pushed, now_millis));
        Ok(QueueStats::of(&self.state, oldest))
    }

    fn oldest_millis(&mut self) -> Result<Option<u64>> {
        let Some(oldest) = self.state.oldest_unfailed() else { return Ok(None) };
        if let Some((_, pushed_millis)) = self.oldest.filter(|(id, _)| *id == oldest.id()) {
            return Ok(pushed_millis);
        }
        let pushed_millis = stats::pushed_millis(&self.log, &oldest)?;
        self.oldest = Some((oldest.id(), pushed_millis));
        Ok(pushed_millis)
    }

    /// Does what follows each call. The call has taken effect, so a failure here is only logged.
    pub(super) fn finish_call(&mut self) {
        if !mutant::on(Mutant::QueueNeverFreed)
            && let Err(error) = self.tidy_if_due()
        {
            self.failed_upkeep("freeing the space of finished jobs", &error);
        }
        if metrics::ON {
            // The next take reports a job that cannot be read.
            let oldest_millis = self.oldest_millis().ok().flatten();
            let stats = QueueStats::of(&self.state, None);
            self.metrics.jobs(stats.waiting, stats.running, stats.failed, oldest_millis);
            self.metrics.losses(stats.dropped, stats.lost, stats.uncounted_losses);
        }
    }

    pub(super) fn close(&mut self) -> Result<()> {
        // It only spares the next opening a replay.
        if let Err(error) = self.checkpoint_if_changed() {
            self.failed_upkeep("writing a checkpoint", &error);
        }
        self.log.close()
    }

    pub(super) fn full(&self, why: &'static str) -> Error {
        Error::QueueFull { directory: self.log.directory().to_path_buf(), why }
    }

    fn now_millis(&self) -> u64 {
        self.log.outer_disk().now_millis()
    }
}
