//! Decides which journals have expired. All is pure.
//!
//! Invariant: one jump of a clock, in either direction, shortens no age by more than one step.

use std::time::Duration;

use crate::support::compaction::millis;

/// How long the moments stay.
#[derive(Debug, Clone, Copy)]
pub(in crate::archive) struct Expiry {
    pub(in crate::archive) keep: Duration,
    /// While a cluster runs, two journals are never further apart. More is an outage, or a jump of the clock.
    pub(in crate::archive) longest_step: Duration,
}

impl Expiry {
    /// `journals` has the number of each, and its time by the clock of the bucket.
    pub(super) fn last_expired(self, journals: &[(u64, u64)]) -> Option<u64> {
        let (_, newest) = *journals.last()?;
        let mut later = newest;
        let mut running_time = 0_u64;
        for (number, time) in journals.iter().rev() {
            let step = later.saturating_sub(*time).min(millis(self.longest_step));
            running_time = running_time.saturating_add(step);
            // A clock that swings adds to the running time, but not to the difference.
            if running_time.min(newest.saturating_sub(*time)) > millis(self.keep) {
                return Some(*number);
            }
            later = *time;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR: u64 = 365 * 86_400_000;

    /// There are 100 journals, 10 ms apart. The clock adds `error` to the time of each.
    fn last_expired(error: impl Fn(u64) -> u64) -> Option<u64> {
        let journals: Vec<_> = (0..100).map(|number| (number, number * 10 + error(number))).collect();
        Expiry { keep: Duration::from_millis(500), longest_step: Duration::from_millis(30) }
            .last_expired(&journals)
    }

    #[test]
    fn no_wrong_clock_expires_a_young_journal() {
        assert_eq!(last_expired(|_| YEAR), Some(48));
        assert_eq!(last_expired(|number| if number > 90 { 2 * YEAR } else { YEAR }), Some(50));
        assert_eq!(last_expired(|number| if (80..85).contains(&number) { 0 } else { YEAR }), Some(48));
        assert_eq!(last_expired(|number| if number % 2 == 0 { 2 * YEAR } else { YEAR }), Some(47));
    }

    #[test]
    fn a_clock_that_was_ahead_keeps_no_journal_for_ever() {
        assert_eq!(last_expired(|number| if number < 30 { 2 * YEAR } else { YEAR }), Some(48));
    }
}
