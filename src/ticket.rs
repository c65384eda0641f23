//! Tickets, which show when work on the disk is done.
//!
//! To wait for a ticket, a caller can block, use `.await`, or set a callback. Invariants: in every
//! durability mode, waiting for a ticket starts its work. Polling a ticket never waits for the
//! disk. Dropping a ticket does not cancel the work.

use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use crate::engine::core::{Core, CoreRef};
use crate::engine::group::{Group, Waiter, Work};
use crate::error::Result;
use crate::sync::{Mutex, PoisonError};

/// Represents work that may not be durable yet: new records, changed values, a sync, a truncation,
/// or closing the log.
///
/// There are three ways to wait for the work: call [`Ticket::wait`], use `.await` on any runtime,
/// or set a callback with [`Ticket::on_done`]. Polling a ticket never waits for the disk. Dropping
/// a ticket does not cancel the work.
#[derive(Debug)]
#[must_use = "a ticket says whether the work succeeded; dropping it leaves that unknown"]
pub struct Ticket<T = Range<u64>> {
    pub(crate) core: CoreRef,
    pub(crate) group: Arc<Group>,
    pub(crate) work: Work,
    /// The value that the caller gets after waiting.
    pub(crate) value: T,
    /// Whether an earlier poll has registered a waker.
    pub(crate) polled: bool,
}

impl<T> Ticket<T> {
    pub(crate) fn new(core: CoreRef, group: Arc<Group>, work: Work, value: T) -> Ticket<T> {
        Ticket { core, group, work, value, polled: false }
    }

    /// Whether the work is durable. Returns `false` if the work is in progress or has failed.
    pub fn is_durable(&self) -> bool {
        self.core.is_ours() && matches!(self.group.outcome(), Some(Ok(())))
    }

    /// Waits until the work is durable, in any durability mode.
    ///
    /// # Errors
    /// Returns the error of the failed work.
    pub fn wait(self) -> Result<T> {
        self.core.check()?;
        match self.work {
            Work::Commit => self.core.wait(&self.group)?,
            Work::Values => self.core.wait_for_values(&self.group)?,
            Work::UnderWay => self.core.wait_or_lead(&self.group, None, || false)?,
        }
        Ok(self.value)
    }

    /// Calls `done` with the result. If the result is already known, this thread calls `done` at
    /// once. Otherwise, another thread calls `done` later. That thread must also wake other
    /// waiters, so `done` must not block.
    pub fn on_done(self, done: impl FnOnce(Result<T>) + Send + 'static)
    where
        T: Send + 'static,
    {
        if let Err(error) = self.core.check() {
            return done(Err(error));
        }
        let value = self.value;
        let done: Done = Box::new(move |outcome| done(outcome.map(|()| value)));
        let callback = Arc::new(Callback { group: self.group.clone(), done: Mutex::new(Some(done)) });
        match self.group.register(Waiter::Task(Waker::from(callback.clone())), false) {
            Some(_) => callback.wake(),
            None => demand(&self.core, self.work),
        }
    }
}

impl Ticket {
    /// The offsets of the submitted records. Use these offsets only after you have waited for the
    /// ticket. If the write fails, other records can get these offsets.
    pub fn offsets(&self) -> Range<u64> {
        self.value.clone()
    }
}

type Done = Box<dyn FnOnce(Result<()>) + Send>;

/// A callback that is used as a waker.
struct Callback {
    group: Arc<Group>,
    done: Mutex<Option<Done>>,
}

impl Wake for Callback {
    fn wake(self: Arc<Self>) {
        let done = self.done.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let (Some(done), Some(outcome)) = (done, self.group.outcome()) {
            done(outcome);
        }
    }
}

/// Asks a background thread to do the work, because an async task must not block.
pub(crate) fn demand(core: &Core, work: Work) {
    match work {
        Work::Commit => core.demand_commit(),
        Work::Values => core.demand_values(),
        Work::UnderWay => {}
    }
}

/// Polls a group. If the group has no result yet, this function requests `work`.
pub(crate) fn poll_group(
    core: &Core,
    group: &Group,
    work: Work,
    polled: &mut bool,
    context: &Context<'_>,
) -> Poll<Result<()>> {
    let again = std::mem::replace(polled, true);
    let outcome = group
        .outcome()
        .or_else(|| group.register(Waiter::Task(context.waker().clone()), again))
        .or_else(|| {
            demand(core, work);
            // If the disk does not allow background threads, `demand` has already done the work. So
            // check the result again.
            group.outcome()
        });
    outcome.map_or(Poll::Pending, Poll::Ready)
}

impl<T: Clone + Unpin> Future for Ticket<T> {
    type Output = Result<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<T>> {
        let ticket = &mut *self;
        ticket.core.check()?;
        poll_group(&ticket.core, &ticket.group, ticket.work, &mut ticket.polled, context)
            .map_ok(|()| ticket.value.clone())
    }
}
