//! The jobs whose delay has not been ended, by their priority and their time. All functions are pure.
//!
//! Invariant: higher priorities become ready first. So they stay strict if that takes several steps.

use std::collections::BTreeMap;

use super::sorted::Index;

#[derive(Debug, Default)]
pub(super) struct Delayed {
    /// The end of each delay, by priority. No index is empty.
    ends: BTreeMap<i8, Index>,
}

impl Delayed {
    pub(super) fn of(unsorted: BTreeMap<i8, Vec<(u64, u64)>>) -> Delayed {
        let mut ends = BTreeMap::new();
        ends.extend(unsorted.into_iter().map(|(priority, pairs)| (priority, Index::of(pairs))));
        Delayed { ends }
    }

    pub(super) fn insert(&mut self, id: u64, priority: i8, end_millis: u64) {
        self.ends.entry(priority).or_default().insert((end_millis, id));
    }

    pub(super) fn remove(&mut self, id: u64, priority: i8, end_millis: u64) {
        let ends = self.ends.entry(priority).or_default();
        ends.remove((end_millis, id));
        if ends.is_empty() {
            self.ends.remove(&priority);
        }
    }

    pub(super) fn jobs(&self) -> usize {
        self.ends.values().map(Index::len).sum()
    }

    pub(super) fn first_end(&self) -> Option<u64> {
        self.ends.values().filter_map(Index::least_value).min()
    }

    pub(super) fn due_ids(&self, clock_millis: u64) -> impl Iterator<Item = u64> {
        self.ends.values().rev().flat_map(move |ends| ends.ids_below(clock_millis.saturating_add(1)))
    }

    pub(super) fn due_jobs(&self, clock_millis: u64) -> usize {
        self.ends.values().map(|ends| ends.count_below((clock_millis, u64::MAX))).sum()
    }
}
