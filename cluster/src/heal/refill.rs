//! Copies the lost end of a log from a node that is no voter. Raft cannot do that: only a leader
//! sends entries, and no voter has them.
//!
//! Invariant: the log is fenced, and stays a prefix of the donor's log. So no step needs a leader.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use openraft::LogIdOptionExt;

use crate::format::ids::LogId;
use crate::format::messages::health::{Question, Told};
use crate::heal::holes::fetch::{are_within, covers};
use crate::heal::inspect::{Found, Need};
use crate::replica::group::Shared;

/// Appends the entries of the node `donor` up to `last`. If the donor has purged some of them,
/// returns its snapshot. The caller must save that, and call again.
pub(crate) async fn refill(
    shared: &Shared,
    found: &Arc<Found>,
    donor: u64,
    last: LogId,
) -> io::Result<Option<Bytes>> {
    assert!(shared.peers.ledger.is_fenced(&found.name), "only Raft appends to a log without a fence");
    let store = found.store.clone().ok_or_else(|| io::Error::other("the log is not open"))?;
    assert!(found.loss.is_none(), "a loss is accepted before the witness forgets it");
    let files = found.clone();
    let aligning = store.clone();
    if let Need::Cut(index) = store.io.run(move || files.align(&aligning)).await? {
        return Err(io::Error::other(format!("entry {index} is damaged on this node")));
    }
    // Fetching the last entry again shows that both logs agree. Each node has its own entry 0.
    let mut overlap = store.end().0.filter(|own| own.index() > 0 && !store.indexes().is_empty());
    let donor_name = shared.peers.addresses.name(donor);
    let end = last.index().saturating_add(1);
    while store.end().0 < Some(last) {
        let start = overlap.index().unwrap_or(store.end().0.next_index());
        let question = Question::Entries { start, end, anchor: last, committed: 0 };
        let told = shared.peers.links.ask(donor, &found.name, question).await.map_err(io::Error::other)?;
        let mut entries = match told {
            Told::Entries(entries) if are_within(&entries, start..end) => entries,
            Told::Snapshot(state) if covers(&state, start.saturating_add(1)) => return Ok(Some(state)),
            _ => return Err(io::Error::other(format!("{donor_name} no longer has them"))),
        };
        if let Some(own) = overlap.take() {
            let theirs = entries.remove(0);
            if theirs.log_id != own {
                return Err(io::Error::other(format!("entry {start} differs on {donor_name}")));
            }
        }
        store.submit(entries).await?;
        let syncing = store.clone();
        store.io.run(move || syncing.sync()).await?;
    }
    Ok(None)
}
