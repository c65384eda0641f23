//! Random choices. Invariant: each comes from the seed.

use std::time::Duration;

use crate::support::system::random;

pub fn below(limit: usize) -> usize {
    random() as usize % limit.max(1)
}

pub fn chance(one_in: usize) -> bool {
    below(one_in) == 0
}

pub fn millis(least: usize, most: usize) -> Duration {
    Duration::from_millis((least + below(most - least)) as u64)
}

pub fn pick<T: Clone>(items: &[T]) -> Option<T> {
    items.get(below(items.len())).cloned()
}

pub fn shuffled<T>(mut items: Vec<T>) -> Vec<T> {
    items.sort_by_cached_key(|_| random());
    items
}
