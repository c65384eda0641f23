//! Whether a log is *parked*: an idle log runs no timers, and sends no heartbeats.
//!
//! Parking concerns only time, so no mistake here can lose a record. `host::parking` decides when a
//! log parks. Invariant: a parked log wakes as soon as its vote or its last entry changes.

use std::sync::atomic::AtomicBool;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::Instant;

use crate::format::ids::Vote;
use crate::replica::storage::machine::Raft;
use crate::support::runtime::watch;

/// The vote of a log, and the index of its last entry.
pub(crate) type Standstill = (Vote, Option<u64>);

pub(crate) fn standstill(raft: &Raft) -> Standstill {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    (metrics.vote, metrics.last_log_index)
}

#[derive(Debug, Default)]
pub(crate) struct Rest {
    parked: watch::Sender<Option<Standstill>>,
    /// When the log last parked or woke.
    changed: Mutex<Option<Instant>>,
    /// On the leader: whether all followers that are up have agreed to the last parking.
    pub(crate) is_agreed: AtomicBool,
}

impl Rest {
    pub(crate) fn parked(&self) -> Option<Standstill> {
        *self.parked.borrow()
    }

    pub(crate) fn park(&self, at: Standstill) {
        self.set(Some(at));
    }

    fn set(&self, parked: Option<Standstill>) {
        *self.changed.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
        let _ = self.parked.send_replace(parked);
    }

    /// Returns whether the log was parked.
    pub(crate) fn wake(&self) -> bool {
        let was_parked = self.parked().is_some();
        if was_parked {
            self.set(None);
        }
        was_parked
    }

    /// Whether the log is parked, or was parked less than `time` ago.
    pub(crate) fn was_parked_within(&self, time: Duration) -> bool {
        self.parked().is_some() || self.has_changed_within(time)
    }

    pub(crate) fn is_parked_since(&self, time: Duration) -> bool {
        self.parked().is_some() && !self.has_changed_within(time)
    }

    /// For how long the log has been parked.
    pub(crate) fn parked_for(&self) -> Option<Duration> {
        let changed = *self.changed.lock().unwrap_or_else(PoisonError::into_inner);
        self.parked().and(changed).map(|at| at.elapsed())
    }

    fn has_changed_within(&self, time: Duration) -> bool {
        self.changed.lock().unwrap_or_else(PoisonError::into_inner).is_some_and(|at| at.elapsed() < time)
    }

    /// The last moment at which the log was parked.
    pub(crate) fn last_parked(&self) -> Option<Instant> {
        let changed = *self.changed.lock().unwrap_or_else(PoisonError::into_inner);
        self.parked().map(|_| Instant::now()).or(changed)
    }

    /// Waits until the log is parked.
    pub(crate) async fn asleep(&self) {
        self.until(true).await;
    }

    /// Waits until the log is not parked.
    pub(crate) async fn awake(&self) {
        self.until(false).await;
    }

    async fn until(&self, is_parked: bool) {
        let _ = self.parked.subscribe().wait_for(|parked| parked.is_some() == is_parked).await;
    }
}

/// Returns when the log has woken.
pub(crate) async fn stay_parked(raft: &Raft, rest: &Rest) {
    let mut metrics = raft.metrics();
    while let Some(parked) = rest.parked() {
        let is_moving = standstill(raft) != parked
            || tokio::select! {
                biased;
                () = rest.awake() => false,
                changed = metrics.changed() => changed.is_err(),
            };
        if is_moving {
            rest.wake();
        }
    }
}
