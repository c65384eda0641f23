//! What `log-repair stat` shows of a queue: its counts and its options.
//!
//! Invariant: it takes no lock and writes nothing, so it also works beside a frozen owner.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::open::stored_settings;
use super::settings::{Settings, WhenFull};
use super::stored::losses::OpenLosses;
use super::stored::missing::MissingJobs;
use super::stored::recognise::read_if_queue;
use super::stored::replay::{replay, replay_without};
use super::stored::stats::{QueueStats, stats_of};
use crate::disk::Disk;
use crate::error::Result;
use crate::manifest::OffsetRanges;

/// The options that a queue follows. See [`QueueOptions`](crate::QueueOptions).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueSettings {
    /// `None` without a size.
    pub max_bytes: Option<u64>,
    /// A shared queue does not know how long each process waits.
    pub when_full: WhenFull,
    /// `None` is the default, which depends on the backoff.
    pub max_attempts: Option<u32>,
    /// The first and the longest pause.
    pub backoff: Option<(Duration, Duration)>,
    /// `None` without a limit.
    pub time_limit: Option<Duration>,
    /// The given value, or the default.
    pub max_tracked_jobs: u64,
}

impl QueueSettings {
    pub(super) fn of(settings: &Settings) -> QueueSettings {
        QueueSettings {
            max_bytes: settings.max_bytes.filter(|bytes| *bytes != u64::MAX),
            when_full: settings.when_full.unwrap_or(WhenFull::Wait(Duration::MAX)),
            max_attempts: settings.max_attempts,
            backoff: settings.backoff().map(|backoff| (backoff.first, backoff.longest)),
            time_limit: settings.time_limit_millis().map(Duration::from_millis),
            max_tracked_jobs: settings.most_tracked(),
        }
    }
}

/// A queue as its files show it.
#[derive(Debug, Clone)]
pub struct QueueReport {
    /// The files do not say how many processes take jobs.
    pub stats: QueueStats,
    /// Any other queue stores only `max_bytes` and `max_tracked_jobs`.
    pub is_shared: bool,
    /// The stored options.
    pub settings: QueueSettings,
    /// The jobs that count towards `max_tracked_jobs`.
    pub tracked_jobs: u64,
    /// Whether that limit keeps waiting jobs from the workers.
    pub is_stalled: bool,
    /// The lost jobs that the queue has not stored as lost yet.
    pub missing: Option<MissingJobs>,
    /// The losses that wait for an operator.
    pub losses: OpenLosses,
}

/// Like [`queue_stats`](super::queue_stats), with the options.
///
/// # Errors
/// See there.
pub fn queue_report(disk: Arc<dyn Disk>, directory: &Path) -> Result<Option<QueueReport>> {
    read_if_queue(disk.clone(), directory, |log| {
        let mut replayed = replay(log)?;
        let stats = stats_of(log, &mut replayed)?;
        let state = &replayed.state;
        // It is 0 if damage has hidden all checkpoints.
        let max_bytes = Some(state.totals.max_bytes).filter(|bytes| *bytes > 0);
        // Another size shows that a program has since opened the queue for itself.
        let is_current = |stored: &Settings| max_bytes.is_none_or(|bytes| bytes == stored.max_bytes());
        let stored = stored_settings(&disk, directory)?.filter(is_current);
        let settings = stored.unwrap_or(Settings {
            max_bytes,
            max_tracked_jobs: state.totals.most_tracked,
            ..Settings::default()
        });
        Ok(QueueReport {
            stats,
            is_shared: stored.is_some(),
            settings: QueueSettings::of(&settings),
            tracked_jobs: state.tracked_jobs(),
            is_stalled: state.tracked_jobs() >= settings.most_tracked() && state.backlog.jobs() > 0,
            losses: replayed.open_losses(),
            missing: replayed.missing,
        })
    })
}

/// Like [`QueueReport::missing`], for a caller who has read all records, and has found those in `damaged`
/// unreadable.
///
/// # Errors
/// See [`queue_report`].
pub fn missing_jobs(
    disk: Arc<dyn Disk>,
    directory: &Path,
    damaged: &OffsetRanges,
) -> Result<Option<MissingJobs>> {
    read_if_queue(disk, directory, |log| Ok(replay_without(log, damaged)?.missing)).map(Option::flatten)
}
