//! What a queue knows of one job beside its bytes, and how that fits into a header. All functions are pure.
//!
//! Invariant: each bit of a variant keeps its meaning, because the queues of all releases must open.

use crate::support::mutant::{self, Mutant};

/// For a longer delay, a record has room only for the end.
pub(crate) const LONGEST_DELAY_MILLIS: u32 = 30 * 24 * 60 * 60 * 1000;
pub(crate) const MOST_CRASHES: u8 = 7;

const STAGE_BITS: u8 = 0b11;
/// A running job is borrowed. A delayed job has exceeded its time limit.
const FLAG: u8 = 0b100;
const CRASHES_SHIFT: u8 = 3;
const LONG_DELAY: u8 = 1 << 6;
const LOST_KEY: u8 = 1 << 7;

/// The time in which a job must not be handed out. It has a start, which shows a clock that has gone back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Delay {
    start_seconds: u32,
    millis: u32,
    /// A long delay keeps its end whatever the clock does. Its numbers cover only its last second.
    is_long: bool,
}

impl Delay {
    pub(crate) fn new(clock_millis: u64, length_millis: u128) -> Delay {
        let millis = u32::try_from(length_millis).unwrap_or(u32::MAX);
        Delay {
            start_seconds: seconds(clock_millis),
            millis: millis.min(LONGEST_DELAY_MILLIS) + (clock_millis % 1000) as u32,
            is_long: false,
        }
    }

    /// A delay of any length. A long one leaves no room for the time of a failure.
    pub(crate) fn lasting(clock_millis: u64, length_millis: u64) -> Delay {
        if length_millis <= LONGEST_DELAY_MILLIS.into() {
            return Delay::new(clock_millis, length_millis.into());
        }
        Delay { is_long: true, ..Delay::new(clock_millis.saturating_add(length_millis), 0) }
    }

    /// It includes the part of a second by which [`Delay::start_millis`] is too early.
    pub(super) fn length_millis(self) -> u64 {
        self.millis.into()
    }

    /// Whether this clock has gone back to before its start.
    pub(super) fn starts_after(self, clock_millis: u64) -> bool {
        self.start_millis().is_some_and(|start| clock_millis < start)
    }

    /// Whether it has begun by this clock, and has not ended.
    pub(super) fn is_under_way(self, clock_millis: u64) -> bool {
        (self.start_millis().unwrap_or(0)..self.end_millis()).contains(&clock_millis)
    }

    fn is_long(self) -> bool {
        self.is_long
    }

    /// `None` for a long delay.
    pub(crate) fn start_millis(self) -> Option<u64> {
        let millis = u64::from(self.start_seconds) * 1000;
        if self.is_long && mutant::on(Mutant::QueueLongDelayEnds) {
            return Some(millis.saturating_sub(u64::from(LONGEST_DELAY_MILLIS) * 122));
        }
        (!self.is_long).then_some(millis)
    }

    pub(crate) fn end_millis(self) -> u64 {
        u64::from(self.start_seconds) * 1000 + u64::from(self.millis)
    }
}

fn seconds(clock_millis: u64) -> u32 {
    u32::try_from(clock_millis / 1000).unwrap_or(u32::MAX)
}

/// The call that has taken a job. A late worker has another holder than the one who replaces it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Holder {
    /// [`Holder::UNSHARED`], or a client of a shared queue.
    pub(crate) client: u32,
    pub(crate) take: u32,
    pub(crate) is_borrowed: bool,
}

impl Holder {
    pub(crate) const UNSHARED: u32 = 0;

    /// Without sharing, a borrowed job is waiting again after any crash. So no record says that it runs.
    pub(crate) fn needs_record(self) -> bool {
        !self.is_borrowed || self.client != Holder::UNSHARED
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Waiting,
    Running(Holder),
    Delayed(Delay),
    /// Its delay has ended. It is stored as `Delayed`, so that no checkpoint forgets since when it can run.
    Due(Delay),
    Failed,
}

/// What has ended an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Worker = 1,
    Crash = 2,
    TimeLimit = 3,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) cause: Cause,
    /// Since 1970.
    pub(crate) seconds: u32,
}

impl Failure {
    pub(crate) fn new(cause: Cause, clock_millis: u64) -> Failure {
        Failure { cause, seconds: seconds(clock_millis) }
    }

    /// For a job without attempts. It says only that the job was handed out, and since when it can run.
    pub(crate) fn mark(due_millis: u64) -> Failure {
        Failure::new(Cause::Worker, due_millis)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Status {
    /// How often the job was handed out.
    pub(crate) attempts: u32,
    pub(crate) stage: Stage,
    /// How many of the last attempts have ended with their process. Only a queue with a backoff counts them.
    pub(crate) crashes: u8,
    /// How the last attempt has ended. The record of a running job has no room for it.
    pub(crate) failure: Option<Failure>,
    /// It was retried while another job had its key.
    pub(crate) has_lost_key: bool,
}

impl Status {
    pub(crate) const NEW: Status =
        Status { attempts: 0, stage: Stage::Waiting, crashes: 0, failure: None, has_lost_key: false };

    pub(crate) fn holder(&self) -> Option<Holder> {
        match self.stage {
            Stage::Running(holder) => Some(holder),
            _ => None,
        }
    }

    pub(crate) fn delay(&self) -> Option<Delay> {
        match self.stage {
            Stage::Delayed(delay) | Stage::Due(delay) => Some(delay),
            _ => None,
        }
    }

    /// From when a job that has failed can run again.
    pub(super) fn due_millis(&self) -> u64 {
        let failed_millis = self.failure.map_or(0, |failure| u64::from(failure.seconds) * 1000);
        self.delay().map_or(failed_millis, Delay::end_millis)
    }

    /// The failure to show, which is never a [`Failure::mark`]. The record of a long delay lacks its time.
    pub(super) fn last_failure(&self) -> Option<Failure> {
        let has_failed = self.attempts > 0 || self.stage == Stage::Failed;
        self.failure.filter(|_| has_failed && !self.delay().is_some_and(Delay::is_long))
    }

    /// Whether the job may have killed its process.
    pub(crate) fn is_suspect(&self) -> bool {
        self.crashes > 0
    }

    fn version_5_bits(&self) -> u8 {
        let long_delay = if self.delay().is_some_and(Delay::is_long) { LONG_DELAY } else { 0 };
        long_delay | if self.has_lost_key { LOST_KEY } else { 0 }
    }

    /// Returns the variant and the last word of a header.
    pub(super) fn encode(&self) -> (u8, u64) {
        let failure = self.failure.map_or(0, |failure| word(failure.seconds, failure.cause as u32));
        let is_late = self.failure.is_some_and(|failure| failure.cause == Cause::TimeLimit);
        let (stage, has_flag, detail) = match self.stage {
            Stage::Running(holder) if holder.needs_record() => {
                (1, holder.is_borrowed, word(holder.take, holder.client))
            }
            Stage::Waiting | Stage::Running(_) => (0, false, failure),
            Stage::Delayed(delay) | Stage::Due(delay) => {
                (2, is_late, word(delay.start_seconds, delay.millis))
            }
            Stage::Failed => (3, false, failure),
        };
        let flag = if has_flag { FLAG } else { 0 };
        (stage | flag | self.crashes << CRASHES_SHIFT | self.version_5_bits(), detail)
    }

    pub(super) fn decode(variant: u8, attempts: u32, detail: u64) -> Option<Status> {
        let low = (detail & 0xFFFF_FFFF) as u32;
        let high = (detail >> 32) as u32;
        let has_flag = variant & FLAG != 0;
        let crashes = variant >> CRASHES_SHIFT & MOST_CRASHES;
        let is_long = variant & LONG_DELAY != 0;
        let stage = match (variant & STAGE_BITS, has_flag, is_long) {
            (0, false, false) => Stage::Waiting,
            (1, _, false) => Stage::Running(Holder { client: high, take: low, is_borrowed: has_flag }),
            (2, _, _) => Stage::Delayed(Delay { start_seconds: low, millis: high, is_long }),
            (3, false, false) => Stage::Failed,
            _ => return None,
        };
        let cause = match stage {
            Stage::Running(_) => None,
            Stage::Delayed(_) if has_flag => Some(Cause::TimeLimit),
            Stage::Delayed(_) if crashes > 0 => Some(Cause::Crash),
            Stage::Delayed(_) | Stage::Due(_) => (attempts > 0).then_some(Cause::Worker),
            Stage::Waiting | Stage::Failed => {
                [Cause::Worker, Cause::Crash, Cause::TimeLimit].into_iter().find(|it| *it as u32 == high)
            }
        };
        let failure = cause.map(|cause| Failure { cause, seconds: low });
        Some(Status { attempts, stage, crashes, failure, has_lost_key: variant & LOST_KEY != 0 })
    }
}

fn word(low: u32, high: u32) -> u64 {
    u64::from(low) | u64::from(high) << 32
}
