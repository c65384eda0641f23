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

/// The counts of a queue. See [`Queue::stats`](crate::Queue::stats).
#[derive(Debug, Clone, Eq, Default)]
#[non_exhaustive]
pub struct QueueStats {
    /// The jobs that wait for a worker, including the delayed ones.
    pub waiting: u64,
    /// The waiting jobs whose [delay](crate::Job::retry_after) has not ended.
    pub delayed: u64,
    /// The jobs that workers have.
    pub running: u64,
    /// The jobs that were set aside after their last attempt.
    pub failed: u64,
    /// The jobs that [`WhenFull::DropOldest`](crate::WhenFull::DropOldest) has ever dropped.
    pub dropped: u64,
    /// The jobs that damage has cost. They are in no other count. Opening the queue notices a missing or short
    /// store. A damaged record is noticed when a call reads it. A repair that brings jobs back lowers the count.
    pub lost: u64,
    /// How often damage has hidden whether more jobs were lost than `lost` says.
    pub uncounted_losses: u64,
    /// The time since the push of the oldest job that is waiting or running.
    pub oldest: Option<Duration>,
    /// The longest time that a job which could run has waited for a worker. It counts from the push, the last
    /// failure, the end of the delay, or `retry_failed`. `None` if no such job waits. Comparisons ignore it.
    ///
    /// If a process of release 0.1.6 serves the queue, it is `oldest` while such a job waits.
    pub oldest_due: Option<Duration>,
    /// The processes that have a job, wait for one, or have asked for one in the last minute. `None` if a
    /// process of release 0.1.6 serves the queue. Comparisons ignore it.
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
