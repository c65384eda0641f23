//! The locks, atomics, and threads of the engine.
//!
//! Invariant: a normal build only re-exports types from `std`, `arc_swap` and `parking.rs`. With
//! `--cfg shuttle`, the types come from the `shuttle` crate instead. Shuttle runs a test many
//! times, each time with a different thread schedule.
//!
//! Under shuttle, only one thread runs at a time. Shuttle switches to another thread only at a
//! *scheduling point*. A scheduling point precedes each atomic operation, `lock` call, and `park`
//! call. If you change the engine, remember these facts about shuttle:
//!
//! - Never hold a `std` lock across a scheduling point, because the test could deadlock. `SimDisk`
//!   uses a `std` lock, but always releases it before returning.
//! - [`OnceLock`] and [`ArcSwap`] have no scheduling points of their own. So this module wraps both
//!   types, and adds a scheduling point before each use. Some caches use the unwrapped `OnceLock`,
//!   because it does not matter which thread fills a cache.
//! - Counters and index entries use `std` atomics, which have no scheduling points. But each index
//!   lookup starts by reading one `shuttle` atomic. So shuttle can still switch threads before a
//!   lookup.
//! - Shuttle does not simulate time. Every deadline check reports that the deadline has passed. But
//!   a blocking call such as `park_timeout` ignores its timeout.
//! - Shuttle treats every atomic operation as `SeqCst`. So it cannot find bugs that depend on a
//!   weaker memory ordering, such as `Relaxed`.
//!
//! `shuttle` is deliberately a cfg flag. If it were a cargo feature, any crate could enable it for
//! the whole build by accident.

/// Whether this build runs under shuttle. Under shuttle, buffers and segments are tiny, so a test
/// can fill them with a few records. With fewer records, shuttle has fewer thread schedules to
/// explore.
pub(crate) const EXPLORED: bool = cfg!(shuttle);

#[cfg(not(shuttle))]
pub(crate) use arc_swap::{ArcSwap, ArcSwapOption};
#[cfg(not(shuttle))]
pub(crate) use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError, TryLockError};

/// What `ArcSwap::load` returns.
pub(crate) type Loaded<T> = arc_swap::Guard<std::sync::Arc<T>>;

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Ignore mutex poisoning. The log sets its own poison flag after a panic, and callers check
    // that flag.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(not(shuttle))]
pub(crate) mod atomic {
    pub(crate) use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering, fence};
}

#[cfg(not(shuttle))]
pub(crate) mod thread {
    pub(crate) use std::thread::{Builder, ThreadId, sleep, yield_now};
    #[cfg(not(any(target_vendor = "apple", debug_assertions)))]
    pub(crate) use std::thread::{Thread, current, park, park_timeout};

    /// Waits for a short time.
    pub(crate) use self::park_timeout as nap;
    #[cfg(any(target_vendor = "apple", debug_assertions))]
    pub(crate) use crate::support::parking::{Thread, current, park, park_timeout};
}

/// Scoped threads from `std`. Shuttle tests use a simulated disk, where the log starts no scoped
/// threads. So these threads need no `shuttle` replacement.
pub(crate) mod scoped {
    pub(crate) use std::thread::{Builder, JoinHandle, available_parallelism, scope};
    /// For the watchdog of a crash test, which never runs under shuttle.
    #[allow(unused_imports, reason = "only the feature `sim` has crash tests")]
    pub(crate) use std::thread::{current, panicking};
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

    /// The time since the first call.
    pub(crate) fn steady_millis() -> u64 {
        steady_micros() / 1000
    }

    pub(crate) fn steady_micros() -> u64 {
        static START: std::sync::OnceLock<Instant> = std::sync::OnceLock::new();
        START.get_or_init(Instant::now).elapsed().as_micros().try_into().unwrap_or(u64::MAX)
    }

    /// The time at which a time-out expires. `None` if that time would overflow `Instant`.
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
    // Under shuttle, `park_timeout` behaves like `park`. Both can wake up spuriously.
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

    /// A point in time. In shuttle tests, the clock never advances.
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

/// Yields to other threads in a `shuttle` test.
#[cfg(shuttle)]
pub(crate) fn scheduling_point() {
    // A destructor can call this function after the shuttle test has ended. Do nothing in that
    // case, because no other threads remain.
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
