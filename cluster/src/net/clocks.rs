//! Compares this node's wall clock with those of its peers, which come with their answers to pings.
//!
//! Invariant: a reading ages by the monotonic clock. So a jump of this node's clock shows at once, and not only
//! after the next ping.

use std::collections::BTreeMap;
use std::sync::Mutex;

use tokio::time::Instant;

use crate::support::lock;
use crate::support::rules::{Rule, broken};

/// Clocks agree if they differ by at most this many milliseconds.
const TOLERANCE: u64 = 60_000;

/// The last reading of each peer's clock, by its raft id. All times are milliseconds since the Unix epoch.
#[derive(Debug, Default)]
pub(crate) struct Clocks(Mutex<BTreeMap<u64, (u64, Instant)>>);

/// The time of the majority. Without one, it is an early time, because that deletes less.
fn agreed(own: u64, mut all: Vec<u64>) -> u64 {
    all.push(own);
    all.sort_unstable();
    let median = all.get((all.len() - 1) / 2).copied().unwrap_or(own);
    if median.abs_diff(own) <= TOLERANCE { own } else { median }
}

impl Clocks {
    pub(crate) fn hear(&self, raft: u64, millis: u64) {
        lock(&self.0).insert(raft, (millis, Instant::now()));
    }

    pub(crate) fn forget(&self, raft: u64) {
        lock(&self.0).remove(&raft);
    }

    /// Returns this node's time `own`, unless it disagrees with the others.
    pub(crate) fn agreed_millis(&self, own: u64) -> u64 {
        if broken(Rule::WrongClocksDeleteNothing) {
            return own;
        }
        let now = |(millis, heard): &(u64, Instant)| {
            millis.saturating_add(heard.elapsed().as_millis().try_into().unwrap_or(u64::MAX))
        };
        agreed(own, lock(&self.0).values().map(now).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_yields_to_the_majority_and_in_a_tie_to_the_earlier_one() {
        let [early, right, late] = [1, 2, 3].map(|days| days * 86_400_000);
        assert_eq!(agreed(late, vec![]), late);
        assert_eq!(agreed(right + TOLERANCE, vec![right, right]), right + TOLERANCE);
        for wrong in [early, late] {
            assert_eq!(agreed(wrong, vec![right, right]), right);
            assert_eq!(agreed(right, vec![right, wrong]), right);
        }
        assert_eq!([agreed(late, vec![right]), agreed(right, vec![late])], [right; 2]);
    }
}
