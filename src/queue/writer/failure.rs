//! Decides what becomes of a job whose attempt has ended without success. All functions are pure.
//!
//! Invariant: with a backoff, a crash sets aside only a job that ran alone, or that was already a suspect.
//! A process runs one suspect at a time, so a good job never meets the guilty one twice.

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
    Crash { was_alone: bool },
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
        Ending::Crash { .. } => Cause::Crash,
        Ending::TimeLimit => Cause::TimeLimit,
        _ => Cause::Worker,
    };
    let counts_crash = cause == Cause::Crash && backoff.is_some();
    let crashes = if counts_crash { MOST_CRASHES.min(running.crashes + 1) } else { 0 };
    let may_be_innocent = crashes == 1 && ending == Ending::Crash { was_alone: false };
    let pause = match ending {
        Ending::After(pause) => pause,
        _ => backoff.map_or(Duration::ZERO, |backoff| backoff.pause(attempts, at.jitter)),
    };
    let is_set_aside = at.settings.is_last(attempts, crashes) && !may_be_innocent && !at.spares_jobs;
    let stage = if is_set_aside { Stage::Failed } else { stage_for(pause, at.clock_millis) };
    Status { attempts, stage, crashes, failure: Some(Failure::new(cause, at.clock_millis)) }
}

pub(super) fn stage_for(pause: Duration, clock_millis: u64) -> Stage {
    match pause {
        Duration::ZERO => Stage::Waiting,
        _ => Stage::Delayed(Delay::new(clock_millis, millis(pause).into())),
    }
}
