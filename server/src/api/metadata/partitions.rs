//! Describes partitions: their leader, their replicas, and which of those are in sync.
//!
//! Invariant: the first replica is the preferred leader.

use std::collections::BTreeSet;
use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

use stonelog_cluster::{Health, Placement, ReplicatedLog};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::api::Caller;
use crate::api::cluster::Nodes;
use crate::broker::Broker;
use crate::protocol::codes::{self, Answer};
use crate::protocol::messages::MetadataResponsePartition;
use crate::topics::placement::{ids, replicas};
use crate::topics::topic::log_prefix;

/// One request spends at most this long on creating and opening topics.
pub const PATIENCE: Duration = Duration::from_secs(5);
/// An election is usually over sooner than a client would ask again.
const ELECTION: Duration = Duration::from_millis(500);

/// These partitions of these topics, in their order.
pub async fn partitions(
    caller: &Caller<'_>,
    nodes: &Nodes,
    topics: &[(&str, Range<u32>)],
    begun: Instant,
) -> Answer<Vec<MetadataResponsePartition>> {
    let broker = caller.broker;
    // The requests of a connection take turns. If each waited from its turn on, the waits would add up, and a
    // client that keeps asking would get its other answers later and later.
    let election_end = caller.arrived + ELECTION;
    let (mut all, mut damaged) = (Vec::new(), None);
    for (name, indexes) in topics {
        for index in indexes.clone().map(u32::cast_signed) {
            let mut opening = pin!(elected(broker, name, index, election_end));
            let mut log = timeout_at(begun + ELECTION * 2, &mut opening).await;
            // A damaged log may never open, and must not keep clients from the others.
            let own = || format!("{}{index}", log_prefix(name));
            if log.is_err() && !damaged.get_or_insert_with(|| damaged_logs(broker)).contains(&own()) {
                log = timeout_at(begun + PATIENCE, opening).await;
            }
            all.push((name, index, log.ok().flatten()));
        }
    }
    let logs: Vec<ReplicatedLog> = all.iter().filter_map(|(_, _, log)| log.clone()).collect();
    if logs.iter().any(|log| log.placement().is_some()) {
        // A tool that has seen a move end must get the new replicas. Without a catalogue, partitions go on.
        let _ = timeout(ELECTION, broker.node.logs()).await;
    }
    let mut in_sync = broker.node.in_sync(&logs).await.into_iter();
    let everywhere: Vec<i32> = broker.registry.brokers()?.iter().map(|it| it.id).collect();
    let unopened = (logs.len() < all.len()).then(|| broker.topics.placements());
    let partitions = all.into_iter().map(|(name, index, log)| {
        let seen = match log {
            Some(log) => {
                Seen { placement: log.placement(), leader: log.leader(), in_sync: in_sync.next().flatten() }
            }
            None => {
                let placement =
                    unopened.as_ref().and_then(|all| all.of_topic(name).get(&index.cast_unsigned()));
                Seen { placement: placement.cloned(), leader: None, in_sync: None }
            }
        };
        seen.describe(broker, nodes, index, &everywhere)
    });
    Ok(partitions.collect())
}

/// This looks at every log.
fn damaged_logs(broker: &Broker) -> BTreeSet<String> {
    let logs = broker.node.status().logs.into_iter();
    logs.filter(|log| matches!(log.health, Health::Damaged | Health::Fenced)).map(|log| log.name).collect()
}

/// What this node knows about one partition.
struct Seen {
    placement: Option<Placement>,
    /// Its id and its term.
    leader: Option<(u64, u64)>,
    in_sync: Option<Vec<u64>>,
}

impl Seen {
    fn describe(
        self,
        broker: &Broker,
        nodes: &Nodes,
        index: i32,
        everywhere: &[i32],
    ) -> MetadataResponsePartition {
        let (id, in_sync) = (nodes.listed(self.leader), self.in_sync.as_deref().map(ids));
        let (replica_nodes, adding) = match &self.placement {
            Some(placement) => (replicas(placement), ids(&placement.adding)),
            // For a log on every node, the balancer only evens out counts. So whoever leads is preferred.
            None => {
                let mut all = everywhere.to_vec();
                all.rotate_left(everywhere.iter().position(|node| Some(*node) == id).unwrap_or(0));
                (all, Vec::new())
            }
        };
        let (offline_replicas, mut isr_nodes): (Vec<i32>, Vec<i32>) =
            replica_nodes.iter().partition(|id| nodes.dead.contains(id));
        // Without a word from the leader, only dead nodes and new copies are known to be behind.
        isr_nodes.retain(|node| {
            Some(*node) == id || in_sync.as_ref().map_or(!adding.contains(node), |ids| ids.contains(node))
        });
        MetadataResponsePartition {
            error_code: id.map_or(codes::LEADER_NOT_AVAILABLE, |_| codes::NONE),
            partition_index: index,
            leader_id: id.unwrap_or(-1),
            leader_epoch: id.and(self.leader).map_or(-1, |(_, term)| broker.epoch(term)),
            replica_nodes,
            isr_nodes,
            offline_replicas,
        }
    }
}

/// The log of a partition. Waits until `deadline` for it to have a leader.
async fn elected(broker: &Broker, name: &str, partition: i32, deadline: Instant) -> Option<ReplicatedLog> {
    let log = broker.topics.partition(name, partition).await.ok()?;
    while log.leader().is_none() && Instant::now() < deadline {
        sleep(Duration::from_millis(10)).await;
    }
    Some(log)
}
