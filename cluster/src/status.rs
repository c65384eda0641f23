//! Reports the state of a node through the `Status` struct, metrics, and events.

use std::sync::Weak;
use std::time::Duration;

use openraft::{LogIdOptionExt, ServerState};

use crate::format::state::CATALOGUE;
use crate::host::core::{Host, Serving};

/// The Raft role that a node has for one log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// The node accepts appends.
    Leader,
    /// The node votes, and copies the leader's entries.
    Follower,
    /// The node asks for votes to become the leader.
    Candidate,
    /// The node copies the leader's entries, and does not vote yet.
    Learner,
    /// The log is not running on this node. See [`LogStatus::failure`].
    Stopped,
}

impl Role {
    const ALL: [Role; 5] = [Role::Leader, Role::Follower, Role::Candidate, Role::Learner, Role::Stopped];

    /// The name of the role in metrics and events.
    pub fn name(self) -> &'static str {
        match self {
            Role::Leader => "leader",
            Role::Follower => "follower",
            Role::Candidate => "candidate",
            Role::Learner => "learner",
            Role::Stopped => "stopped",
        }
    }
}

/// The state of a node. See [`Node::status`](crate::Node::status).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// The node's id.
    pub id: u64,
    /// The cluster's identity.
    pub cluster: Option<u128>,
    /// The ids and addresses of the members.
    pub members: Vec<(u64, String)>,
    /// Whether appends are rejected because this node's disk is full.
    pub disk_full: bool,
    /// The logs, sorted by name.
    pub logs: Vec<LogStatus>,
}

/// The state of one log on one node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogStatus {
    /// The log's name.
    pub name: String,
    /// This node's role.
    pub role: Role,
    /// The reason why the log is stopped.
    pub failure: Option<String>,
    /// The Raft term of the current leader.
    pub term: u64,
    /// The id of the leader, if this node knows the leader.
    pub leader: Option<u64>,
    /// The offset of the first record.
    pub first_offset: u64,
    /// The offset after the last committed record.
    pub next_offset: u64,
    /// How far each follower is behind the leader. Only the leader fills this list. On other nodes,
    /// it is empty.
    pub followers: Vec<FollowerStatus>,
}

/// How far a member is behind the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FollowerStatus {
    /// The member's id.
    pub id: u64,
    /// Whether the member can vote.
    pub voter: bool,
    /// The number of Raft entries that the member still lacks. The number of missing records can be
    /// much higher, because one entry can contain thousands of appends.
    pub lag: u64,
}

pub(crate) fn status(node: &Host) -> Status {
    let identity = node.shared.peers.identity();
    let members = node.catalogue().members.into_iter().map(|(id, member)| (id, member.address)).collect();
    let logs = node.serving().into_iter().filter(|(name, _)| name != CATALOGUE);
    Status {
        id: identity.member,
        cluster: identity.cluster,
        members,
        disk_full: node.shared.space.is_full(),
        logs: logs.map(|(name, serving)| log_status(node, name, serving)).collect(),
    }
}

fn log_status(node: &Host, name: String, serving: Serving) -> LogStatus {
    let mut status = LogStatus {
        name,
        role: Role::Stopped,
        failure: None,
        term: 0,
        leader: None,
        first_offset: 0,
        next_offset: 0,
        followers: Vec::new(),
    };
    let group = match serving {
        Serving::Running(group) => group,
        Serving::Failed(why) => return LogStatus { failure: Some(why), ..status },
        Serving::Starting => return status,
    };
    let metrics = group.metrics();
    let member = |raft: u64| node.shared.peers.member(raft);
    status.role = match metrics.state {
        ServerState::Leader => Role::Leader,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Learner => Role::Learner,
        ServerState::Shutdown => Role::Stopped,
    };
    status.term = metrics.current_term;
    status.leader = metrics.current_leader.and_then(member);
    let progress = *group.applied.progress().borrow();
    (status.first_offset, status.next_offset) = (progress.first_offset, progress.next_offset);
    let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
    let last = metrics.last_log_index.map_or(0, |last| last + 1);
    for (raft, matched) in metrics.replication.unwrap_or_default() {
        if let (Some(id), true) = (member(raft), raft != metrics.id) {
            let lag = last.saturating_sub(matched.next_index());
            status.followers.push(FollowerStatus { id, voter: voters.contains(&raft), lag });
        }
    }
    status
}

/// Updates the metrics once a second. Emits an event when the leader of a log changes.
pub(crate) async fn report(node: Weak<Host>) {
    let mut leaders = std::collections::BTreeMap::new();
    loop {
        let Some(inner) = node.upgrade() else { return };
        let status = status(&inner);
        drop(inner);
        for log in &status.logs {
            let labels = [("log", log.name.clone())];
            for role in Role::ALL {
                let labels = [("log", log.name.clone()), ("role", role.name().to_string())];
                metrics::gauge!("stonelog_cluster_role", &labels).set(f64::from(log.role == role));
            }
            metrics::gauge!("stonelog_cluster_leader", &labels).set(log.leader.unwrap_or_default() as f64);
            metrics::gauge!("stonelog_cluster_term", &labels).set(log.term as f64);
            metrics::gauge!("stonelog_cluster_next_offset", &labels).set(log.next_offset as f64);
            for follower in &log.followers {
                let labels = [("log", log.name.clone()), ("member", follower.id.to_string())];
                metrics::gauge!("stonelog_cluster_lag_entries", &labels).set(follower.lag as f64);
            }
            let known = leaders.insert(log.name.clone(), (log.term, log.leader));
            if known != Some((log.term, log.leader)) {
                tracing::info!(
                    name: "stonelog.cluster.leader",
                    log = %log.name, term = log.term, leader = log.leader, role = log.role.name(),
                    "leader changed"
                );
            }
        }
        metrics::gauge!("stonelog_cluster_disk_full").set(f64::from(status.disk_full));
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
