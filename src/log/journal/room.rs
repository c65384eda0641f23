//! How many bytes a journal may take, and when it needs a checkpoint or a summary. All functions are pure.
//!
//! Invariant: nothing here is needed for safety. A commit that gets no room syncs its own store.

use std::time::Duration;

use crate::format::redo::summary::BLOCK_BYTES;

pub(super) const LARGEST_SEGMENT_BYTES: u64 = 8 << 20;
/// The journal has room for this many segments. The bound keeps a restart short.
const MOST_SEGMENTS: u64 = 8;
/// What a record adds to the bytes of its commit.
const WRITE_OVERHEAD_BYTES: u64 = 56;
/// The size of a Join with a usual path.
const JOIN_BYTES: u64 = 150;
/// With this many members, the syncs of checkpoints begin to slow the commits.
const MANY_MEMBERS: usize = 256;

pub(super) struct Room {
    segment_bytes: u64,
    most_bytes: u64,
    /// The bytes from before the last checkpoint began that are still there, and those that came since.
    old_bytes: u64,
    new_bytes: u64,
    bytes_since_summary: u64,
    /// The number of open members at the last append.
    members: usize,
}

impl Room {
    pub(super) fn new(segment_bytes: u64, stored_bytes: u64) -> Room {
        let most_bytes = segment_bytes * MOST_SEGMENTS;
        Room {
            segment_bytes,
            most_bytes,
            old_bytes: 0,
            new_bytes: stored_bytes,
            bytes_since_summary: 0,
            members: 0,
        }
    }

    /// A journal must not fill a small disk.
    pub(super) fn fit_to(&mut self, free_bytes: u64) {
        self.most_bytes = (free_bytes / 16).min(self.segment_bytes * MOST_SEGMENTS);
    }

    /// Returns `false` if a commit of `bytes` does not fit.
    pub(super) fn take(&mut self, bytes: u64) -> bool {
        let bytes = bytes + WRITE_OVERHEAD_BYTES;
        if self.old_bytes + self.new_bytes + bytes > self.most_bytes {
            return false;
        }
        self.new_bytes += bytes;
        self.bytes_since_summary += bytes;
        true
    }

    pub(super) fn has_new_bytes(&self) -> bool {
        self.new_bytes > 0
    }

    pub(super) fn note_members(&mut self, members: usize) {
        self.members = members;
    }

    /// An early checkpoint keeps a restart short, but costs each busy member a sync. Half of the room
    /// always stays for the commits that come while it runs.
    pub(super) fn needs_checkpoint(&self) -> bool {
        let parts = if self.members < MANY_MEMBERS { 4 } else { 2 };
        self.new_bytes > self.most_bytes / parts
    }

    pub(super) fn begin_checkpoint(&mut self) {
        self.old_bytes += std::mem::take(&mut self.new_bytes);
    }

    /// Only the checkpoint's own summary, of `bytes`, is left of the old bytes.
    pub(super) fn end_checkpoint(&mut self, bytes: u64) {
        self.old_bytes = bytes;
    }

    /// Between the commits, summaries add at most a 16th to the journal.
    pub(super) fn needs_summary(&self) -> bool {
        let least_bytes = 4 * self.block_bytes() as u64;
        self.bytes_since_summary >= least_bytes.max(16 * JOIN_BYTES * self.members as u64)
    }

    pub(super) fn note_summary(&mut self, bytes: u64) {
        self.new_bytes += bytes;
        self.bytes_since_summary = 0;
    }

    /// The size of the fault that a summary must survive. Whole blocks would fill a tiny journal.
    pub(super) fn block_bytes(&self) -> usize {
        usize::try_from(self.segment_bytes / 8).map_or(BLOCK_BYTES, |bytes| bytes.min(BLOCK_BYTES))
    }

    /// For the parts of logs whose directories are gone.
    pub(super) fn for_gone_logs(&self) -> u64 {
        self.segment_bytes * MOST_SEGMENTS / 16
    }
}

/// How long after a write a summary follows. With many members, that keeps them near 30 kB a second.
pub(super) fn summary_delay(members: usize) -> Duration {
    Duration::from_millis(10 * members.max(50) as u64)
}

pub(super) fn bytes_of(records: &[Vec<u8>]) -> u64 {
    records.iter().map(|record| record.len() as u64).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The MiB that a journal takes until it needs a checkpoint, and those that it takes while that runs.
    fn mebibytes_around_checkpoint(members: usize) -> (u64, u64) {
        const COMMIT: u64 = 1024 - WRITE_OVERHEAD_BYTES;
        let mut room = Room::new(LARGEST_SEGMENT_BYTES, 0);
        room.note_members(members);
        while !room.needs_checkpoint() {
            assert!(room.take(COMMIT));
        }
        room.begin_checkpoint();
        while room.take(COMMIT) {}
        (room.old_bytes >> 20, room.new_bytes.div_ceil(1 << 20))
    }

    #[test]
    fn many_members_get_half_as_many_checkpoints() {
        assert_eq!(mebibytes_around_checkpoint(100), (16, 48));
        assert_eq!(mebibytes_around_checkpoint(1000), (32, 32));
    }
}
