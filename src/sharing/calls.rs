//! The unanswered calls of one client, and its connection.
//!
//! Invariant: a call keeps its number and its slot through all repetitions. So the owner can know it again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::connection::Connection;
use super::frames::{CallFrame, Frame, SLOTS, Slots};
use super::reading::{Reading, Watch};
use crate::disk::host::{Interest, Socket};
use crate::error::{Error, Result};
use crate::support::mutant::{self, Mutant};

/// A busy client reports its free slots only this often, because each report wakes the owner.
const REPORT_MILLIS: u64 = 100;

/// Whether a call is sent again if its answer was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    Freely,
    /// The owner stores the result for the call's slot.
    InSlot(Lane),
    /// It fails instead.
    Never,
}

/// Calls of one lane get their slots in order. Those that can wait must not hold up the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    Prompt,
    Waiting,
}

impl Lane {
    fn slots(self) -> Range<u8> {
        match self {
            Lane::Prompt => 0..1,
            Lane::Waiting => 1..SLOTS,
        }
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Wait {
    pub(crate) timeout: Duration,
    /// Whether [`Link::stop`](super::Link::stop) ends it.
    pub(crate) is_stoppable: bool,
}

pub(crate) struct Call {
    frame: CallFrame,
    pub(crate) repeat: Repeat,
    pub(crate) wait: Wait,
}

impl Call {
    /// A call that does not wait.
    pub(crate) fn new(body: Vec<u8>, repeat: Repeat) -> Call {
        Call { frame: CallFrame::new(body), repeat, wait: Wait::default() }
    }
}

/// `None` if the call has got nothing in its time.
pub(super) type Outcome = Result<Option<Vec<u8>>>;
pub(super) type Done = Box<dyn FnOnce(Outcome) + Send>;

struct Pending {
    call: Call,
    done: Done,
    slot: Option<u8>,
    /// `None` if it must not wait, or no longer.
    wait_until: Option<u64>,
    /// Where its frame ends in the current connection.
    sent_to: Option<u64>,
    /// Whether it may have arrived over an earlier connection.
    is_repeat: bool,
    /// When an owner first failed during this call, since the call last waited.
    fails_since: Option<u64>,
}

#[derive(Default)]
pub(super) struct Calls {
    pub(super) connection: Option<Connection>,
    pub(super) reading: Reading,
    /// Whether the owner has sent its `Welcome` over this connection.
    is_welcome: bool,
    next_number: u64,
    pending: BTreeMap<u64, Pending>,
    /// The call in each slot.
    slots: BTreeMap<u8, u64>,
    /// The slots whose calls have ended since the last `InUse`.
    freed: Slots,
    report_at: Option<u64>,
    without_slot: BTreeMap<Lane, VecDeque<u64>>,
    /// The calls that wait at the owner.
    waiting: BTreeSet<u64>,
    /// The time and the number of each call that may wait.
    deadlines: BTreeSet<(u64, u64)>,
    /// Why all calls fail, once the log is deleted or replaced.
    pub(super) gone: Option<Error>,
    /// Whoever takes these runs them without the lock.
    pub(super) finished: Vec<(Done, Outcome)>,
}

impl Calls {
    pub(super) fn numbered_from(next_number: u64) -> Calls {
        Calls { next_number, ..Calls::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn needed_watch(&self) -> Watch {
        self.reading.needed_watch(!self.is_empty() || !self.is_welcome)
    }

    /// Begins a wait of the background thread. `was_ready` says that the connection has ended the last one.
    pub(super) fn watch(&mut self, was_ready: bool) -> Option<Interest> {
        let is_left_to_caller = was_ready && self.reading.is_by_caller;
        self.reading.watch = if is_left_to_caller { Watch::Nothing } else { self.needed_watch() };
        let interest = self.connection.as_ref()?.interest(self.reading.watch == Watch::Answers);
        interest.filter(|interest| interest.writes || !is_left_to_caller)
    }

    pub(super) fn is_connected_by(&self, socket: &Arc<dyn Socket>) -> bool {
        self.connection.as_ref().is_some_and(|connection| Arc::ptr_eq(connection.socket(), socket))
    }

    /// A caller that waits for the socket would not notice that its answer is gone from there.
    pub(super) fn receive_unless_caller_does(&mut self) {
        if let Some(connection) = &mut self.connection
            && !self.reading.is_by_caller
        {
            connection.receive();
        }
    }

    /// Whether the background thread must wake, to watch the connection in another way.
    pub(super) fn is_watched_wrongly(&self) -> bool {
        match self.needed_watch() {
            Watch::Answers if mutant::on(Mutant::SharingAnswersUnwatched) => false,
            needed => self.reading.watch != needed,
        }
    }

    /// Whether an owner that works would soon send something.
    pub(super) fn expects_answer(&self) -> bool {
        let without_slot: usize = self.without_slot.values().map(VecDeque::len).sum();
        self.pending.len() > self.waiting.len() + without_slot
    }

    /// Whether the call has left this process.
    pub(super) fn has_left(&self, number: u64) -> bool {
        let is_sent = self.pending.get(&number).is_some_and(|pending| pending.sent_to.is_some());
        is_sent && self.connection.as_ref().is_some_and(|it| !it.is_in_memory() && it.written == it.queued)
    }

    pub(super) fn next_deadline(&self) -> u64 {
        let first_wait = self.deadlines.first().map_or(u64::MAX, |(time, _)| *time);
        first_wait.min(self.report_at.unwrap_or(u64::MAX))
    }

    pub(super) fn start(&mut self, call: Call, done: Done, clock_millis: u64) -> u64 {
        let number = self.next_number;
        self.next_number += 1;
        // The clock is rounded down, and no wait may end early.
        let timeout = u64::try_from(call.wait.timeout.as_millis() + 2).unwrap_or(u64::MAX);
        let wait_until = (!call.wait.timeout.is_zero()).then(|| clock_millis.saturating_add(timeout));
        self.deadlines.extend(wait_until.map(|time| (time, number)));
        let repeat = call.repeat;
        let pending = Pending {
            call,
            done,
            slot: None,
            wait_until,
            sent_to: None,
            is_repeat: false,
            fails_since: None,
        };
        self.pending.insert(number, pending);
        if let Repeat::InSlot(lane) = repeat {
            self.without_slot.entry(lane).or_default().push_back(number);
            self.fill_slots(lane);
        } else {
            self.send(number);
        }
        number
    }

    fn fill_slots(&mut self, lane: Lane) {
        while let Some(slot) = lane.slots().find(|slot| !self.slots.contains_key(slot))
            && let Some(number) = self.without_slot.entry(lane).or_default().pop_front()
            && let Some(pending) = self.pending.get_mut(&number)
        {
            pending.slot = Some(slot);
            self.slots.insert(slot, number);
            self.send(number);
        }
    }

    fn send(&mut self, number: u64) {
        let (Some(connection), Some(pending)) = (&mut self.connection, self.pending.get_mut(&number)) else {
            return;
        };
        let lacks_slot = matches!(pending.call.repeat, Repeat::InSlot(_)) && pending.slot.is_none();
        if !self.is_welcome || lacks_slot || pending.sent_to.is_some() {
            return;
        }
        let slot = pending.slot.unwrap_or(0);
        let may_wait = pending.wait_until.is_some();
        connection.queue_shared(pending.call.frame.encode(number, slot, pending.is_repeat, may_wait));
        pending.sent_to = Some(connection.queued);
    }

    pub(super) fn flush(&mut self) {
        self.connection.iter_mut().for_each(Connection::flush);
    }

    fn numbers_where(&self, test: impl Fn(&Pending) -> bool) -> Vec<u64> {
        self.pending.iter().filter(|(_, pending)| test(pending)).map(|(number, _)| *number).collect()
    }

    pub(super) fn welcome(&mut self) {
        self.is_welcome = true;
        // A new owner finds receipts in the log that its predecessor had forgotten.
        self.report_slots();
        self.numbers_where(|_| true).into_iter().for_each(|number| self.send(number));
    }

    /// Lets the owner forget the receipts of the calls that have ended.
    fn report_slots(&mut self) {
        self.freed = Slots::default();
        self.report_at = None;
        if self.is_welcome
            && let Some(connection) = &mut self.connection
        {
            let in_use = self.slots.keys().copied().fold(Slots::default(), Slots::with);
            connection.queue(&Frame::InUse(in_use).encode());
        }
    }

    pub(super) fn report_slots_if_due(&mut self, clock_millis: u64) {
        if self.freed.count() == 0 {
            return;
        }
        let report_at = *self.report_at.get_or_insert(clock_millis + REPORT_MILLIS);
        let has_burst_ended = self.slots.is_empty() && self.freed.count() > 4;
        if has_burst_ended || report_at <= clock_millis {
            self.report_slots();
        }
    }

    pub(super) fn note_waiting(&mut self, number: u64) {
        if let Some(pending) =
            self.pending.get_mut(&number).filter(|it| it.wait_until.is_some() && it.sent_to.is_some())
        {
            pending.fails_since = None;
            self.waiting.insert(number);
        }
    }

    /// Ignores an answer to a call that was not sent.
    pub(super) fn answer(&mut self, number: u64, outcome: Outcome) {
        if self.pending.get(&number).is_some_and(|pending| pending.sent_to.is_some()) {
            self.finish(number, outcome);
        }
    }

    fn finish(&mut self, number: u64, outcome: Outcome) {
        let Some(pending) = self.pending.remove(&number) else { return };
        self.waiting.remove(&number);
        if let Some(time) = pending.wait_until {
            self.deadlines.remove(&(time, number));
        }
        self.finished.push((pending.done, outcome));
        if let (Some(slot), Repeat::InSlot(lane)) = (pending.slot, pending.call.repeat) {
            self.slots.remove(&slot);
            self.freed = self.freed.with(slot);
            self.fill_slots(lane);
        }
    }

    /// The call still gets an answer, because the owner may just have served it.
    pub(super) fn end_wait(&mut self, number: u64) {
        let Some(pending) = self.pending.get_mut(&number) else { return };
        let Some(time) = pending.wait_until.take() else { return };
        self.deadlines.remove(&(time, number));
        self.waiting.remove(&number);
        if let Some(connection) = self.connection.as_mut().filter(|_| pending.sent_to.is_some()) {
            connection.queue(&Frame::EndWait(number).encode());
        }
    }

    pub(super) fn end_waits(&mut self, test: fn(Wait) -> bool) {
        self.numbers_where(|it| test(it.call.wait)).into_iter().for_each(|number| self.end_wait(number));
    }

    pub(super) fn end_due_waits(&mut self, clock_millis: u64) {
        while let Some(&(_, number)) = self.deadlines.first().filter(|(time, _)| *time <= clock_millis) {
            self.end_wait(number);
        }
        // Behind calls that all wait, the owner would have nothing for these either.
        let waits = |slot| self.slots.get(&slot).is_some_and(|number| self.waiting.contains(number));
        if Lane::Waiting.slots().all(waits) {
            let line = self.without_slot.remove(&Lane::Waiting).unwrap_or_default();
            let may_wait = |number: &u64| self.pending.get(number).is_some_and(|it| it.wait_until.is_some());
            let (staying, due): (VecDeque<u64>, _) = line.into_iter().partition(may_wait);
            self.without_slot.insert(Lane::Waiting, staying);
            due.into_iter().for_each(|number| self.finish(number, Ok(None)));
        }
    }

    pub(super) fn disconnect(&mut self, had_goodbye: bool) {
        let written = self.connection.take().map_or(0, |connection| connection.written);
        self.is_welcome = false;
        self.reading.note_disconnection();
        self.waiting.clear();
        for pending in self.pending.values_mut() {
            let has_left = pending.sent_to.take().is_some_and(|end| end <= written);
            pending.is_repeat |= has_left && !had_goodbye;
        }
    }

    /// Like [`Calls::disconnect`], if the owner's log has failed. A call can make each successor fail too, while
    /// other calls succeed. So each call has its own patience.
    pub(super) fn lose_owner(&mut self, error: &Error, clock_millis: u64, patience_millis: u64) {
        let is_under_way =
            |(number, it): &(&u64, &mut Pending)| it.sent_to.is_some() && !self.waiting.contains(number);
        for (_, pending) in self.pending.iter_mut().filter(is_under_way) {
            pending.fails_since.get_or_insert(clock_millis);
        }
        self.disconnect(false);
        self.fail_repeats(|repeat| repeat == Repeat::Never, error);
        let is_overdue = |since| clock_millis.saturating_sub(since) >= patience_millis;
        for number in self.numbers_where(|it| it.fails_since.is_some_and(is_overdue)) {
            self.finish(number, Err(error.clone()));
        }
    }

    /// Ends those calls of a kind that may have taken effect.
    pub(super) fn fail_repeats(&mut self, is_of_kind: fn(Repeat) -> bool, error: &Error) {
        for number in self.numbers_where(|it| it.is_repeat && is_of_kind(it.call.repeat)) {
            self.finish(number, Err(error.clone()));
        }
    }

    /// If the log is gone, all calls fail, also those whose answers the program has not got yet.
    pub(super) fn take_finished(&mut self) -> Vec<(Done, Outcome)> {
        if let Some(error) = self.gone.clone() {
            self.fail_all(&error);
            self.finished.iter_mut().for_each(|(_, outcome)| *outcome = Err(error.clone()));
        }
        std::mem::take(&mut self.finished)
    }

    pub(super) fn fail_all(&mut self, error: &Error) {
        debug_assert!(self.connection.is_none(), "a late answer would find no call");
        self.without_slot.clear();
        self.numbers_where(|_| true).into_iter().for_each(|number| self.finish(number, Err(error.clone())));
    }
}
