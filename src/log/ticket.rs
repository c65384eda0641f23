//! A ticket tells the caller when a disk operation has finished.
//!
//! To wait for a ticket, a caller can block, use `.await`, or set a callback. If the operation has
//! not started yet, waiting for the ticket starts it. This happens in every durability mode.
//! Polling a ticket never waits for the disk. Dropping a ticket does not cancel the operation.

use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use crate::engine::{Core, CoreRef, Group, Waiter, Work};
use crate::error::Result;
use crate::support::sync::{Mutex, PoisonError};

/// A handle to an operation that may not be durable yet. The operation is an append, a sync, a
/// truncation, a close, or a change to named values.
///
/// To wait for the operation, call [`Ticket::wait`] or use `.await` on any runtime. You can also
/// set a callback with [`Ticket::on_done`]. Polling a ticket never waits for the disk. Dropping a
/// ticket does not cancel the operation. If a disk error undoes records or named values and no
/// ticket has reported it, the next [`Log::sync`](crate::Log::sync) or `close` returns the error.
///
/// With `Durability::Interval` and `Manual`, the next append can return it too. A failed append
/// undoes queued named values only if one of them came after that append.
#[derive(Debug)]
#[must_use = "wait for the ticket to find out whether the operation succeeded"]
pub struct Ticket<T = Range<u64>> {
    pub(crate) core: CoreRef,
    pub(crate) group: Arc<Group>,
    pub(crate) work: Work,
    /// The value that the ticket returns on success.
    pub(crate) value: T,
    /// Whether an earlier poll has registered a waker.
    pub(crate) polled: bool,
}

impl<T> Ticket<T> {
    pub(crate) fn new(core: CoreRef, group: Arc<Group>, work: Work, value: T) -> Ticket<T> {
        Ticket { core, group, work, value, polled: false }
    }

    /// Whether the operation is durable. Returns `false` if the operation is in progress or has
    /// failed.
    pub fn is_durable(&self) -> bool {
        self.core.is_ours() && matches!(self.group.outcome(), Some(Ok(())))
    }

    /// Waits until the operation is durable, regardless of the durability mode.
    ///
    /// # Errors
    /// Returns an error if the operation failed.
    pub fn wait(self) -> Result<T> {
        self.core.check()?;
        self.group.heard(self.core.wait_for(self.work, &self.group))?;
        Ok(self.value)
    }

    /// Calls `done` with the result. If the result is already known, `done` runs at once in the
    /// calling thread. Otherwise, `done` runs later in another thread. `done` must not block,
    /// because blocking would delay other waiters.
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
            None => self.core.demand(self.work),
        }
    }
}

impl Ticket {
    /// The offsets of the submitted records. The offsets are provisional until the ticket reports
    /// success. If the write fails, the log may reuse the offsets for other records.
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
            done(self.group.heard(outcome));
        }
    }
}

/// Polls the result of `group`. If there is no result yet, asks a background thread to do `work`.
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
            core.demand(work);
            // Check the result again. When background threads are disabled, `demand` does the work
            // before it returns.
            group.outcome()
        });
    outcome.map_or(Poll::Pending, |outcome| Poll::Ready(group.heard(outcome)))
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
