//! Whether retention may have deleted a record.
//!
//! Invariant: the first sight of a deletion counts. Later, each record would be old enough.

use super::{Model, Sent};
use crate::tests::clients::admin::{Cleanup, RETENTION_BYTES, RETENTION_MILLIS};
use crate::tests::world::TICK;

/// The most that a record takes beside its key and its value: a batch, an entry and a frame of its own.
const RECORD_OVERHEAD: usize = 250;
/// What the segments of a partition take without any record: their heads, and the entries of Raft.
const EMPTY_PARTITION: usize = 3000;

/// The limits that a record had reached when its partition was first seen to begin beyond it.
#[derive(Debug, Clone, Copy)]
pub struct Passed {
    was_old: bool,
    was_beyond_size: bool,
}

impl Passed {
    pub fn is_allowed_by(self, cleanup: Cleanup) -> bool {
        cleanup.by_age && self.was_old || cleanup.by_size && self.was_beyond_size
    }
}

/// How wrong the clocks are from some time on, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub struct Skew {
    since_millis: u64,
    /// A record keeps the time of its node, so the slowest clock counts.
    behind: u64,
    /// A node deletes only if the others agree with its clock. So one fast clock among several does not count.
    ahead: u64,
}

impl Model {
    /// `errors` says how far the clock of each node is ahead now.
    pub fn set_clocks(&mut self, mut errors: Vec<i64>) {
        errors.sort_unstable();
        let slowest = errors.first().copied().unwrap_or(0);
        let agreed = errors.get(errors.len().saturating_sub(2)).copied().unwrap_or(0);
        self.skews.push(Skew {
            since_millis: self.clock.get(),
            behind: slowest.min(0).unsigned_abs(),
            ahead: agreed.max(0).unsigned_abs(),
        });
    }

    /// By how much wrong clocks can have aged a record.
    fn false_age(&self, record: &Sent) -> u64 {
        let earlier = self.skews.partition_point(|skew| skew.since_millis < record.sent_millis);
        let since = &self.skews[earlier.saturating_sub(1)..];
        since.iter().map(|skew| skew.behind + skew.ahead).max().unwrap_or(0)
    }

    /// The partition begins at the offset `start` now.
    pub fn show_start(&mut self, partition: &str, start: i64) {
        for number in 0..self.count() {
            let sent = &self.sent[number];
            let is_before_start = sent.partition == partition && sent.offset.is_some_and(|own| own < start);
            if is_before_start && sent.passed.is_none() {
                self.sent[number].passed = Some(self.limits_reached(sent, self.clock.get()));
            }
        }
    }

    /// The limits that the record may have reached at this time of day.
    pub(super) fn limits_reached(&self, record: &Sent, now_millis: u64) -> Passed {
        let age_millis = now_millis.saturating_sub(record.sent_millis) + TICK.as_millis() as u64;
        // A record without an answer may be stored, and at any offset.
        let may_be_later = |other: &&Sent| {
            other.partition == record.partition
                && (other.record.number > record.record.number
                    || other.offset.is_none()
                    || other.offset > record.offset)
        };
        let size = |other: &Sent| {
            other.record.key.len() + other.record.value.as_ref().map_or(0, Vec::len) + RECORD_OVERHEAD
        };
        let later_bytes: usize = self.sent.iter().filter(may_be_later).map(size).sum();
        Passed {
            was_old: age_millis + self.false_age(record) >= RETENTION_MILLIS,
            was_beyond_size: EMPTY_PARTITION + later_bytes >= RETENTION_BYTES,
        }
    }
}
