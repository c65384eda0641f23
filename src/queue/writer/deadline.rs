//! Decides when the records that no call waits for are synced. All functions are pure.
//!
//! Invariant: a deadline only moves earlier, until its sync begins. So no opening delays the sync of another.

use crate::support::mutant::{self, Mutant};

/// A program's own disk may have only a clock that jumps. So this keeps a start, and not an end.
#[derive(Debug, Clone, Copy)]
struct Wait {
    start_millis: u64,
    length_millis: u64,
}

impl Wait {
    fn left_millis(self, clock_millis: u64) -> u64 {
        self.length_millis.saturating_sub(clock_millis.abs_diff(self.start_millis))
    }
}

#[derive(Debug)]
pub(super) struct SyncDeadline {
    /// The records before this offset have got their deadline.
    end: u64,
    /// `None` if their sync has begun.
    wait: Option<Wait>,
}

impl SyncDeadline {
    pub(super) fn after(durable_end: u64) -> SyncDeadline {
        SyncDeadline { end: durable_end, wait: None }
    }

    pub(super) fn covers(&self, end: u64) -> bool {
        end <= self.end
    }

    /// Forgets the deadline if another sync has come first.
    pub(super) fn note_durable(&mut self, durable_end: u64) {
        if durable_end >= self.end {
            self.wait = None;
        }
    }

    /// The records before `end` must be synced within `length_millis`.
    pub(super) fn note_records(&mut self, end: u64, length_millis: u64, clock_millis: u64) {
        self.end = end;
        let new = Wait { start_millis: clock_millis, length_millis };
        let is_earlier = |old: Wait| new.length_millis < old.left_millis(clock_millis);
        if self.wait.is_none_or(|old| is_earlier(old) && !mutant::on(Mutant::QueueDeadlineKept)) {
            self.wait = Some(new);
        }
    }

    /// `None` if no record waits for a sync.
    pub(super) fn left_millis(&self, clock_millis: u64) -> Option<u64> {
        self.wait.map(|wait| wait.left_millis(clock_millis))
    }

    pub(super) fn note_start_of_sync(&mut self) {
        self.wait = None;
    }
}
