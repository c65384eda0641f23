//! The write stage: records that are written but not synced yet.
//!
//! To write records, a thread must hold the lock of this stage. Invariant: every group of waiting
//! callers stays in this stage until the result of the sync is known. So `Core::poison` can pass
//! its error to all waiting callers.

use std::sync::Arc;

use crate::engine::group::Group;
use crate::engine::tail::Buffers;
use crate::segment::store::Store;

/// Records that are written but not synced yet.
#[derive(Default)]
pub(crate) struct WriteStage {
    /// The stores with unsynced writes, in order.
    pub(crate) dirty: Vec<Arc<Store>>,
    /// The groups of waiting callers whose records are completely written.
    pub(crate) written_groups: Vec<Arc<Group>>,
    /// The number of bytes that were written since the last sync began.
    pub(crate) unsynced_bytes: u64,
    /// The number of bytes that the running sync makes durable.
    pub(crate) syncing_bytes: u64,
    /// The store, position, and ordinal of the next frame. The log can write a mark there.
    pub(crate) mark_place: Option<(Arc<Store>, u64, u32)>,
    /// Empty buffers that the tail can use again.
    pub(crate) emptied: Buffers,
    /// The timestamp of the last write, or `None` if it must be read from the files.
    pub(crate) last_nanos: Option<u64>,
    /// Whether the log has already warned that the clock went back.
    pub(crate) is_behind: bool,
    /// Whether a write is in progress. If a thread takes the lock and finds `true`, the previous
    /// thread panicked during a write. The file then lacks some records of that write.
    pub(crate) writing: bool,
}

impl WriteStage {
    /// Fills the space for the next records with zeros. These zeros make later syncs faster. See
    /// [`Store::zero_ahead`]. Does nothing if the last group is large or the store is small,
    /// because zeros would not help.
    pub(crate) fn zero_ahead(&self) {
        const LARGEST_GROUP: u64 = 128 << 10;
        const SMALLEST_STORE: u64 = 32 << 10;
        // A larger value does not speed up syncs, and delays the commit that writes the zeros.
        const AHEAD: u64 = 256 << 10;
        let Some((store, end, _)) = &self.mark_place else { return };
        if (1..=LARGEST_GROUP).contains(&self.unsynced_bytes)
            && *end >= SMALLEST_STORE
            && let Err(error) = store.zero_ahead(*end, AHEAD)
        {
            tracing::debug!(%error, "writing zeros ahead of the records failed");
        }
    }
}
