//! The catalogue lists the members of the cluster. This module makes the membership of each log
//! match the catalogue. `moves` does that for placed logs.
//!
//! A log's leader adds new members as learners (non-voting members). When the learners are up to
//! date, the leader switches to the new set of voters in one step. If the leader fails during the
//! switch, the next leader completes the switch. Invariant: while a removed member still belongs to
//! a log, the other nodes accept its connections. The reason is that a log may need the member's
//! vote to complete the removal. Invariant: a change begins only while a majority of the new voters
//! answers. It cannot be undone, and the log commits nothing without that majority.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use openraft::raft::Precondition;
use openraft::{ChangeMembers, EmptyNode, LogIdOptionExt, RaftMetrics, ServerState};
use tokio::time::Instant;

use crate::config::Config;
use crate::format::messages::refusal::Refusal;
use crate::format::messages::wire::{Reply, Request};
use crate::format::operation::Operation;
use crate::format::state::{CATALOGUE, Catalogue};
use crate::format::types::Types;
use crate::host::logs::{Logs, Serving};
use crate::host::placement::moves::{Mover, Trouble};
use crate::host::placement::placing::Placer;
use crate::host::router::{Router, done};
use crate::net::peers::{Lane, Peers};
use crate::replica::group::{Group, Shared};
use crate::replica::map::Map;
use crate::support::error::{Error, Result};
use crate::support::rules::{Rule, broken};

/// The pause between two membership checks.
const PAUSE: Duration = Duration::from_millis(200);
/// A learner becomes a voter when it is at most this many entries behind the leader.
const CAUGHT_UP: u64 = 64;

#[derive(Debug)]
pub(crate) struct Voters {
    config: Arc<Config>,
    peers: Arc<Peers>,
    map: Arc<Map>,
    logs: Arc<Logs>,
    router: Arc<Router>,
    placer: Arc<Placer>,
}

impl Voters {
    pub(crate) fn new(
        shared: &Shared,
        logs: Arc<Logs>,
        router: Arc<Router>,
        placer: Arc<Placer>,
    ) -> Arc<Voters> {
        let Shared { config, peers, map, .. } = shared.clone();
        Arc::new(Voters { config, peers, map, logs, router, placer })
    }

    /// Updates the members of a log regularly, until the log stops.
    pub(crate) async fn reconcile(&self, group: &Group) {
        let mut mover = Mover::default();
        loop {
            group.rest.awake().await;
            tokio::time::sleep(PAUSE).await;
            // Without the boxes, each parked log would keep the memory of these calls.
            let looked = match self.map.get(&group.name) {
                Some(placement) => Box::pin(mover.look(&self.router, group, &placement)).await,
                None => Box::pin(self.look(group)).await,
            };
            if let Err(error) = looked {
                tracing::info!(log = %group.name, %error, "the change of members will continue later");
            }
        }
    }

    /// Whether the leader has nothing to do about the members. A move does not end while a voter is down.
    pub(crate) fn can_rest(&self, group: &Group, metrics: &RaftMetrics<Types>) -> bool {
        let Some(placement) = self.map.get(&group.name) else {
            return is_settled(members_of(&self.logs.catalogue()), metrics);
        };
        let must_wait = placement.wish.nodes.iter().any(|raft| self.peers.pulses.is_down(*raft));
        (placement.before.is_none() || must_wait) && is_settled(placement.wish.voters(), metrics)
    }

    async fn look(&self, group: &Group) -> Result<(), Trouble> {
        let Ok(committed_leader_id) = group.raft.as_leader().map(|it| it.to_committed_leader_id()) else {
            return Ok(());
        };
        let metrics = group.metrics();
        if metrics.state != ServerState::Leader || is_settled(members_of(&self.logs.catalogue()), &metrics) {
            return Ok(());
        }
        let membership = metrics.membership_config.membership();
        let joint = membership.get_joint_config().len() > 1;
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let nodes: BTreeSet<u64> = membership.nodes().map(|(id, _)| *id).collect();
        // This node's copy of the catalogue may be outdated, so wait for the newest entries.
        let catalogue = self.router.latest_catalogue(Instant::now() + Duration::from_secs(2)).await?;
        let wanted = members_of(&catalogue);
        let (key, is_catalogue) = (&*group.name, &*group.name == CATALOGUE);
        let is_everywhere = catalogue.logs.contains_key(key) && !catalogue.placements.contains_key(key);
        if is_settled(wanted.clone(), &metrics) || !(is_catalogue || is_everywhere) {
            return Ok(());
        }
        // A removed node gets no more entries of the other logs, so it cannot tell when it has left them.
        if is_catalogue && !joint && !voters.contains(&metrics.id) && !wanted.contains(&metrics.id) {
            let transferee =
                group.lively_voters(&group.metrics(), false).into_iter().max_by_key(|(_, end)| *end);
            let _ = group.transferee.send_replace(transferee.map(|(id, _)| id));
            return Ok(());
        }
        // Keep replicating the catalogue to a removed member until the member has left all other logs.
        // The member may still be the leader of one of those logs. It stays the leader until it sees
        // its own removal in the catalogue.
        let mut former: BTreeSet<u64> = &(&nodes - &wanted) - &voters;
        former.retain(|raft| !is_catalogue || !catalogue.logs.keys().any(|log| self.may_be_in(log, *raft)));
        if !former.is_empty() && !joint {
            group.raft.change_membership(ChangeMembers::RemoveNodes(former), false).await?;
            return Ok(());
        }
        // Under another leader, the log may have been placed meanwhile.
        let same_leader = || [Precondition::CommittedLeaderId { committed_leader_id }];
        for newcomer in wanted.difference(&nodes) {
            let add = ChangeMembers::AddNodes([(*newcomer, EmptyNode {})].into());
            group.raft.change_membership_if(add, true, same_leader()).await?;
        }
        let metrics = group.metrics();
        let caught_up = |id: u64| {
            let matched = metrics.replication.as_ref().and_then(|all| all.get(&id)?.index());
            matched.is_some_and(|matched| matched + CAUGHT_UP >= metrics.last_log_index.unwrap_or_default())
        };
        let is_ready =
            |id: &&u64| **id == metrics.id || (caught_up(**id) && group.has_answered(&metrics, **id));
        let has_majority =
            wanted.iter().filter(is_ready).count() * 2 > wanted.len() || broken(Rule::LiveMajority);
        if (joint || wanted != voters) && has_majority && wanted.difference(&voters).all(|id| caught_up(*id))
        {
            tracing::info!(
                name: "stonelog.cluster.members",
                log = %group.name, members = wanted.len(),
                "changing the log's voting members"
            );
            group.raft.change_membership_if(wanted, is_catalogue, same_leader()).await?;
        }
        Ok(())
    }

    /// Removes a member from the catalogue, and waits until the member has left every log.
    #[inline(never)]
    pub(crate) fn remove_member(&self, id: u64, deadline: Instant) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let is_own = id == self.config.id;
            let removed = async {
                if is_own && self.is_known_as_removed().await {
                    return Ok(());
                }
                let raft = if is_own {
                    Some(self.peers.raft())
                } else {
                    self.router.latest_catalogue(deadline).await?.members.get(&id).map(|member| member.raft)
                };
                if let Some(raft) = raft {
                    self.check_majority_without(raft, deadline).await?;
                    if self.map.all().values().any(|placement| placement.holders.contains(&raft)) {
                        self.placer.drain(raft, deadline).await?;
                        self.check_majority_without(raft, deadline).await?;
                    }
                    done(self.router.operate(CATALOGUE, Operation::Leave { raft }, deadline).await?)?;
                }
                if is_own {
                    // A removed member receives no more entries. So it must ask its peers whether the
                    // removal is complete.
                    while !self.is_known_as_removed().await {
                        tokio::time::sleep(PAUSE).await;
                    }
                    return Ok(());
                }
                let catalogue = self.router.latest_catalogue(deadline).await?;
                while catalogue.gone.iter().any(|raft| self.may_be_in_a_log(&catalogue, *raft)) {
                    tokio::time::sleep(PAUSE).await;
                }
                self.forget_former_members(&catalogue);
                Ok(())
            };
            let removed = tokio::time::timeout_at(deadline, removed).await;
            removed.unwrap_or_else(|_| Err(Error::TimedOut { log: CATALOGUE.to_string() }))
        })
    }

    /// Refuses the removal of a member if too few of the others answer. A node may be restarting, so
    /// this asks again for a while.
    async fn check_majority_without(&self, leaving: u64, deadline: Instant) -> Result<()> {
        let members = self.logs.catalogue().members;
        let mut others: Vec<(u64, u64)> = members.iter().map(|(id, member)| (*id, member.raft)).collect();
        others.retain(|(_, raft)| *raft != leaving);
        if others.len() == members.len() || others.is_empty() || broken(Rule::LiveMajority) {
            return Ok(());
        }
        let end = Instant::now() + deadline.saturating_duration_since(Instant::now()) / 2;
        let mut silent: BTreeSet<u64> = others.iter().map(|(id, _)| *id).collect();
        let mut asked: FuturesUnordered<_> =
            others.iter().map(|(id, raft)| self.answer_of(*raft).map(move |()| *id)).collect();
        while silent.len() * 2 >= others.len() {
            let Ok(Some(id)) = tokio::time::timeout_at(end, asked.next()).await else {
                let silent: Vec<String> = silent.iter().map(|id| format!("node {id}")).collect();
                return Err(Error::Refused(format!(
                    "without {}, the cluster would have no majority, because there is no answer from {}. \
                     Nothing was changed. First start or remove the nodes that do not answer",
                    self.peers.addresses.name(leaving),
                    silent.join(" and ")
                )));
            };
            silent.remove(&id);
        }
        Ok(())
    }

    /// Waits until a node answers. The regular pings notice a dead node too late for a removal.
    async fn answer_of(&self, raft: u64) {
        let (peers, patience) = (&self.peers, self.config.election * 4);
        while raft != peers.raft() {
            let request = Request::Ping { since: peers.pulses.heard(raft).mark.unwrap_or_default() };
            match peers.links.call(raft, Lane::Control, &request, patience).await {
                Ok(Reply::Pulse(_)) => return,
                _ => tokio::time::sleep(PAUSE).await,
            }
        }
    }

    /// Whether any peer reports that this node was removed.
    async fn is_known_as_removed(&self) -> bool {
        let addresses = self.peers.addresses.all();
        let greetings = addresses.iter().map(|address| self.peers.links.dial(address));
        let mut errors = futures_util::future::join_all(greetings).await.into_iter().filter_map(Result::err);
        errors.any(|error| matches!(Refusal::behind(&error), Some(Refusal::Removed(_))))
    }

    /// Blocks connections from removed members. A member is blocked only after it has left every
    /// log.
    pub(crate) fn forget_former_members(&self, catalogue: &Catalogue) {
        let peers = &self.peers;
        for raft in &catalogue.gone {
            if !peers.admission.is_gone(*raft) && !self.may_be_in_a_log(catalogue, *raft) {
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
        if let Some(placement) = self.map.get(log) {
            return placement.holders.contains(&raft);
        }
        match self.logs.state_of(log) {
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

fn members_of(catalogue: &Catalogue) -> BTreeSet<u64> {
    catalogue.members.values().map(|member| member.raft).collect()
}

/// Whether the log has exactly the `wanted` members, and all of them vote.
fn is_settled(wanted: BTreeSet<u64>, metrics: &RaftMetrics<Types>) -> bool {
    let membership = metrics.membership_config.membership();
    let has_no_others = membership.nodes().all(|(id, _)| wanted.contains(id));
    wanted.is_empty() || (has_no_others && *membership.get_joint_config() == [wanted])
}
