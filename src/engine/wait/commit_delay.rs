//! Delays a commit briefly, so that more threads can join it.
//!
//! After a commit, the waiting threads wake up, and most of them immediately append again. If the
//! fastest thread started the next commit immediately, only about half of the threads could join
//! that commit. So each thread waits briefly for the others. The commit is run by the last thread
//! that joins.
//!
//! Invariants: this module decides only when a commit starts, not which records the commit
//! contains. The maximum delay is twice the duration of the last commit, capped at 1 ms.
//!
//! [`Plan`] decides how many threads to wait for. It does not use a clock. A thread *arrives* when
//! it starts to wait for a commit. [`Arrivals`] counts these threads, and sets the deadline for the
//! wait.

#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "the clock only decides when a commit starts"
)]

use std::sync::PoisonError;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::support::sync::EXPLORED;
use crate::support::sync::time::Instant;

/// The longest time that a thread waits for other threads.
const LONGEST: Duration = Duration::from_millis(1);
/// A backoff lasts for at most this many commits. See `Plan::penalty`.
const MOST_SKIPPED: u32 = 64;
/// A commit waits for at most this many threads. Waking more threads takes about as long as a sync.
/// So the sync starts without the remaining threads.
const ENOUGH: u64 = 32;

/// The number of threads for which a journal waits, after a commit that took `nanos`.
///
/// Between two commits, each of its threads also writes to a log of its own. A fast disk would stand
/// idle until [`ENOUGH`] of them have done so.
fn enough_for_journal(nanos: u64) -> u64 {
    const NANOS_FOR_EACH_THREAD: u64 = 10_000;
    (nanos / NANOS_FOR_EACH_THREAD).clamp(ENOUGH / 2, ENOUGH)
}

/// Decides when the next commit starts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Plan {
    /// The value of `Arrivals::count` when the previous commit started.
    taken: u64,
    /// The next commit starts when `Arrivals::count` reaches this value. If the value is 0, the
    /// commit starts without a delay.
    expected: u64,
    /// The number of commits that a backoff lasts. A delay is wasted if too few threads join the
    /// commit. After a wasted delay, `penalty` is doubled, and the next `penalty` commits start
    /// without a delay. After a useful delay, `penalty` is halved.
    penalty: u32,
    /// The number of commits that remain in the current backoff.
    skipped: u32,
}

impl Plan {
    /// Returns the plan for the next commit. Assumes that all threads from the previous commit will
    /// append again. `taken` is the value of `Arrivals::count` when the previous commit started.
    /// `arrived` is the current value of that counter.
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

/// Counts the threads that wait for commits. This struct uses `std` atomics and a `std` mutex, even
/// in `shuttle` tests. `shuttle` does not need to control them, because they affect only timing.
#[derive(Debug)]
pub(crate) struct Arrivals {
    count: AtomicU64,
    /// See [`Plan::expected`].
    expected: AtomicU64,
    /// The next commit waits for more threads until this time. The value is in nanoseconds since
    /// `epoch`.
    deadline: AtomicU64,
    epoch: Instant,
    /// See [`enough_for_journal`].
    is_of_journal: bool,
    /// Only the committing thread uses this lock.
    plan: std::sync::Mutex<Plan>,
}

/// The start time of a commit, and the value of `Arrivals::count` at that time.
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
            is_of_journal: false,
            plan: std::sync::Mutex::default(),
        }
    }
}

impl Arrivals {
    pub(crate) fn of_journal() -> Arrivals {
        Arrivals { is_of_journal: true, ..Arrivals::default() }
    }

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
            // In `shuttle` tests, the clock does not advance, so the deadline would never pass.
            // Ignore the deadline, and let the caller wait exactly once.
            return (!again).then_some(Duration::ZERO);
        }
        let left = self.deadline.load(Ordering::SeqCst).saturating_sub(self.now());
        (left > 0).then(|| Duration::from_nanos(left))
    }

    /// Returns the current time and the value of `self.count`. The leader calls `take` when a
    /// commit starts.
    pub(crate) fn take(&self) -> Taken {
        Taken { arrived: self.count.load(Ordering::SeqCst), nanos: self.now() }
    }

    /// Plans the next commit. The leader must call `finish` after the sync, but before it wakes the
    /// waiting threads.
    pub(crate) fn finish(&self, taken: &Taken) {
        let now = self.now();
        let longest = u64::try_from(LONGEST.as_nanos()).unwrap_or(u64::MAX);
        let took = now.saturating_sub(taken.nanos);
        let allowed = took.saturating_mul(2).min(longest);
        self.deadline.store(now.saturating_add(allowed), Ordering::SeqCst);
        let mut plan = self.plan.lock().unwrap_or_else(PoisonError::into_inner);
        *plan = plan.next(taken.arrived, self.count.load(Ordering::SeqCst));
        if self.is_of_journal {
            plan.expected = plan.expected.min(taken.arrived.saturating_add(enough_for_journal(took)));
        }
        self.expected.store(plan.expected, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates one commit, and returns the `Plan` for the next commit. `covered` is the number of
    /// threads that arrived before the commit started. `since` is the number of threads that
    /// arrived during the commit.
    fn after(covered: u64, since: u64) -> Plan {
        Plan::default().next(covered, covered + since)
    }

    #[test]
    fn expected_arrivals_include_woken_and_waiting_threads() {
        for covered in 0..20 {
            for since in 0..20 {
                assert_eq!(after(covered, since).expected, covered + (since + covered).min(ENOUGH));
            }
        }
    }

    #[test]
    fn a_journal_waits_for_fewer_threads_only_on_a_fast_disk() {
        let micros = [0, 150, 250, 320, 4000];
        assert_eq!(micros.map(|micros| enough_for_journal(micros * 1000)), [16, 16, 25, ENOUGH, ENOUGH]);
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
    fn waiting_stays_enabled_if_three_quarters_of_the_threads_arrive() {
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

    /// Simulates a commit that waits for four threads. Returns the plan for the next commit. `came`
    /// counts the threads that arrived.
    fn four_expected(mut plan: Plan, came: u64) -> Plan {
        (plan.taken, plan.expected) = (100, 104);
        plan.next(100 + came, 104)
    }

    #[test]
    fn unsuccessful_waits_back_off_exponentially() {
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
