//! Writes runs in the background, and decides which runs to merge.
//!
//! Invariant: a job only adds a file. So it can be abandoned at any time, and may outlive its owner.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use super::folder::Folder;
use super::layer::{Attempt, Layer};
use super::merge::merge;
use super::run::Run;
use crate::error::{Error, Result};
use crate::log::Log;
use crate::support::inbox::Inbox;
use crate::support::sync::atomic::{AtomicBool, Ordering};

/// A merge of this many events takes about half a second, so closing waits for it.
const QUICK_EVENTS: u64 = 4 << 20;
const LONGEST_WAIT: Duration = Duration::from_secs(2);

/// It is cancelled when it is dropped.
pub(super) struct Job {
    /// The places of its sources, among the runs or among the frozen tables.
    pub(super) sources: Range<usize>,
    is_quick: bool,
    is_cancelled: Arc<AtomicBool>,
    outcome: Arc<Inbox<Attempt<Run>>>,
}

impl Job {
    pub(super) fn start<L: Layer + 'static>(
        log: &Log,
        folder: &Arc<Folder>,
        layers: &[Arc<L>],
        sources: Range<usize>,
    ) -> Result<Job> {
        let chosen = layers.get(sources.clone()).unwrap_or_default();
        let chosen: Vec<Arc<dyn Layer>> = chosen.iter().map(|layer| layer.clone() as _).collect();
        let events: u64 = chosen.iter().map(|layer| layer.span().events).sum();
        let job = Job {
            sources,
            is_quick: events <= QUICK_EVENTS,
            is_cancelled: Arc::default(),
            outcome: Arc::default(),
        };
        let folder = folder.clone();
        let is_cancelled = job.is_cancelled.clone();
        let outcome = job.outcome.clone();
        let panicked = Error::Internal { path: folder.path.clone(), what: "writing a run has panicked" };
        log.engine()?.run_in_background(move || {
            let merged = catch_unwind(AssertUnwindSafe(|| merge(&folder, &chosen, &is_cancelled)));
            drop(chosen);
            outcome.put(merged.unwrap_or(Err(panicked.into())));
        });
        Ok(job)
    }

    /// Returns `None` while it runs.
    pub(super) fn outcome(&self) -> Option<Attempt<Run>> {
        self.outcome.take_all(Duration::ZERO).pop()
    }

    /// Without this, programs that run only briefly would never finish a merge.
    pub(super) fn wait_if_quick(&self) {
        let timeout = if self.is_quick { LONGEST_WAIT } else { Duration::ZERO };
        self.outcome.take_all(timeout).into_iter().for_each(|outcome| self.outcome.put(outcome));
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }
}

/// Returns the first of the runs to merge, up to the last. `events` has their sizes, oldest first.
///
/// A run is merged once the newer ones together are twice as large, so the number of runs is logarithmic.
/// Quick merges come first, because a long one may be cancelled again and again.
pub(super) fn first_to_merge(events: &[u64]) -> Option<usize> {
    let mut newer = 0;
    let mut chosen = None;
    let mut has_quick = false;
    for (place, size) in events.iter().enumerate().rev() {
        let is_quick = newer + size <= QUICK_EVENTS;
        if newer >= 2 * size && newer > 0 && (is_quick || !has_quick) {
            chosen = Some(place);
            has_quick = is_quick;
        }
        newer += size;
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_runs_stay_few_and_each_event_is_written_rarely() {
        let mut runs = Vec::new();
        let mut written = 0;
        for _ in 0..3000 {
            runs.push(32_768);
            while let Some(first) = first_to_merge(&runs) {
                let merged = runs.drain(first..).sum();
                runs.push(merged);
                written += merged;
            }
            assert!(runs.len() <= 15, "{runs:?}");
        }
        assert!(written < 7 * runs.iter().sum::<u64>());
    }

    #[test]
    fn a_quick_merge_does_not_wait_for_a_long_one() {
        assert_eq!(first_to_merge(&[QUICK_EVENTS, QUICK_EVENTS, QUICK_EVENTS, 1, 1, 1]), Some(3));
        assert_eq!(first_to_merge(&[QUICK_EVENTS, QUICK_EVENTS, QUICK_EVENTS, 3]), Some(0));
    }
}
