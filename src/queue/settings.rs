//! The options that decide what happens to jobs, and the limits that follow. All functions are pure.
//!
//! A shared queue stores them. Invariant: an empty queue has room for the largest job that it allows.

use std::time::Duration;

use super::stored::record;
use super::stored::status::LONGEST_DELAY_MILLIS;
use crate::error::{Error, Result};
use crate::format::fields::{Decoder, Encoder};

const MIB: u64 = 1 << 20;
pub(super) const LARGEST_JOB: u32 = 16 << 20;
/// The most jobs that can be running, delayed or failed at once. Each takes memory, and room in a checkpoint.
pub(super) const MOST_TRACKED: u64 = 100_000;
/// A delayed push leaves the rest of those to the jobs that are ready.
pub(super) const MOST_TRACKED_FOR_DELAYS: u64 = 95_000;
pub(super) const LONGEST_DELAY: Duration = Duration::from_millis(LONGEST_DELAY_MILLIS as u64);
const USUAL_ATTEMPTS: u32 = 5;
/// With a backoff and no `max_attempts`, the pauses of a job add up to at least this.
const OUTAGE: Duration = Duration::from_secs(24 * 60 * 60);

/// What a push does if the queue has reached its size. See
/// [`QueueOptions::max_bytes`](crate::QueueOptions::max_bytes).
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
}

/// What an opening of a shared queue changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Given {
    pub(super) settings: Settings,
    /// No number stands for the default of `max_attempts`, because that depends on the backoff.
    pub(super) resets_attempts: bool,
}

impl Given {
    pub(super) fn over(self, mut stored: Settings) -> Settings {
        if self.resets_attempts {
            stored.max_attempts = None;
        }
        self.settings.over(stored)
    }

    /// What both openings change together.
    pub(super) fn after(self, earlier: Given) -> Given {
        let resets_attempts = self.resets_attempts || earlier.resets_attempts;
        Given { settings: self.over(earlier.settings), resets_attempts }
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
        }
    }

    pub(super) fn max_bytes(&self) -> u64 {
        self.max_bytes.unwrap_or(u64::MAX)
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
    pub(super) fn check_sizes(&self, jobs: &[&[u8]]) -> Result<()> {
        let largest = jobs.iter().map(|job| job.len() as u64).max().unwrap_or(0);
        if largest > self.most_job_bytes() {
            return Err(Error::TooLarge { what: "job", bytes: largest, limit: self.most_job_bytes() });
        }
        let bytes = jobs.iter().map(|job| record::stored_bytes(job.len())).sum();
        let limit = (self.max_bytes() / 16).min(256 * MIB);
        if jobs.len() > 1 && bytes > limit {
            return Err(Error::TooLarge { what: "batch of jobs", bytes, limit });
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
        out.optional(self.time_limit.map(millis)).finish()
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
        let settings = Settings { max_bytes, when_full, max_attempts, backoff, time_limit };
        (fields.0.is_empty() && settings.check().is_ok()).then_some(settings)
    }
}

/// Rounds up, so that nothing ends early.
pub(super) fn millis(time: Duration) -> u64 {
    time.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX)
}
