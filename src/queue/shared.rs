//! What all handles of one queue share: the writer behind its lock, and the waiting calls.
//!
//! Invariants: nobody waits for a sync, or wakes a waiter, while holding the lock. Dropping a [`Claim`] never
//! waits for the lock, because it can happen in an async task.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use super::options::{QueueOptions, WhenFull};
use super::pushes::Pushes;
use super::wait::{Step, Waiters};
use super::writer::{Attempted, Return, Writer};
use crate::error::{Error, Result};
use crate::log::{Log, Ticket};
use crate::support::mutant::{self, Mutant};
use crate::support::sync::{Mutex, MutexGuard, lock};

pub(super) struct Shared {
    pub(super) log: Log,
    pub(super) options: QueueOptions,
    pub(super) takers: Arc<Waiters>,
    pub(super) pushes: Mutex<Pushes>,
    writer: Mutex<Writer>,
    /// The jobs of dropped claims. The next holder of the lock takes them back.
    dropped: Mutex<Vec<(u64, Return)>>,
}

/// Only the program's queues and jobs own this, and no background thread does. So when the program drops
/// the last one, the queue is closed at once, and can be opened again.
pub(super) struct Handle {
    pub(super) shared: Arc<Shared>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        match self.shared.close() {
            // The queue belongs to the parent process.
            Err(Error::Forked { .. }) => std::mem::forget(self.shared.clone()),
            Err(error) => tracing::warn!(%error, directory = %self.shared.log.directory().display(),
                "the queue was dropped, but could not be closed cleanly"),
            Ok(()) => {}
        }
        // A background thread must not be the last to hold the log, and keep its files open.
        if let Ok(core) = self.shared.log.core() {
            core.shared.tasks.users.end();
        }
    }
}

/// The right to end a running job. If it is dropped instead, the job comes again.
pub(super) struct Claim {
    shared: Arc<Shared>,
    pub(super) attempted: Attempted,
    /// `None` when the job has been acknowledged or given back.
    pub(super) on_drop: Option<Return>,
}

impl Shared {
    pub(super) fn new(log: Log, options: QueueOptions, writer: Writer) -> Shared {
        Shared {
            log,
            options,
            takers: Arc::default(),
            pushes: Mutex::default(),
            writer: Mutex::new(writer),
            dropped: Mutex::default(),
        }
    }

    /// Runs one call under the lock, and then wakes the calls that it has helped.
    pub(super) fn call<T>(self: &Arc<Shared>, call: impl FnOnce(&mut Writer) -> Result<T>) -> Result<T> {
        let core = self.log.core()?;
        let outcome = self.lock().and_then(|mut writer| {
            core.check_writable()?;
            self.take_back_dropped(&mut writer);
            let outcome = call(&mut writer);
            writer.finish_call();
            Ok((outcome, std::mem::take(&mut writer.wakes)))
        });
        let (outcome, wakes) = outcome.inspect_err(|_| self.wake_all())?;
        if wakes.takers {
            self.takers.wake_first();
        }
        if wakes.pushers {
            self.wake_pushes();
        }
        self.shared_with_waiters(outcome)
    }

    fn lock(&self) -> Result<MutexGuard<'_, Writer>> {
        let core = self.log.core()?;
        // After a panic, the state may differ from the records.
        self.writer.lock().map_err(|_| Error::Poisoned { cause: Arc::new(core.shared.panicked()) })
    }

    fn take_back_dropped(&self, writer: &mut Writer) {
        let dropped = std::mem::take(&mut *lock(&self.dropped));
        for (id, how) in dropped {
            if let Err(error) = writer.give_back(id, how) {
                tracing::debug!(%error, id, "a job is back in the queue, but no record says so");
            }
        }
    }

    /// Each woken waiter wakes the next, unless it goes on waiting.
    fn wake_all(self: &Arc<Shared>) {
        self.takers.wake_first();
        self.wake_pushes();
    }

    /// If the log has failed, the waiting calls must learn that too.
    pub(super) fn shared_with_waiters<T>(self: &Arc<Shared>, outcome: Result<T>) -> Result<T> {
        if outcome.is_err() && self.log.core().is_ok_and(|core| core.check_writable().is_err()) {
            self.wake_all();
        }
        outcome.map_err(|error| error.of_queue(self.log.directory()))
    }

    /// Lets a background thread try the waiting pushes.
    pub(super) fn wake_pushes(self: &Arc<Shared>) {
        let Ok(core) = self.log.core() else { return };
        let needs_thread = lock(&self.pushes).ask();
        if needs_thread {
            let shared = Arc::downgrade(self);
            core.shared.tasks.run_as_user(move || shared.upgrade().iter().for_each(Shared::serve_pushes));
        }
    }

    fn serve_pushes(self: &Arc<Shared>) {
        loop {
            let Some((number, jobs)) = lock(&self.pushes).begin_try() else { return };
            let jobs: Vec<&[u8]> = jobs.iter().map(Vec::as_slice).collect();
            let tried = catch_unwind(AssertUnwindSafe(|| self.call(|writer| writer.push(&jobs))));
            let answer = tried.unwrap_or_else(|_| Err(self.log.core()?.shared.panicked()));
            let waiters = lock(&self.pushes).end_try(number, answer);
            for waiter in waiters {
                // The panic of one task's waker is already printed, and must not stop the line.
                let _ = catch_unwind(AssertUnwindSafe(|| waiter.wake()));
            }
        }
    }

    /// How long a push waits for room.
    pub(super) fn patience(&self) -> Duration {
        match self.options.when_full {
            WhenFull::Wait(timeout) => timeout,
            WhenFull::Refuse | WhenFull::DropOldest => Duration::ZERO,
        }
    }

    pub(super) fn no_room(&self) -> Error {
        let why = "it has reached max_bytes, so nothing was pushed. Finish jobs, discard failed ones, or raise \
                   the size";
        Error::QueueFull { directory: self.log.directory().to_path_buf(), why }
    }

    pub(super) fn try_take(self: &Arc<Shared>) -> Result<Step<Claim>> {
        let attempted = match self.call(Writer::take)? {
            Step::Done(attempted) => attempted,
            Step::Later(pause) => return Ok(Step::Later(pause)),
        };
        let offset = attempted.job.offset();
        let claim = Claim { shared: self.clone(), attempted, on_drop: Some(Return::Unseen) };
        // A power cut must not take back a job that a worker has seen, and give its id to another.
        if offset >= self.log.durable_end() && !mutant::on(Mutant::QueueTakenUnsynced) {
            self.shared_with_waiters(self.log.sync())?;
        }
        // The job may kill the process. Its attempt needs no sync for that, but must be in the file.
        if !mutant::on(Mutant::QueueAttemptUnwritten) {
            self.write()?;
        }
        Ok(Step::Done(claim))
    }

    fn write(self: &Arc<Shared>) -> Result<()> {
        self.shared_with_waiters(self.log.core()?.reads.write_for_readers())
    }

    pub(super) fn close(self: &Arc<Shared>) -> Result<()> {
        let core = self.log.core()?;
        let closed = match self.lock() {
            Ok(mut writer) if core.check_writable().is_ok() => {
                self.take_back_dropped(&mut writer);
                writer.close()
            }
            // This gives the result of an earlier close, or else says what has failed.
            locked => self.log.close().and(locked.map(drop)),
        };
        self.wake_all();
        closed
    }
}

impl Claim {
    fn id(&self) -> u64 {
        self.attempted.job.header.id
    }

    /// Appends the acknowledgement. The caller waits for its sync.
    pub(super) fn ack(mut self) -> Result<Option<Ticket>> {
        let ticket = self.shared.call(|writer| writer.ack(self.id(), self.attempted.job.stored_bytes()))?;
        self.on_drop = None;
        if mutant::on(Mutant::QueueAckUnsynced) {
            return Ok(None);
        }
        Ok(ticket)
    }

    pub(super) fn retry_after(mut self, delay: Duration) -> Result<()> {
        self.on_drop = None;
        self.shared.call(|writer| writer.give_back(self.id(), Return::After(delay)))?;
        self.shared.write()
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let (Some(how), Ok(core)) = (self.on_drop, self.shared.log.core()) else { return };
        lock(&self.shared.dropped).push((self.id(), how));
        let shared = Arc::downgrade(&self.shared);
        core.shared.tasks.run_as_user(move || {
            let Some(shared) = shared.upgrade() else { return };
            // A queue that is closed or has failed takes the job back when it is opened again.
            if let Err(error) = shared.call(|_| Ok(())) {
                tracing::debug!(%error, "a dropped job stays with the queue's last process");
            }
        });
    }
}
