//! The first exchange on a connection, at both of its ends.
//!
//! Invariant: the gate decides first. A stranger's `Hello` could else fence this node, or stop it.

use std::io;
use std::time::Duration;

use super::{Peers, lock};
use crate::format::messages::health::HEALING;
use crate::format::messages::wire::{Hello, NO_CREDENTIAL, OLD_COPY, REMOVED};
use crate::format::state::Catalogue;
use crate::net::gate::End;
use crate::net::keys::Credential;
use crate::net::link::Link;
use crate::net::transport::is_wildcard;
use crate::support::io::damaged;

/// The time limit for connecting to a node.
const CONNECTING: Duration = Duration::from_secs(2);

impl Peers {
    /// Answers the `Hello` of a node that has dialled. If this node rejects it, the answer says why.
    pub(crate) fn greet(&self, peer: &Hello, shown: &Credential) -> Hello {
        let answer = if self.allows(peer, shown, End::Listener) {
            self.compare(peer);
            // `admit` changes what this node remembers.
            let hello = self.hello_to(peer.raft);
            Hello { refusal: self.admit(peer).err(), ..hello }
        } else if self.is_gone(peer.raft) {
            Hello::refusing(self.raft(), &format!("node {} {REMOVED}", peer.member))
        } else {
            Hello::refusing(self.raft(), NO_CREDENTIAL)
        };
        match &answer.refusal {
            Some(why) => self.report_rejection(peer, why),
            None if peer.cluster.is_some() => self.remember(peer, shown),
            None => {}
        }
        answer
    }

    /// Connects to the node at `address`.
    ///
    /// # Errors
    /// Returns `PermissionDenied` if the peer rejects this node. Returns `InvalidData` if this node
    /// rejects the peer, or if the peer belongs to another cluster. Returns `WouldBlock` if the
    /// peer lets this node in after [`Peers::save_ledger`].
    pub(crate) async fn dial(&self, address: &str) -> io::Result<Link> {
        let peers = self.identity().peers;
        let raft = peers.iter().find(|(_, peer)| peer.address == address).map_or(0, |(raft, _)| *raft);
        self.dial_node(address, raft).await
    }

    pub(super) async fn dial_node(&self, address: &str, raft: u64) -> io::Result<Link> {
        let (mut link, shown) = self.reach(address, raft).await?;
        if !self.allows(&link.peer, &shown, End::Dialler) {
            self.report_rejection(&link.peer, NO_CREDENTIAL);
            return Err(damaged(NO_CREDENTIAL));
        }
        self.compare(&link.peer);
        if let Some(why) = link.peer.refusal.take() {
            // A stranger that got a member's address has no say about this node.
            let is_stranger =
                link.peer.cluster.zip(self.hello().cluster).is_some_and(|(one, own)| one != own);
            let kind = match () {
                () if is_stranger && !why.contains(REMOVED) => io::ErrorKind::InvalidData,
                () if link.peer.protocol >= HEALING && why.contains(OLD_COPY) => io::ErrorKind::WouldBlock,
                () => io::ErrorKind::PermissionDenied,
            };
            return Err(io::Error::new(kind, why));
        }
        if is_wildcard(&link.peer.address) && !is_wildcard(address) {
            link.peer.address = address.to_string();
        }
        if let Err(why) = self.admit(&link.peer) {
            self.report_rejection(&link.peer, &why);
            return Err(damaged(why));
        }
        self.remember(&link.peer, &shown);
        Ok(link)
    }

    /// Opens a connection, and exchanges the greetings.
    async fn reach(&self, address: &str, raft: u64) -> io::Result<(Link, Credential)> {
        if *self.cut.borrow() {
            return Err(io::Error::new(
                io::ErrorKind::NotConnected,
                "this node is disconnected from the network",
            ));
        }
        let reached = tokio::time::timeout(CONNECTING, async {
            let (socket, shown) = match &self.gate {
                Some(gate) => gate.connect(&*self.transport, address).await?,
                None => (self.transport.connect(address).await?, Credential::default()),
            };
            Ok((Link::greet(socket, &self.hello_to(raft)).await?, shown))
        });
        let reached: io::Result<_> = reached.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        // Waiting cures a node that is down, but not a wrong port or certificate.
        reached.inspect_err(|why| {
            if why.kind() == io::ErrorKind::InvalidData && self.notices.is_news(address, &why.to_string()) {
                tracing::warn!(name: "stonelog.cluster.bad_peer",
                    address, %why, "this node cannot use the address of a peer");
            }
        })
    }

    fn report_rejection(&self, peer: &Hello, why: &str) {
        if self.notices.is_news(&peer.address, why) {
            tracing::warn!(
                name: "stonelog.cluster.node_rejected",
                member = peer.member, address = peer.address, why,
                "another node was rejected"
            );
        }
    }

    pub(crate) fn allows(&self, peer: &Hello, shown: &Credential, end: End) -> bool {
        self.gate.as_ref().is_none_or(|gate| gate.allows(&lock(&self.identity), peer, shown, end))
    }

    fn remember(&self, peer: &Hello, shown: &Credential) {
        if let Some(gate) = self.gate.as_ref().filter(|_| peer.raft != self.raft()) {
            gate.remember(peer, shown);
        }
    }

    /// Closes the gate if the time has come, and saves its changes.
    pub(super) fn review_gate(&self, catalogue: &Catalogue) {
        let Some(gate) = self.gate.clone() else { return };
        let own = self.identity();
        // Before that, this node may not know all members.
        if catalogue.members.values().any(|member| member.raft == own.raft)
            && catalogue.members.len() + catalogue.gone.len() >= catalogue.size as usize
        {
            gate.close_if_complete(&own);
        }
        if gate.is_unsaved() {
            self.write_soon(move || gate.save());
        }
    }
}
