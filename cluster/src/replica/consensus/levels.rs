//! The format levels of removed members. The catalogue's state forgets a member at once, but that
//! member gets the entries of each log until the log has voted it out.
//!
//! Invariant: a removed member's level is known here before its removal raises the cluster's level.
//! The levels come from the `Join` entries, because the catalogue never drops an entry.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use openraft::EntryPayload;
use openraft::async_runtime::watch::WatchReceiver;

use crate::format::operation::{LEVEL, Operation};
use crate::replica::storage::machine::Raft;
use crate::replica::storage::raft::PIECE_BYTES;
use crate::replica::storage::store::Store;
use crate::support::io::{damaged, is_damage};
use crate::support::rules::{Rule, broken};

/// The level of each removed member, by its raft id.
#[derive(Debug, Default)]
pub(crate) struct FormerLevels(Mutex<BTreeMap<u64, u32>>);

impl FormerLevels {
    fn known(&self) -> MutexGuard<'_, BTreeMap<u64, u32>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lowers the cluster's `level` to what the removed members in this log can read.
    pub(crate) fn limit(&self, level: u32, raft: &Raft) -> u32 {
        let known = self.known();
        if known.is_empty() || broken(Rule::FormerLevels) {
            return level;
        }
        let members = raft.server_metrics().borrow_watched().membership_config.clone();
        members.nodes().filter_map(|(id, _)| known.get(id).copied()).fold(level, u32::min)
    }

    /// Looks up the members in `gone`, unless all are known. `catalogue` has the catalogue's entries.
    pub(crate) async fn recall(&self, gone: &BTreeSet<u64>, catalogue: &Arc<Store>) {
        if gone.iter().all(|raft| self.known().contains_key(raft)) {
            return;
        }
        let store = catalogue.clone();
        match catalogue.io.run(move || joined(&store)).await {
            Ok(joined) => {
                self.known().extend(gone.iter().map(|raft| (*raft, *joined.get(raft).unwrap_or(&LEVEL))));
            }
            Err(error) => tracing::debug!(%error, "the levels of the removed members are not known yet"),
        }
    }
}

/// The last level that each node has announced. Skips damaged entries.
fn joined(store: &Store) -> io::Result<BTreeMap<u64, u32>> {
    let (mut levels, mut rest) = (BTreeMap::new(), store.indexes());
    while !rest.is_empty() {
        let entries = match store.entries(rest.clone(), PIECE_BYTES) {
            Err(error) if is_damage(&error) => Vec::new(),
            entries => entries?,
        };
        rest.start = entries.last().map_or(rest.start, |last| last.log_id.index()).saturating_add(1);
        for entry in entries {
            let EntryPayload::Normal(operations) = entry.payload else { continue };
            for operation in operations.operations().map_err(damaged)? {
                if let Operation::Join { raft, level, .. } = operation {
                    levels.insert(raft, level);
                }
            }
        }
    }
    Ok(levels)
}
