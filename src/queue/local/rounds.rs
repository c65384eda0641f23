//! The writer of an unshared queue behind its lock. Whoever holds that runs a *round*: the messages in the inbox,
//! its own command, and then the waiting ones.
//!
//! Invariants: nobody waits for a sync, or wakes a caller, while holding the lock. A task and a dropped job never
//! wait for the lock: they [post](Local::post) a message.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::disk::Background;
use crate::disk::host::Fate;
use crate::engine::Waiter;
use crate::error::{Error, Result};
use crate::log::{Alarm, Log, Ticket};
use crate::queue::claim::{Answer, Lender};
use crate::queue::request::{Command, Held, Request, Return};
use crate::queue::waiting::{Entry, Waiting};
use crate::queue::writer::{Applied, Origin, Patience, Writer};
use crate::sharing::{Needs, TIME_BETWEEN_LOOKS, check_fate};
use crate::support::sync::atomic::{AtomicBool, Ordering};
use crate::support::sync::deadline::Deadline;
use crate::support::sync::{EXPLORED, Mutex, MutexGuard, lock};

pub(super) enum Message<'a> {
    Begin {
        number: u64,
        command: Command<'a>,
        may_wait: bool,
        slot: Weak<Mutex<Slot>>,
    },
    EndWait(u64),
    /// The job of a dropped claim.
    GiveBack(Held, Return),
    /// Time has passed, or the queue has stopped or failed.
    Look,
}

impl Message<'_> {
    /// Such a push can succeed without a write, which would notice a deleted queue.
    fn is_push_with_key(&self) -> bool {
        matches!(self, Message::Begin { command: Command::Push(push), .. } if push.options.key.is_some())
    }
}

/// Where a round leaves the outcome of a command.
#[derive(Default)]
pub(super) struct Slot {
    pub(super) outcome: Option<Result<Unsynced>>,
    pub(super) waiter: Option<Waiter>,
}

/// See [`Applied`].
pub(super) struct Unsynced {
    pub(super) answer: Answer,
    pub(super) needs: Needs,
    pub(super) ticket: Option<Ticket>,
}

pub(super) struct Local {
    pub(super) log: Log,
    pub(super) is_stopped: AtomicBool,
    /// See [`Origin::interval`].
    pub(super) interval: Option<Duration>,
    has_threads: bool,
    guarded: Mutex<Guarded>,
    inbox: Mutex<Inbox>,
}

#[derive(Default)]
struct Inbox {
    messages: Vec<Message<'static>>,
    has_thread: bool,
}

struct Guarded {
    writer: Box<Writer>,
    waiting: Waiting<u64>,
    /// Those of the commands that have no outcome yet.
    slots: BTreeMap<u64, Weak<Mutex<Slot>>>,
    /// Starts a round when a delay or a time limit ends, for a sync, or for `next_look`.
    alarm: Option<(Deadline, Alarm)>,
    /// After a panic, the state may differ from the records.
    panic: Option<Arc<Error>>,
    /// When to look whether somebody has deleted or replaced the queue. `None` if the disk cannot tell.
    next_look: Option<Deadline>,
    /// An error once somebody has done that.
    presence: Result<()>,
}

type Outcomes = Vec<(Weak<Mutex<Slot>>, Result<Applied>)>;

fn fate_of(log: &Log) -> Option<Fate> {
    log.engine().ok()?.disk().log_fate()
}

impl Guarded {
    fn look_if_due(&mut self, messages: &[Message<'_>]) {
        let Some(next_look) = self.next_look else { return };
        if !next_look.left().is_zero() && !messages.iter().any(Message::is_push_with_key) {
            return;
        }
        self.next_look = Some(Deadline::after(TIME_BETWEEN_LOOKS));
        if let Some(fate) = fate_of(self.writer.log()).filter(|_| self.presence.is_ok()) {
            self.presence = check_fate(fate, self.writer.log().directory());
        }
    }

    /// Without waiting calls, the queue sleeps.
    fn time_to_next_look(&self) -> Duration {
        self.next_look.filter(|_| self.waiting.all().len() > 0).map_or(Duration::MAX, |look| look.left())
    }

    fn check_usable(&self) -> Result<()> {
        self.presence.clone()?;
        match &self.panic {
            Some(cause) => Err(Error::Poisoned { cause: cause.clone() }),
            None => self.writer.log().engine()?.check_writable(),
        }
    }

    fn handle(&mut self, message: Message<'_>, origin: Origin) {
        if self.check_usable().is_err() {
            return;
        }
        match message {
            Message::Begin { slot, .. } if slot.strong_count() == 0 => {}
            Message::Begin { number, command, may_wait, .. } => {
                self.waiting.begin(&mut self.writer, Entry { id: number, command, origin }, may_wait);
            }
            Message::EndWait(number) => {
                self.waiting.end_wait(&mut self.writer, number);
                // A command that was dropped before its round has no outcome.
                if self.slots.get(&number).is_some_and(|slot| slot.strong_count() == 0) {
                    self.slots.remove(&number);
                }
            }
            Message::GiveBack(held, how) => {
                if let Err(error) = self.writer.run(&Request::GiveBack(held, how).into(), origin) {
                    tracing::debug!(%error, id = held.id, "a job is back in the queue, but no record says so");
                }
            }
            Message::Look => {
                self.alarm = None;
                self.writer.end_late_attempts();
                self.writer.finish_call();
            }
        }
    }

    /// If the queue is closed or has failed, all waiting commands learn that.
    fn take_outcomes(&mut self) -> Outcomes {
        let with_slot = |(number, outcome)| (self.slots.remove(&number).unwrap_or_default(), outcome);
        let mut outcomes: Outcomes = self.waiting.outcomes.drain(..).map(with_slot).collect();
        if let Err(error) = self.check_usable() {
            self.waiting = Waiting::new();
            self.alarm = None;
            outcomes
                .extend(std::mem::take(&mut self.slots).into_values().map(|slot| (slot, Err(error.clone()))));
        }
        outcomes
    }
}

impl Local {
    #[inline(never)] // for the stack
    pub(super) fn new(writer: Box<Writer>, interval: Option<Duration>) -> Arc<Local> {
        let local = Arc::new(Local {
            interval,
            log: writer.log().clone(),
            is_stopped: AtomicBool::new(false),
            has_threads: matches!(writer.log().outer_disk().background(), Background::Threads),
            inbox: Mutex::default(),
            guarded: Mutex::new(Guarded {
                next_look: fate_of(writer.log()).map(|_| Deadline::after(TIME_BETWEEN_LOOKS)),
                presence: Ok(()),
                writer,
                waiting: Waiting::new(),
                slots: BTreeMap::new(),
                alarm: None,
                panic: None,
            }),
        });
        // The records of the opening need their alarm.
        local.round(None);
        local
    }

    fn origin(&self) -> Origin {
        Origin { interval: self.interval, ..Origin::default() }
    }

    /// Leaves a message for the next round, and lets a background thread run one.
    pub(super) fn post(self: &Arc<Local>, message: Message<'static>) {
        // In a forked child, the lock may belong to a thread that does not exist.
        let Ok(engine) = self.log.engine() else { return };
        let mut inbox = lock(&self.inbox);
        inbox.messages.push(message);
        let had_thread = std::mem::replace(&mut inbox.has_thread, true);
        drop(inbox);
        if !had_thread {
            let local = Arc::downgrade(self);
            engine.run_in_background(move || local.upgrade().iter().for_each(Local::serve_inbox));
        }
    }

    fn serve_inbox(self: &Arc<Local>) {
        loop {
            let mut inbox = lock(&self.inbox);
            if inbox.messages.is_empty() {
                inbox.has_thread = false;
                return;
            }
            drop(inbox);
            // The panic is already printed, and each caller has got an error.
            let _ = catch_unwind(AssertUnwindSafe(|| self.round(None)));
        }
    }

    /// Posts a message after `time`, unless the result is dropped first.
    pub(super) fn post_after(
        self: &Arc<Local>,
        time: Duration,
        message: impl Fn() -> Message<'static> + Send + Sync + 'static,
    ) -> Result<Alarm> {
        let local = Arc::downgrade(self);
        self.log.engine()?.alarm(time, move || local.upgrade().iter().for_each(|local| local.post(message())))
    }

    pub(super) fn round(self: &Arc<Local>, own: Option<Message<'_>>) {
        self.with_messages(own, |guarded, messages| self.serve(guarded, messages, self.origin()));
    }

    /// Runs a round for this push alone, if that need not wait, and overtakes nothing.
    pub(super) fn round_if_quick(self: &Arc<Local>, own: Message<'_>) {
        let Message::Begin { command: Command::Push(push), .. } = &own else { return };
        let Ok(guarded) = self.guarded.try_lock() else { return };
        let is_first = lock(&self.inbox).messages.is_empty() && guarded.waiting.pushes().next().is_none();
        if is_first && guarded.check_usable().is_ok() && guarded.writer.is_quick(push) {
            let origin = Origin { patience: Patience::None, ..self.origin() };
            self.under_lock(guarded, vec![own], |guarded, messages| self.serve(guarded, messages, origin));
        }
    }

    fn serve(self: &Arc<Local>, guarded: &mut Guarded, messages: Vec<Message<'_>>, origin: Origin) {
        guarded.look_if_due(&messages);
        messages.into_iter().for_each(|message| guarded.handle(message, origin));
        if guarded.check_usable().is_ok() {
            self.serve_waiting(guarded);
        }
    }

    pub(super) fn close(self: &Arc<Local>) -> Result<()> {
        self.log.engine()?;
        self.with_messages(None, |guarded, messages| {
            let returns = messages.into_iter().filter(|message| matches!(message, Message::GiveBack(..)));
            returns.for_each(|message| guarded.handle(message, self.origin()));
            match guarded.check_usable() {
                Ok(()) => guarded.writer.close(),
                Err(error) if guarded.panic.is_some() => self.log.close().and(Err(error)),
                // This gives the result of an earlier close, or else says what has failed.
                Err(_) => self.log.close(),
            }
        })
    }

    /// Waits for the lock, and runs `work` on the messages in the inbox and `own`.
    fn with_messages<'a, T>(
        self: &Arc<Local>,
        own: Option<Message<'a>>,
        work: impl FnOnce(&mut Guarded, Vec<Message<'a>>) -> T,
    ) -> T {
        let guarded = lock(&self.guarded);
        let mut messages: Vec<Message<'a>> = std::mem::take(&mut lock(&self.inbox).messages);
        messages.extend(own);
        self.under_lock(guarded, messages, work)
    }

    /// Runs `work`, releases the lock, and then delivers the outcomes, also after a panic.
    fn under_lock<'a, T>(
        self: &Arc<Local>,
        mut guarded: MutexGuard<'_, Guarded>,
        messages: Vec<Message<'a>>,
        work: impl FnOnce(&mut Guarded, Vec<Message<'a>>) -> T,
    ) -> T {
        let has_returns = messages.iter().any(|message| matches!(message, Message::GiveBack(..)));
        for message in &messages {
            if let Message::Begin { number, slot, .. } = message {
                guarded.slots.insert(*number, slot.clone());
            }
        }
        let worked = catch_unwind(AssertUnwindSafe(|| work(&mut guarded, messages)));
        if worked.is_err() {
            guarded.panic = Some(Arc::new(self.panicked()));
        }
        let outcomes = guarded.take_outcomes();
        drop(guarded);
        self.deliver(outcomes);
        // A queue that is closed or has failed takes the job back when it is opened again.
        if has_returns && let Err(error) = self.write() {
            tracing::debug!(%error, "a dropped job stays with the queue's last process");
        }
        worked.unwrap_or_else(|panic| resume_unwind(panic))
    }

    fn panicked(&self) -> Error {
        self.log.engine().map_or_else(|forked| forked, |engine| engine.panicked())
    }

    fn serve_waiting(self: &Arc<Local>, guarded: &mut Guarded) {
        let Guarded { writer, waiting, .. } = guarded;
        if self.is_stopped.load(Ordering::SeqCst) {
            let takes: Vec<u64> = waiting.takes().map(|take| take.id).collect();
            takes.into_iter().for_each(|number| waiting.end_wait(writer, number));
        }
        // A late attempt ends even if all workers hang, so that the warning comes.
        let pause = waiting.serve(writer).min(writer.time_to_next_expiry());
        let time_to_sync = writer.sync_if_due();
        // The clock of a simulated disk does not run while its program sleeps.
        let pause = if self.has_threads { pause.min(time_to_sync) } else { pause };
        let pause = pause.min(guarded.time_to_next_look());
        let Guarded { waiting, alarm, .. } = guarded;
        // Under shuttle, each alarm can ring at once, and the real clock would keep a schedule from repeating.
        let rings_in_time =
            |(deadline, _): &(Deadline, _)| EXPLORED || deadline.left().as_millis() <= pause.as_millis();
        if !self.has_threads && waiting.all().len() == 0 {
            *alarm = None;
        } else if pause < Duration::MAX && !alarm.as_ref().is_some_and(rings_in_time) {
            match self.post_after(pause, || Message::Look) {
                Ok(new) => *alarm = Some((Deadline::after(pause), new)),
                Err(error) => tracing::warn!(%error, "only the next call ends delays and late attempts"),
            }
        }
    }

    /// A panic of the disk must not keep the other outcomes of a round from their callers.
    fn write(&self) -> Result<()> {
        let write = || self.log.engine()?.flush();
        catch_unwind(AssertUnwindSafe(write)).unwrap_or_else(|_| Err(self.panicked()))
    }

    fn deliver(self: &Arc<Local>, outcomes: Outcomes) {
        for (slot, outcome) in outcomes {
            let outcome = outcome.and_then(|Applied { reply, needs, ticket, .. }| {
                // If nobody gets this answer, its jobs return.
                let answer = Answer::new(reply, self.clone());
                if needs == Needs::Write {
                    self.write()?;
                }
                Ok(Unsynced { answer, needs, ticket })
            });
            let Some(slot) = slot.upgrade() else { continue };
            let mut filled = lock(&slot);
            filled.outcome = Some(outcome);
            let waiter = filled.waiter.take();
            drop(filled);
            // The panic of one task's waker is already printed, and must not stop the others.
            let _ = catch_unwind(AssertUnwindSafe(|| waiter.map(Waiter::wake)));
        }
    }
}

impl Lender for Local {
    fn take_back(self: Arc<Local>, held: Held, how: Return) {
        self.post(Message::GiveBack(held, how));
    }
}
