//! Decides when a follower counts as in sync.
//!
//! Invariant: a follower leaves only after many rounds, and returns only when it has caught up.

use std::collections::BTreeMap;

/// A follower is out of sync when it lacks an entry that was committed this many rounds ago.
const LAGGING_ROUNDS: u32 = 10;
/// A new leader waits only this long, because the follower may have lagged under the old one.
const FIRST_ROUNDS: u32 = 3;

/// How one follower keeps up.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    /// The end of the committed entries, `age` rounds ago.
    pub(super) goal: u64,
    pub(super) age: u32,
    pub(super) is_in_sync: bool,
}

impl Pace {
    pub(super) fn new(committed: u64) -> Pace {
        Pace { goal: committed, age: LAGGING_ROUNDS - FIRST_ROUNDS, is_in_sync: true }
    }

    /// `end` is the end of the follower's entries, or `None` if it does not answer.
    pub(super) fn next(self, end: Option<u64>, committed: u64) -> Pace {
        if end.is_some_and(|end| end >= self.goal) {
            // To return, it is not enough to reach an old goal.
            let is_in_sync = self.is_in_sync || self.age == 0 || end >= Some(committed);
            return Pace { goal: committed, age: 0, is_in_sync };
        }
        let age = self.age.saturating_add(1);
        Pace { age, is_in_sync: self.is_in_sync && age < LAGGING_ROUNDS, ..self }
    }
}

/// The followers of one log, by their raft ids.
pub(super) type Paces = BTreeMap<u64, Pace>;

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict after each round, for a leader that commits 100 entries in a round.
    fn verdicts(end: impl Fn(u64) -> Option<u64>) -> String {
        let rounds = (1..=30).scan(Pace::new(0), |pace, round| {
            *pace = pace.next(end(round), round * 100);
            Some(if pace.is_in_sync { '+' } else { '-' })
        });
        rounds.collect()
    }

    #[test]
    fn a_follower_leaves_late_and_returns_only_when_it_has_caught_up() {
        assert_eq!(verdicts(|round| Some((round * 100).saturating_sub(500))), "+".repeat(30));
        assert_eq!(verdicts(|_| None), "++".to_string() + &"-".repeat(28));
        // It pauses after round 1, and from round 15 on gains 200 entries in each round.
        let paused = |round: u64| match round {
            1 => Some(100),
            2..15 => None,
            _ => Some((100 + (round - 15) * 300).min(round * 100 - 1)),
        };
        assert_eq!(verdicts(paused), "+".repeat(10) + &"-".repeat(12) + &"+".repeat(8));
    }
}
