//! How threads and tasks wait for a job, and how a task leaves blocking work to a thread.
//!
//! Only the first waiter is woken, and it wakes the next one when it leaves. So one job does not wake a
//! thousand workers. Invariant: a waiter sleeps only if nobody was woken since its last try began.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use crate::disk::Origin;
use crate::engine::{Task, Waiter, pool_of_process};
use crate::error::{Error, Result};
use crate::log::Log;
use crate::support::sync::deadline::Deadline;
use crate::support::sync::{Mutex, lock, thread};

/// A waiter for the end of a delay tries again after this long, because the clock can jump.
const LONGEST_SLEEP: Duration = Duration::from_secs(10);

/// The result of one try.
pub(super) enum Step<T> {
    Done(T),
    /// Try again when woken, or after this time.
    Later(Duration),
}

/// The calls that wait for the same thing.
#[derive(Default)]
pub(super) struct Waiters {
    line: Mutex<Line>,
}

#[derive(Default)]
struct Line {
    /// By the order of their arrival.
    sleeping: BTreeMap<u64, Waiter>,
    arrivals: u64,
    wakes: u64,
}

impl Waiters {
    pub(super) fn wake_first(&self) {
        let mut line = lock(&self.line);
        line.wakes += 1;
        let first = line.sleeping.pop_first();
        drop(line);
        if let Some((_, waiter)) = first {
            waiter.wake();
        }
    }

    fn wake(&self, number: u64) {
        let waiter = lock(&self.line).sleeping.remove(&number);
        if let Some(waiter) = waiter {
            waiter.wake();
        }
    }

    /// Calls `try_once` until it is done. Returns `None` after `timeout`.
    pub(super) fn wait<T>(
        self: &Arc<Waiters>,
        timeout: Duration,
        try_once: impl Fn() -> Result<Step<T>>,
    ) -> Result<Option<T>> {
        let mut place = Place::new(self, timeout);
        loop {
            place.begin_try();
            let pause = match try_once()? {
                Step::Done(value) => return Ok(Some(value)),
                Step::Later(pause) => pause,
            };
            let Some(sleep) = place.sleep_for(pause) else { return Ok(None) };
            if place.lie_down(Waiter::Thread(thread::current())) {
                thread::park_timeout(sleep);
            }
        }
    }

    /// Like [`Waiters::wait`], for a task. `try_once` runs on a background thread of `log`.
    pub(super) async fn wait_async<T: Send + 'static>(
        self: &Arc<Waiters>,
        log: &Log,
        timeout: Duration,
        try_once: impl Fn() -> Result<Step<T>> + Clone + Send + 'static,
    ) -> Result<Option<T>> {
        let mut place = Place::new(self, timeout);
        loop {
            place.begin_try();
            let pause = match in_background(log, try_once.clone()).await? {
                Step::Done(value) => return Ok(Some(value)),
                Step::Later(pause) => pause,
            };
            let Some(sleep) = place.sleep_for(pause) else { return Ok(None) };
            place.sleep(log, sleep).await?;
        }
    }
}

/// One call's place in the line.
struct Place<'a> {
    waiters: &'a Arc<Waiters>,
    /// `None` until the call first sleeps.
    number: Option<u64>,
    seen_wakes: u64,
    deadline: Deadline,
    origin: Origin,
}

impl<'a> Place<'a> {
    fn new(waiters: &'a Arc<Waiters>, timeout: Duration) -> Place<'a> {
        Place {
            waiters,
            number: None,
            seen_wakes: 0,
            deadline: Deadline::after(timeout),
            origin: Origin::here(),
        }
    }

    fn begin_try(&mut self) {
        self.seen_wakes = lock(&self.waiters.line).wakes;
    }

    /// Returns `None` if the time is up.
    fn sleep_for(&self, pause: Duration) -> Option<Duration> {
        let pause = if pause == Duration::MAX { pause } else { pause.min(LONGEST_SLEEP) };
        let left = self.deadline.left();
        (!left.is_zero()).then_some(pause.min(left))
    }

    /// Joins the sleeping waiters. Returns `false` if the caller must try again instead.
    fn lie_down(&mut self, waiter: Waiter) -> bool {
        let mut line = lock(&self.waiters.line);
        if line.wakes != self.seen_wakes {
            return false;
        }
        line.arrivals += 1;
        let number = *self.number.get_or_insert(line.arrivals);
        line.sleeping.insert(number, waiter);
        true
    }

    async fn sleep(&mut self, log: &Log, time: Duration) -> Result<()> {
        let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        let is_asleep = self.lie_down(Waiter::Task(waker));
        let Some(number) = self.number.filter(|_| is_asleep) else { return Ok(()) };
        let waiters = self.waiters.clone();
        let _alarm = alarm(log, time, move || waiters.wake(number))?;
        // A task is also polled for its other futures. Trying again then would wake those, and so on for ever.
        let woken = poll_fn(|context| match lock(&self.waiters.line).sleeping.get_mut(&number) {
            Some(waiter) => {
                *waiter = Waiter::Task(context.waker().clone());
                Poll::Pending
            }
            None => Poll::Ready(()),
        });
        woken.await;
        Ok(())
    }
}

/// Calls `ring` after `time`, unless the result is dropped first.
pub(super) fn alarm(
    log: &Log,
    time: Duration,
    ring: impl Fn() + Send + Sync + 'static,
) -> Result<Option<Arc<Task>>> {
    if time == Duration::MAX {
        return Ok(None);
    }
    let failed = |error| Error::io("starting a thread for", log.directory(), None, error);
    let alarm = Task::new(pool_of_process().map_err(failed)?, ring);
    alarm.demand_within(time);
    Ok(Some(alarm))
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        // In a forked child, the lock may belong to a thread that does not exist.
        let Some(number) = self.number.filter(|_| self.origin.is_here()) else { return };
        lock(&self.waiters.line).sleeping.remove(&number);
        // There may be more for the next one, and it may have to watch the end of a delay.
        self.waiters.wake_first();
    }
}

/// Where a background thread leaves its result for a task.
struct Slot<T> {
    outcome: Option<Result<T>>,
    waker: Option<Waker>,
}

/// Runs `work` on a background thread of `log`. If the future is dropped first, `work` may not run.
pub(super) async fn in_background<T: Send + 'static>(
    log: &Log,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let slot = Arc::new(Mutex::new(Slot { outcome: None, waker: None }));
    let wanted = Arc::downgrade(&slot);
    let shared = log.core()?.shared.clone();
    log.core()?.shared.tasks.run_as_user(move || {
        let Some(slot) = wanted.upgrade() else { return };
        let outcome = catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| Err(shared.panicked()));
        let mut filled = lock(&slot);
        filled.outcome = Some(outcome);
        let waker = filled.waker.take();
        drop(filled);
        if let Some(waker) = waker {
            waker.wake();
        }
    });
    let filled = poll_fn(|context| {
        log.core()?;
        let mut slot = lock(&slot);
        slot.waker = Some(context.waker().clone());
        slot.outcome.take().map_or(Poll::Pending, Poll::Ready)
    });
    filled.await
}
