//! Knows the other nodes: their ids, their addresses, and how often they have started.
//!
//! Invariant: what a peer says about itself replaces what the catalogue says, never the reverse.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::files::identity::Acquaintance;
use crate::format::messages::refusal::Refusal;
use crate::format::messages::wire::Hello;
use crate::format::state::Catalogue;
use crate::net::peers::identity::OwnIdentity;
use crate::net::transport::is_wildcard;

/// The maximum number of peers to remember. Without this limit, a faulty peer could exhaust this
/// node's memory by connecting with many different identities.
const MOST_PEERS: usize = 1000;

#[derive(Debug, Clone)]
pub(crate) struct Addresses {
    identity: Arc<OwnIdentity>,
}

impl Addresses {
    pub(super) fn new(identity: Arc<OwnIdentity>) -> Addresses {
        Addresses { identity }
    }

    /// Looks up a node's configured member id by its Raft id.
    pub(crate) fn member(&self, raft: u64) -> Option<u64> {
        let identity = self.identity.read();
        if identity.raft == raft {
            return Some(identity.member);
        }
        identity.peers.get(&raft).map(|peer| peer.member)
    }

    /// The raft ids of the other nodes.
    pub(crate) fn others(&self) -> BTreeSet<u64> {
        self.identity.read().peers.keys().copied().collect()
    }

    /// Names a node in a message.
    pub(crate) fn name(&self, raft: u64) -> String {
        self.member(raft).map_or(format!("the node with raft id {raft}"), |member| format!("node {member}"))
    }

    /// The last known addresses of the other nodes.
    pub(crate) fn all(&self) -> BTreeSet<String> {
        self.identity.read().peers.values().map(|peer| peer.address.clone()).collect()
    }

    pub(super) fn of(&self, raft: u64) -> Option<String> {
        self.identity.read().peers.get(&raft).map(|peer| peer.address.clone())
    }

    pub(super) fn raft_at(&self, address: &str) -> Option<u64> {
        self.identity.read().peers.iter().find(|(_, peer)| peer.address == address).map(|(raft, _)| *raft)
    }

    /// Remembers a peer that has greeted this node, unless its start count has gone back.
    pub(super) fn note(&self, peer: &Hello) -> Result<(), Refusal> {
        let own = self.identity.read().member;
        self.identity.change_peers(|peers| {
            let known = peers.get(&peer.raft);
            if known.is_none() && peers.len() >= MOST_PEERS {
                return Err(Refusal::Other(format!(
                    "more than {MOST_PEERS} nodes have connected to node {own}"
                )));
            }
            if let Some(known) = known
                && (peer.starts < known.starts || (peer.starts == known.starts && peer.run != known.run))
            {
                return Err(Refusal::old_copy(peer.member, peer.starts, known.starts));
            }
            let current = Acquaintance {
                member: peer.member,
                address: known
                    .filter(|_| is_wildcard(&peer.address))
                    .map_or(&peer.address, |known| &known.address)
                    .clone(),
                starts: peer.starts,
                run: peer.run,
            };
            peers.insert(peer.raft, current);
            Ok(())
        })
    }

    pub(super) fn learn(&self, catalogue: &Catalogue) {
        let own = self.identity.read().raft;
        self.identity.change_peers(|peers| {
            for (id, member) in catalogue.members.iter().filter(|(_, member)| member.raft != own) {
                let (member, raft, address) = (*id, member.raft, member.address.clone());
                peers.entry(raft).or_insert(Acquaintance { member, address, ..Acquaintance::default() });
            }
        });
    }

    pub(super) fn forget(&self, raft: u64) {
        self.identity.change_peers(|peers| peers.remove(&raft));
    }
}
