//! The delays that seem to start in the future, because the clock has gone back. All functions are pure.
//!
//! Either the earlier time was wrong, or the present one is. So such a delay also ends when its whole length has
//! passed on the present clock. Invariant: the job keeps its stored delay, for a clock that is corrected again.

use std::collections::{BTreeMap, BTreeSet};

use super::status::Delay;

#[derive(Debug, Default)]
pub(super) struct Restarts {
    /// The stored delay of each job, and when its whole length will have passed.
    by_id: BTreeMap<u64, (Delay, u64)>,
    ends: BTreeSet<(u64, u64)>,
}

impl Restarts {
    /// Lets a delay begin again now, unless it already has.
    pub(super) fn begin(&mut self, id: u64, delay: Delay, clock_millis: u64) {
        let mut end_millis = clock_millis.saturating_add(delay.length_millis());
        if let Some((earlier, earlier_end)) = self.by_id.remove(&id) {
            self.ends.remove(&(earlier_end, id));
            if earlier == delay {
                end_millis = end_millis.min(earlier_end);
            }
        }
        self.by_id.insert(id, (delay, end_millis));
        self.ends.insert((end_millis, id));
    }

    pub(super) fn first_end(&self) -> Option<u64> {
        self.ends.first().map(|(end_millis, _)| *end_millis)
    }

    /// Removes a delay whose length has passed. Returns its job's id, the stored delay, and its end.
    pub(super) fn take_ended(&mut self, clock_millis: u64) -> Option<(u64, Delay, u64)> {
        self.first_end().filter(|end_millis| *end_millis <= clock_millis)?;
        let (end_millis, id) = self.ends.pop_first()?;
        self.by_id.remove(&id).map(|(delay, _)| (id, delay, end_millis))
    }
}
