//! The leader of a placed log makes its members match the placement, one step at a time.
//!
//! It adds learners, switches the voters, hands over if it leaves, and removes the former voters. When
//! every voter has all that, it tells the catalogue. Each step follows from the catalogue and the
//! membership, so a new leader goes on.
//!
//! Invariant: a step needs the newest catalogue, and this node must lead from before that read until the
//! step takes effect. Otherwise, a node could become a voter after it has dropped the log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::raft::Precondition;
use openraft::{ChangeMembers, EmptyNode, LogIdOptionExt, RaftMetrics};
use tokio::time::Instant;

use crate::format::ids::{LeaderId, LogId};
use crate::format::operation::Operation;
use crate::format::parts::placement::{Placement, Spread};
use crate::format::state::{CATALOGUE, Outcome};
use crate::format::types::Types;
use crate::host::router::Router;
use crate::replica::group::Group;
use crate::support::rules::{Rule, broken};

/// A member has caught up if it gets the leader's entries within this time.
const CLOSE: Duration = Duration::from_secs(2);
const PATIENCE: Duration = Duration::from_secs(2);

pub(crate) type Trouble = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug)]
enum Step {
    Add(BTreeSet<u64>),
    Switch(BTreeSet<u64>),
    HandOver(u64),
    Remove(BTreeSet<u64>),
    Arrive(LogId),
}

/// A member's attempt to reach what the leader had at `since`.
#[derive(Debug, Clone, Copy)]
struct Lap {
    end: u64,
    since: Instant,
    was_quick: bool,
}

/// What a leader remembers of a move.
#[derive(Debug, Default)]
pub(crate) struct Mover {
    /// The leader, the placement's version and the membership that the other fields belong to.
    basis: Option<(LeaderId, u64, Option<LogId>)>,
    laps: BTreeMap<u64, Lap>,
    /// What every voter must have before the move ends.
    floor: Option<LogId>,
}

fn matched(metrics: &RaftMetrics<Types>, raft: u64) -> Option<LogId> {
    *metrics.replication.as_ref()?.get(&raft)?
}

impl Mover {
    pub(crate) async fn look(
        &mut self,
        router: &Router,
        group: &Group,
        placement: &Placement,
    ) -> Result<(), Trouble> {
        let Ok(leader) = group.raft.as_leader().map(|leader| leader.to_committed_leader_id()) else {
            return Ok(());
        };
        let metrics = group.metrics();
        let membership = *metrics.membership_config.log_id();
        let basis = Some((leader, placement.version, membership));
        if self.basis != basis {
            *self = Mover { basis, ..Mover::default() };
        }
        let Some(step) = self.next_step(group, &metrics, placement, leader) else { return Ok(()) };
        let (key, version) = (group.name.to_string(), placement.version);
        if !broken(Rule::MoverIsCurrent) && !is_newest(router, &key, version).await? {
            return Ok(());
        }
        let change = async |change: ChangeMembers<u64, EmptyNode>| {
            let conditions = [
                Precondition::CommittedLeaderId { committed_leader_id: leader },
                Precondition::LastMembershipLogId { last_membership_log_id: membership },
            ];
            group.raft.change_membership_if(change, true, conditions).await.map(drop)
        };
        tracing::debug!(log = key, ?step, "the move goes on");
        match step {
            Step::Add(nodes) => {
                note_ages(router, group).await?;
                change(ChangeMembers::AddNodes(nodes.into_iter().map(|raft| (raft, EmptyNode {})).collect()))
                    .await?;
            }
            Step::Switch(voters) => change(ChangeMembers::ReplaceAllVoters(voters)).await?,
            Step::Remove(nodes) => change(ChangeMembers::RemoveNodes(nodes)).await?,
            Step::HandOver(transferee) => _ = group.transferee.send_replace(Some(transferee)),
            Step::Arrive(floor) if still_leads(group, leader).await => {
                let arrive = Spread::Arrive { key, version, floor }.into();
                if router.operate(CATALOGUE, arrive, Instant::now() + PATIENCE).await? == Outcome::Done {
                    tracing::info!(name: "stonelog.cluster.moved", log = %group.name, "the log has moved");
                }
            }
            Step::Arrive(_) => {}
        }
        Ok(())
    }

    fn next_step(
        &mut self,
        group: &Group,
        metrics: &RaftMetrics<Types>,
        placement: &Placement,
        leader: LeaderId,
    ) -> Option<Step> {
        let (wanted, membership) = (placement.wish.voters(), metrics.membership_config.membership());
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let nodes: BTreeSet<u64> = membership.nodes().map(|(raft, _)| *raft).collect();
        group
            .throttle
            .limit(wanted.difference(&voters).copied(), metrics.last_log_index.map_or(0, |last| last + 1));
        // The leader must have committed an entry of its own, and the last change of members.
        let applied = metrics.last_applied.filter(|id| *id.committed_leader_id() == leader)?;
        if metrics.membership_config.log_id().index() > Some(applied.index()) {
            return None;
        }
        if !wanted.is_subset(&nodes) {
            return Some(Step::Add(&wanted - &nodes));
        }
        let ready: BTreeSet<u64> =
            wanted.iter().copied().filter(|it| self.keeps_up(group, metrics, *it)).collect();
        if *membership.get_joint_config() != [wanted.clone()] {
            let has_majority = ready.len() * 2 > wanted.len() || broken(Rule::LiveMajority);
            let have_copied = wanted.difference(&voters).all(|raft| ready.contains(raft));
            return (has_majority && have_copied).then_some(Step::Switch(wanted));
        }
        if !wanted.contains(&metrics.id) {
            return placement
                .wish
                .nodes
                .iter()
                .find(|raft| ready.contains(raft))
                .copied()
                .map(Step::HandOver);
        }
        // A second entry with the same voters shows a healing node that the former ones do not count.
        if nodes != wanted {
            return Some(Step::Remove(&nodes - &wanted));
        }
        placement.before.as_ref()?;
        let floor = *self.floor.get_or_insert(applied);
        let is_complete = |raft: &u64| ready.contains(raft) && matched(metrics, *raft) >= Some(floor);
        (wanted.iter().all(is_complete) || broken(Rule::CopiesComplete)).then_some(Step::Arrive(floor))
    }

    /// Whether a member answers, and lacks only what the leader has got just now. A count of entries would
    /// say nothing, because one entry can have many megabytes.
    fn keeps_up(&mut self, group: &Group, metrics: &RaftMetrics<Types>, raft: u64) -> bool {
        let (has, end) =
            (matched(metrics, raft).next_index(), metrics.last_log_index.map_or(0, |last| last + 1));
        let lap = self.laps.entry(raft).or_insert(Lap { end, since: Instant::now(), was_quick: false });
        if has >= lap.end {
            *lap = Lap { end, since: Instant::now(), was_quick: has >= end || lap.since.elapsed() <= CLOSE };
        }
        let answers = raft == metrics.id || group.has_answered(metrics, raft);
        answers && lap.was_quick && lap.since.elapsed() <= CLOSE
    }
}

async fn is_newest(router: &Router, key: &str, version: u64) -> Result<bool, Trouble> {
    let latest = router.latest_catalogue(Instant::now() + PATIENCE).await?;
    Ok(latest.placements.get(key).is_some_and(|placement| placement.version == version))
}

/// A successor that has read an older catalogue may be adding a node that the move would drop.
async fn still_leads(group: &Group, leader: LeaderId) -> bool {
    group.read_index().await.is_ok()
        && group.raft.as_leader().is_ok_and(|now| now.to_committed_leader_id() == leader)
}

/// Puts the times of the entries into the log, so that a new member knows their age.
async fn note_ages(router: &Router, group: &Group) -> Result<(), Trouble> {
    let (store, now) = (group.store.clone(), *group.applied.progress().borrow());
    if now.front() < now.next_offset && !broken(Rule::AgesMove) {
        match group.io.run(move || store.sample_ages(now)).await {
            Ok(ages) => {
                drop(router.operate(&group.name, Operation::Ages(ages), Instant::now() + PATIENCE).await?)
            }
            // The move may be what saves a damaged log.
            Err(error) => {
                tracing::warn!(log = %group.name, %error, "the new copy will keep its records longer")
            }
        }
    }
    Ok(())
}
