//! Limits the rate at which a node sends old entries to the new members of placed logs.
//!
//! Invariant: entries that were appended after a move began are free. Otherwise, the copy of a busy log
//! would never catch up.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::format::entry::Entry;

/// The rate that all logs of a node share.
#[derive(Debug)]
pub(crate) struct Rate {
    bytes_per_second: u64,
    /// When the bytes that have passed are paid for.
    paid: Mutex<Instant>,
}

impl Rate {
    pub(crate) fn new(bytes_per_second: u64) -> Rate {
        Rate { bytes_per_second: bytes_per_second.max(1), paid: Mutex::new(Instant::now()) }
    }

    /// Returns when these bytes may be sent.
    fn book(&self, bytes: u64) -> Instant {
        let mut paid = self.paid.lock().unwrap_or_else(PoisonError::into_inner);
        let start = Instant::now().max(*paid);
        *paid = start + Duration::from_micros(bytes.saturating_mul(1_000_000) / self.bytes_per_second);
        start
    }
}

/// The new members of one log.
#[derive(Debug)]
pub(crate) struct Throttle {
    rate: Arc<Rate>,
    /// For each of them, the index below which entries are old.
    backlogs: Mutex<BTreeMap<u64, u64>>,
}

impl Throttle {
    pub(crate) fn new(rate: Arc<Rate>) -> Throttle {
        Throttle { rate, backlogs: Mutex::default() }
    }

    fn backlogs(&self) -> MutexGuard<'_, BTreeMap<u64, u64>> {
        self.backlogs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the new members. For those that are not known yet, the entries below the index `end` are old.
    pub(crate) fn limit(&self, nodes: impl Iterator<Item = u64>, end: u64) {
        let mut backlogs = self.backlogs();
        *backlogs = nodes.map(|raft| (raft, backlogs.get(&raft).copied().unwrap_or(end))).collect();
    }

    /// Waits until `entries` may go to a node.
    pub(crate) async fn pass(&self, raft: u64, entries: &[Entry]) {
        let Some(end) = self.backlogs().get(&raft).copied() else { return };
        let old = entries.iter().filter(|entry| entry.log_id.index() < end);
        let bytes: u64 = old.map(|entry| entry.bytes() as u64).sum();
        if bytes > 0 {
            tokio::time::sleep_until(self.rate.book(bytes)).await;
        }
    }
}
