//! Reports the state of a node through the `Status` struct, metrics, and events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::time::Duration;

use openraft::{LogIdOptionExt, RaftMetrics, ServerState};

use crate::api::compaction::CompactionStatus;
use crate::format::names::split;
use crate::format::state::{CATALOGUE, Member};
use crate::format::types::Types;
use crate::host::core::Host;
use crate::host::logs::Serving;
use crate::replica::group::Group;
use crate::support::rules::{Rule, broken};

/// A voter counts as up to date if it lacks at most this many entries.
const CLOSE: u64 = 256;

const PAUSE: Duration = Duration::from_secs(1);
/// The metrics of a parked log are updated only once in this many rounds.
const PARKED_ROUNDS: u64 = 10;
/// A bad state is reported when it has lasted this many rounds. Shorter ones are a part of each start.
const LASTING_ROUNDS: u32 = 3;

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

/// Whether a node's copy of a log is whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Health {
    /// The node knows of no damage.
    Intact,
    /// The node has lost data. It takes no part in the log until all other voters have answered.
    Fenced,
    /// The node fetches entries that it has lost, or that are damaged.
    Healing,
    /// The node cannot heal or run the log at the moment. See [`LogStatus::failure`].
    Damaged,
}

impl Health {
    const ALL: [Health; 4] = [Health::Intact, Health::Fenced, Health::Healing, Health::Damaged];

    /// The name of the state in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Health::Intact => "intact",
            Health::Fenced => "fenced",
            Health::Healing => "healing",
            Health::Damaged => "damaged",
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
    /// The ids of the other nodes, also of those that are leaving. Unlike `members`, this list does
    /// not need the catalogue.
    pub peers: Vec<u64>,
    /// The ids of the nodes that do not answer this node.
    pub down: Vec<u64>,
    /// Whether a majority of the voters answers this node. If not, [`LogStatus::leader`] is stale.
    pub has_majority: bool,
    /// The ids of the members that keep this node's port open to strangers, because they have not
    /// shown a key yet. They are down, or lack [`Config::peer_secrets`].
    ///
    /// [`Config::peer_secrets`]: crate::Config::peer_secrets
    pub without_key: Vec<u64>,
    /// Whether this node's disk is full, so that it takes no more records.
    pub disk_full: bool,
    /// The logs that this node holds, sorted by name. [`Node::placements`](crate::Node::placements) has the
    /// others.
    pub logs: Vec<LogStatus>,
    /// The internal log that lists the members and the logs.
    pub catalogue: LogStatus,
}

/// The state of one log on one node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogStatus {
    /// The log's name.
    pub name: String,
    /// This node's role.
    pub role: Role,
    /// Why the log is stopped or cannot be healed, and what to do.
    pub failure: Option<String>,
    /// Whether this node's copy of the log is whole.
    pub health: Health,
    /// The number of Raft entries that this node is known to have lost, and has not got back yet.
    pub entries_to_heal: u64,
    /// The number of repairs since this node started.
    pub healed: u64,
    /// How many more voters can fail before appends stop. A voter does not count while it is
    /// silent, fenced, far behind, or out of space. Only the leader knows this number.
    pub spare_voters: Option<u64>,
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
    /// The ids of the members that are not yet full voters of this log, as far as this node knows.
    pub joining: Vec<u64>,
    /// `None` if the log is not compacted and never was, or does not run here.
    pub compaction: Option<CompactionStatus>,
    /// Whether too few of the log's own voters answer this node. This is for `stonelogd`, and not promised.
    #[doc(hidden)]
    pub lacks_majority: bool,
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
    status_of(node, |_| true)
}

/// The state of the node, with the logs that are `wanted`.
fn status_of(node: &Host, wanted: impl Fn(&Serving) -> bool) -> Status {
    let identity = node.shared.peers.identity.get();
    let (peers, members) = (&node.shared.peers, node.logs.catalogue().members);
    // A replaced node has the id of its replacement, which must not look dead.
    let is_replaced = |raft: u64, id: u64| {
        members.get(&id).is_some_and(|member| member.raft != raft)
            && peers.admission.removed().contains(&raft)
    };
    let down = identity
        .peers
        .iter()
        .filter(|(raft, peer)| peers.pulses.is_down(**raft) && !is_replaced(**raft, peer.member));
    let logs = node
        .logs
        .serving()
        .into_iter()
        .filter(|(key, serving)| key != CATALOGUE && wanted(serving) && !node.logs.is_deleted(key));
    let mut logs: Vec<_> = logs.map(|(key, serving)| log_status(node, &members, key, serving)).collect();
    logs.sort_by(|one, other| one.name.cmp(&other.name));
    // Raft ids are random, so their order means nothing to a person.
    let sorted = |mut ids: Vec<u64>| {
        ids.sort_unstable();
        ids
    };
    Status {
        id: identity.member,
        cluster: identity.cluster,
        members: members.iter().map(|(id, member)| (*id, member.address.clone())).collect(),
        peers: sorted(identity.peers.values().map(|peer| peer.member).collect()),
        down: sorted(down.map(|(_, peer)| peer.member).collect()),
        has_majority: has_majority(node),
        without_key: sorted(peers.admission.gate().map(|gate| gate.waits_for(&identity)).unwrap_or_default()),
        disk_full: node.shared.space.is_full(),
        logs,
        catalogue: log_status(
            node,
            &members,
            CATALOGUE.to_string(),
            node.logs.state_of(CATALOGUE).unwrap_or(Serving::Starting),
        ),
    }
}

/// A follower still hears its leader when the other voters are dead. Only the pings show that.
fn has_majority(node: &Host) -> bool {
    let Some(Serving::Running(catalogue)) = node.logs.state_of(CATALOGUE) else { return true };
    reaches_majority(&catalogue, &catalogue.metrics())
}

fn reaches_majority(group: &Group, metrics: &RaftMetrics<Types>) -> bool {
    let pulses = &group.shared.peers.pulses;
    let mut sets = metrics.membership_config.membership().get_joint_config().iter();
    sets.all(|voters| voters.iter().filter(|raft| pulses.is_down(**raft)).count() * 2 < voters.len().max(1))
}

/// The members that some set of voters lacks. Only a committed set counts.
fn joining(group: &Group, members: &BTreeMap<u64, Member>) -> Vec<u64> {
    let sets = group.applied.state().membership.membership().get_joint_config().clone();
    let is_joining = |raft: u64| match sets.is_empty() {
        true => raft == group.shared.peers.raft(),
        false => sets.iter().any(|voters| !voters.contains(&raft)),
    };
    let placement = group.shared.map.get(&group.name);
    let is_wanted = |raft: u64| placement.as_ref().is_none_or(|it| it.wish.nodes.contains(&raft));
    members
        .iter()
        .filter(|(_, member)| is_wanted(member.raft) && is_joining(member.raft))
        .map(|(id, _)| *id)
        .collect()
}

/// The state of a log, as far as it does not depend on a running Raft.
fn stopped_status(node: &Host, name: String, serving: &Serving) -> LogStatus {
    let (standing, record) =
        (node.shared.peers.ledger.standing(&name), node.logs.health(&name).unwrap_or_default());
    let repairs = record.repairs();
    let failure = match serving {
        Serving::Waiting(why) | Serving::Failed(why) => Some(why.clone()),
        _ => repairs.trouble.clone(),
    };
    let (holes, missing) = repairs.found.as_ref().map_or((0, 0), |found| {
        let wanted = standing.floor.max(found.witness.seen().last).next_index();
        let holes = found.store.as_ref().map_or(0, |store| store.holes.count());
        (holes, wanted.saturating_sub(found.held().next_index()))
    });
    let is_new_copy =
        node.shared.map.get(&name).is_some_and(|it| !it.is_complete_on(node.shared.peers.raft()));
    let health = match () {
        () if standing.fence.is_some() => Health::Fenced,
        () if failure.is_some() => Health::Damaged,
        () if (standing.floor.is_some() && !is_new_copy) || holes > 0 || repairs.is_mending => {
            Health::Healing
        }
        () => Health::Intact,
    };
    LogStatus {
        name: split(&name).0.to_string(),
        role: Role::Stopped,
        failure,
        health,
        entries_to_heal: if health == Health::Intact { 0 } else { holes + missing },
        healed: repairs.healed,
        spare_voters: None,
        term: 0,
        leader: None,
        first_offset: 0,
        next_offset: 0,
        followers: Vec::new(),
        joining: Vec::new(),
        compaction: None,
        lacks_majority: false,
    }
}

/// How many voters a leader can lose.
fn spare_voters(group: &Group, metrics: &RaftMetrics<Types>) -> u64 {
    let end = metrics.last_log_index.map_or(0, |last| last + 1);
    let is_useful =
        |(id, has): &(u64, u64)| has + CLOSE >= end && group.shared.peers.pulses.is_full(*id) != Some(true);
    let mut useful: Vec<u64> =
        group.lively_voters(metrics, true).into_iter().filter(is_useful).map(|(id, _)| id).collect();
    useful.extend((!group.shared.space.is_full()).then_some(metrics.id));
    let sets = metrics.membership_config.membership().get_joint_config().iter();
    let spare =
        sets.map(|set| useful.iter().filter(|id| set.contains(id)).count().saturating_sub(set.len() / 2 + 1));
    spare.min().unwrap_or_default() as u64
}

fn log_status(node: &Host, members: &BTreeMap<u64, Member>, name: String, serving: Serving) -> LogStatus {
    let mut status = stopped_status(node, name, &serving);
    let Serving::Running(group) = serving else { return status };
    let metrics = group.metrics();
    let member = |raft: u64| node.shared.peers.addresses.member(raft);
    status.role = match metrics.state {
        ServerState::Leader => Role::Leader,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Learner => Role::Learner,
        ServerState::Shutdown => Role::Stopped,
    };
    status.spare_voters = (status.role == Role::Leader).then(|| spare_voters(&group, &metrics));
    status.lacks_majority = !reaches_majority(&group, &metrics) && !broken(Rule::VotersMakeMajority);
    status.term = metrics.current_term;
    status.joining = joining(&group, members);
    status.leader = metrics.current_leader.and_then(member);
    let progress = *group.applied.progress().borrow();
    (status.first_offset, status.next_offset) = (progress.first_offset, progress.next_offset);
    status.compaction = CompactionStatus::of(&group, status.role == Role::Leader);
    if progress.is_partial && status.health == Health::Intact {
        status.health = Health::Healing;
    }
    let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
    let last = metrics.last_log_index.map_or(0, |last| last + 1);
    for (raft, matched) in metrics.replication.unwrap_or_default() {
        if let (Some(id), true) = (member(raft), raft != metrics.id) {
            let lag = last.saturating_sub(matched.next_index());
            status.followers.push(FollowerStatus { id, voter: voters.contains(&raft), lag });
        }
    }
    status.followers.sort_by_key(|follower| follower.id);
    status
}

/// Counts the rounds for which a bad state has lasted.
#[derive(Debug, Default)]
struct Streak(u32);

impl Streak {
    /// Returns `Some(true)` once when the state has lasted, and `Some(false)` once when it then ends.
    fn note(&mut self, is_bad: bool) -> Option<bool> {
        let had_lasted = self.0 >= LASTING_ROUNDS;
        self.0 = if is_bad { self.0.saturating_add(1) } else { 0 };
        (had_lasted != (self.0 >= LASTING_ROUNDS)).then_some(is_bad)
    }
}

/// What the events have said about the other nodes.
#[derive(Debug, Default)]
struct Told {
    down: BTreeMap<u64, Streak>,
    no_majority: Streak,
    open_port: Streak,
}

impl Told {
    /// Emits one event for each change, however many logs it concerns.
    fn report(&mut self, node: &Host, status: &Status) {
        let (peers, known) = (&node.shared.peers, node.shared.peers.identity.get().peers);
        self.down.retain(|raft, _| known.contains_key(raft));
        for (raft, peer) in known {
            let (id, address) = (peer.member, peer.address);
            match self.down.entry(raft).or_default().note(peers.pulses.is_down(raft)) {
                Some(true) => tracing::warn!(name: "stonelog.cluster.node_down",
                    member = id, address, why = peers.links.failure(raft), "node {id} does not answer"),
                Some(false) => tracing::info!(name: "stonelog.cluster.node_up",
                    member = id, address, "node {id} answers again"),
                None => {}
            }
        }
        match self.no_majority.note(!status.has_majority) {
            Some(true) => tracing::error!(name: "stonelog.cluster.no_majority", down = ?status.down,
                "this node reaches no majority, so it takes no records. Start the nodes that are down"),
            Some(false) => {
                tracing::info!(name: "stonelog.cluster.majority", "this node reaches a majority again")
            }
            None => {}
        }
        if self.open_port.note(!status.without_key.is_empty()) == Some(true) {
            tracing::warn!(name: "stonelog.cluster.port_open", members = ?status.without_key,
                "the port for peers stays open to strangers until these members have a key. Upgrade them");
        }
        metrics::gauge!("stonelog_cluster_nodes_down").set(status.down.len() as f64);
    }
}

/// Publishes the health of a log.
fn report_health(log: &LogStatus, no_redundancy: &mut Streak) {
    let labels = [("log", log.name.clone())];
    for health in Health::ALL {
        let labels = [("log", log.name.clone()), ("health", health.name().to_string())];
        metrics::gauge!("stonelog_cluster_health", &labels).set(f64::from(log.health == health));
    }
    // Prometheus would miss the first repair of a counter that appears with it.
    metrics::counter!("stonelog_cluster_healed_total", &labels).increment(0);
    metrics::gauge!("stonelog_cluster_entries_to_heal", &labels).set(log.entries_to_heal as f64);
    metrics::gauge!("stonelog_cluster_spare_voters", &labels)
        .set(log.spare_voters.map_or(-1.0, |spare| spare as f64));
    // Two voters never have a spare one.
    let should_have_spare = log.followers.iter().filter(|follower| follower.voter).count() >= 2;
    if no_redundancy.note(should_have_spare && log.spare_voters == Some(0)) == Some(true) {
        tracing::warn!(name: "stonelog.cluster.no_redundancy",
            log = %log.name, "one more failure stops the log");
    }
}

/// Takes back the role of each log that has left this node. `status` must have all logs.
fn forget_former<T>(status: &Status, known: &mut BTreeMap<String, T>) {
    known.retain(|name, _| {
        let is_here = status.logs.binary_search_by(|log| log.name.cmp(name)).is_ok();
        for role in Role::ALL.iter().filter(|_| !is_here) {
            metrics::gauge!("stonelog_cluster_role", "log" => name.clone(), "role" => role.name()).set(0.0);
        }
        is_here
    });
}

/// Updates the metrics once a second. Emits an event when the leader of a log changes.
pub(crate) async fn report(node: Weak<Host>) {
    super::help::describe();
    let (mut leaders, mut spares, mut told) =
        (BTreeMap::new(), BTreeMap::<String, Streak>::new(), Told::default());
    for round in 0_u64.. {
        let Some(inner) = node.upgrade() else { return };
        let is_resting = |group: &Group| group.rest.is_parked_since(PAUSE * 2);
        let status = status_of(&inner, |serving| {
            round % PARKED_ROUNDS == 0 || !matches!(serving, Serving::Running(group) if is_resting(group))
        });
        told.report(&inner, &status);
        inner.in_sync.observe_replicas();
        inner.shared.reads.expire();
        crate::api::reports::whereabouts::report(&inner);
        let placements = inner.shared.map.all();
        let moving: BTreeSet<_> =
            placements.iter().filter(|(_, it)| it.before.is_some()).map(|(key, _)| split(key).0).collect();
        if round % PARKED_ROUNDS == 0 {
            forget_former(&status, &mut leaders);
            spares.retain(|name, _| name == CATALOGUE || leaders.contains_key(name));
        }
        drop(inner);
        for log in status.logs.iter().chain([&status.catalogue]) {
            report_health(log, spares.entry(log.name.clone()).or_default());
        }
        for log in &status.logs {
            let labels = [("log", log.name.clone())];
            for role in Role::ALL {
                let labels = [("log", log.name.clone()), ("role", role.name().to_string())];
                metrics::gauge!("stonelog_cluster_role", &labels).set(f64::from(log.role == role));
            }
            metrics::gauge!("stonelog_cluster_leader", &labels).set(log.leader.unwrap_or_default() as f64);
            metrics::gauge!("stonelog_cluster_term", &labels).set(log.term as f64);
            metrics::gauge!("stonelog_cluster_next_offset", &labels).set(log.next_offset as f64);
            if !placements.is_empty() {
                metrics::gauge!("stonelog_cluster_moving", &labels)
                    .set(f64::from(moving.contains(&*log.name)));
            }
            log.compaction.iter().for_each(|compaction| compaction.report(&labels));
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
        tokio::time::sleep(PAUSE).await;
    }
}
