//! The locks, atomics, and threads of the engine.
//!
//! In a normal build, these types come from the standard library. In a build with `--cfg shuttle`,
//! they come from the crate `shuttle`. Shuttle runs a test many times. Each run uses a different
//! thread schedule. Invariant: in a normal build, this module only re-exports types of the standard
//! library and of `arc_swap`.
//!
//! Under shuttle, only one thread runs at a time. Shuttle switches to another thread only at a
//! *scheduling point*. A scheduling point precedes each atomic operation, `lock` call, and `park`
//! call. If you change the engine, remember these facts about shuttle:
//!
//! - At a scheduling point, a thread must not hold a lock of the standard library. Otherwise, the
//!   test could deadlock. `SimDisk` has a lock of the standard library, but releases this lock
//!   before each call returns.
//! - [`OnceLock`] and [`ArcSwap`] contain no scheduling point. So the wrappers in this module add a
//!   scheduling point before each use. Some caches use the standard library's `OnceLock` without a
//!   wrapper, because it does not matter which thread fills these caches.
//! - Counters and index entries use the atomics of the standard library. Index entries are still
//!   safe: a thread always reads a shuttle atomic before it reads an index entry.
//! - Time is not simulated. Every deadline that the engine checks has already passed. But a
//!   time-out never wakes a waiting thread.
//! - All atomic operations are sequentially consistent. So shuttle cannot find errors that occur
//!   only with a weaker memory ordering.
//!
//! `shuttle` is a cfg flag. If it were a cargo feature, any crate could enable it for the whole
//! build.

/// Whether this build runs under shuttle. Under shuttle, buffers and segments are so small that a
/// few records fill them. So shuttle has fewer thread schedules to explore.
pub(crate) const EXPLORED: bool = cfg!(shuttle);

#[cfg(not(shuttle))]
pub(crate) use arc_swap::{ArcSwap, ArcSwapOption};
#[cfg(not(shuttle))]
pub(crate) use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError, TryLockError};

#[cfg(not(shuttle))]
pub(crate) mod atomic {
    pub(crate) use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering, fence};
}

#[cfg(not(shuttle))]
pub(crate) mod thread {
    /// Waits for a short time.
    pub(crate) use std::thread::park_timeout as nap;
    pub(crate) use std::thread::{Builder, Thread, ThreadId, current, park, park_timeout, sleep, yield_now};
}

/// Scoped threads. They come from the standard library even under shuttle, because simulated disks
/// do not use them.
pub(crate) mod scoped {
    pub(crate) use std::thread::{Builder, available_parallelism, scope};
}

#[cfg(shuttle)]
pub(crate) use explored::{ArcSwap, OnceLock};
#[cfg(shuttle)]
pub(crate) use shuttle::sync::{Mutex, MutexGuard, PoisonError, TryLockError};

#[cfg(shuttle)]
pub(crate) mod atomic {
    pub(crate) use shuttle::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering, fence};
}

/// Computes how much time is left until a time-out ends.
#[expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "a time-out is the caller's decision"
)]
pub(crate) mod deadline {
    use std::time::{Duration, Instant};

    /// The end of a time-out, or `None` if it is too far in the future for the clock.
    #[derive(Debug, Clone, Copy)]
    pub(crate) struct Deadline(Option<Instant>);

    impl Deadline {
        pub(crate) fn after(timeout: Duration) -> Deadline {
            Deadline(Instant::now().checked_add(timeout))
        }

        /// Returns the remaining time.
        pub(crate) fn left(self) -> Duration {
            self.0.map_or(Duration::MAX, |end| end.saturating_duration_since(Instant::now()))
        }
    }
}

#[cfg(not(shuttle))]
pub(crate) mod time {
    #[expect(
        clippy::disallowed_types,
        reason = "for the pool, which has deadlines, and for leaders that wait for other threads"
    )]
    pub(crate) use std::time::Instant;
}

#[cfg(shuttle)]
pub(crate) mod thread {
    // In shuttle, `park_timeout` does the same as `park`. Both may return without a call of
    // `unpark`.
    pub(crate) use shuttle::thread::{
        Builder, Thread, ThreadId, current, park, park_timeout, sleep, yield_now,
    };

    /// Lets other threads run, but does not wait, because time is not simulated.
    pub(crate) fn nap(_: std::time::Duration) {
        yield_now();
    }
}

#[cfg(shuttle)]
pub(crate) mod time {
    use std::time::Duration;

    /// A point in time. Under shuttle, all times are equal.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    pub(crate) struct Instant;

    impl Instant {
        pub(crate) fn now() -> Instant {
            Instant
        }

        pub(crate) fn checked_add(&self, _: Duration) -> Option<Instant> {
            Some(Instant)
        }

        pub(crate) fn saturating_duration_since(&self, _: Instant) -> Duration {
            Duration::ZERO
        }
    }
}

/// Under shuttle, lets other threads run.
#[cfg(shuttle)]
pub(crate) fn scheduling_point() {
    // A destructor can call this function after the shuttle test has ended. No other threads exist
    // at that time.
    if shuttle::current::try_get_current_task().is_some() {
        shuttle::thread::sleep(std::time::Duration::ZERO);
    }
}

#[cfg(shuttle)]
mod explored {
    use std::sync::Arc;

    use super::scheduling_point;

    /// [`std::sync::OnceLock`], with a scheduling point before each use.
    #[derive(Debug)]
    pub(crate) struct OnceLock<T>(std::sync::OnceLock<T>);

    impl<T> Default for OnceLock<T> {
        fn default() -> Self {
            Self::new()
        }
    }

    impl<T> OnceLock<T> {
        pub(crate) const fn new() -> Self {
            Self(std::sync::OnceLock::new())
        }

        pub(crate) fn get(&self) -> Option<&T> {
            scheduling_point();
            self.0.get()
        }

        pub(crate) fn get_or_init(&self, init: impl FnOnce() -> T) -> &T {
            scheduling_point();
            self.0.get_or_init(init)
        }
    }

    /// [`arc_swap::ArcSwap`], with a scheduling point before each use.
    pub(crate) struct ArcSwap<T>(arc_swap::ArcSwap<T>);

    impl<T> ArcSwap<T> {
        pub(crate) fn from_pointee(value: T) -> Self {
            Self(arc_swap::ArcSwap::from_pointee(value))
        }

        pub(crate) fn load(&self) -> arc_swap::Guard<Arc<T>> {
            scheduling_point();
            self.0.load()
        }

        pub(crate) fn load_full(&self) -> Arc<T> {
            scheduling_point();
            self.0.load_full()
        }

        pub(crate) fn rcu(&self, change: impl FnMut(&Arc<T>) -> T) -> Arc<T> {
            scheduling_point();
            self.0.rcu(change)
        }
    }
}
