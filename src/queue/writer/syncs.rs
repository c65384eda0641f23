//! Syncs the records that no call waits for, and tells an opening with an interval what a failure could cost it.
//!
//! Invariant: the log has no interval of its own. So each round must end with [`Syncs::sync_if_due`].

use std::time::Duration;

use super::deadline::SyncDeadline;
use super::ledger::Ledger;
use crate::queue::request::{Bytes, Reply, Stamp, Taken};
use crate::queue::settings::millis;
use crate::support::mutant::{self, Mutant};

/// For the records that an opening with the default does not wait for, such as an attempt.
pub(super) const USUAL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Syncs {
    deadline: SyncDeadline,
    /// For the records that no call has caused.
    upkeep_interval: Duration,
}

impl Syncs {
    pub(super) fn new(durable_end: u64, upkeep_interval: Duration) -> Syncs {
        Syncs { deadline: SyncDeadline::after(durable_end), upkeep_interval }
    }

    /// Gives the records that no call has caused a deadline.
    pub(super) fn note_upkeep(&mut self, ledger: &Ledger) {
        self.sync_within(ledger, self.upkeep_interval);
    }

    /// Gives the new records a deadline.
    pub(super) fn sync_within(&mut self, ledger: &Ledger, interval: Duration) {
        self.deadline.note_durable(ledger.log.durable_end());
        let end = ledger.log.next_offset();
        if !self.deadline.covers(end) {
            self.deadline.note_records(end, millis(interval), ledger.steady_millis());
        }
    }

    /// Starts a sync, without waiting for it. Returns the time until the next one is due.
    pub(super) fn sync_if_due(&mut self, ledger: &Ledger) -> Duration {
        self.note_upkeep(ledger);
        match self.deadline.left_millis(ledger.steady_millis()) {
            Some(0) if !mutant::on(Mutant::QueueDeadlineMissed) => {}
            Some(0) | None => return Duration::MAX,
            Some(left) => return Duration::from_millis(left),
        }
        self.deadline.note_start_of_sync();
        // A failure poisons the log, so the next call reports it.
        if let Err(error) = ledger.log.start_sync() {
            tracing::debug!(%error, "the queue's sync has not begun");
        }
        Duration::MAX
    }
}

pub(super) fn stamp(ledger: &Ledger, reply: &Reply) -> Stamp {
    let durable_end = ledger.log.durable_end();
    let is_unsynced = |job: &Taken| matches!(&job.bytes, Bytes::Stored(it) if it.offset() >= durable_end);
    Stamp { end: ledger.log.next_offset(), has_unsynced_jobs: reply.jobs().iter().any(is_unsynced) }
}
