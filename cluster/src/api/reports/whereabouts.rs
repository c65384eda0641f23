//! Describes where the placed logs are, for programs and for the metrics.
//!
//! Invariant: users see member ids. A replaced node has the id of its replacement, so it is left out.

use std::collections::BTreeSet;

use crate::format::names::split;
use crate::format::parts::placement::{self, Wish};
use crate::host::core::Host;

/// Where a placed log is, as far as one node knows. See [`Node::placements`](crate::Node::placements).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Placement {
    /// The log's name.
    pub log: String,
    /// The number of copies that the log should have, if there are that many nodes.
    pub factor: u32,
    /// Whether the nodes were chosen with [`Copies::On`](crate::Copies::On).
    pub is_pinned: bool,
    /// The ids of the nodes that should keep the log. The first one leads when it can.
    pub nodes: Vec<u64>,
    /// Those of the `nodes` that are getting their copy.
    pub adding: Vec<u64>,
    /// The other nodes that have a copy. They drop it when the move ends.
    pub removing: Vec<u64>,
    /// Whether a move has begun and not ended.
    pub is_moving: bool,
    /// The id of the leader. `None` during an election, and if the log has no majority.
    pub leader: Option<u64>,
    /// The number of whole copies on nodes that are not [dead](crate::Node::dead_members).
    pub copies: u32,
    /// Whether `copies` is below the factor, and below the number of nodes that stay.
    pub lacks_copies: bool,
}

pub(crate) fn placement(host: &Host, key: &str) -> Option<Placement> {
    let placement = host.shared.map.get(key)?;
    Some(Describer::new(host).describe(key, &placement))
}

pub(crate) fn placements(host: &Host) -> Vec<Placement> {
    let (describer, all) = (Describer::new(host), host.shared.map.all());
    let mut all: Vec<_> = all.iter().map(|(key, placement)| describer.describe(key, placement)).collect();
    all.sort_by(|one, other| one.log.cmp(&other.log));
    all
}

struct Describer<'a> {
    host: &'a Host,
    dead: Vec<u64>,
    removed: BTreeSet<u64>,
    staying: usize,
}

impl Describer<'_> {
    fn new(host: &Host) -> Describer<'_> {
        let catalogue = host.logs.catalogue();
        let staying = catalogue.members.values().filter(|member| !catalogue.is_leaving(member.raft)).count();
        Describer {
            host,
            dead: host.in_sync.dead_members(),
            removed: host.shared.peers.admission.removed(),
            staying,
        }
    }

    fn ids<'a>(&self, rafts: impl Iterator<Item = &'a u64>) -> Vec<u64> {
        let members = rafts.filter(|raft| !self.removed.contains(raft));
        members.filter_map(|raft| self.host.shared.peers.addresses.member(*raft)).collect()
    }

    fn describe(&self, key: &str, placement: &placement::Placement) -> Placement {
        let Wish { factor, is_pinned, nodes } = &placement.wish;
        let copies =
            self.ids(placement.complete().iter()).iter().filter(|id| !self.dead.contains(id)).count();
        Placement {
            log: split(key).0.to_string(),
            factor: *factor,
            is_pinned: *is_pinned,
            nodes: self.ids(nodes.iter()),
            adding: self.ids(nodes.iter().filter(|raft| !placement.is_complete_on(**raft))),
            removing: self.ids(placement.holders.iter().filter(|raft| !nodes.contains(raft))),
            is_moving: placement.before.is_some(),
            leader: self.host.router.leader_of(key).map(|(id, _)| id),
            copies: u32::try_from(copies).unwrap_or(u32::MAX),
            lacks_copies: copies < self.staying.min(*factor as usize),
        }
    }
}

/// Publishes what concerns the whole cluster.
pub(crate) fn report(host: &Host) {
    let all = placements(host);
    let count =
        |is_so: fn(&Placement) -> bool| all.iter().filter(|placement| is_so(placement)).count() as f64;
    metrics::gauge!("stonelog_cluster_moves").set(count(|it| it.is_moving));
    metrics::gauge!("stonelog_cluster_logs_lacking_copies").set(count(|it| it.lacks_copies));
    metrics::gauge!("stonelog_cluster_logs_without_leader").set(count(|it| it.leader.is_none()));
    metrics::gauge!("stonelog_cluster_logs").set(host.logs.serving().len().saturating_sub(1) as f64);
}
