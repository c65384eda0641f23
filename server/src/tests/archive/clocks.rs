//! Remembers which wall clocks were wrong, so that the judge can tell when a moment really was.
//!
//! Invariant: a clock is wrong by far more than a run lasts. So each label has only one true time.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::tests::world::FIRST_MILLIS;

/// The moments next to a wrong clock are up to this far from it.
const MARGIN_MILLIS: u64 = 20_000;

#[derive(Default)]
pub struct Clocks {
    /// By how many milliseconds any clock has ever been ahead.
    errors: BTreeSet<i64>,
    /// The true times in which some clock was wrong.
    episodes: Vec<Range<u64>>,
}

impl Clocks {
    pub fn note(&mut self, now: u64, error: i64, is_any_wrong: bool) {
        self.errors.insert(error);
        match self.episodes.last_mut().filter(|episode| episode.end == u64::MAX) {
            Some(open) if !is_any_wrong => open.end = now,
            None if is_any_wrong => self.episodes.push(now..u64::MAX),
            _ => {}
        }
    }

    pub fn were_ever_wrong(&self) -> bool {
        !self.episodes.is_empty()
    }

    pub fn were_right_near(&self, time: u64) -> bool {
        self.episodes
            .iter()
            .all(|episode| time + MARGIN_MILLIS < episode.start || time - MARGIN_MILLIS > episode.end)
    }

    /// When a clock has shown `label`.
    pub fn true_time(&self, label: u64, now: u64) -> u64 {
        let mut times = self.errors.iter().map(|error| label.saturating_add_signed(-error));
        times.find(|time| (FIRST_MILLIS..=now).contains(time)).unwrap_or(label)
    }
}
