//! What the threads of one queue have in common: the writer behind its lock, and the waiting calls.
//!
//! Invariants: nobody waits for a sync, or wakes a waiter, while holding the lock. Dropping a [`Claim`] never
//! waits for the lock, because it can happen in an async task.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::pushes::Pushes;
use super::wait::{Step, Waiters};
use crate::disk::Background;
use crate::engine::{Task, pool_of_process};
use crate::error::{Error, Result};
use crate::log::{Log, Ticket};
use crate::queue::claim::{Claim, Lender};
use crate::queue::request::{Held, Reply, Request, Return, Take};
use crate::queue::settings::Settings;
use crate::queue::stored::status::Holder;
use crate::queue::writer::{Origin, Writer};
use crate::sharing::Needs;
use crate::support::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use crate::support::sync::{Mutex, MutexGuard, lock};

pub(super) struct Local {
    pub(super) log: Log,
    pub(super) settings: Settings,
    pub(super) takers: Arc<Waiters>,
    pub(super) pushes: Mutex<Pushes>,
    writer: Mutex<Writer>,
    /// The jobs of dropped claims. The next holder of the lock takes them back.
    dropped: Mutex<Vec<(Held, Return)>>,
    /// Ends late attempts even if all workers hang, so that the warning comes.
    expiry: Option<Arc<Task>>,
    takes: AtomicU32,
    is_stopped: AtomicBool,
}

impl Local {
    pub(super) fn new(writer: Writer) -> Arc<Local> {
        Arc::new_cyclic(|local| Local {
            expiry: expiry_task(&writer, local.clone()),
            log: writer.log.clone(),
            settings: writer.settings,
            takers: Arc::default(),
            pushes: Mutex::default(),
            writer: Mutex::new(writer),
            dropped: Mutex::default(),
            takes: AtomicU32::new(0),
            is_stopped: AtomicBool::new(false),
        })
    }

    /// Runs one call under the lock, and then wakes the calls that it has helped.
    pub(super) fn call<T>(self: &Arc<Local>, call: impl FnOnce(&mut Writer) -> Result<T>) -> Result<T> {
        let core = self.log.core()?;
        let outcome = self.lock().and_then(|mut writer| {
            core.check_writable()?;
            self.take_back_dropped(&mut writer);
            let outcome = call(&mut writer);
            writer.finish_call();
            self.watch_time_limit(&writer);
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

    fn watch_time_limit(&self, writer: &Writer) {
        let Some(expiry) = &self.expiry else { return };
        let left = writer.time_to_next_expiry();
        if left < Duration::MAX {
            expiry.demand_within(left);
        }
    }

    fn end_late_attempts(self: &Arc<Local>) {
        let ended = self.call(|writer| {
            writer.end_late_attempts();
            Ok(())
        });
        if let Err(error) = ended {
            tracing::debug!(%error, "a queue that is closed or has failed watches no time limit");
        }
    }

    fn lock(&self) -> Result<MutexGuard<'_, Writer>> {
        let core = self.log.core()?;
        // After a panic, the state may differ from the records.
        self.writer.lock().map_err(|_| Error::Poisoned { cause: Arc::new(core.shared.panicked()) })
    }

    fn take_back_dropped(&self, writer: &mut Writer) {
        let dropped = std::mem::take(&mut *lock(&self.dropped));
        for (held, how) in dropped {
            if let Err(error) = writer.apply(&Request::GiveBack(held, how), Origin::default()) {
                tracing::debug!(%error, id = held.id, "a job is back in the queue, but no record says so");
            }
        }
    }

    /// Each woken waiter wakes the next, unless it goes on waiting.
    fn wake_all(self: &Arc<Local>) {
        self.takers.wake_first();
        self.wake_pushes();
    }

    /// If the log has failed, the waiting calls must learn that too.
    pub(super) fn shared_with_waiters<T>(self: &Arc<Local>, outcome: Result<T>) -> Result<T> {
        if outcome.is_err() && self.log.core().is_ok_and(|core| core.check_writable().is_err()) {
            self.wake_all();
        }
        outcome.map_err(|error| error.of_queue(self.log.directory()))
    }

    /// Lets a background thread try the waiting pushes.
    pub(super) fn wake_pushes(self: &Arc<Local>) {
        let Ok(core) = self.log.core() else { return };
        let needs_thread = lock(&self.pushes).ask();
        if needs_thread {
            let local = Arc::downgrade(self);
            core.shared.tasks.run_as_user(move || local.upgrade().iter().for_each(Local::serve_pushes));
        }
    }

    fn serve_pushes(self: &Arc<Local>) {
        loop {
            let Some((number, push)) = lock(&self.pushes).begin_try() else { return };
            let push = push.slices();
            let tried =
                catch_unwind(AssertUnwindSafe(|| self.call(|writer| writer.push(&push, Origin::default()))));
            let answer = tried.unwrap_or_else(|_| Err(self.log.core()?.shared.panicked()));
            let waiters = lock(&self.pushes).end_try(number, answer);
            for waiter in waiters {
                // The panic of one task's waker is already printed, and must not stop the line.
                let _ = catch_unwind(AssertUnwindSafe(|| waiter.wake()));
            }
        }
    }

    pub(super) fn try_take(self: &Arc<Local>, take: Take) -> Result<Step<Vec<Claim>>> {
        if self.is_stopped.load(Ordering::SeqCst) {
            return Ok(Step::Done(Vec::new()));
        }
        let number = self.takes.fetch_add(1, Ordering::Relaxed);
        let holder = Holder { client: Holder::UNSHARED, take: number, is_borrowed: take.is_borrowed };
        let step = self.call(|writer| match writer.take(take, holder)? {
            batch if batch.jobs.is_empty() => {
                let pause = writer.time_to_next_delay_end().min(writer.time_to_next_expiry());
                Ok(Step::Later(pause.min(batch.held_back.unwrap_or(Duration::MAX))))
            }
            batch => Ok(Step::Done(batch)),
        });
        let batch = match step? {
            Step::Done(batch) => batch,
            Step::Later(pause) => return Ok(Step::Later(pause)),
        };
        let claims = Claim::of_each(batch.jobs, self.clone());
        self.provide(batch.needs)?;
        Ok(Step::Done(claims))
    }

    /// If there is a ticket, the caller waits for it before it uses the reply.
    pub(super) fn apply(self: &Arc<Local>, request: &Request) -> Result<(Reply, Option<Ticket>)> {
        let applied = self.call(|writer| writer.apply(request, Origin::default()))?;
        if applied.ticket.is_none() {
            self.provide(applied.needs)?;
        }
        Ok((applied.reply, applied.ticket))
    }

    fn provide(self: &Arc<Local>, needs: Needs) -> Result<()> {
        self.shared_with_waiters(match needs {
            Needs::Nothing => Ok(()),
            Needs::Write => self.log.core()?.reads.write_for_readers(),
            Needs::Sync => self.log.sync(),
        })
    }

    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        self.takers.wake_first();
    }

    pub(super) fn close(self: &Arc<Local>) -> Result<()> {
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

/// Without this task, the next call ends the late attempts. So an error here costs nothing else.
fn expiry_task(writer: &Writer, local: Weak<Local>) -> Option<Arc<Task>> {
    let has_threads = matches!(writer.log.outer_disk().background(), Background::Threads);
    if writer.settings.time_limit_millis().is_none() || !has_threads {
        return None;
    }
    let users = writer.log.core().ok()?.shared.tasks.users.clone();
    Some(Task::new(pool_of_process().ok()?, move || {
        let _using = users.enter();
        if let Some(local) = local.upgrade() {
            local.end_late_attempts();
        }
    }))
}

impl Lender for Local {
    fn take_back(self: Arc<Local>, held: Held, how: Return) {
        let Ok(core) = self.log.core() else { return };
        let mut dropped = lock(&self.dropped);
        dropped.push((held, how));
        let has_thread = dropped.len() > 1;
        drop(dropped);
        if has_thread {
            return;
        }
        let local = Arc::downgrade(&self);
        core.shared.tasks.run_as_user(move || {
            let Some(local) = local.upgrade() else { return };
            // A queue that is closed or has failed takes the job back when it is opened again.
            if let Err(error) = local.call(|_| Ok(())).and_then(|()| local.provide(Needs::Write)) {
                tracing::debug!(%error, "a dropped job stays with the queue's last process");
            }
        });
    }
}
