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

use crate::config::Config;
use crate::format::messages::wire::{Answer, Proposed, Reply, Request};
use crate::format::operation::Operation;
use crate::format::state::{CATALOGUE, Outcome};
use crate::host::logs::{Logs, Serving};
use crate::host::placement::placing::Placer;
use crate::host::router::Router;
use crate::net::link::Link;
use crate::net::peers::Peers;
use crate::replica::group::Shared;
use crate::support::error::{Error, Result};
use crate::support::rules::{Rule, broken};

/// The pause before a node asks its peers again.
const PAUSE: Duration = Duration::from_millis(100);
/// How long a starting node waits for answers from the other nodes.
const GREETING: Duration = Duration::from_secs(1);
/// How often the node reports unresponsive peers through `tracing`.
const SILENCE: Duration = Duration::from_secs(5);
/// A placeholder value for the `replaces` field of a join request. A new node does not know the
/// raft id of the member that it replaces. `Joining::answer` fills in the real id later.
const ANYBODY: u64 = 0;

#[derive(Debug)]
pub(crate) struct Joining {
    config: Arc<Config>,
    peers: Arc<Peers>,
    logs: Arc<Logs>,
    router: Arc<Router>,
    placer: Arc<Placer>,
}

impl Joining {
    pub(crate) fn new(
        shared: &Shared,
        logs: Arc<Logs>,
        router: Arc<Router>,
        placer: Arc<Placer>,
    ) -> Arc<Joining> {
        let Shared { config, peers, .. } = shared.clone();
        Arc::new(Joining { config, peers, logs, router, placer })
    }

    /// Finds the cluster that this node belongs to. If this node creates the cluster, the result
    /// contains the initial members.
    pub(crate) async fn enter(&self) -> Result<Option<BTreeSet<u64>>> {
        let identity = self.peers.identity.get();
        let founder = || Some(BTreeSet::from([identity.raft]));
        if identity.cluster.is_some() {
            self.announce().await?;
            return Ok(if identity.founding > 0 { founder() } else { None });
        }
        let mut spoken = Instant::now();
        loop {
            let (links, missing) = self.look_around().await?;
            if let Some(cluster) = links.iter().find_map(|link| link.peer.cluster) {
                if self.join_any(cluster, &links).await? {
                    return Ok(None);
                }
            } else if missing.is_empty() && links.iter().all(|link| link.peer.member > identity.member) {
                let cluster =
                    u128::from(self.config.disk.random()) << 64 | u128::from(self.config.disk.random());
                let size = u32::try_from(links.len().saturating_add(1)).unwrap_or(u32::MAX);
                self.peers.identity.join(cluster, size).await.map_err(Error::io("founding the cluster"))?;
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
    /// copy, its counter is too low. Then it fences itself.
    async fn announce(&self) -> Result<()> {
        let mut addresses = self.peers.addresses.all();
        addresses.extend(self.config.peers.iter().cloned());
        let greetings = addresses.into_iter().map(|address| async move {
            let greeted = tokio::time::timeout(GREETING, self.peers.links.dial(&address)).await;
            (address, greeted)
        });
        let greetings = futures_util::future::join_all(greetings).await;
        if self.peers.ledger.is_unsaved() {
            self.peers.identity.save_ledger().await.map_err(Error::io("saving the ledger"))?;
        }
        for (address, greeted) in greetings {
            if let Ok(Err(error)) = greeted
                && error.kind() == io::ErrorKind::PermissionDenied
            {
                return Err(Error::Refused(format!("{address} refuses this node: {error}")));
            }
        }
        Ok(())
    }

    /// Connects to every configured peer. Returns the connections, and the addresses of the peers
    /// that did not answer.
    async fn look_around(&self) -> Result<(Vec<Link>, Vec<String>)> {
        let own = self.peers.identity.hello();
        let mut links: Vec<Link> = Vec::new();
        let mut missing = Vec::new();
        for address in &self.config.peers {
            match self.peers.links.dial(address).await {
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

    /// Asks one member after the other. A member whose catalogue is fenced or old does not know whom this node
    /// replaces, and it may be waiting for this very node.
    async fn join_any(&self, cluster: u128, links: &[Link]) -> Result<bool> {
        let mut refusal = None;
        let most = if broken(Rule::JoinAsksAll) { 1 } else { usize::MAX };
        for link in links.iter().filter(|link| link.peer.cluster == Some(cluster)).take(most) {
            match self.join(link).await {
                Ok(false) => {}
                Err(refused @ Error::Refused(_)) => refusal = Some(refused),
                outcome => return outcome,
            }
        }
        refusal.map_or(Ok(false), Err)
    }

    /// Asks a member of the cluster to let this node join. Returns `false` if the member cannot
    /// answer now.
    async fn join(&self, link: &Link) -> Result<bool> {
        let replaces = self.config.replace.then_some(ANYBODY);
        let proposal = Proposed::alone(self.joining(replaces));
        let request = Request::Propose { log: CATALOGUE.to_string(), proposal };
        let reply = tokio::time::timeout(self.config.timeout, link.call(&request)).await;
        match (reply, link.peer.cluster) {
            (Ok(Ok(Reply::Answer(Answer::Outcome(Outcome::Done)))), Some(cluster)) => {
                self.peers.identity.join(cluster, 0).await.map_err(Error::io("joining the cluster"))?;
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
        let identity = self.peers.identity.get();
        Operation::Join {
            member: identity.member,
            raft: identity.raft,
            address: self.peers.identity.address().to_string(),
            level: self.peers.identity.hello().level,
            replaces,
        }
    }

    /// Answers a node that is in no cluster yet.
    pub(crate) async fn answer(&self, request: Request) -> Reply {
        let refusal = || Reply::Failed("join the cluster first".to_string());
        let Request::Propose { mut proposal, .. } = request else { return refusal() };
        let Operation::Join { member, replaces, .. } = &mut proposal.operation else { return refusal() };
        if *replaces == Some(ANYBODY) {
            *replaces = self.logs.catalogue().members.get(member).map(|member| member.raft);
        }
        match self.router.operate(CATALOGUE, proposal.operation, Instant::now() + self.config.timeout).await {
            Ok(outcome) => Reply::Answer(Answer::Outcome(outcome)),
            Err(error) => Reply::Failed(error.to_string()),
        }
    }

    /// Waits until this node is a member. If this node creates the cluster, it also waits for all
    /// initial members to join.
    pub(crate) async fn settle(&self) -> Result<()> {
        let identity = self.peers.identity.get();
        let far = || Instant::now() + Duration::from_secs(3600);
        if identity.founding > 0 {
            let found = [Operation::Found { size: identity.founding }, self.joining(None)];
            for operation in found {
                self.router.operate(CATALOGUE, operation, far()).await?;
            }
        } else if identity.starts > 1 {
            return Ok(());
        }
        let size = usize::try_from(identity.founding).unwrap_or(usize::MAX);
        let mut seen = None;
        loop {
            // Wait with `reach`, which works even if the catalogue log restarts.
            let changed = self.logs.reach(CATALOGUE, Instant::now() + SILENCE, |now| Some(now.end) != seen);
            let (group, now) = match changed.await {
                Ok(changed) => changed,
                Err(error)
                    if self.logs.is_closed()
                        || matches!(self.logs.state_of(CATALOGUE), Some(Serving::Failed(_))) =>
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
            self.peers.identity.join(cluster, 0).await.map_err(Error::io("founding the cluster"))?;
        }
        Ok(())
    }

    /// Tells the cluster that this node has a new address or a new version.
    async fn moved(&self) {
        let deadline = Instant::now() + self.config.timeout;
        if let Err(error) = self.router.operate(CATALOGUE, self.joining(None), deadline).await {
            tracing::warn!(%error, "the cluster does not know the new address of this node yet");
        }
    }

    /// Tells the cluster that this node has a new address, format version or rack. Repeats the request until
    /// the catalogue contains the change.
    pub(crate) async fn advertise(self: Arc<Self>) {
        loop {
            let own = self.peers.raft();
            let member = self.logs.catalogue().members.into_values().find(|member| member.raft == own);
            if member.is_some_and(|member| {
                member.address != self.peers.identity.address()
                    || member.level != self.peers.identity.hello().level
            }) {
                self.moved().await;
            }
            self.placer.describe(&self.logs.catalogue()).await;
            tokio::time::sleep(PAUSE * 5).await;
        }
    }
}
