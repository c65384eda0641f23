//! Finds the logs that a round of backups can miss.
//!
//! Each node is backed up at another time. A log can reach a node after that node's backup, and leave its
//! old node before the backup there. Invariant: the old node sees this, although nothing moves any more.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use openraft::EntryPayload;
use stonelog::disk::Disk;

use crate::format::entry::Entry;
use crate::format::names;
use crate::format::operation::Operation;
use crate::format::parts::placement::Spread;
use crate::format::state::{CATALOGUE, Catalogue};
use crate::offline::share::{is_in_share, open_entries};
use crate::replica::storage::store::read;

/// The other backups of a round are at most this much older, as far as a first backup can assume.
const ROUND: Duration = Duration::from_secs(60 * 60);

/// The names of the logs that move, or that may just have left the node `raft`. `saved_before` has the keys
/// of the logs in its previous backup.
pub(super) fn at_risk(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    (catalogue, raft): (&Catalogue, u64),
    saved_before: &BTreeSet<String>,
) -> Vec<String> {
    // This is only for a warning. The backup of the catalogue reports why it cannot be read.
    let just_moved = just_moved(disk, directory).unwrap_or_default();
    let mut at_risk = Vec::new();
    for (key, placement) in catalogue.placements.iter() {
        let may_have_been_here = saved_before.contains(key) || just_moved.contains(key);
        let has_left = may_have_been_here && !is_in_share(catalogue, key, raft);
        if placement.before.is_some() || has_left {
            at_risk.push(names::split(key).0.to_string());
        }
    }
    at_risk
}

/// The keys of the logs whose move has ended within a [`ROUND`].
fn just_moved(disk: &Arc<dyn Disk>, directory: &Path) -> stonelog::Result<BTreeSet<String>> {
    let catalogue = open_entries(disk, &directory.join("logs").join(CATALOGUE))?;
    let since = Duration::from_millis(disk.now_millis()).saturating_sub(ROUND);
    let recent = catalogue.offset_at(UNIX_EPOCH + since)?..catalogue.offsets().end;
    let entries = recent.filter_map(|index| read(&catalogue, index).ok());
    Ok(entries.flat_map(|entry| ended_moves(&entry)).collect())
}

fn ended_moves(entry: &Entry) -> Vec<String> {
    let EntryPayload::Normal(payload) = &entry.payload else { return Vec::new() };
    let mut keys = Vec::new();
    for operation in payload.operations().unwrap_or_default() {
        if let Operation::Spread(spread) = operation
            && let Spread::Arrive { key, .. } = *spread
        {
            keys.push(key);
        }
    }
    keys
}
