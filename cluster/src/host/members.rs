//! The catalogue lists the members of the cluster. This module adds these members to each log, and
//! removes all other members from it.
//!
//! The leader of a log first adds new members as learners, which do not vote yet. When the learners
//! have caught up, the leader changes the voters in one step. If the leader fails before it has
//! finished, the next leader continues.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::{EmptyNode, LogIdOptionExt, ServerState};
use tokio::time::Instant;

use crate::format::state::CATALOGUE;
use crate::host::core::Host;
use crate::replica::group::Group;

/// The pause between two checks.
const PAUSE: Duration = Duration::from_millis(200);
/// A learner gets a vote when it is at most this many entries behind.
const CAUGHT_UP: u64 = 64;

/// Updates the members of a log regularly, until the log stops.
pub(crate) async fn reconcile(node: Weak<Host>, group: Arc<Group>) {
    loop {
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

async fn look(node: &Host, group: &Group) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let metrics = group.metrics();
    if metrics.state != ServerState::Leader {
        return Ok(());
    }
    let membership = metrics.membership_config.membership();
    let joint = membership.get_joint_config().len() > 1;
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let nodes: BTreeSet<u64> = membership.nodes().map(|(id, _)| *id).collect();
    let done =
        |wanted: &BTreeSet<u64>| wanted.is_empty() || (!joint && *wanted == voters && *wanted == nodes);
    if done(&wanted(node)) {
        return Ok(());
    }
    // This node's copy of the catalogue may be outdated, so wait for the newest entries.
    node.latest(CATALOGUE, Instant::now() + Duration::from_secs(2)).await?;
    let wanted = wanted(node);
    if done(&wanted) {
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
    if wanted.iter().all(|id| voters.contains(id) || caught_up(id)) {
        tracing::info!(
            name: "stonelog.cluster.members",
            log = %group.name, members = wanted.len(),
            "the voting members of the log change"
        );
        group.raft.change_membership(wanted, false).await?;
    }
    Ok(())
}
