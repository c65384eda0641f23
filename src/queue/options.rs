//! The options of a queue, and the sizes that follow from them.
//!
//! Invariant: an empty queue has room for the largest job that it allows.

use std::sync::Arc;
use std::time::Duration;

use super::stored::record;
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::format::queue::{most_segment_bytes, segment_bytes};
use crate::options::{DamagePolicy, Durability, Options, ReadMode};

const MIB: u64 = 1 << 20;
const LARGEST_JOB: u32 = 16 << 20;
/// The header of a job or of a checkpoint fits into this.
const HEADER_ROOM: u32 = 64;
/// The most jobs that can be running, delayed or failed at once. Each takes memory, and room in a checkpoint.
pub(super) const MOST_TRACKED: u64 = 100_000;
/// Records that no call waits for, such as an attempt, are synced after this time.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// What a push does if the queue has reached its size. See [`QueueOptions::max_bytes`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum WhenFull {
    /// It waits until workers have made room. After this time, it returns [`Error::QueueFull`].
    /// `Duration::MAX` waits for ever. Waiting pushes are served in order.
    Wait(Duration),
    /// It returns [`Error::QueueFull`].
    Refuse,
    /// It drops the oldest jobs that no worker has, failed ones too, and
    /// [counts them](crate::QueueStats::dropped). It drops about a 32nd of the size at a time, and
    /// warns at most once a minute.
    DropOldest,
}

/// The options for opening a [`Queue`](crate::Queue). You can change them each time that you open it.
///
/// ```
/// # fn main() -> stonelog::Result<()> {
/// # let directory = tempfile::tempdir().unwrap();
/// # let directory = directory.path().join("readings");
/// use stonelog::{QueueOptions, WhenFull};
///
/// let queue = QueueOptions::new().max_bytes(8 << 20, WhenFull::DropOldest).open(&directory)?;
/// queue.push("21.5 degrees")?;
/// # queue.close()
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct QueueOptions {
    pub(super) max_bytes: u64,
    pub(super) when_full: WhenFull,
    pub(super) max_attempts: u32,
    log: Options,
}

impl Default for QueueOptions {
    fn default() -> QueueOptions {
        QueueOptions::new()
    }
}

impl QueueOptions {
    /// Returns the default options: no size but that of the disk, and 5 attempts for each job.
    pub fn new() -> QueueOptions {
        QueueOptions {
            max_bytes: u64::MAX,
            when_full: WhenFull::Refuse,
            max_attempts: 5,
            log: Options::new(),
        }
    }

    /// Sets a size that the directory never exceeds, from 1 MiB up. Only its folder `repair/` does not count.
    ///
    /// Jobs can fill about half of 1 MiB, and four fifths of a large size. The rest is kept for
    /// acknowledgements and for a recovery. A job or a batch can have at most a 16th of the size.
    pub fn max_bytes(mut self, bytes: u64, when_full: WhenFull) -> QueueOptions {
        self.max_bytes = bytes;
        self.when_full = when_full;
        self
    }

    /// Sets how often a job is handed out before it is [set aside](crate::Queue::failed). With `u32::MAX`, a
    /// job never is.
    pub fn max_attempts(mut self, attempts: u32) -> QueueOptions {
        self.max_attempts = attempts;
        self
    }

    /// See [`Options::lock_timeout`].
    pub fn lock_timeout(mut self, timeout: Duration) -> QueueOptions {
        self.log = self.log.lock_timeout(timeout);
        self
    }

    /// See [`Options::file_mode`].
    pub fn file_mode(mut self, mode: u32) -> QueueOptions {
        self.log = self.log.file_mode(mode);
        self
    }

    /// See [`Options::disk`].
    pub fn disk(mut self, disk: Arc<dyn Disk>) -> QueueOptions {
        self.log = self.log.disk(disk);
        self
    }

    pub(super) fn check(&self) -> Result<()> {
        if self.max_bytes < MIB {
            let why = format!("{} is below the smallest size of a queue, {MIB}", self.max_bytes);
            return Err(Error::InvalidOption { option: "max_bytes", why });
        }
        if self.max_attempts == 0 {
            let why = format!("it is 0, so no job could run. To retry a job for ever, use {}", u32::MAX);
            return Err(Error::InvalidOption { option: "max_attempts", why });
        }
        Ok(())
    }

    pub(super) fn of_log(&self) -> Options {
        let mut options = self.log.clone();
        options.retention.queue_share = Some(most_segment_bytes(self.max_bytes));
        options
            .segment_bytes(most_segment_bytes(self.max_bytes))
            .save_space(true)
            .max_record_bytes(LARGEST_JOB + HEADER_ROOM)
            // In this mode, the log never takes back a record that it has accepted. So the queue can apply
            // each one at once.
            .durability(Durability::Interval(SYNC_INTERVAL))
            .readers_see_appended(true)
            // A bad sector must cost its jobs, not the process.
            .read_mode(ReadMode::Buffered)
            .on_damage(DamagePolicy::Serve)
    }

    pub(super) fn segment_bytes(&self, job_bytes: u64) -> u64 {
        segment_bytes(self.max_bytes, job_bytes)
    }

    pub(super) fn most_job_bytes(&self) -> u64 {
        (self.max_bytes / 16).min(LARGEST_JOB.into())
    }

    /// Returns an error if no queue with these options could take the jobs, however long it waited.
    pub(super) fn check_sizes(&self, jobs: &[&[u8]]) -> Result<()> {
        let largest = jobs.iter().map(|job| job.len() as u64).max().unwrap_or(0);
        if largest > self.most_job_bytes() {
            return Err(Error::TooLarge { what: "job", bytes: largest, limit: self.most_job_bytes() });
        }
        let bytes = jobs.iter().map(|job| record::stored_bytes(job.len())).sum();
        let limit = (self.max_bytes / 16).min(256 * MIB);
        if jobs.len() > 1 && bytes > limit {
            return Err(Error::TooLarge { what: "batch of jobs", bytes, limit });
        }
        Ok(())
    }

    /// Whether a job that comes back after this many attempts is set aside.
    pub(super) fn is_last(&self, attempts: u32) -> bool {
        attempts >= self.max_attempts && self.max_attempts != u32::MAX
    }
}
