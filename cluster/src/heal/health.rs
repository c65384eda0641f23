//! What a node knows about the health of one log. It outlives the log's restarts.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use tokio::time::Instant;

use crate::heal::inspect::Found;
use crate::support::runtime::watch;

/// The health record of one log.
#[derive(Debug, Default)]
pub(crate) struct LogHealth {
    repairs: Mutex<Repairs>,
    /// Signals that somebody waits for the log, so that it must not queue for its start.
    pub(crate) wanted: Notify,
    /// Whether the log is deleted.
    retired: watch::Sender<bool>,
    /// The task that runs the log holds this lock.
    pub(crate) running: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
pub(crate) struct Repairs {
    /// The log's files, while they are open.
    pub(crate) found: Option<Arc<Found>>,
    /// Why a damaged entry cannot be healed at the moment.
    pub(crate) trouble: Option<String>,
    /// Whether fetched entries are on their way into the files.
    pub(crate) is_mending: bool,
    /// The number of repairs since the node started.
    pub(crate) healed: u64,
    /// The files are not mended again before this time. `None` if they were never mended.
    pub(crate) next_mend: Option<Instant>,
    pub(super) next_scrub: Option<NextScrub>,
}

/// Where the scrub goes on after a restart of the log.
#[derive(Debug, Clone, Copy)]
pub(super) struct NextScrub {
    pub(super) due: Instant,
    /// The index of the first entry to read.
    pub(super) from: u64,
}

impl LogHealth {
    pub(crate) fn repairs(&self) -> MutexGuard<'_, Repairs> {
        self.repairs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops the log for ever, and waits until its files are closed.
    pub(crate) async fn retire(&self) {
        let _ = self.retired.send_replace(true);
        self.wanted.notify_one();
        drop(self.running.lock().await);
    }

    pub(crate) fn is_retired(&self) -> bool {
        *self.retired.borrow()
    }

    pub(crate) async fn retired(&self) {
        // This fails only without a sender, and `self` has one.
        let _ = self.retired.subscribe().wait_for(|is_retired| *is_retired).await;
    }

    /// Reports a finished repair.
    pub(crate) fn healed(&self, log: &str, what: &str) {
        self.repairs().healed += 1;
        let name = crate::format::names::split(log).0.to_string();
        metrics::counter!("stonelog_cluster_healed_total", "log" => name).increment(1);
        tracing::info!(name: "stonelog.cluster.healed", log, what, "the log was healed on this node");
    }
}
