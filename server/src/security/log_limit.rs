//! Limits the lines that clients can cause in the log.
//!
//! Invariant: the log has each line once in `PERIOD`, and at most `MOST_LINES` different ones.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

const PERIOD: Duration = Duration::from_secs(60);
const MOST_LINES: usize = 100;

#[derive(Default)]
pub struct LogLimit(Mutex<Period>);

impl LogLimit {
    /// If the line belongs into the log, returns how many were left out since the last one.
    pub fn admit(&self, line: String) -> Option<u64> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).admit(line, Instant::now())
    }
}

#[derive(Default)]
struct Period {
    begun: Option<Instant>,
    lines: BTreeSet<String>,
    skipped: u64,
}

impl Period {
    fn admit(&mut self, line: String, now: Instant) -> Option<u64> {
        if self.begun.is_none_or(|begun| now - begun >= PERIOD) {
            (self.begun, self.lines) = (Some(now), BTreeSet::new());
        }
        if self.lines.len() < MOST_LINES && self.lines.insert(line) {
            return Some(std::mem::take(&mut self.skipped));
        }
        self.skipped += 1;
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_has_a_line_once_a_minute_and_counts_the_others() {
        let (mut period, now) = (Period::default(), Instant::now());
        let admitted = ["a", "a", "a", "b"].map(|line| period.admit(line.into(), now));
        assert_eq!(admitted, [Some(0), None, None, Some(2)]);
        assert_eq!((0..1000).filter_map(|line| period.admit(line.to_string(), now)).count(), MOST_LINES - 2);
        assert_eq!(period.admit("a".into(), now + PERIOD), Some(902));
    }
}
