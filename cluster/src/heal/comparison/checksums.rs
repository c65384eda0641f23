//! Compares the committed entries of a log with those of its other copies.
//!
//! Invariant: only entries that both nodes know to be committed can count as a difference.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::time::Duration;

use openraft::LogIdOptionExt;
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::format::ids::LogId;
use crate::format::messages::comparison::{Checksums, Comparison, Dispute, Extent};
use crate::format::messages::inquiry::Wire;
use crate::heal::comparison::sending::send;
use crate::heal::holes::mender::Remedy;
use crate::replica::group::Group;
use crate::replica::storage::raft::PIECE_BYTES;
use crate::replica::storage::store::Store;
use crate::support::io::damaged;
use crate::support::rules::{Rule, broken};

/// The pause before a node asks the others again.
const AGAIN: Duration = Duration::from_secs(1);
/// Each initial member writes its own entry 0.
const FIRST_SHARED: u64 = 1;

/// Compares a log that needs it with all its other copies. One log at a time has the `turn`. Never returns.
pub(crate) async fn compare(group: &Group, turn: &Mutex<()>) -> Remedy {
    let ledger = &group.shared.peers.ledger;
    if ledger.is_uncompared(&group.name) && !broken(Rule::EntriesCompared) {
        match find_dispute(group, turn).await {
            Some(dispute) => ledger.begin_dispute(&group.name, dispute),
            None => ledger.compared(&group.name),
        }
    }
    std::future::pending().await
}

/// Waits for nodes that are down, behind or not upgraded yet. It begins while the log still heals, because a
/// difference can keep the log from reaching its floor.
async fn find_dispute(group: &Group, turn: &Mutex<()>) -> Option<Dispute> {
    let peers = &group.shared.peers;
    let mut healed_end = u64::MAX;
    let mut agreed = BTreeMap::new();
    let mut finished = BTreeSet::new();
    loop {
        // At its floor, the log reaches beyond every entry that either history has.
        let is_healed = !peers.ledger.is_healing(&group.name) && knows_members(group);
        // Later entries need no comparison, and a leader may remove the last ones.
        let end = healed_end.min(group.store.indexes().end);
        if is_healed {
            healed_end = end;
        }
        for raft in other_copies(group) {
            if finished.contains(&raft) || !peers.pulses.is_up(raft) {
                continue;
            }
            let next = agreed.entry(raft).or_insert(FIRST_SHARED);
            let _turn = turn.lock().await;
            match compare_with(group, raft, next, end).await {
                Ok(Some(offset)) => return Some(Dispute { nodes: [peers.raft(), raft], offset }),
                Ok(None) if is_healed && *next >= end => _ = finished.insert(raft),
                Ok(None) => {}
                Err(error) => tracing::debug!(log = %group.name, %error, "a comparison has to wait"),
            }
        }
        if is_healed && other_copies(group).iter().all(|raft| finished.contains(raft)) {
            return None;
        }
        sleep(AGAIN).await;
    }
}

/// openraft publishes them a moment after its start. Until then, the log would seem to have no other copy.
fn knows_members(group: &Group) -> bool {
    group.metrics().membership_config.nodes().next().is_some()
}

fn other_copies(group: &Group) -> Vec<u64> {
    let peers = &group.shared.peers;
    let removed = peers.admission.removed();
    let members = group.metrics().membership_config;
    members
        .nodes()
        .map(|(raft, _)| *raft)
        .filter(|raft| *raft != peers.raft() && !removed.contains(raft))
        .collect()
}

/// Raises the index `next` while both copies agree. Returns the offset at which they differ, if they do.
async fn compare_with(group: &Group, raft: u64, next: &mut u64, end: u64) -> io::Result<Option<u64>> {
    while *next < end {
        let answer = send(&group.shared.peers, raft, &group.name, Comparison::Checksums(*next..end)).await?;
        let theirs = Checksums::decoded(answer).map_err(damaged)?;
        let ours = checksums(group, theirs.start..theirs.end()).await?;
        if let Some(index) = ours.first_difference(&theirs) {
            let store = group.store.clone();
            return group.io.run(move || Ok(Some(store.peek(index)?.first_offset))).await;
        }
        if ours.end() <= *next {
            break;
        }
        *next = ours.end();
    }
    compare_extents(group, raft).await
}

/// Finds a difference that lies in deleted entries. Returns the first offset that either copy still has.
async fn compare_extents(group: &Group, raft: u64) -> io::Result<Option<u64>> {
    let answer = send(&group.shared.peers, raft, &group.name, Comparison::Extent).await?;
    let theirs = Extent::decoded(answer).map_err(damaged)?;
    let ours = extent(group);
    let first_offset = ours.first_offset.min(theirs.first_offset);
    Ok(ours.contradicts(&theirs).then_some(first_offset))
}

/// The first offset and the last applied entry of this node's copy.
pub(crate) fn extent(group: &Group) -> Extent {
    let state = group.applied.state();
    Extent { first_offset: state.first_offset, last: state.applied }
}

/// The checksums of the first applied entries in `indexes`.
pub(crate) async fn checksums(group: &Group, indexes: Range<u64>) -> io::Result<Checksums> {
    let store = group.store.clone();
    let applied = group.applied.state().applied;
    group.io.run(move || read_checksums(&store, applied, indexes)).await
}

fn read_checksums(store: &Store, applied: Option<LogId>, indexes: Range<u64>) -> io::Result<Checksums> {
    // Beside a snapshot that has just arrived, the store can still have entries that were never committed.
    if let Some(last) = applied.filter(|last| Some(*last) > store.purged())
        && store.entry(last.index())?.log_id != last
    {
        return Err(io::Error::other("the log is installing a snapshot"));
    }
    let start = indexes.start.max(store.indexes().start);
    let entries = store.entries(start..indexes.end.min(applied.next_index()), PIECE_BYTES)?;
    Ok(Checksums {
        start: entries.first().map_or(start, |first| first.log_id.index()),
        sums: entries.iter().map(|entry| crc32fast::hash(&entry.encoded())).collect(),
    })
}
