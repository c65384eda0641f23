//! Syncs the records that no call waits for, and tells an opening with an interval what a failure could cost it.
//!
//! Invariant: the log has no interval of its own. So each round must end with [`Writer::sync_if_due`].

use std::time::Duration;

use super::{Origin, Writer};
use crate::queue::request::{Bytes, Reply, Stamp, Taken};
use crate::queue::settings::millis;
use crate::sharing::Needs;
use crate::support::mutant::{self, Mutant};

/// For the records that an opening with the default does not wait for, such as an attempt.
pub(super) const USUAL_INTERVAL: Duration = Duration::from_secs(1);

impl Origin {
    /// What a push or an acknowledgement of this opening waits for.
    pub(super) fn needs(self) -> Needs {
        match self.interval {
            None => Needs::Sync,
            Some(_) if mutant::on(Mutant::QueueIntervalUnwritten) => Needs::Nothing,
            Some(_) => Needs::Write,
        }
    }
}

impl Writer {
    /// Gives the new records a deadline.
    pub(super) fn sync_within(&mut self, interval: Duration) {
        self.deadline.note_durable(self.log.durable_end());
        let end = self.log.next_offset();
        if !self.deadline.covers(end) {
            self.deadline.note_records(end, millis(interval), self.steady_millis());
        }
    }

    /// Starts a sync, without waiting for it. Returns the time until the next one is due.
    pub(in crate::queue) fn sync_if_due(&mut self) -> Duration {
        self.sync_within(self.upkeep_interval);
        match self.deadline.left_millis(self.steady_millis()) {
            Some(0) if !mutant::on(Mutant::QueueDeadlineMissed) => {}
            Some(0) | None => return Duration::MAX,
            Some(left) => return Duration::from_millis(left),
        }
        self.deadline.note_start_of_sync();
        // A failure poisons the log, so the next call reports it.
        if let Err(error) = self.log.start_sync() {
            tracing::debug!(%error, "the queue's sync has not begun");
        }
        Duration::MAX
    }

    pub(super) fn stamp(&self, reply: &Reply) -> Stamp {
        let durable_end = self.log.durable_end();
        let is_unsynced = |job: &Taken| matches!(&job.bytes, Bytes::Stored(it) if it.offset() >= durable_end);
        Stamp { end: self.log.next_offset(), has_unsynced_jobs: reply.jobs().iter().any(is_unsynced) }
    }
}
