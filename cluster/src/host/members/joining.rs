//! Creates a cluster, or joins an existing cluster.
//!
//! A node with an empty directory asks each peer: "Do you belong to a cluster?" If any peer answers
//! yes, the node joins that peer's cluster. If all peers answer no, the node with the lowest id
//! creates a cluster, and the others join. Invariant: the nodes never create two clusters.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::format::messages::wire::{Answer, Proposed, Reply, Request, STOPPING};
use crate::format::operation::{LEVEL, Operation};
use crate::format::state::{CATALOGUE, Outcome};
use crate::host::core::{Host, Serving};
use crate::net::link::Link;
use crate::support::error::{Error, Result};

/// The pause before a node asks its peers again.
const PAUSE: Duration = Duration::from_millis(100);
/// How long a starting node waits for answers from the other nodes.
const GREETING: Duration = Duration::from_secs(1);
/// How often the node reports unresponsive peers through `tracing`.
const SILENCE: Duration = Duration::from_secs(5);

/// A placeholder value for the `replaces` field of a join request. A new node does not know the
/// raft id of the member that it replaces. `Host::complete` fills in the real id later.
const ANYBODY: u64 = 0;

impl Host {
    /// Finds the cluster that this node belongs to. If this node creates the cluster, the result
    /// contains the initial members.
    pub(crate) async fn enter(self: Arc<Self>) -> Result<Option<BTreeSet<u64>>> {
        let identity = self.shared.peers.identity();
        let founder = || Some(BTreeSet::from([identity.raft]));
        if identity.cluster.is_some() {
            self.announce().await?;
            return Ok(if identity.founding > 0 { founder() } else { None });
        }
        let mut spoken = Instant::now();
        loop {
            let (links, missing) = self.look_around().await?;
            if let Some(link) = links.iter().find(|link| link.peer.cluster.is_some()) {
                if self.join(link).await? {
                    return Ok(None);
                }
            } else if missing.is_empty() && links.iter().all(|link| link.peer.member > identity.member) {
                let cluster = u128::from(self.shared.config.disk.random()) << 64
                    | u128::from(self.shared.config.disk.random());
                let size = u32::try_from(links.len().saturating_add(1)).unwrap_or(u32::MAX);
                self.shared.peers.join(cluster, size).await.map_err(Error::io("founding the cluster"))?;
                tracing::info!(
                    name: "stonelog.cluster.founded",
                    cluster = %format_args!("{cluster:032x}"), members = size,
                    "cluster founded"
                );
                return Ok(founder());
            }
            if spoken.elapsed() >= SILENCE {
                spoken = Instant::now();
                tracing::info!(?missing, "this node waits for the other nodes, to create or join a cluster");
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Tells the peers how many times this node has started. They remember this counter, so that
    /// they can detect an outdated copy of this node's directory. If a node starts with an outdated
    /// copy, its counter is too low. Then it fences itself, and a peer of an older version rejects
    /// it.
    async fn announce(&self) -> Result<()> {
        let mut addresses = self.shared.peers.addresses();
        addresses.extend(self.shared.config.peers.iter().cloned());
        let greetings = addresses.into_iter().map(|address| async move {
            let greeted = tokio::time::timeout(GREETING, self.shared.peers.dial(&address)).await;
            (address, greeted)
        });
        let greetings = futures_util::future::join_all(greetings).await;
        if self.shared.peers.ledger.is_unsaved() {
            self.shared.peers.save_ledger().await.map_err(Error::io("saving the ledger"))?;
        }
        for (address, greeted) in greetings {
            if let Ok(Err(error)) = greeted
                && error.kind() == io::ErrorKind::PermissionDenied
                && !error.to_string().contains(STOPPING)
            {
                return Err(Error::Refused(format!("{address} refuses this node: {error}")));
            }
        }
        Ok(())
    }

    /// Connects to every configured peer. Returns the connections, and the addresses of the peers
    /// that did not answer.
    async fn look_around(&self) -> Result<(Vec<Link>, Vec<String>)> {
        let own = self.shared.peers.hello();
        let mut links: Vec<Link> = Vec::new();
        let mut missing = Vec::new();
        for address in &self.shared.config.peers {
            match self.shared.peers.dial(address).await {
                Ok(link) if link.peer.run == own.run && link.peer.raft == own.raft => {}
                Ok(link) if link.peer.member == own.member && link.peer.cluster.is_none() => {
                    return Err(Error::Config(format!(
                        "{address} has the same id as this node (id {}). Give each node its own id",
                        own.member
                    )));
                }
                Ok(link) if links.iter().any(|other| other.peer.raft == link.peer.raft) => {}
                Ok(link) => links.push(link),
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    return Err(Error::Refused(format!("{address} refuses this node: {error}")));
                }
                Err(_) => missing.push(address.clone()),
            }
        }
        Ok((links, missing))
    }

    /// Asks a member of the cluster to let this node join. Returns `false` if the member cannot
    /// answer now.
    async fn join(&self, link: &Link) -> Result<bool> {
        let replaces = self.shared.config.replace.then_some(ANYBODY);
        let proposal = Proposed::alone(self.joining(replaces));
        let request = Request::Propose { log: CATALOGUE.to_string(), proposal };
        let reply = tokio::time::timeout(self.timeout(), link.call(&request)).await;
        match (reply, link.peer.cluster) {
            (Ok(Ok(Reply::Answer(Answer::Outcome(Outcome::Done)))), Some(cluster)) => {
                self.shared.peers.join(cluster, 0).await.map_err(Error::io("joining the cluster"))?;
                tracing::info!(
                    name: "stonelog.cluster.joined",
                    cluster = %format_args!("{cluster:032x}"),
                    "cluster joined"
                );
                Ok(true)
            }
            (Ok(Ok(Reply::Answer(Answer::Outcome(Outcome::Refused(why))))), _) => {
                Err(Error::Refused(format!(
                    "{why}. If that member's disk is lost, start this node once with Config::replace_member"
                )))
            }
            _ => Ok(false),
        }
    }

    fn joining(&self, replaces: Option<u64>) -> Operation {
        let identity = self.shared.peers.identity();
        Operation::Join {
            member: identity.member,
            raft: identity.raft,
            address: self.address.clone(),
            level: LEVEL,
            replaces,
        }
    }

    /// Sets the field `replaces` of a join request. The joining node cannot set this field, because
    /// it does not know the old member's raft id.
    pub(crate) fn complete(&self, operation: Operation) -> Operation {
        match operation {
            Operation::Join { member, raft, address, level, replaces: Some(ANYBODY) } => {
                let replaces = self.catalogue().members.get(&member).map(|member| member.raft);
                Operation::Join { member, raft, address, level, replaces }
            }
            operation => operation,
        }
    }

    /// Waits until this node is a member. If this node creates the cluster, it also waits for all
    /// initial members to join.
    pub(crate) async fn settle(&self) -> Result<()> {
        let identity = self.shared.peers.identity();
        let far = || Instant::now() + Duration::from_secs(3600);
        if identity.founding > 0 {
            let found = [Operation::Found { size: identity.founding }, self.joining(None)];
            for operation in found {
                self.operate(CATALOGUE, operation, far()).await?;
            }
        } else if identity.starts > 1 {
            return Ok(());
        }
        let size = usize::try_from(identity.founding).unwrap_or(usize::MAX);
        let mut seen = None;
        loop {
            // Wait with `reach`, which works even if the catalogue log restarts.
            let changed = self.reach(CATALOGUE, Instant::now() + SILENCE, |now| Some(now.end) != seen);
            let (group, now) = match changed.await {
                Ok(changed) => changed,
                Err(error)
                    if self.is_closed() || matches!(self.state_of(CATALOGUE), Some(Serving::Failed(_))) =>
                {
                    return Err(error);
                }
                // No new entries arrived. The cluster may have removed this node. In that case,
                // `announce` returns an error.
                Err(_) => {
                    self.announce().await?;
                    continue;
                }
            };
            seen = Some(now.end);
            let members = &group.applied.state().catalogue.members;
            if members.len() >= size && members.values().any(|member| member.raft == identity.raft) {
                break;
            }
        }
        if let (Some(cluster), true) = (identity.cluster, identity.founding > 0) {
            self.shared.peers.join(cluster, 0).await.map_err(Error::io("founding the cluster"))?;
        }
        Ok(())
    }

    /// Tells the cluster that this node has a new address or a new version.
    pub(crate) async fn moved(&self) {
        let deadline = Instant::now() + self.timeout();
        if let Err(error) = self.operate(CATALOGUE, self.joining(None), deadline).await {
            tracing::warn!(%error, "the cluster does not know the new address of this node yet");
        }
    }
}
