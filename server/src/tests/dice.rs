//! Random choices.
//!
//! Invariant: the plan, each step and each client draw from a stream of their own. So one more draw in one
//! of them changes no other.

use std::sync::Arc;
use std::time::Duration;

use stonelog_cluster::sim::Stream;

tokio::task_local! {
    static NUMBERS: Arc<Stream>;
}

/// Runs `work` with its own random numbers.
pub fn scope<F: Future>(numbers: Arc<Stream>, work: F) -> impl Future<Output = F::Output> {
    NUMBERS.scope(numbers, work)
}

/// Like [`scope`], for work that does not wait.
pub fn with<T>(numbers: Arc<Stream>, work: impl FnOnce() -> T) -> T {
    NUMBERS.sync_scope(numbers, work)
}

/// The bucket has no scope. It takes the numbers of the thread, which nothing else uses.
pub fn random() -> u64 {
    NUMBERS.try_with(|numbers| numbers.draw()).unwrap_or_else(|_| crate::support::system::random())
}

pub fn below(limit: usize) -> usize {
    random() as usize % limit.max(1)
}

pub fn chance(one_in: usize) -> bool {
    below(one_in) == 0
}

pub fn between(least: usize, most: usize) -> u64 {
    (least + below(most - least)) as u64
}

pub fn millis(least: usize, most: usize) -> Duration {
    Duration::from_millis(between(least, most))
}

pub fn pick<T: Clone>(items: &[T]) -> Option<T> {
    items.get(below(items.len())).cloned()
}

pub fn shuffled<T>(mut items: Vec<T>) -> Vec<T> {
    items.sort_by_cached_key(|_| random());
    items
}
