//! How large an upload should be, and how long it may take. All is pure.
//!
//! Invariant: each timeout of a large object at least doubles its time. So a link of any speed gets through,
//! and a small object still notices a dead connection soon.

use std::time::Duration;

use crate::support::rules::{Rule, broken};
use crate::support::seed::small_in_tests;

/// On a fast link, a bundle ends with the entry that reaches this size.
pub(super) fn full_bundle_bytes() -> usize {
    small_in_tests(8 << 10, 8 << 20)
}

#[derive(Debug, Default)]
pub(super) struct Pace {
    /// What each byte adds to the time that any upload gets.
    nanos_per_byte: u64,
    /// What a byte of the last large upload took. `None` at first, and after a timeout.
    last_nanos_per_byte: Option<u64>,
}

/// The time of a smaller object says nothing about the speed of the link.
fn nanos_per_byte(bytes: u64, time: Duration) -> Option<u64> {
    let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    (bytes >= small_in_tests(2 << 10, 64 << 10)).then(|| nanos / bytes)
}

impl Pace {
    pub(super) fn limit(&self, bytes: u64) -> Duration {
        let least = Duration::from_secs(small_in_tests(10, 120));
        least + Duration::from_nanos(self.nanos_per_byte.saturating_mul(bytes))
    }

    /// A timeout wastes all that was sent. So a bundle is large only if it should take a sixth of its time.
    pub(super) fn bundle_bytes(&self) -> usize {
        let aim = self.limit(0) / 6;
        let fitting = self.last_nanos_per_byte.map_or(0, |nanos| aim.as_nanos() / u128::from(nanos.max(1)));
        let least = full_bundle_bytes() / small_in_tests(4, 8);
        usize::try_from(fitting).unwrap_or(usize::MAX).clamp(least, full_bundle_bytes())
    }

    pub(super) fn note_timeout(&mut self, bytes: u64, limit: Duration) {
        self.last_nanos_per_byte = None;
        if broken(Rule::UploadsGetMoreTime) {
            return;
        }
        if let Some(needed) = nanos_per_byte(bytes, limit.saturating_mul(2)) {
            self.nanos_per_byte = self.nanos_per_byte.max(needed);
        }
    }

    /// The next upload may share the link with more others, so it keeps a margin.
    pub(super) fn note_success(&mut self, bytes: u64, time: Duration) {
        self.last_nanos_per_byte = nanos_per_byte(bytes, time).or(self.last_nanos_per_byte);
        if let Some(enough) = nanos_per_byte(bytes, time.saturating_mul(4)) {
            self.nanos_per_byte = self.nanos_per_byte.min(enough);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bundles_are_large_only_while_the_link_is_fast() {
        let mut pace = Pace::default();
        let first = pace.bundle_bytes();
        assert!(first <= full_bundle_bytes() / 4);
        pace.note_success(first as u64, Duration::from_millis(50));
        assert_eq!(pace.bundle_bytes(), full_bundle_bytes());
        pace.note_success(full_bundle_bytes() as u64, pace.limit(0) / 2);
        assert!((first + 1..full_bundle_bytes() / 2).contains(&pace.bundle_bytes()));
        pace.note_timeout(first as u64, pace.limit(0));
        assert_eq!(pace.bundle_bytes(), first);
    }

    #[test]
    fn only_large_objects_get_more_time_and_only_while_they_need_it() {
        let mut pace = Pace::default();
        let usual = pace.limit(0);
        let large = 8 << 20;
        pace.note_timeout(100, usual);
        assert_eq!(pace.limit(large), usual);
        for _ in 0..5 {
            let before = pace.limit(large);
            pace.note_timeout(large, before);
            assert!(pace.limit(large) >= before * 2);
        }
        assert!(pace.limit(100) < usual * 2);
        pace.note_success(large, Duration::from_secs(1));
        assert!(pace.limit(large) <= usual + Duration::from_secs(4));
    }
}
