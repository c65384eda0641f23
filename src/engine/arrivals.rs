//! Delays a commit briefly, so that more threads can join it.
//!
//! When a commit finishes, its threads wake up and usually append again at once. If the fastest
//! thread started the next commit immediately, about half of the threads would miss it. To avoid
//! that, the early threads wait briefly for the late ones. The last thread to arrive leads the
//! commit.
//!
//! Invariants: this module decides only when a commit starts, not which records the commit
//! contains. The maximum delay is twice the duration of the last commit, capped at 1 ms.
//!
//! [`Plan`] decides how many threads a commit waits for, and does not use a clock. A thread
//! *arrives* when it starts to wait for a commit. [`Arrivals`] counts the arrivals and measures the
//! time.

#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "the time decides when a commit starts, not what it covers"
)]

use std::sync::PoisonError;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::sync::EXPLORED;
use crate::sync::time::Instant;

/// The longest time that a thread waits for other threads.
const LONGEST: Duration = Duration::from_millis(1);
/// The maximum backoff (`Plan::penalty`), in commits.
const MOST_SKIPPED: u32 = 64;
/// A commit waits for at most this many threads. Waking a larger group takes about as long as a
/// sync. It is faster to start the sync and let the remaining threads wake up in parallel.
const ENOUGH: u64 = 32;

/// Decides when the next commit starts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Plan {
    /// The arrival count at the start of the last commit.
    taken: u64,
    /// The next commit starts when the arrival count reaches this value. 0 means no delay.
    expected: u64,
    /// The length of the backoff, in commits. If too few threads arrive during a delay, the next
    /// `penalty` commits skip the delay. Each wasted delay doubles `penalty`, and each useful delay
    /// halves it.
    penalty: u32,
    /// The number of commits that remain in the current backoff.
    skipped: u32,
}

impl Plan {
    /// Returns the plan for the next commit. `taken` is the arrival count at the start of the last
    /// commit. `arrived` is the current count. The plan expects every thread of the last commit to
    /// wake up and append again.
    fn next(self, taken: u64, arrived: u64) -> Plan {
        let came = taken.saturating_sub(self.taken);
        let wanted = self.expected.saturating_sub(self.taken);
        let (penalty, skipped) = if self.expected == 0 {
            (self.penalty, self.skipped.saturating_sub(1))
        } else if came.saturating_mul(4) >= wanted.saturating_mul(3) {
            (self.penalty / 2, 0)
        } else {
            let penalty = self.penalty.saturating_mul(2).clamp(1, MOST_SKIPPED);
            (penalty, penalty)
        };
        let enough = taken.saturating_add(ENOUGH);
        let expected = if skipped == 0 { arrived.saturating_add(came).min(enough) } else { 0 };
        Plan { taken, expected, penalty, skipped }
    }
}

/// Counts the threads that wait for commits. The counters affect only timing, so shuttle does not
/// need to model them. They always use `std` atomics and a `std` mutex.
#[derive(Debug)]
pub(crate) struct Arrivals {
    count: AtomicU64,
    /// See [`Plan::expected`].
    expected: AtomicU64,
    /// The time at which threads stop waiting for other threads, in nanoseconds since `epoch`.
    deadline: AtomicU64,
    epoch: Instant,
    /// Only the committing thread uses this lock.
    plan: std::sync::Mutex<Plan>,
}

/// Describes the start of a commit: the time, and how many threads had arrived.
pub(crate) struct Taken {
    arrived: u64,
    nanos: u64,
}

impl Default for Arrivals {
    fn default() -> Arrivals {
        Arrivals {
            count: AtomicU64::new(0),
            expected: AtomicU64::new(0),
            deadline: AtomicU64::new(0),
            epoch: Instant::now(),
            plan: std::sync::Mutex::default(),
        }
    }
}

impl Arrivals {
    fn now(&self) -> u64 {
        let passed = Instant::now().saturating_duration_since(self.epoch);
        u64::try_from(passed.as_nanos()).unwrap_or(u64::MAX)
    }

    /// Counts a thread that starts to wait for a commit.
    pub(crate) fn add(&self) {
        self.count.fetch_add(1, Ordering::SeqCst);
    }

    /// Returns how long the caller should delay the commit, or `None` to start it now. `again` is
    /// `true` if the caller has already waited once.
    pub(crate) fn early(&self, again: bool) -> Option<Duration> {
        if self.count.load(Ordering::SeqCst) >= self.expected.load(Ordering::SeqCst) {
            return None;
        }
        if EXPLORED {
            // The clock does not advance under shuttle, so the deadline would never pass. Wait only
            // once instead.
            return (!again).then_some(Duration::ZERO);
        }
        let left = self.deadline.load(Ordering::SeqCst).saturating_sub(self.now());
        (left > 0).then(|| Duration::from_nanos(left))
    }

    /// Returns the current time and arrival count. The leader calls `take` when a commit starts.
    pub(crate) fn take(&self) -> Taken {
        Taken { arrived: self.count.load(Ordering::SeqCst), nanos: self.now() }
    }

    /// Plans the next commit. The leader must call `finish` after the sync, but before it wakes the
    /// waiting threads.
    pub(crate) fn finish(&self, taken: &Taken) {
        let now = self.now();
        let longest = u64::try_from(LONGEST.as_nanos()).unwrap_or(u64::MAX);
        let allowed = now.saturating_sub(taken.nanos).saturating_mul(2).min(longest);
        self.deadline.store(now.saturating_add(allowed), Ordering::SeqCst);
        let mut plan = self.plan.lock().unwrap_or_else(PoisonError::into_inner);
        *plan = plan.next(taken.arrived, self.count.load(Ordering::SeqCst));
        self.expected.store(plan.expected, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the plan after one commit. `covered` counts the threads in the commit. `since`
    /// counts the threads that arrived during the commit.
    fn after(covered: u64, since: u64) -> Plan {
        Plan::default().next(covered, covered + since)
    }

    #[test]
    fn it_expects_the_woken_threads_and_those_that_wait() {
        for covered in 0..20 {
            for since in 0..20 {
                assert_eq!(after(covered, since).expected, covered + (since + covered).min(ENOUGH));
            }
        }
    }

    #[test]
    fn a_lone_thread_never_waits() {
        let mut plan = Plan::default();
        for arrived in 1..100 {
            assert!(arrived >= plan.expected);
            plan = plan.next(arrived, arrived);
        }
    }

    #[test]
    fn three_quarters_are_enough() {
        for covered in 1..50 {
            for since in 0..50 {
                let plan = after(covered, since);
                for came in since..=since + covered {
                    let next = plan.next(covered + came, covered + came);
                    let worthwhile = came * 4 >= (covered + since).min(ENOUGH) * 3;
                    assert_eq!(next.expected > 0, worthwhile, "{came} of {covered} + {since}");
                }
            }
        }
    }

    /// Returns the plan after a commit that expected four threads. `came` counts the threads that
    /// arrived.
    fn four_expected(mut plan: Plan, came: u64) -> Plan {
        (plan.taken, plan.expected) = (100, 104);
        plan.next(100 + came, 104)
    }

    #[test]
    fn waits_in_vain_become_rare() {
        let mut plan = Plan::default();
        let mut skipped = Vec::new();
        for _ in 0..9 {
            plan = four_expected(plan, 2);
            let mut count = 0;
            while plan.expected == 0 {
                (plan, count) = (plan.next(plan.taken + 4, plan.taken + 4), count + 1);
            }
            skipped.push(count);
        }
        assert_eq!(skipped, [1, 2, 4, 8, 16, 32, 64, 64, 64]);
        let mut penalties = Vec::new();
        while plan.penalty > 0 {
            plan = four_expected(plan, 3);
            assert!(plan.expected > 0, "it waits again at once");
            penalties.push(plan.penalty);
        }
        assert_eq!(penalties, [32, 16, 8, 4, 2, 1, 0]);
    }
}
