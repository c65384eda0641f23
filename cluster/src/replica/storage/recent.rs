//! The newest entries of a log, in memory. The followers and the state machine read them soon.
//!
//! Invariant: all logs of a node stay within one [`Budget`], except for a small last entry of each,
//! and for the last two while they are not applied.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::format::entry::Entry;

/// A node reads entries from the disk for this many of a server's clients at a time. Nobody knows the
/// size of an entry before it is read.
const MOST_READS: usize = 4;
/// One log takes at most this much of the budget.
const MOST_BYTES: usize = 16 << 20;
/// A last entry of this size always stays, so that other logs cannot slow down its readers.
const SMALL_BYTES: usize = 64 << 10;
/// A follower often gets an entry before it learns that the previous one is committed.
const UNAPPLIED: usize = 2;

/// The memory for the entries of all logs of a node.
#[derive(Debug)]
pub(crate) struct Budget {
    limit: usize,
    used: AtomicUsize,
    reads: Arc<Semaphore>,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget::new(0)
    }
}

impl Budget {
    pub(crate) fn new(limit: usize) -> Budget {
        Budget { limit, used: AtomicUsize::new(0), reads: Arc::new(Semaphore::new(MOST_READS)) }
    }

    pub(crate) async fn turn_to_read(&self) -> Option<OwnedSemaphorePermit> {
        self.reads.clone().acquire_owned().await.ok()
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }
}

/// Consecutive entries.
#[derive(Debug, Default)]
pub(crate) struct Recent {
    entries: VecDeque<Entry>,
    bytes: usize,
    /// The index after the last applied entry.
    applied: u64,
    budget: Arc<Budget>,
}

/// The memory that an entry takes here.
fn cost(entry: &Entry) -> usize {
    entry.bytes() + size_of::<Entry>()
}

impl Recent {
    pub(crate) fn within(budget: Arc<Budget>) -> Recent {
        Recent { entries: VecDeque::new(), bytes: 0, applied: 0, budget }
    }

    pub(crate) fn get(&self, index: u64) -> Option<&Entry> {
        let first = self.entries.front()?.log_id.index();
        self.entries.get(usize::try_from(index.checked_sub(first)?).ok()?)
    }

    /// The entry that contains the user record at `offset`.
    pub(crate) fn with(&self, offset: u64) -> Option<&Entry> {
        let entry = self.entries.get(self.entries.partition_point(|entry| entry.offsets().end <= offset));
        entry.filter(|entry| entry.first_offset <= offset)
    }

    pub(crate) fn push(&mut self, entry: Entry) {
        self.resize(self.bytes + cost(&entry));
        self.entries.push_back(entry);
        self.trim();
    }

    /// Notes that the entries below the index `end` are applied.
    pub(crate) fn applied(&mut self, end: u64) {
        self.applied = end;
        self.trim();
    }

    fn trim(&mut self) {
        while let Some(oldest) = self.entries.front() {
            let (count, cost) = (self.entries.len(), cost(oldest));
            let is_needed = count <= UNAPPLIED && oldest.log_id.index() >= self.applied;
            let fits = self.bytes <= MOST_BYTES && self.budget.used() <= self.budget.limit;
            if fits || is_needed || (count == 1 && cost <= SMALL_BYTES) {
                return;
            }
            self.entries.pop_front();
            self.resize(self.bytes - cost);
        }
    }

    /// Forgets all entries whose index is not in `kept`.
    pub(crate) fn retain(&mut self, kept: Range<u64>) {
        self.entries.retain(|entry| kept.contains(&entry.log_id.index()));
        self.entries.shrink_to_fit();
        self.resize(self.entries.iter().map(cost).sum());
    }

    fn resize(&mut self, bytes: usize) {
        // The sum wraps around, so this also subtracts.
        self.budget.used.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for Recent {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::format::entry::Operations;
    use crate::format::ids::{LeaderId, LogId};

    #[test]
    fn two_logs_share_one_budget() {
        let entry = |index| {
            let log_id = LogId::new(LeaderId { term: 1, node_id: 1 }, index);
            Entry { log_id, first_offset: 0, payload: EntryPayload::Blank }
        };
        let budget = Arc::new(Budget::new(10 * cost(&entry(0))));
        let [mut one, mut other] = [(); 2].map(|()| Recent::within(budget.clone()));
        (0..7).for_each(|index| one.push(entry(index)));
        (0..7).for_each(|index| other.push(entry(index)));
        assert_eq!((one.entries.len(), other.entries.len(), budget.used()), (7, 3, budget.limit));
        drop((one, other));
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn without_a_budget_only_unapplied_entries_and_a_small_last_one_stay() {
        let entry = |index, bytes| {
            let log_id = LogId::new(LeaderId { term: 1, node_id: 1 }, index);
            let mut operations = Operations::lost(0);
            operations.body = vec![0; bytes].into();
            Entry { log_id, first_offset: 0, payload: EntryPayload::Normal(operations) }
        };
        let mut recent = Recent::default();
        let kept = |recent: &Recent| recent.entries.iter().map(|it| it.log_id.index()).collect::<Vec<_>>();
        (0..3).for_each(|index| recent.push(entry(index, SMALL_BYTES)));
        assert_eq!(kept(&recent), [1, 2]);
        recent.applied(2);
        assert_eq!(kept(&recent), [2]);
        recent.applied(3);
        assert_eq!((kept(&recent), recent.budget.used()), (vec![], 0));
        (3..5).for_each(|index| recent.push(entry(index, 9)));
        recent.applied(5);
        assert_eq!(kept(&recent), [4]);
    }
}
