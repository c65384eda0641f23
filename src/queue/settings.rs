//! The options that decide what happens to jobs, and the limits that follow. All functions are pure.
//!
//! A shared queue stores them. Invariant: an empty queue has room for the largest job that it allows.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::stored::record;
use crate::error::{Error, Oversized, Result};
use crate::format::fields::{Decoder, Encoder};

const MIB: u64 = 1 << 20;
pub(super) const LARGEST_JOB: u32 = 16 << 20;
/// The default of `max_tracked_jobs`. Each such job takes memory, and room in a checkpoint.
pub(super) const MOST_TRACKED: u64 = 100_000;
const LIMITS_OF_TRACKED: RangeInclusive<u64> = 100..=10_000_000;
const DAY_SECONDS: u64 = 24 * 60 * 60;
/// The longest pause of a backoff.
pub(super) const LONGEST_DELAY: Duration = Duration::from_secs(30 * DAY_SECONDS);
/// Ten years, with three leap days.
pub(super) const LONGEST_PUSH_DELAY: Duration = Duration::from_secs(3653 * DAY_SECONDS);
const USUAL_ATTEMPTS: u32 = 5;
/// With a backoff and no `max_attempts`, the pauses of a job add up to at least this.
const OUTAGE: Duration = Duration::from_secs(DAY_SECONDS);

/// What a push does when the queue is full. See
/// [`QueueOptions::when_full`](crate::QueueOptions::when_full).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum WhenFull {
    /// The push waits until workers have made room, and returns [`Error::QueueFull`] if that takes
    /// longer than this timeout. With `Duration::MAX`, it waits indefinitely. Waiting pushes are
    /// served in the order of their arrival.
    Wait(Duration),
    /// The push returns [`Error::QueueFull`] at once.
    Refuse,
    /// The push drops the oldest jobs that are not running, including failed jobs, and the queue
    /// [counts them](crate::QueueStats::dropped). The queue drops about a 32nd of its size at a
    /// time, and logs a warning at most once a minute.
    DropOldest,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Backoff {
    pub(super) first: Duration,
    pub(super) longest: Duration,
}

impl Backoff {
    /// `jitter` shortens the pause by up to a quarter, so that jobs which failed together come apart.
    pub(super) fn pause(self, attempts: u32, jitter: u8) -> Duration {
        let factor = 1u32.checked_shl(attempts.saturating_sub(1));
        let doubled = factor.map_or(Duration::MAX, |factor| self.first.saturating_mul(factor));
        let pause = doubled.min(self.longest);
        pause - pause / 1024 * u32::from(jitter)
    }

    /// The least time that a job has paused for before this attempt.
    fn time_before(self, attempt: u32) -> Duration {
        let pauses = attempt.saturating_sub(1);
        let rising: Duration = (1..=pauses.min(u32::BITS)).map(|nth| self.pause(nth, u8::MAX)).sum();
        let level = self.pause(u32::MAX, u8::MAX).saturating_mul(pauses.saturating_sub(u32::BITS));
        rising.saturating_add(level)
    }
}

/// `None` is an option that nobody has given.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Settings {
    pub(super) max_bytes: Option<u64>,
    pub(super) when_full: Option<WhenFull>,
    pub(super) max_attempts: Option<u32>,
    pub(super) backoff: Option<Backoff>,
    pub(super) time_limit: Option<Duration>,
    pub(super) max_tracked_jobs: Option<u64>,
}

/// What an opening of a shared queue changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Given {
    pub(super) settings: Settings,
    /// No number stands for the default of `max_attempts`, because that depends on the backoff.
    pub(super) resets_attempts: bool,
}

impl Given {
    /// The default limit is left out, so that an opening which names it has nothing new to store.
    pub(super) fn over(self, stored: Settings) -> Settings {
        let mut settings = self.after(Given { settings: stored, resets_attempts: false }).settings;
        settings.max_tracked_jobs = settings.max_tracked_jobs.filter(|jobs| *jobs != MOST_TRACKED);
        settings
    }

    /// What both openings change together.
    pub(super) fn after(self, mut earlier: Given) -> Given {
        if self.resets_attempts {
            earlier.settings.max_attempts = None;
        }
        let resets_attempts = self.resets_attempts || earlier.resets_attempts;
        Given { settings: self.settings.over(earlier.settings), resets_attempts }
    }
}

impl Settings {
    /// Takes each omitted option from `stored`.
    fn over(self, stored: Settings) -> Settings {
        Settings {
            max_bytes: self.max_bytes.or(stored.max_bytes),
            when_full: self.when_full.or(stored.when_full),
            max_attempts: self.max_attempts.or(stored.max_attempts),
            backoff: self.backoff.or(stored.backoff),
            time_limit: self.time_limit.or(stored.time_limit),
            max_tracked_jobs: self.max_tracked_jobs.or(stored.max_tracked_jobs),
        }
    }

    pub(super) fn max_bytes(&self) -> u64 {
        self.max_bytes.unwrap_or(u64::MAX)
    }

    pub(super) fn most_tracked(&self) -> u64 {
        self.max_tracked_jobs.unwrap_or(MOST_TRACKED)
    }

    /// A delayed push leaves the rest to the jobs that are ready.
    pub(super) fn most_tracked_for_delays(&self) -> u64 {
        self.most_tracked() - self.most_tracked() / 20
    }

    pub(super) fn drops_oldest(&self) -> bool {
        self.when_full == Some(WhenFull::DropOldest)
    }

    /// How long a push waits for room. `None` if pushes do not wait.
    pub(super) fn patience(&self) -> Option<Duration> {
        match self.when_full {
            None => Some(Duration::MAX),
            Some(WhenFull::Wait(timeout)) => Some(timeout),
            Some(WhenFull::Refuse | WhenFull::DropOldest) => None,
        }
    }

    pub(super) fn backoff(&self) -> Option<Backoff> {
        self.backoff.filter(|backoff| !backoff.longest.is_zero())
    }

    pub(super) fn time_limit_millis(&self) -> Option<u64> {
        self.time_limit.map(millis).filter(|limit| *limit != u64::MAX)
    }

    /// Whether a job is set aside if it fails with these counts.
    pub(super) fn is_last(&self, attempts: u32, crashes: u8) -> bool {
        match (self.max_attempts, self.backoff()) {
            (Some(most), _) => attempts >= most && most != u32::MAX,
            (None, None) => attempts >= USUAL_ATTEMPTS,
            (None, Some(_)) if u32::from(crashes) >= USUAL_ATTEMPTS => true,
            (None, Some(backoff)) => attempts >= USUAL_ATTEMPTS && backoff.time_before(attempts) >= OUTAGE,
        }
    }

    pub(super) fn most_job_bytes(&self) -> u64 {
        (self.max_bytes() / 16).min(LARGEST_JOB.into())
    }

    pub(super) fn check(&self) -> Result<()> {
        if self.max_bytes() < MIB {
            let why = format!("{} is below the smallest size of a queue, {MIB}", self.max_bytes());
            return Err(Error::InvalidOption { option: "max_bytes", why });
        }
        if !LIMITS_OF_TRACKED.contains(&self.most_tracked()) {
            let (least, most) = LIMITS_OF_TRACKED.into_inner();
            let why = format!("it is {}. Give a number from {least} to {most}", self.most_tracked());
            return Err(Error::InvalidOption { option: "max_tracked_jobs", why });
        }
        if self.max_attempts == Some(0) {
            let why = format!("it is 0, so no job could run. To retry a job for ever, use {}", u32::MAX);
            return Err(Error::InvalidOption { option: "max_attempts", why });
        }
        if self.time_limit == Some(Duration::ZERO) {
            let why = "it is 0, so no job could finish. Give the time that a job may take".to_string();
            return Err(Error::InvalidOption { option: "time_limit", why });
        }
        if let Some(Backoff { first, longest }) = self.backoff
            && (first > longest || longest > LONGEST_DELAY || first.is_zero() != longest.is_zero())
        {
            let why = format!(
                "its first pause is {first:?}, and its longest is {longest:?}. The first must be above 0, and \
                 the longest from the first up to 30 days"
            );
            return Err(Error::InvalidOption { option: "backoff", why });
        }
        Ok(())
    }

    /// Returns an error if no queue with these settings could take the jobs, however long it waited.
    pub(super) fn check_sizes(&self, jobs: &[impl AsRef<[u8]>]) -> Result<()> {
        let largest = jobs.iter().map(|job| job.as_ref().len() as u64).max().unwrap_or(0);
        if largest > self.most_job_bytes() {
            return Err(Error::TooLarge {
                what: Oversized::Job,
                bytes: largest,
                limit: self.most_job_bytes(),
            });
        }
        let bytes = jobs.iter().map(|job| record::stored_bytes(job.as_ref().len())).sum();
        let limit = (self.max_bytes() / 16).min(256 * MIB);
        if jobs.len() > 1 && bytes > limit {
            return Err(Error::TooLarge { what: Oversized::BatchOfJobs, bytes, limit });
        }
        Ok(())
    }

    /// Leaves out how long a push waits, which belongs to its caller.
    pub(super) fn encode(&self) -> Vec<u8> {
        let when_full = self.when_full.map(|when_full| match when_full {
            WhenFull::Wait(_) => 0,
            WhenFull::Refuse => 1,
            WhenFull::DropOldest => 2,
        });
        let mut out = Encoder::default();
        out.optional(self.max_bytes).optional(when_full).optional(self.max_attempts.map(u64::from));
        out.optional(self.backoff.map(|backoff| millis(backoff.first)));
        out.optional(self.backoff.map(|backoff| millis(backoff.longest)));
        out.optional(self.time_limit.map(millis));
        if let Some(jobs) = self.max_tracked_jobs {
            out.u64(jobs);
        }
        out.finish()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Settings> {
        let mut fields = Decoder(bytes);
        let max_bytes = fields.optional()?;
        let when_full = match fields.optional()? {
            None => None,
            Some(0) => Some(WhenFull::Wait(Duration::MAX)),
            Some(1) => Some(WhenFull::Refuse),
            Some(2) => Some(WhenFull::DropOldest),
            Some(_) => return None,
        };
        let max_attempts = fields.optional()?.map(u32::try_from).transpose().ok()?;
        let first = fields.optional()?.map(Duration::from_millis);
        let longest = fields.optional()?.map(Duration::from_millis);
        let backoff = first.zip(longest).map(|(first, longest)| Backoff { first, longest });
        let time_limit = fields.optional()?.map(Duration::from_millis);
        let max_tracked_jobs = fields.u64();
        let settings = Settings { max_bytes, when_full, max_attempts, backoff, time_limit, max_tracked_jobs };
        (fields.0.is_empty() && settings.check().is_ok()).then_some(settings)
    }
}

/// Rounds up, so that nothing ends early.
pub(super) fn millis(time: Duration) -> u64 {
    time.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX)
}
