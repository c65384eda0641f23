//! A queue that one process has for itself. Each thread runs its own calls, under the writer's lock.
//!
//! Invariant: only the program's handles own an [`Unshared`], and no background thread does. So when the
//! program drops the last one, the queue is closed at once, and can be opened again.

mod rounds;

use std::future::poll_fn;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::task::Poll;
use std::time::Duration;

use super::claim::Answer;
use super::identity::Lineage;
use super::request::{Command, Push, Reply, Request};
use super::writer::Writer;
use crate::engine::Waiter;
use crate::error::{Error, Result};
use crate::sharing::{Mode, Needs};
use crate::support::sync::atomic::Ordering;
use crate::support::sync::deadline::Deadline;
use crate::support::sync::{Mutex, lock, thread};
use rounds::{Local, Message, Slot, Unsynced};

pub(super) struct Unshared {
    local: Arc<Local>,
    commands: AtomicU64,
}

/// A command that has no outcome yet. If this is dropped, the command waits no longer.
struct Pending<'a> {
    local: &'a Arc<Local>,
    number: u64,
    /// `None` when the caller has the outcome.
    slot: Option<Arc<Mutex<Slot>>>,
}

impl Pending<'_> {
    fn begin<'a>(&self, command: Command<'a>, timeout: Duration) -> Message<'a> {
        let slot = self.slot.as_ref().map(Arc::downgrade).unwrap_or_default();
        Message::Begin { number: self.number, command, may_wait: !timeout.is_zero(), slot }
    }

    fn outcome_or_wake(&mut self, waiter: impl FnOnce() -> Waiter) -> Option<Result<Unsynced>> {
        let mut slot = lock(self.slot.as_ref()?);
        let Some(outcome) = slot.outcome.take() else {
            slot.waiter = Some(waiter());
            return None;
        };
        drop(slot);
        self.slot = None;
        Some(outcome)
    }

    /// A command whose time is up still waits for its outcome. So a push that reports no room has stored nothing.
    fn run_here(mut self, command: Command<'_>, timeout: Duration) -> Result<Unsynced> {
        self.local.round(Some(self.begin(command, timeout)));
        let mut deadline = None;
        loop {
            if let Some(outcome) = self.outcome_or_wake(|| Waiter::Thread(thread::current())) {
                return outcome;
            }
            match deadline.get_or_insert_with(|| Deadline::after(timeout)).left() {
                Duration::ZERO => {
                    self.local.round(Some(Message::EndWait(self.number)));
                    deadline = Some(Deadline::after(Duration::MAX));
                }
                left => thread::park_timeout(left),
            }
        }
    }

    /// Returns `None` if the command has not begun.
    fn run_if_quick(mut self, command: Command<'_>) -> Option<Result<Unsynced>> {
        self.local.round_if_quick(self.begin(command, Duration::ZERO));
        let slot = self.slot.take()?;
        lock(&slot).outcome.take()
    }

    async fn run_in_background(mut self, command: Command<'_>, timeout: Duration) -> Result<Unsynced> {
        let number = self.number;
        self.local.post(self.begin(command.into_owned(), timeout));
        let _alarm = match timeout {
            Duration::ZERO | Duration::MAX => None,
            _ => Some(self.local.post_after(timeout, move || Message::EndWait(number))?),
        };
        let answered = poll_fn(|context| {
            self.local.log.engine()?;
            self.outcome_or_wake(|| Waiter::Task(context.waker().clone())).map_or(Poll::Pending, Poll::Ready)
        });
        answered.await
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if self.slot.take().is_some() {
            self.local.post(Message::EndWait(self.number));
        }
    }
}

impl Unshared {
    pub(super) fn new(writer: Box<Writer>, interval: Option<Duration>) -> Unshared {
        Unshared { local: Local::new(writer, interval), commands: AtomicU64::new(0) }
    }

    pub(super) fn directory(&self) -> &Path {
        self.local.log.directory()
    }

    pub(super) fn lineage(&self) -> Lineage {
        let position = self.local.log.position(0);
        Lineage { uuid: position.uuid, epoch: position.epoch }
    }

    pub(super) async fn call(&self, command: Command<'_>, timeout: Duration, mode: Mode) -> Result<Answer> {
        let Command::Request(Request::Take(take)) = command else {
            return self.run(command, timeout, mode).await;
        };
        // The worker takes its job itself. So no attempt begins for a task that is not polled.
        let deadline = Deadline::after(timeout);
        loop {
            let answer = self.run(Request::Take(take).into(), Duration::ZERO, mode).await?;
            if !matches!(answer.reply, Reply::Nothing) || deadline.left().is_zero() {
                return Ok(answer);
            }
            let wait = Request::AwaitJob { is_borrowed: take.is_borrowed, will_take: true };
            self.run(wait.into(), deadline.left(), mode).await?;
            if self.local.is_stopped.load(Ordering::SeqCst) {
                return Ok(answer);
            }
        }
    }

    async fn run(&self, command: Command<'_>, timeout: Duration, mode: Mode) -> Result<Answer> {
        // This fails in a forked child, which must not touch any lock.
        self.local.log.engine()?;
        self.run_and_sync(command, timeout, mode).await.map_err(|error| self.note_failure(error))
    }

    /// Answers with nothing, and stores nothing, if the push might have to wait.
    pub(super) fn push_at_once(&self, push: Push<'_>) -> Result<Answer> {
        self.local.log.engine()?;
        if self.local.interval.is_none() {
            return Ok(Answer::NOTHING);
        }
        match self.new_pending().run_if_quick(Command::Push(push)) {
            None | Some(Err(Error::WouldBlock)) => Ok(Answer::NOTHING),
            Some(Err(error)) => Err(self.note_failure(error)),
            Some(Ok(Unsynced { answer, needs, .. })) => {
                assert!(needs != Needs::Sync, "the ids of a quick push are reserved");
                Ok(answer)
            }
        }
    }

    /// Returns the error for the caller.
    fn note_failure(&self, error: Error) -> Error {
        // If the log has failed, the waiting calls must learn that too.
        if self.local.log.engine().is_ok_and(|engine| engine.check_writable().is_err()) {
            self.local.post(Message::Look);
        }
        self.explain(error.of_directory(self.directory()))
    }

    fn new_pending(&self) -> Pending<'_> {
        let number = self.commands.fetch_add(1, Ordering::Relaxed);
        Pending { local: &self.local, number, slot: Some(Arc::default()) }
    }

    /// With an interval, a failure of the log can also cost the calls that have returned.
    fn explain(&self, error: Error) -> Error {
        let is_poisoned = || self.local.log.engine().is_ok_and(|engine| engine.is_poisoned());
        let cause = match &error {
            _ if self.local.interval.is_none() => return error,
            Error::Poisoned { cause } => cause.to_string(),
            Error::Io { .. } if is_poisoned() => error.to_string(),
            _ => return error,
        };
        Error::Poisoned { cause: Arc::new(Error::lost_calls(self.directory(), &cause)) }
    }

    async fn run_and_sync(&self, command: Command<'_>, timeout: Duration, mode: Mode) -> Result<Answer> {
        let pending = self.new_pending();
        let Unsynced { answer, needs, ticket } = match mode {
            Mode::Blocking => pending.run_here(command, timeout)?,
            Mode::Async => pending.run_in_background(command, timeout).await?,
        };
        match (ticket, mode) {
            _ if needs != Needs::Sync => {}
            (Some(ticket), Mode::Blocking) => ticket.wait().map(drop)?,
            (Some(ticket), Mode::Async) => ticket.await.map(drop)?,
            (None, Mode::Blocking) => self.local.log.sync()?,
            (None, Mode::Async) => self.local.log.start_sync()?.await?,
        }
        Ok(answer)
    }

    pub(super) fn stop(&self) {
        self.local.is_stopped.store(true, Ordering::SeqCst);
        self.local.post(Message::Look);
    }

    pub(super) fn close(&self) -> Result<()> {
        self.local.close().map_err(|error| self.explain(error))
    }
}

impl Drop for Unshared {
    fn drop(&mut self) {
        match self.close() {
            // The queue belongs to the parent process.
            Err(Error::Forked { .. }) => std::mem::forget(self.local.clone()),
            Err(error) => tracing::warn!(%error, directory = %self.directory().display(),
                "the queue was dropped, but could not be closed cleanly"),
            Ok(()) => {}
        }
        // A background thread must not be the last to hold the log, and keep its files open.
        if let Ok(engine) = self.local.log.engine() {
            engine.end_background();
        }
    }
}
