//! What a repair concludes from the catalogue, and how it corrects one that has lost changes. All is pure.
//!
//! Invariant: a correction never drops a log that has files, or that another node may have.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use crate::files::identity::Identity;
use crate::format::names;
use crate::format::operation::{LEVEL, Operation};
use crate::format::parts::placement::{Placement, Spread};
use crate::format::state::{Catalogue, Member, State};
use crate::support::rules::{Rule, broken};

/// Makes a new identity for the only member of a cluster, which gets the id `cluster`.
pub(super) fn identity_from(catalogue: &Catalogue, cluster: u128) -> io::Result<Identity> {
    let only_member = catalogue.members.first_key_value().filter(|_| catalogue.members.len() == 1);
    let Some((member, known)) = only_member else {
        return Err(io::Error::other(
            "the files `node` and `node.copy` are lost, and the catalogue does not show which node this is. \
             Copy `node` from a backup of this node",
        ));
    };
    Ok(Identity {
        cluster: Some(cluster),
        member: *member,
        raft: known.raft,
        starts: 1,
        founding: 0,
        peers: BTreeMap::new(),
    })
}

/// Whether the node may have peers, if lost entries of its catalogue can have added members.
pub(super) fn may_have_peers(catalogue: &Catalogue, identity: &Identity) -> bool {
    let is_peer = |raft: &u64| *raft != identity.raft && !catalogue.gone.contains(raft);
    identity.peers.keys().any(is_peer) || catalogue.members.keys().any(|member| *member != identity.member)
}

/// Whether no other node has entries of this log, or is about to get some. `last_leader` is the node that
/// the node `own` has last voted for.
pub(super) fn is_sole_copy(placement: &Placement, state: &State, own: u64, last_leader: Option<u64>) -> bool {
    // Lost entries can leave the members of the time before the last move.
    let are_members_outdated = *state.membership.log_id() < placement.floor;
    let is_only_member =
        are_members_outdated || state.membership.membership().nodes().all(|(id, _)| *id == own);
    if placement.before.is_none() {
        return is_only_member && placement.holders.iter().eq([&own]);
    }
    // Only the log's leader can end a move, even a cancelled one. So a damaged log stays in its move, and its
    // placement still lists the other nodes. They get entries only as members.
    let is_cancelled = placement.complete() == [own] && placement.wish.nodes == [own];
    is_cancelled && is_only_member && last_leader.is_none_or(|leader| leader == own)
}

/// Corrects a catalogue that lacks some changes. The node has started exactly the logs in `keys`. It
/// forgets a log only after its deletion, or after a move to its peers.
pub(super) fn agree_with_files(
    catalogue: &mut Catalogue,
    identity: &Identity,
    keys: &BTreeSet<String>,
    has_peers: bool,
) {
    let logs = Arc::make_mut(&mut catalogue.logs);
    for key in keys {
        logs.entry(key.clone()).or_insert_with(|| BTreeSet::from([identity.raft]));
    }

    // A key shows how often its name was deleted before. A log that no node can have was deleted too.
    let deletions = Arc::make_mut(&mut catalogue.deletions);
    for key in logs.keys() {
        let (name, earlier_deletions) = names::split(key);
        let may_exist = keys.contains(key) || has_peers && catalogue.placements.contains_key(key);
        let count = if may_exist { earlier_deletions } else { earlier_deletions.saturating_add(1) };
        if count > deletions.get(name).copied().unwrap_or(0) {
            deletions.insert(name.to_string(), count);
        }
    }
    logs.retain(|key, _| !names::is_deleted(deletions, key));
    Arc::make_mut(&mut catalogue.placements).retain(|key, _| logs.contains_key(key));

    if !has_peers {
        catalogue.perform(Operation::Spread(Box::new(Spread::Gather { raft: identity.raft })));
    }
    // The node announces its address when it starts.
    let own = Member { raft: identity.raft, address: String::new(), level: LEVEL };
    let listed = catalogue.members.entry(identity.member).or_insert(own);
    let predecessor = std::mem::replace(&mut listed.raft, identity.raft);
    // The lost changes had replaced that node. A new node learns of it from the older entries, and would
    // take it for this one.
    if predecessor != identity.raft && !broken(Rule::ReplacedMemberIsGone) {
        catalogue.gone.insert(predecessor);
    }
    catalogue.size = 1;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::ids::StoredMembership;
    use crate::format::parts::placement::Wish;
    use crate::offline::takeover::sole_membership;

    #[test]
    fn a_move_keeps_a_copy_sole_only_if_it_was_cancelled_before_it_began() {
        let on = |nodes: &[u64]| Wish { factor: 1, is_pinned: true, nodes: nodes.to_vec() };
        let is_sole = |wishes: &[&[u64]], member, last_leader| {
            let mut placement = Placement::new(on(wishes[0]), 1);
            wishes[1..].iter().for_each(|nodes| placement.aim_at(on(nodes)));
            let membership = StoredMembership::new(None, sole_membership(member).unwrap());
            let mut state = State::default();
            state.membership = membership;
            is_sole_copy(&placement, &state, 1, last_leader)
        };
        assert!(is_sole(&[&[1]], 1, Some(1)));
        assert!(is_sole(&[&[1], &[2], &[1]], 1, Some(1)));
        assert!(!is_sole(&[&[1], &[2]], 1, Some(1)));
        assert!(!is_sole(&[&[1, 2], &[1]], 1, Some(1)));
        assert!(!is_sole(&[&[1], &[2], &[1]], 2, Some(1)));
        assert!(!is_sole(&[&[1], &[2], &[1]], 1, Some(2)));
    }
}
