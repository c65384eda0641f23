//! What a journal has for stores that are not in their log's directory.
//!
//! Invariant: only a repair uses these writes. The log may have synced later records in such a store, so
//! they do not show where it ended.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::part::Writes;

/// By the id of the store.
#[derive(Debug, Clone, Default)]
pub(crate) struct LostStores(pub(super) BTreeMap<u64, Arc<Writes>>);

impl LostStores {
    pub(crate) fn last_id(&self) -> Option<u64> {
        self.0.keys().next_back().copied()
    }

    /// The base sectors and the frames, in the order of the log. A search knows each by its checksum.
    pub(crate) fn bytes(&self) -> Vec<u8> {
        self.0.values().flat_map(|writes| writes.values()).flatten().copied().collect()
    }
}
