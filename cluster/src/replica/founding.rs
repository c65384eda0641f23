//! Begins a log whose name was deleted before, in a term above those of its earlier lives.
//!
//! Invariant: this writes what `Raft::initialize` writes, and only into a store that has nothing. To
//! Raft, the node has then merely lost many elections.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use openraft::entry::RaftEntry;
use openraft::{EmptyNode, EntryPayload};

use crate::format::entry::Entry;
use crate::format::ids::{LeaderId, LogId, Membership, Vote, unused_term};
use crate::replica::store::Store;

/// The first start of a log on one of its initial members.
pub(super) struct Founding {
    pub(super) key: Arc<str>,
    pub(super) own: u64,
    pub(super) members: BTreeSet<u64>,
    pub(super) now_millis: u64,
}

impl Founding {
    /// Returns whether it has begun the log, which then needs an election. Call this only while
    /// openraft is not running.
    pub(super) fn begin_again(self, store: &Store) -> io::Result<bool> {
        let Founding { key, own, members, now_millis } = self;
        if store.end().0.is_some() || store.vote()?.is_some() {
            return Ok(false);
        }
        let nodes: BTreeMap<_, _> = members.iter().map(|id| (*id, EmptyNode {})).collect();
        let membership = Membership::new(vec![members], nodes).map_err(io::Error::other)?;
        let first = LogId::new(LeaderId { term: 0, node_id: own }, 0);
        let vote = Vote::new(unused_term(&key, 0, now_millis), own);
        store.add(vec![Entry::new(first, EntryPayload::Membership(membership))], &vote)?;
        store.witness.flushed(first, store.witness.cuts())?;
        store.witness.voted(vote).map(|()| true)
    }
}
