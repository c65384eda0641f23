//! Decides what becomes of a job whose attempt has ended without success. All functions are pure.
//!
//! Invariant: with a backoff, a crash sets aside only a job that ran alone, or the only suspect that ran.
//! [`isolation`](super::isolation) sees to it that a suspect runs alone.

use std::time::Duration;

use crate::queue::settings::{Settings, millis};
use crate::queue::stored::status::{Cause, Delay, Failure, MOST_CRASHES, Stage, Status};
use crate::support::mutant::{self, Mutant};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Unseen,
    Failed,
    After(Duration),
    SetAside,
    TimeLimit,
    Crash(Interrupted),
}

/// What a process was running when it crashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Interrupted {
    pub(super) jobs: usize,
    pub(super) suspects: usize,
}

impl Interrupted {
    /// Whether another job is as likely to be the cause as one that now has this many crashes.
    fn excuses(self, crashes: u8) -> bool {
        match crashes {
            1 => self.jobs > 1,
            2..MOST_CRASHES => self.suspects > 1,
            _ => false,
        }
    }
}

pub(super) struct Circumstances {
    pub(super) settings: Settings,
    pub(super) clock_millis: u64,
    pub(super) jitter: u8,
    /// Only an operator's command has the queue, and that sets nothing aside.
    pub(super) spares_jobs: bool,
}

pub(super) fn status_after(running: Status, ending: Ending, at: &Circumstances) -> Status {
    debug_assert!(running.holder().is_some(), "only a running job can come back");
    let mut is_borrowed = running.holder().is_some_and(|holder| holder.is_borrowed);
    if mutant::on(Mutant::QueueBorrowedFails) {
        is_borrowed = false;
    }
    match (ending, is_borrowed) {
        (Ending::SetAside, _) => {
            let failure = Some(Failure::new(Cause::Worker, at.clock_millis));
            Status { stage: Stage::Failed, crashes: 0, failure, ..running }
        }
        (Ending::After(pause), true) => Status { stage: stage_for(pause, at.clock_millis), ..running },
        (_, true) => Status { stage: Stage::Waiting, ..running },
        (Ending::Unseen, false) => {
            Status { attempts: running.attempts.saturating_sub(1), stage: Stage::Waiting, ..running }
        }
        (_, false) => after_failure(running, ending, at),
    }
}

fn after_failure(running: Status, ending: Ending, at: &Circumstances) -> Status {
    let attempts = running.attempts;
    let backoff = at.settings.backoff();
    let cause = match ending {
        Ending::Crash(_) => Cause::Crash,
        Ending::TimeLimit => Cause::TimeLimit,
        _ => Cause::Worker,
    };
    let counts_crash = cause == Cause::Crash && backoff.is_some();
    let crashes = if counts_crash { MOST_CRASHES.min(running.crashes + 1) } else { 0 };
    let may_be_innocent = matches!(ending, Ending::Crash(interrupted) if interrupted.excuses(crashes));
    let pause = match ending {
        Ending::After(pause) => pause,
        _ => backoff.map_or(Duration::ZERO, |backoff| backoff.pause(attempts, at.jitter)),
    };
    let is_set_aside = at.settings.is_last(attempts, crashes) && !may_be_innocent && !at.spares_jobs;
    let stage = match backoff {
        _ if is_set_aside => Stage::Failed,
        // Even without a pause, the job needs the time from which it waits.
        Some(_) if pause.is_zero() => Stage::Due(Delay::new(at.clock_millis, 0)),
        _ => stage_for(pause, at.clock_millis),
    };
    Status { attempts, stage, crashes, failure: Some(Failure::new(cause, at.clock_millis)), ..running }
}

fn stage_for(pause: Duration, clock_millis: u64) -> Stage {
    match pause {
        Duration::ZERO => Stage::Waiting,
        _ => Stage::Delayed(Delay::lasting(clock_millis, millis(pause))),
    }
}
