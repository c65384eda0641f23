//! The catalogue lists the members of the cluster. This module makes the membership of each log
//! match the catalogue.
//!
//! A log's leader adds new members as learners (non-voting members). When the learners are up to
//! date, the leader switches to the new set of voters in one step. If the leader fails during the
//! switch, the next leader completes the switch. Invariant: while a removed member still belongs to
//! a log, the other nodes accept its connections. The reason is that a log may need the member's
//! vote to complete the removal.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::{ChangeMembers, EmptyNode, LogIdOptionExt, RaftMetrics, ServerState};
use tokio::time::Instant;

use crate::format::operation::Operation;
use crate::format::state::{CATALOGUE, Catalogue, Outcome};
use crate::format::types::Types;
use crate::format::wire::REMOVED;
use crate::host::core::{Host, Serving};
use crate::host::router::unexpected;
use crate::replica::group::Group;
use crate::support::error::{Error, Result};

/// The pause between two membership checks.
const PAUSE: Duration = Duration::from_millis(200);
/// A learner becomes a voter when it is at most this many entries behind the leader.
const CAUGHT_UP: u64 = 64;

/// Updates the members of a log regularly, until the log stops.
pub(crate) async fn reconcile(node: Weak<Host>, group: Arc<Group>) {
    loop {
        group.rest.awake().await;
        tokio::time::sleep(PAUSE).await;
        let Some(node) = node.upgrade() else { return };
        if let Err(error) = look(&node, &group).await {
            tracing::info!(log = %group.name, %error, "the change of members will continue later");
        }
    }
}

fn wanted(node: &Host) -> BTreeSet<u64> {
    node.catalogue().members.values().map(|member| member.raft).collect()
}

/// Whether the log has exactly the members of the catalogue, and all of them vote.
pub(crate) fn is_settled(node: &Host, metrics: &RaftMetrics<Types>) -> bool {
    let (wanted, membership) = (wanted(node), metrics.membership_config.membership());
    let has_no_others = membership.nodes().all(|(id, _)| wanted.contains(id));
    wanted.is_empty() || (has_no_others && *membership.get_joint_config() == [wanted])
}

async fn look(node: &Host, group: &Group) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    if group.raft.as_leader().is_err() {
        return Ok(());
    }
    let metrics = group.metrics();
    if metrics.state != ServerState::Leader || is_settled(node, &metrics) {
        return Ok(());
    }
    let membership = metrics.membership_config.membership();
    let joint = membership.get_joint_config().len() > 1;
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let nodes: BTreeSet<u64> = membership.nodes().map(|(id, _)| *id).collect();
    // This node's copy of the catalogue may be outdated, so wait for the newest entries.
    node.latest(CATALOGUE, Instant::now() + Duration::from_secs(2)).await?;
    let wanted = wanted(node);
    if is_settled(node, &metrics) {
        return Ok(());
    }
    // Keep replicating the catalogue to a removed member until the member has left all other logs.
    // The member may still be the leader of one of those logs. It stays the leader until it sees
    // its own removal in the catalogue.
    let is_catalogue = &*group.name == CATALOGUE;
    let mut former: BTreeSet<u64> = &(&nodes - &wanted) - &voters;
    let logs = node.catalogue().logs;
    former.retain(|raft| !is_catalogue || !logs.keys().any(|log| node.may_be_in(log, *raft)));
    if !former.is_empty() && !joint {
        group.raft.change_membership(ChangeMembers::RemoveNodes(former), false).await?;
        return Ok(());
    }
    for newcomer in wanted.difference(&nodes) {
        group.raft.add_learner(*newcomer, EmptyNode {}, false).await?;
    }
    let metrics = group.metrics();
    let replication = metrics.replication.unwrap_or_default();
    let caught_up = |id: &u64| {
        let matched = replication.get(id).and_then(|matched| matched.index());
        matched.is_some_and(|matched| matched + CAUGHT_UP >= metrics.last_log_index.unwrap_or_default())
    };
    if (joint || wanted != voters) && wanted.iter().all(|id| voters.contains(id) || caught_up(id)) {
        tracing::info!(
            name: "stonelog.cluster.members",
            log = %group.name, members = wanted.len(),
            "changing the log's voting members"
        );
        group.raft.change_membership(wanted, is_catalogue).await?;
    }
    Ok(())
}

impl Host {
    pub(crate) async fn latest_catalogue(&self, deadline: Instant) -> Result<Catalogue> {
        Ok(self.latest(CATALOGUE, deadline).await?.0.applied.state().catalogue.clone())
    }

    /// Removes a member from the catalogue, and waits until the member has left every log.
    pub(crate) async fn remove_member(&self, id: u64, deadline: Instant) -> Result<()> {
        let is_own = id == self.shared.config.id;
        let removed = async {
            if is_own && self.is_known_as_removed().await {
                return Ok(());
            }
            let raft = if is_own {
                Some(self.shared.peers.raft())
            } else {
                self.latest_catalogue(deadline).await?.members.get(&id).map(|member| member.raft)
            };
            if let Some(raft) = raft {
                match self.operate(CATALOGUE, Operation::Leave { raft }, deadline).await? {
                    Outcome::Done => {}
                    outcome => return Err(unexpected(&outcome)),
                }
            }
            if is_own {
                // A removed member receives no more entries. So it must ask its peers whether the
                // removal is complete.
                while !self.is_known_as_removed().await {
                    tokio::time::sleep(PAUSE).await;
                }
                return Ok(());
            }
            let catalogue = self.latest_catalogue(deadline).await?;
            while catalogue.gone.iter().any(|raft| self.may_be_in_a_log(&catalogue, *raft)) {
                tokio::time::sleep(PAUSE).await;
            }
            self.forget_former_members(&catalogue);
            Ok(())
        };
        let removed = tokio::time::timeout_at(deadline, removed).await;
        removed.unwrap_or_else(|_| Err(Error::TimedOut { log: CATALOGUE.to_string() }))
    }

    /// Whether any peer reports that this node was removed.
    async fn is_known_as_removed(&self) -> bool {
        let addresses = self.shared.peers.addresses();
        let greetings = addresses.iter().map(|address| self.shared.peers.dial(address));
        let mut errors = futures_util::future::join_all(greetings).await.into_iter().filter_map(Result::err);
        errors.any(|error| error.kind() == ErrorKind::PermissionDenied && error.to_string().contains(REMOVED))
    }

    /// Blocks connections from removed members. A member is blocked only after it has left every
    /// log.
    pub(crate) fn forget_former_members(&self, catalogue: &Catalogue) {
        let peers = &self.shared.peers;
        for raft in &catalogue.gone {
            if !peers.is_gone(*raft) && !self.may_be_in_a_log(catalogue, *raft) {
                peers.forget(*raft);
            }
        }
    }

    /// Whether the node with id `raft` might still belong to at least one log. Uses only local
    /// state.
    fn may_be_in_a_log(&self, catalogue: &Catalogue, raft: u64) -> bool {
        let mut logs = catalogue.logs.keys().map(String::as_str).chain([CATALOGUE]);
        logs.any(|log| self.may_be_in(log, raft))
    }

    fn may_be_in(&self, log: &str, raft: u64) -> bool {
        match self.state_of(log) {
            Some(Serving::Running(group)) => {
                let committed = group.applied.state().membership.clone();
                [&committed, &*group.metrics().membership_config].into_iter().any(|members| {
                    members.log_id().is_none() || members.membership().get_node(&raft).is_some()
                })
            }
            Some(Serving::Failed(_)) => false,
            Some(Serving::Starting | Serving::Waiting(_)) | None => true,
        }
    }
}
