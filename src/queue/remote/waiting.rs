//! The takes and pushes of all clients that wait at the owner.
//!
//! Invariant: only the first waiting push is tried, so none overtakes another.

use std::collections::VecDeque;
use std::time::Duration;

use super::messages::{encode_first_id, encode_jobs};
use crate::error::Result;
use crate::queue::request::{Push, Take};
use crate::queue::stored::status::Holder;
use crate::queue::writer::{Origin, Writer};
use crate::sharing::{Answers, CallId, Garbage, Incoming, Needs};

/// No more than these could all get a job.
const MOST_TAKES_OF_A_CLIENT: usize = 100_000;

/// `None` if the call would have to wait.
type Tried = Option<Result<(Vec<u8>, Needs)>>;

enum TriedTake {
    Answered(Result<(Vec<u8>, Needs)>),
    /// For at most this time. The take of another process may get a job.
    HeldBack(Duration),
    NoJob,
}

struct WaitingTake {
    call: CallId,
    take: Take,
    holder: Holder,
}

struct WaitingPush {
    call: CallId,
    slot: u8,
    push: Push<Vec<u8>>,
    origin: Origin,
}

#[derive(Default)]
pub(super) struct Waiting {
    takes: VecDeque<WaitingTake>,
    pushes: VecDeque<WaitingPush>,
}

impl Waiting {
    pub(super) fn take(
        &mut self,
        writer: &mut Writer,
        call: &Incoming<'_>,
        take: Take,
        answers: &mut Answers,
    ) -> Result<(), Garbage> {
        let own = self.takes.iter().filter(|it| it.holder.client == call.client);
        if self.takes.len() >= MOST_TAKES_OF_A_CLIENT && own.count() >= MOST_TAKES_OF_A_CLIENT {
            return Err(Garbage);
        }
        let number = (call.id.number & 0xFFFF_FFFF) as u32;
        let holder = Holder { client: call.client, take: number, is_borrowed: take.is_borrowed };
        match try_take(writer, take, holder) {
            TriedTake::Answered(outcome) => answers.answer(call.id, outcome),
            _ if call.may_wait => {
                self.takes.push_back(WaitingTake { call: call.id, take, holder });
                answers.waiting(call.id);
            }
            _ => answers.nothing(call.id),
        }
        Ok(())
    }

    pub(super) fn push(
        &mut self,
        writer: &mut Writer,
        call: &Incoming<'_>,
        push: &Push<&[u8]>,
        origin: Origin,
        answers: &mut Answers,
    ) -> Result<(), Garbage> {
        if self.pushes.iter().any(|it| it.call.connection == call.id.connection && it.slot == call.slot) {
            return Err(Garbage);
        }
        self.serve_pushes(writer, answers);
        match try_push(writer, push, origin, self.pushes.is_empty()) {
            Some(outcome) => answers.answer(call.id, outcome),
            None if call.may_wait && writer.settings.patience().is_some() => {
                self.pushes.push_back(WaitingPush {
                    call: call.id,
                    slot: call.slot,
                    push: push.copies(),
                    origin,
                });
                answers.waiting(call.id);
            }
            None => answers.nothing(call.id),
        }
        Ok(())
    }

    /// Returns whether there was such a call.
    pub(super) fn remove(&mut self, writer: &mut Writer, test: impl Fn(CallId) -> bool) -> bool {
        let before = self.takes.len() + self.pushes.len();
        writer.wakes.pushers |= self.pushes.front().is_some_and(|first| test(first.call));
        self.takes.retain(|it| !test(it.call));
        self.pushes.retain(|it| !test(it.call));
        self.takes.len() + self.pushes.len() < before
    }

    /// Answers the calls that can succeed now. Returns when to try again.
    pub(super) fn serve(&mut self, writer: &mut Writer, answers: &mut Answers) -> Duration {
        /// The clock of the delays can jump.
        const LONGEST_SLEEP: Duration = Duration::from_secs(10);
        self.serve_pushes(writer, answers);
        let held_back = self.serve_takes(writer, answers);
        if writer.wakes.pushers && !self.pushes.is_empty() {
            return Duration::ZERO;
        }
        match writer.time_to_next_delay_end().min(held_back) {
            pause if pause == Duration::MAX || self.takes.is_empty() => Duration::MAX,
            pause => pause.min(LONGEST_SLEEP),
        }
    }

    fn serve_pushes(&mut self, writer: &mut Writer, answers: &mut Answers) {
        if !std::mem::take(&mut writer.wakes.pushers) {
            return;
        }
        while let Some(first) = self.pushes.front() {
            match try_push(writer, &first.push.slices(), first.origin, true) {
                Some(outcome) => answers.answer(first.call, outcome),
                None if writer.settings.patience().is_some() => return,
                None => answers.nothing(first.call),
            }
            self.pushes.pop_front();
        }
    }

    /// Returns how long until a take is no longer held back.
    fn serve_takes(&mut self, writer: &mut Writer, answers: &mut Answers) -> Duration {
        let mut place = 0;
        let mut held_back = Duration::MAX;
        while let Some(waiting) = self.takes.get(place) {
            match try_take(writer, waiting.take, waiting.holder) {
                TriedTake::Answered(outcome) => {
                    answers.answer(waiting.call, outcome);
                    self.takes.remove(place);
                    // The earlier takes may have waited for the suspect that this one has got.
                    if place > 0 {
                        held_back = Duration::ZERO;
                    }
                }
                TriedTake::HeldBack(time) => {
                    held_back = held_back.min(time);
                    place += 1;
                }
                TriedTake::NoJob => break,
            }
        }
        held_back
    }
}

fn try_take(writer: &mut Writer, take: Take, holder: Holder) -> TriedTake {
    let taken = writer.take(take, holder);
    writer.finish_call();
    match taken {
        Ok(batch) if batch.jobs.is_empty() => batch.held_back.map_or(TriedTake::NoJob, TriedTake::HeldBack),
        taken => TriedTake::Answered(taken.map(|batch| (encode_jobs(&batch.jobs), batch.needs))),
    }
}

fn try_push(writer: &mut Writer, push: &Push<&[u8]>, origin: Origin, is_first: bool) -> Tried {
    let answer = |first_id| (encode_first_id(first_id), Needs::Sync);
    if let Some(first_id) = origin.caller.and_then(|caller| writer.earlier_result(caller)) {
        return Some(Ok(answer(first_id)));
    }
    if let Err(error) = writer.settings.check_sizes(&push.jobs) {
        return Some(Err(error));
    }
    if !is_first && !push.jobs.is_empty() {
        return None;
    }
    let pushed = writer.push(push, origin);
    writer.finish_call();
    pushed.map(|pushed| pushed.map(|pushed| answer(pushed.ids.start))).transpose()
}
