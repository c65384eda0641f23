//! The counts of a queue, for the program that has it open, and for any other.
//!
//! Invariant: the ages cost three reads, whatever the backlog. A damaged job must not hide those behind it, so it
//! becomes missing, and the reads are repeated.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::missing::MissingJobs;
use super::read::{self, RunReader};
use super::recognise;
use super::replay::{Replayed, replay};
use super::state::{Location, State};
use crate::disk::Disk;
use crate::error::Result;
use crate::log::Log;
use crate::manifest::OffsetRanges;

/// The counts and the waiting times of a queue's jobs. See [`Queue::stats`](crate::Queue::stats).
#[derive(Debug, Clone, Eq, Default)]
#[non_exhaustive]
pub struct QueueStats {
    /// The number of jobs that are waiting for a worker, including delayed jobs.
    pub waiting: u64,
    /// The number of waiting jobs whose [delay](crate::Job::retry_after) or backoff has not ended
    /// yet.
    pub delayed: u64,
    /// The number of jobs that workers have taken and not yet finished.
    pub running: u64,
    /// The number of jobs that are set aside (dead letters).
    pub failed: u64,
    /// The number of jobs that [`WhenFull::DropOldest`](crate::WhenFull::DropOldest) has dropped in
    /// the queue's lifetime.
    pub dropped: u64,
    /// The number of jobs that were lost to damage. No other count includes them. A missing or
    /// truncated store (a data file) is noticed when the queue is opened, and a damaged record when
    /// a call reads it. A repair that brings jobs back lowers this count.
    pub lost: u64,
    /// How many times damage has made it impossible to tell whether more jobs were lost than `lost`
    /// says.
    pub uncounted_losses: u64,
    /// The age of the oldest waiting or running job, measured from its push.
    pub oldest: Option<Duration>,
    /// The longest time for which a job that is ready has been waiting for a worker (the queue's
    /// latency), or `None` if no job is ready. The time counts from the job's push, its last
    /// failure, the end of its delay, or `retry_failed`. `==` ignores this field.
    pub oldest_due: Option<Duration>,
    /// The number of processes that are running a job, are waiting for one, or have asked for one
    /// in the last minute. It is `None` if the owner of a shared queue runs a release that does not
    /// report it. `==` ignores this field.
    pub taking_processes: Option<u64>,
}

impl PartialEq for QueueStats {
    fn eq(&self, other: &QueueStats) -> bool {
        let counts = |it: &QueueStats| {
            [it.waiting, it.delayed, it.running, it.failed, it.dropped, it.lost, it.uncounted_losses]
        };
        counts(self) == counts(other) && self.oldest == other.oldest
    }
}

impl QueueStats {
    pub(crate) fn of(state: &State, oldest: Option<Duration>) -> QueueStats {
        QueueStats {
            waiting: state.jobs() - state.running_jobs() - state.failed_jobs(),
            delayed: state.delayed_jobs(),
            running: state.running_jobs(),
            failed: state.failed_jobs(),
            dropped: state.totals.dropped,
            lost: state.totals.lost,
            uncounted_losses: state.totals.uncounted_losses.into(),
            oldest,
            oldest_due: None,
            taking_processes: None,
        }
    }
}

/// Remembers when one job was pushed, so that asking for the same job again reads nothing.
#[derive(Debug, Default)]
pub(crate) struct PushTime {
    id: Option<u64>,
    millis: Option<u64>,
}

impl PushTime {
    /// `None` if the job is lost.
    pub(crate) fn pushed_millis(&mut self, log: &Log, location: &Location) -> Result<Option<u64>> {
        self.or_read(location.id(), || pushed_millis(log, location, &mut OffsetRanges::default()))
    }

    pub(crate) fn or_read(
        &mut self,
        id: u64,
        read: impl FnOnce() -> Result<Option<u64>>,
    ) -> Result<Option<u64>> {
        if self.id != Some(id) {
            self.millis = read()?;
            self.id = Some(id);
        }
        Ok(self.millis)
    }
}

/// When the job at `location` was pushed, or the next intact one of its run. Adds the records that hide it.
fn pushed_millis(log: &Log, location: &Location, damaged: &mut OffsetRanges) -> Result<Option<u64>> {
    let (job, passed) = match location {
        Location::Tracked(tracked) => match read::tracked_job(log, tracked)? {
            None => (None, read::damage_at(log, tracked.offset)?),
            job => (job, OffsetRanges::default()),
        },
        Location::Backlog(run) => {
            let mut reader = RunReader::new(log, run);
            (reader.next()?, reader.damaged)
        }
    };
    if job.as_ref().is_none_or(|job| job.header.id != location.id()) {
        passed.iter().for_each(|offsets| damaged.insert(offsets));
    }
    Ok(job.map(|job| job.header.pushed_millis))
}

/// Returns the counts with the ages, and the damaged records that it has met. Call [`State::end_delays`] first.
pub(crate) fn with_ages(log: &Log, state: &State, now_millis: u64) -> Result<(QueueStats, OffsetRanges)> {
    let mut damaged = OffsetRanges::default();
    let mut pushed =
        |job: Option<Location>| job.map_or(Ok(None), |job| pushed_millis(log, &job, &mut damaged));
    let oldest = pushed(state.oldest_unfailed())?;
    let undated = state.ready().oldest_undated().and_then(|id| state.tracked(id));
    let plain = state.backlog.runs().next().cloned();
    let due = [
        pushed(undated.map(Location::Tracked))?,
        pushed(plain.map(Location::Backlog))?,
        state.first_due_millis(),
    ];
    let age = |millis: u64| Duration::from_millis(now_millis.saturating_sub(millis));
    let oldest_due = due.into_iter().flatten().min().map(age);
    Ok((QueueStats { oldest_due, ..QueueStats::of(state, oldest.map(age)) }, damaged))
}

/// Reads the counts of the queue in `directory`, which another process may have open. Changes nothing.
/// Returns `None` if the directory has no queue.
///
/// # Errors
/// Those of [`Options::open_read_only`](crate::Options::open_read_only), and
/// [`Error::NotAQueue`](crate::Error::NotAQueue) if a later release has written the queue.
pub fn queue_stats(disk: Arc<dyn Disk>, directory: &Path) -> Result<Option<QueueStats>> {
    recognise::read_if_queue(disk, directory, |log| stats_of(log, &mut replay(log)?))
}

pub(crate) fn stats_of(log: &Log, replayed: &mut Replayed) -> Result<QueueStats> {
    let now_millis = log.outer_disk().now_millis();
    replayed.state.end_delays(now_millis);
    loop {
        let (mut stats, damaged) = with_ages(log, &replayed.state, now_millis)?;
        if MissingJobs::add_damaged(&mut replayed.missing, log, &mut replayed.state, &damaged)?.is_empty() {
            stats.uncounted_losses += u64::from(replayed.is_uncertain);
            return Ok(stats);
        }
    }
}
