//! Since when each job with a time limit has run. All functions are pure.
//!
//! Invariant: the times are those of a clock that never jumps. They are not stored.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A job that another owner has handed out can have begun before this clock did.
type Millis = i128;

#[derive(Debug, Default)]
pub(super) struct Timers {
    by_id: BTreeMap<u64, Millis>,
    by_start: BTreeSet<(Millis, u64)>,
}

impl Timers {
    pub(super) fn has(&self, id: u64) -> bool {
        self.by_id.contains_key(&id)
    }

    pub(super) fn start(&mut self, id: u64, clock_millis: u64, age_millis: u64) {
        let start = Millis::from(clock_millis) - Millis::from(age_millis);
        self.stop(id);
        self.by_id.insert(id, start);
        self.by_start.insert((start, id));
    }

    pub(super) fn stop(&mut self, id: u64) {
        if let Some(start) = self.by_id.remove(&id) {
            self.by_start.remove(&(start, id));
        }
    }

    pub(super) fn stop_all(&mut self, ids: &Range<u64>) {
        while let Some((&id, _)) = self.by_id.range(ids.clone()).next() {
            self.stop(id);
        }
    }

    /// The id and the age of the job that has run longest.
    pub(super) fn oldest(&self, clock_millis: u64) -> Option<(u64, u64)> {
        let (start, id) = self.by_start.first()?;
        let age = (Millis::from(clock_millis) - start).max(0);
        Some((*id, age.try_into().unwrap_or(u64::MAX)))
    }
}
