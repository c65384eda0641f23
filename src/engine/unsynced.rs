//! The write stage: records that are written but not synced yet.
//!
//! A thread must lock this stage to write records. Invariant: waiting callers stay registered here
//! until their sync has succeeded or failed. Otherwise, `Core::poison` could not find them to
//! report its error.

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
    /// `true` during a write. The flag stays set if the writing thread panics. It warns the next
    /// lock holder that records are missing from the file.
    pub(crate) writing: bool,
}

impl WriteStage {
    /// Writes zeros after the last record, to make later syncs faster. See [`Store::zero_ahead`].
    /// Large commits and small stores do not benefit, so this function skips them.
    pub(crate) fn zero_ahead(&self) {
        const LARGEST_GROUP: u64 = 128 << 10;
        const SMALLEST_STORE: u64 = 32 << 10;
        // Writing more zeros would only delay the current commit. Later syncs would be no faster.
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
