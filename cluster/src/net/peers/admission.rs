//! Decides which nodes may connect, at both ends of a greeting.
//!
//! Invariant: a `Hello` has no effect before its protocol and the gate have let it pass. A stranger's could
//! else fence this node, or stop it.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use crate::format::messages::refusal::Refusal;
use crate::format::messages::wire::{Hello, PROTOCOL};
use crate::format::state::Catalogue;
use crate::net::gate::{End, Gate};
use crate::net::keys::Credential;
use crate::net::notices::Notices;
use crate::net::peers::addresses::Addresses;
use crate::net::peers::identity::OwnIdentity;
use crate::net::transport::is_wildcard;
use crate::support::io::damaged;
use crate::support::lock;

#[derive(Debug)]
pub(crate) struct Admission {
    identity: Arc<OwnIdentity>,
    addresses: Addresses,
    gate: Option<Arc<Gate>>,
    /// The former members that have left every log.
    gone: Mutex<BTreeSet<u64>>,
    /// The former members, also those that are still voters of some log.
    removed: Mutex<BTreeSet<u64>>,
    /// It is 0 until the catalogue has told it.
    level: AtomicU32,
    notices: Notices,
}

impl Admission {
    pub(super) fn new(identity: Arc<OwnIdentity>, addresses: Addresses, gate: Option<Gate>) -> Admission {
        let (gate, (gone, removed, notices)) = (gate.map(Arc::new), Default::default());
        Admission { identity, addresses, gate, gone, removed, level: AtomicU32::new(0), notices }
    }

    /// `None` if the node has never had secrets, or if it has certificates.
    pub(crate) fn gate(&self) -> Option<&Gate> {
        self.gate.as_deref()
    }

    /// Answers the `Hello` of a node that has dialled. If this node rejects it, the answer says why.
    pub(crate) fn greet(&self, peer: &Hello, shown: &Credential) -> Hello {
        let answer = if peer.protocol < PROTOCOL {
            Hello::refusing(self.identity.read().raft, Refusal::old_protocol(peer.member))
        } else if self.allows(peer, shown, End::Listener) {
            self.identity.compare(peer);
            // `admit` changes what this node remembers.
            let hello = self.identity.hello_to(peer.raft);
            Hello { refusal: self.admit(peer).err(), ..hello }
        } else if self.is_gone(peer.raft) {
            Hello::refusing(self.identity.read().raft, Refusal::removed(peer.member))
        } else {
            Hello::refusing(self.identity.read().raft, Refusal::no_credential())
        };
        match &answer.refusal {
            Some(why) => self.report_rejection(peer, why),
            None if peer.cluster.is_some() => self.remember(peer, shown),
            None => {}
        }
        answer
    }

    /// Judges the answer of the node that this node has dialled at `address`.
    pub(super) fn judge_answer(&self, address: &str, peer: &mut Hello, shown: &Credential) -> io::Result<()> {
        if peer.protocol < PROTOCOL {
            return Err(self.reject(peer, &Refusal::old_protocol(peer.member)));
        }
        if !self.allows(peer, shown, End::Dialler) {
            return Err(self.reject(peer, &Refusal::no_credential()));
        }
        self.identity.compare(peer);
        if let Some(why) = peer.refusal.take() {
            // A stranger that got a member's address has no say about this node.
            let is_stranger =
                peer.cluster.zip(self.identity.hello().cluster).is_some_and(|(one, own)| one != own);
            let kind = match why {
                Refusal::Removed(_) => io::ErrorKind::PermissionDenied,
                _ if is_stranger => io::ErrorKind::InvalidData,
                Refusal::OldCopy(_) => io::ErrorKind::WouldBlock,
                Refusal::Other(_) => io::ErrorKind::PermissionDenied,
            };
            return Err(io::Error::new(kind, why));
        }
        if is_wildcard(&peer.address) && !is_wildcard(address) {
            peer.address = address.to_string();
        }
        self.admit(peer).map_err(|why| self.reject(peer, &why))?;
        self.remember(peer, shown);
        Ok(())
    }

    /// Checks whether `peer` is allowed to connect. Remembers the peer's address, and how many
    /// times the peer has started.
    fn admit(&self, peer: &Hello) -> Result<(), Refusal> {
        if self.is_gone(peer.raft) {
            return Err(Refusal::removed(peer.member));
        }
        let identity = self.identity.hello();
        if peer.raft == identity.raft {
            return match peer.run == identity.run {
                true => Ok(()),
                false => Err(Refusal::Other(format!(
                    "node {} is already running with another copy of the same data directory",
                    peer.member
                ))),
            };
        }
        self.check_cluster(peer).map_err(Refusal::Other)?;
        self.check_level(peer).map_err(Refusal::Other)?;
        if peer.cluster.is_none() {
            return Ok(());
        }
        self.addresses.note(peer).map(|()| self.identity.note_cluster(peer))
    }

    /// Refuses a member of another cluster. A new node may have greeted it before it joined its own, so open
    /// connections are checked again.
    pub(crate) fn check_cluster(&self, peer: &Hello) -> Result<(), String> {
        let identity = self.identity.read();
        match identity.cluster.zip(peer.cluster) {
            Some((ours, theirs)) if ours != theirs => Err(format!(
                "node {} belongs to cluster {theirs:032x}, but node {} belongs to cluster {ours:032x}",
                peer.member, identity.member
            )),
            _ => Ok(()),
        }
    }

    /// Refuses a program that cannot read what the cluster writes. A node learns the level only after
    /// its start, so open connections are checked again.
    pub(crate) fn check_level(&self, peer: &Hello) -> Result<(), String> {
        let level = self.level();
        // A removed member may still have to vote, and its logs hold nothing new until then.
        if peer.level >= level || lock(&self.removed).contains(&peer.raft) {
            return Ok(());
        }
        Err(format!(
            "node {} runs a version that is too old for the cluster, which writes format level {level}. \
             Upgrade that node to the version of the others, and keep its data directory",
            peer.member
        ))
    }

    /// The error for a node that this node has dialled, and rejects. It has only the text, because
    /// [`Refusal::behind`] must find only refusals of this node.
    fn reject(&self, peer: &Hello, why: &Refusal) -> io::Error {
        self.report_rejection(peer, why);
        damaged(why.to_string())
    }

    fn report_rejection(&self, peer: &Hello, why: &Refusal) {
        let why = why.to_string();
        if self.notices.is_news(&peer.address, &why) {
            tracing::warn!(
                name: "stonelog.cluster.node_rejected",
                member = peer.member, address = peer.address, why,
                "another node was rejected"
            );
        }
    }

    pub(crate) fn allows(&self, peer: &Hello, shown: &Credential, end: End) -> bool {
        self.gate.as_ref().is_none_or(|gate| gate.allows(&self.identity.read(), peer, shown, end))
    }

    fn remember(&self, peer: &Hello, shown: &Credential) {
        if let Some(gate) = self.gate.as_ref().filter(|_| peer.raft != self.identity.read().raft) {
            gate.remember(peer, shown);
        }
    }

    /// Notes the removals and the level, and closes the gate if the time has come.
    pub(super) fn learn(&self, catalogue: &Catalogue) {
        // A removal can raise the level, so it comes first.
        lock(&self.removed).extend(&catalogue.gone);
        if let Some(level) = catalogue.level() {
            self.level.store(level, Ordering::Relaxed);
        }
        let Some(gate) = self.gate.clone() else { return };
        let own = self.identity.get();
        // Before that, this node may not know all members.
        if catalogue.members.values().any(|member| member.raft == own.raft)
            && catalogue.members.len() + catalogue.gone.len() >= catalogue.size as usize
        {
            gate.close_if_complete(&own);
        }
        if gate.is_unsaved() {
            self.identity.write_soon(move || gate.save());
        }
    }

    /// The highest format version that all members can read. See `operation::LEVEL`.
    pub(super) fn level(&self) -> u32 {
        // Every node can read level 1.
        self.level.load(Ordering::Relaxed).max(1)
    }

    pub(super) fn knows_level(&self) -> bool {
        self.level.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn removed(&self) -> BTreeSet<u64> {
        lock(&self.removed).clone()
    }

    /// Whether the node with this Raft id was removed from the cluster. A removed node is not
    /// allowed to connect.
    pub(crate) fn is_gone(&self, raft: u64) -> bool {
        lock(&self.gone).contains(&raft)
    }

    pub(super) fn forget(&self, raft: u64) {
        lock(&self.gone).insert(raft);
        self.gate.iter().for_each(|gate| gate.forget(raft));
    }
}
