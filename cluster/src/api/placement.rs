//! Lets a program choose where a log is, and shows the share of each member.
//!
//! Invariant: users name nodes by their member ids. A replacement has the same id, but another raft id.

use std::collections::BTreeSet;

use tokio::time::Instant;

use crate::api::log::ReplicatedLog;
use crate::api::node::Node;
use crate::api::reports::whereabouts::{self, Placement};
use crate::format::names;
use crate::format::parts::placement::{self, Spread, Wish};
use crate::format::state::Catalogue;
use crate::host::placement::layout::Layout;
use crate::support::error::{Error, Result};

/// Which nodes keep a log. See [`Node::log_with`] and [`ReplicatedLog::place`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Copies {
    /// This many nodes, or all if there are fewer. The cluster chooses them, and keeps its nodes balanced.
    Factor(u32),
    /// The nodes with these ids. The first one leads when it can. Only the removal of one of these nodes
    /// moves the log.
    On(Vec<u64>),
}

/// The share of a member. See [`Node::members`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberStatus {
    /// The member's id.
    pub id: u64,
    /// See [`Config::rack`](crate::Config::rack).
    pub rack: Option<String>,
    /// Whether its logs move away, because [`Node::remove_member`] was called.
    pub is_leaving: bool,
    /// The number of logs that it holds.
    pub logs: u32,
    /// Those of them that are placed. A removal moves these.
    pub placed_logs: u32,
    /// See [`Config::max_logs`](crate::Config::max_logs).
    pub most_logs: u32,
}

impl Copies {
    fn check(&self) -> Result<()> {
        match self {
            Copies::Factor(1..) => Ok(()),
            Copies::On(ids) if !ids.is_empty() => Ok(()),
            _ => Err(Error::Config("a log needs at least one copy".to_string())),
        }
    }
}

fn pinned(catalogue: &Catalogue, ids: &[u64]) -> Result<Wish> {
    if ids.iter().collect::<BTreeSet<_>>().len() < ids.len() {
        return Err(Error::Refused(format!("the list {ids:?} names a node twice")));
    }
    let raft = |id: &u64| match catalogue.members.get(id) {
        Some(member) => Ok(member.raft),
        None => Err(Error::Refused(format!("node {id} is no member of the cluster"))),
    };
    let factor = u32::try_from(ids.len()).unwrap_or(u32::MAX);
    Ok(Wish { factor, is_pinned: true, nodes: ids.iter().map(raft).collect::<Result<_>>()? })
}

impl Node {
    /// Like [`Node::log`], but a new log is only on the nodes that `copies` asks for. An existing log stays
    /// where it is.
    ///
    /// Every node can append to the log, read it and follow it. Only [`ReplicatedLog::value`],
    /// [`ReplicatedLog::values`] and [`ReplicatedLog::bytes`] need a copy.
    ///
    /// # Errors
    /// Returns [`Error::Refused`] while a member has a format level below 7, and if the nodes cannot take
    /// the log. For other errors, see [`Node::log`].
    pub async fn log_with(&self, name: &str, copies: Copies) -> Result<ReplicatedLog> {
        self.log_in_epoch(name, Some(copies), None).await
    }

    /// How often [`Node::end_epoch`] has taken effect for `name`. The result may be stale.
    #[doc(hidden)]
    pub fn epoch(&self, name: &str) -> u64 {
        names::epoch(&self.host.logs.catalogue().deletions, name)
    }

    /// Fences all calls of [`Node::log_in_epoch`] that are under way on any node, for the names that differ
    /// from `name` only in their last number.
    ///
    /// # Errors
    /// See [`Node::delete_log`].
    #[doc(hidden)]
    pub async fn end_epoch(&self, name: &str) -> Result<()> {
        self.host.names.delete_key(names::epoch_counter(name), Instant::now() + self.host.timeout()).await
    }

    /// Like [`Node::end_epoch`], but fences the calls of [`Node::delete_unclaimed`].
    ///
    /// # Errors
    /// See [`Node::delete_log`].
    #[doc(hidden)]
    pub async fn claim(&self, name: &str) -> Result<()> {
        self.end_epoch(&names::claims(name)).await
    }

    /// Deletes `log` after `check` has passed, unless any node has claimed it since this call began.
    ///
    /// # Errors
    /// Returns [`Error::Refused`] after a claim, and the errors of `check` and [`Node::delete_log`].
    #[doc(hidden)]
    pub async fn delete_unclaimed<E: From<Error>>(
        &self,
        log: &ReplicatedLog,
        check: impl Future<Output = std::result::Result<(), E>>,
    ) -> std::result::Result<(), E> {
        let claims = self.epoch(&names::claims(log.key()));
        check.await?;
        let deadline = Instant::now() + self.host.timeout();
        Ok(self.host.names.delete_if(log.key().to_string(), Some(claims), deadline).await?)
    }

    /// Like [`Node::log_with`], or like [`Node::log`] without `copies`.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchLog`] if the log does not exist, and `epoch` is over.
    #[doc(hidden)]
    pub async fn log_in_epoch(
        &self,
        name: &str,
        copies: Option<Copies>,
        epoch: Option<u64>,
    ) -> Result<ReplicatedLog> {
        copies.iter().try_for_each(Copies::check)?;
        match self.existing_log(name).await {
            Err(Error::NoSuchLog { .. }) => {}
            opened => return opened,
        }
        let (host, log) = (&self.host, name.to_string());
        let deadline = Instant::now() + host.timeout();
        let Some(copies) = copies else {
            host.names.create_everywhere(name, epoch, deadline).await?;
            return self.existing_log(name).await;
        };
        let catalogue = host.placer.placing_catalogue(deadline).await?;
        let create = match copies {
            Copies::On(ids) => Spread::Create { log, wish: pinned(&catalogue, &ids)? },
            Copies::Factor(factor) => {
                let facts = host.placer.facts(&catalogue);
                let unfit = facts.down.union(&facts.full).copied();
                Spread::Choose {
                    log,
                    factor,
                    avoid: unfit.filter(|raft| catalogue.is_member(*raft)).collect(),
                }
            }
        };
        host.names.create(name, create.into(), epoch, deadline).await?;
        self.existing_log(name).await
    }

    /// The placed logs of the whole cluster, sorted by name. All other logs are on every node. The list
    /// may be stale, unless you call [`Node::logs`] first.
    pub fn placements(&self) -> Vec<Placement> {
        whereabouts::placements(&self.host)
    }

    /// The members, each with its share of the logs. The list may be stale.
    pub fn members(&self) -> Vec<MemberStatus> {
        let catalogue = self.host.logs.catalogue();
        let unplaced = u32::try_from(catalogue.unplaced()).unwrap_or(u32::MAX);
        let members = Layout::of(&catalogue).0.into_values().map(|load| MemberStatus {
            id: load.id,
            rack: Some(load.site.rack).filter(|rack| !rack.is_empty()),
            is_leaving: load.site.is_leaving,
            logs: load.held,
            placed_logs: load.held.saturating_sub(unplaced),
            most_logs: load.site.most_logs,
        });
        let mut members: Vec<_> = members.collect();
        members.sort_by_key(|member| member.id);
        members
    }

    /// The id and the rack of each member that has one. This call is cheap.
    pub fn racks(&self) -> Vec<(u64, String)> {
        let Catalogue { members, sites, .. } = self.host.logs.catalogue();
        let racks =
            members.iter().filter_map(|(id, member)| Some((*id, sites.get(&member.raft)?.rack.clone())));
        racks.filter(|(_, rack)| !rack.is_empty()).collect()
    }

    /// Keeps a member whose logs are still moving away after [`Node::remove_member`]. It takes its share
    /// again.
    ///
    /// # Errors
    /// Returns [`Error::Refused`] if `id` is no member, and [`Error::TimedOut`] if no majority answers.
    pub async fn cancel_removal(&self, id: u64) -> Result<()> {
        let deadline = Instant::now() + self.host.timeout();
        let catalogue = self.host.router.latest_catalogue(deadline).await?;
        for raft in pinned(&catalogue, &[id])?.nodes.into_iter().filter(|raft| catalogue.is_leaving(*raft)) {
            self.host.placer.set_leaving(raft, false, deadline).await?;
        }
        Ok(())
    }
}

impl ReplicatedLog {
    /// Changes which nodes keep the log. The call returns before the copies move. The log takes appends
    /// and reads all the time.
    ///
    /// # Errors
    /// See [`Node::log_with`].
    pub async fn place(&self, copies: Copies) -> Result<()> {
        copies.check()?;
        let decide = |catalogue: &Catalogue, old: &placement::Placement| {
            let wish = match &copies {
                Copies::On(ids) => pinned(catalogue, ids)?,
                Copies::Factor(factor) => {
                    let nodes = old.wish.nodes.iter().copied().filter(|raft| catalogue.is_member(*raft));
                    Wish { factor: *factor, is_pinned: false, nodes: nodes.collect() }
                }
            };
            Ok(Some(wish).filter(|wish| old.version == 0 || *wish != old.wish))
        };
        self.host().placer.place(self.key(), self.deadline(), decide).await.map(drop)
    }

    /// Takes back the move that is under way. Returns `false` if there is none.
    ///
    /// # Errors
    /// Returns [`Error::Refused`] if the log is leaving a node that is no member any more. For other
    /// errors, see [`Node::log_with`].
    pub async fn cancel_move(&self) -> Result<bool> {
        let back = |_: &Catalogue, old: &placement::Placement| {
            Ok(old.before.clone().filter(|before| before.voters() != old.wish.voters()))
        };
        self.host().placer.place(self.key(), self.deadline(), back).await
    }

    /// The id of the node that the balancer wants as the leader. For a log on every node, the balancer
    /// only evens out the counts, so that is the current leader. This call is cheap.
    pub(crate) fn preferred_leader(&self) -> Option<u64> {
        let shared = &self.host().shared;
        match shared.map.get(self.key()) {
            Some(placement) => shared.peers.addresses.member(*placement.wish.nodes.first()?),
            None => Some(self.leader()?.0),
        }
    }

    /// Waits until the balancer has made the preferred leader lead. Returns `false` if it led already.
    ///
    /// # Errors
    /// Returns [`Error::Unavailable`] if that node cannot lead now, and [`Error::TimedOut`].
    #[doc(hidden)]
    pub async fn elect_preferred_leader(&self) -> Result<bool> {
        let (host, deadline, log) = (self.host(), self.deadline(), self.name().to_string());
        let leads = || self.leader().is_some_and(|(id, _)| Some(id) == self.preferred_leader());
        let is_needed = !leads();
        while !leads() {
            if host.shared.map.get(self.key()).is_some_and(|it| host.balancer.fit_leader(&it).is_none()) {
                let why = "its preferred leader is down, full or starting, or the log is moving";
                return Err(Error::Unavailable { log, why: why.to_string() });
            }
            if Instant::now() >= deadline {
                return Err(Error::TimedOut { log });
            }
            tokio::time::sleep(host.shared.config.election / 10).await;
        }
        Ok(is_needed)
    }

    /// Where the log is. `None` if it is on every node, because it was never placed. The result may be
    /// stale, unless you call [`Node::logs`] first.
    pub fn placement(&self) -> Option<Placement> {
        whereabouts::placement(self.host(), self.key())
    }
}
