//! A `Group` delivers the result of one commit to the waiting threads and tasks.
//!
//! Invariant: the result is set only once. Every registered waiter gets the result.
//!
//! Each wake-up delays the leader by a few microseconds, so it wakes at most 32 threads. Those
//! threads wake the rest (see [`Waiting`]). The leader wakes all async tasks itself.
//!
//! A waiting thread must check its group's result, not `durable_end`. For example, suppose that
//! writing record 7 fails, and another record reuses offset 7. `durable_end` becomes 8, although
//! the original record is lost.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use crate::error::Result;
use crate::support::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use crate::support::sync::thread::{self, Thread};
use crate::support::sync::{EXPLORED, Mutex, MutexGuard, PoisonError};

/// A thread or a task that waits for a group.
pub(crate) enum Waiter {
    Thread(Thread),
    Task(Waker),
}

impl Waiter {
    pub(crate) fn wake(self) {
        match self {
            Waiter::Thread(thread) => thread.unpark(),
            Waiter::Task(waker) => waker.wake(),
        }
    }
}

/// The operation that a group waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Work {
    /// Committing records.
    Commit,
    /// Writing named values.
    Values,
    /// Running a queued call.
    Turn,
    /// Another thread is already doing the work.
    UnderWay,
}

#[derive(Default)]
struct GroupState {
    outcome: Option<Result<()>>,
    waiters: Vec<Waiter>,
    /// The groups that get the same result. See [`Group::pass_on`].
    heirs: Vec<Arc<Group>>,
}

/// Each thread wakes at most this many other threads.
const WAKES_EACH: usize = if EXPLORED { 2 } else { 32 };

/// The result of one commit.
#[derive(Default)]
pub(crate) struct Group {
    /// [`OPEN`], [`DURABLE`], or [`FAILED`]. Reading this value needs no lock.
    settled: AtomicU32,
    /// Whether some threads still need a wakeup. It becomes `true` only after the group has a
    /// result.
    chained: AtomicBool,
    /// See [`Group::wake_in_pairs`]. Either value is correct, so shuttle need not control it.
    wakes_pairs: std::sync::atomic::AtomicBool,
    /// Whether a thread waits with a timeout. See [`Group::nap`].
    has_timer: AtomicBool,
    /// Whether the group has tickets, and none of them has reported an error yet.
    unheard: std::sync::atomic::AtomicBool,
    state: Mutex<GroupState>,
}

const OPEN: u32 = 0;
const DURABLE: u32 = 1;
const FAILED: u32 = 2;

impl std::fmt::Debug for Group {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Group({:?})", self.outcome())
    }
}

/// A thread holds this guard while it waits for a group. When dropped, the guard wakes at most
/// `WAKES_EACH` other threads that wait for the same group.
pub(crate) struct Waiting<'a>(pub(crate) &'a Group);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if self.0.chained.load(Ordering::Acquire) {
            let next = self.0.next_threads(&mut self.0.state());
            next.into_iter().for_each(Waiter::wake);
        }
    }
}

impl Group {
    fn state(&self) -> MutexGuard<'_, GroupState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The result, if there is one.
    #[inline]
    pub(crate) fn outcome(&self) -> Option<Result<()>> {
        match self.settled.load(Ordering::Acquire) {
            OPEN => None,
            DURABLE => Some(Ok(())),
            _ => self.state().outcome.clone(),
        }
    }

    /// Returns a group whose result is already `Ok`.
    pub(crate) fn settled() -> Arc<Group> {
        let group = Arc::<Group>::default();
        drop(group.settle(Ok(())));
        group
    }

    /// Sets the result, unless the group already has a result. Returns the waiters that the caller
    /// must wake: all tasks, and up to `WAKES_EACH` threads.
    pub(crate) fn settle(&self, outcome: Result<()>) -> Vec<Waiter> {
        let mut state = self.state();
        let outcome = state.outcome.get_or_insert(outcome).clone();
        let settled = if outcome.is_ok() { DURABLE } else { FAILED };
        let waiters = std::mem::take(&mut state.waiters);
        let (tasks, threads) = waiters.into_iter().partition(|waiter| matches!(waiter, Waiter::Task(_)));
        state.waiters = threads;
        // Wake threads before async tasks. A task's waker is application code, and may be slow.
        let mut first = self.next_threads(&mut state);
        first.extend(state.heirs.iter().flat_map(|heir| heir.settle(outcome.clone())));
        first.extend::<Vec<_>>(tasks);
        // Set `settled` last, with `Release` ordering. A thread that sees the new value also sees
        // all the changes above.
        self.settled.store(settled, Ordering::Release);
        first
    }

    /// Makes `heir` get the result of this group. If the result is already known, returns it
    /// instead.
    pub(crate) fn pass_on(&self, heir: &Arc<Group>) -> Option<Result<()>> {
        let mut state = self.state();
        state.heirs.push(heir.clone());
        state.outcome.clone()
    }

    /// Notes that a ticket, and no waiting call, must report the result.
    #[inline]
    pub(crate) fn expect_hearing(&self) {
        self.unheard.store(true, Ordering::Relaxed);
    }

    /// Notes that the program receives `outcome`, and returns it.
    #[inline]
    pub(crate) fn heard(&self, outcome: Result<()>) -> Result<()> {
        outcome.inspect_err(|_| self.unheard.store(false, Ordering::Relaxed))
    }

    /// Whether the group has tickets, and none of them has reported an error.
    pub(crate) fn is_unheard(&self) -> bool {
        self.unheard.load(Ordering::Relaxed) || self.state().heirs.iter().any(|heir| heir.is_unheard())
    }

    /// Lets each thread wake only two others. Use it if the woken threads have much to do: they take
    /// the processor from the leader, which would keep all later ones asleep.
    pub(crate) fn wake_in_pairs(&self) {
        self.wakes_pairs.store(true, Ordering::Relaxed);
    }

    /// Removes and returns the next threads to wake. The group must already have a result.
    fn next_threads(&self, state: &mut GroupState) -> Vec<Waiter> {
        let wakes = if self.wakes_pairs.load(Ordering::Relaxed) { 2 } else { WAKES_EACH };
        let kept = state.waiters.len().saturating_sub(wakes);
        let next = state.waiters.split_off(kept);
        self.chained.store(kept > 0, Ordering::Release);
        next
    }

    /// Registers a waiter. If the group already has a result, returns the result instead. If the
    /// waiter may already be registered, pass `again = true` to avoid a duplicate.
    pub(crate) fn register(&self, waiter: Waiter, again: bool) -> Option<Result<()>> {
        let mut state = self.state();
        if state.outcome.is_none() {
            let same = |other: &Waiter| match (other, &waiter) {
                (Waiter::Task(one), Waiter::Task(other)) => one.will_wake(other),
                (Waiter::Thread(one), Waiter::Thread(other)) => one.id() == other.id(),
                _ => false,
            };
            if !again || !state.waiters.iter().any(same) {
                state.waiters.push(waiter);
            }
        }
        state.outcome.clone()
    }

    /// Parks the calling thread. Call `register` first. Timers are expensive, so only one thread in
    /// each group uses a timeout. When the timeout (`time`) expires, that thread wakes up and can
    /// run the commit.
    pub(crate) fn nap(&self, time: Duration) {
        if self.has_timer.swap(true, Ordering::SeqCst) {
            return thread::park();
        }
        thread::nap(time);
        self.has_timer.store(false, Ordering::SeqCst);
    }

    /// Whether a caller waits for the result.
    pub(crate) fn is_awaited(&self) -> bool {
        let state = self.state();
        !state.waiters.is_empty() || !state.heirs.is_empty()
    }

    /// Removes and returns a waiting thread, which can lead the next commit.
    pub(crate) fn next_leader(&self) -> Option<Waiter> {
        let mut state = self.state();
        let index = state.waiters.iter().position(|waiter| matches!(waiter, Waiter::Thread(_)))?;
        Some(state.waiters.swap_remove(index))
    }
}

#[cfg(all(test, not(shuttle)))]
mod tests {
    use super::*;

    #[test]
    fn waking_in_pairs_reaches_each_thread() {
        let group = Group::default();
        group.wake_in_pairs();
        for _ in 0..5 {
            assert!(group.register(Waiter::Thread(thread::current()), false).is_none());
        }
        assert_eq!(group.settle(Ok(())).len(), 2);
        for asleep in [1, 0] {
            drop(Waiting(&group));
            assert_eq!(group.state().waiters.len(), asleep);
        }
    }
}
