//! The limits of a read for a Kafka consumer.

use crate::replica::storage::landmarks::Place;

/// What to read. See [`crate::ReplicatedLog::read_stored`].
#[derive(Debug, Clone, Copy)]
pub struct Wanted {
    /// The first record. Its batch may begin earlier.
    pub offset: u64,
    /// No record from this offset on is read. No batch may span it.
    pub end: u64,
    /// The limit for the result. A record counts as in [`crate::ReplicatedLog::read_many`].
    pub bytes: usize,
    /// The first batch or record may have this size, even if that exceeds `bytes`.
    pub first_bytes: usize,
    /// Whether the reader knows zstd. If not, it gets the records of such batches.
    pub knows_zstd: bool,
    /// The leader epoch of a term, the same for all reads of a node. It allows [`crate::Stored::Complete`].
    pub epoch: Option<fn(u64) -> i32>,
}

impl Wanted {
    pub(super) fn at(self, offset: u64) -> Place {
        Place { offset, knows_zstd: self.knows_zstd }
    }

    pub(super) fn first_limit(self) -> usize {
        self.bytes.max(self.first_bytes)
    }
}
