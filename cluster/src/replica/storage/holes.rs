//! The damaged entries of a log that somebody has met, and the good copies that replace them.
//!
//! A reader reports a hole here, and waits. The healer fetches a copy, which stays in memory until
//! the log's files are mended. Invariant: a copy is dropped when its entry leaves the log.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::format::entry::Entry;
use crate::support::runtime::watch;

/// The number of holes to remember. A reader reports a forgotten hole again.
const MOST_WANTED: usize = 4096;

#[derive(Debug, Default)]
struct State {
    wanted: BTreeSet<u64>,
    copies: BTreeMap<u64, Entry>,
    is_stopped: bool,
}

/// The holes of one log.
#[derive(Debug, Default)]
pub(crate) struct Holes(watch::Sender<State>);

impl Holes {
    /// Reports that the entry cannot be read.
    pub(crate) fn want(&self, index: u64) {
        let is_new = {
            let state = self.0.borrow();
            !state.wanted.contains(&index) && !state.copies.contains_key(&index)
        };
        if is_new {
            self.0.send_modify(|state| {
                if state.wanted.len() >= MOST_WANTED {
                    state.wanted.pop_last();
                }
                state.wanted.insert(index);
            });
        }
    }

    /// The first hole at or after `index` that has no copy.
    pub(crate) fn wanted_from(&self, index: u64) -> Option<u64> {
        self.0.borrow().wanted.range(index..).next().copied()
    }

    /// The number of known damaged entries, with or without a copy.
    pub(crate) fn count(&self) -> u64 {
        let state = self.0.borrow();
        (state.wanted.len() + state.copies.len()) as u64
    }

    pub(crate) fn copy(&self, index: u64) -> Option<Entry> {
        self.0.borrow().copies.get(&index).cloned()
    }

    /// The first index at or after `index` that has a copy.
    pub(crate) fn copy_from(&self, index: u64) -> Option<u64> {
        self.0.borrow().copies.range(index..).next().map(|(index, _)| *index)
    }

    pub(crate) fn copies(&self) -> Vec<Entry> {
        self.0.borrow().copies.values().cloned().collect()
    }

    pub(crate) fn copied_bytes(&self) -> usize {
        self.0.borrow().copies.values().map(Entry::bytes).sum()
    }

    /// Adds copies, if `is_valid` still holds. No `retain` can come between the check and the
    /// change.
    pub(crate) fn fill(&self, entries: Vec<Entry>, is_valid: impl FnOnce() -> bool) {
        self.0.send_modify(|state| {
            if is_valid() {
                for entry in entries {
                    state.wanted.remove(&entry.log_id.index());
                    state.copies.insert(entry.log_id.index(), entry);
                }
            }
        });
    }

    /// Forgets all entries whose index is not in `kept`.
    pub(crate) fn retain(&self, kept: Range<u64>) {
        self.0.send_modify(|state| {
            state.wanted.retain(|index| kept.contains(index));
            state.copies.retain(|index, _| kept.contains(index));
        });
    }

    /// Waits until there is a damaged entry.
    pub(crate) async fn appeared(&self) {
        let _ = self.0.subscribe().wait_for(|state| state.wanted.len() + state.copies.len() > 0).await;
    }

    /// Waits for the next change, but at most a moment. Returns `false` if the log has stopped.
    pub(crate) async fn changed(&self) -> bool {
        let mut changes = self.0.subscribe();
        if !changes.borrow().is_stopped {
            let _ = tokio::time::timeout(std::time::Duration::from_millis(50), changes.changed()).await;
        }
        !self.0.borrow().is_stopped
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.0.borrow().is_stopped
    }

    /// Ends all waiting.
    pub(crate) fn stop(&self) {
        self.0.send_modify(|state| state.is_stopped = true);
    }
}
