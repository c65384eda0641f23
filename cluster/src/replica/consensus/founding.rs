//! Begins a new log, and chooses its first candidate.
//!
//! `Raft::initialize` would let every member campaign, and a late one would depose the winner.
//! Invariant: all members write the same entry, and only into a store that has nothing. If the log's
//! name may have been used before, the node seems to have lost many elections, so terms never go back.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use openraft::entry::RaftEntry;
use openraft::{EmptyNode, EntryPayload};

use crate::format::entry::Entry;
use crate::format::ids::{LeaderId, LogId, Membership, Vote, unused_term};
use crate::format::names::split;
use crate::replica::storage::store::Store;

/// The first start of a log on one of its initial members.
pub(crate) struct Founding {
    pub(crate) key: Arc<str>,
    pub(crate) own: u64,
    pub(crate) members: BTreeSet<u64>,
    pub(crate) now_millis: u64,
    /// Whether the cluster comes from a recovery, which may have lost all traces of a log with this name.
    pub(crate) is_recovered: bool,
}

impl Founding {
    /// Returns whether it has begun the log. Call this only while openraft is not running.
    pub(crate) fn begin(self, store: &Store) -> io::Result<bool> {
        let Founding { key, own, members, now_millis, is_recovered } = self;
        if store.end().0.is_some() || store.vote()?.is_some() {
            return Ok(false);
        }
        // With its own id here, a member would seem to be behind all with higher ids, and get no vote from them.
        let first = LogId::new(LeaderId { term: 0, node_id: members.first().copied().unwrap_or(own) }, 0);
        let nodes: BTreeMap<_, _> = members.iter().map(|id| (*id, EmptyNode {})).collect();
        let membership = Membership::new(vec![members], nodes).map_err(io::Error::other)?;
        let was_deleted = split(&key).1 > 0;
        let term = if was_deleted || is_recovered { unused_term(&key, 0, now_millis) } else { 0 };
        let vote = Vote::new(term, own);
        store.add(vec![Entry::new(first, EntryPayload::Membership(membership))], &vote)?;
        store.witness.flushed(first, store.witness.cuts())?;
        store.witness.voted(vote).map(|()| true)
    }
}

/// The member that campaigns first. Names that differ only in their last number take turns, so the
/// partitions of a topic need no balancing.
pub(crate) fn first_candidate(key: &str, members: &[u64]) -> Option<u64> {
    let name = split(key).0;
    let (stem, number) = name.split_at(name.trim_end_matches(|it: char| it.is_ascii_digit()).len());
    let turn = (crc32fast::hash(stem.as_bytes()) as usize).wrapping_add(number.parse().unwrap_or(0));
    members.get(turn.checked_rem(members.len())?).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_partitions_of_a_topic_take_turns() {
        let mut chosen = [8, 9, 10].map(|index| first_candidate(&format!("orders-{index}"), &[5, 6, 7]));
        chosen.sort_unstable();
        assert_eq!(chosen, [Some(5), Some(6), Some(7)]);
        assert_eq!(first_candidate(&"9".repeat(99), &[5]), Some(5));
        assert_eq!(first_candidate("orders", &[]), None);
    }
}
