//! Where the cluster keeps the partitions of topics, and how an operator changes that.
//!
//! Invariant: a log without a placement is on every node. Nothing is placed, and no layout is stored,
//! until all members have the level for it.

use std::collections::{BTreeMap, HashMap};

use futures_util::future::join_all;
use stonelog_cluster::kafka::PLACEMENT_LEVEL;
use stonelog_cluster::{Placement, ReplicatedLog};

use super::layout::Layout;
use super::room::Room;
use super::topic::{Stored, log_prefix, partition_of};
use super::{Topics, unknown};
use crate::protocol::codes::{
    Answer, INVALID_REPLICATION_FACTOR, POLICY_VIOLATION, REQUEST_TIMED_OUT, Refusal,
};
use crate::security::acl::Client;
use crate::security::audit::Author;

/// This many changes of placements share an entry of the catalogue.
pub const AT_ONCE: usize = 32;

/// The ids of members, as Kafka has them.
pub fn ids(members: &[u64]) -> Vec<i32> {
    members.iter().filter_map(|id| (*id).try_into().ok()).collect()
}

/// Kafka's list of replicas: the target of a move, and then the nodes that give their copy up.
pub fn replicas(placement: &Placement) -> Vec<i32> {
    [ids(&placement.nodes), ids(&placement.removing)].concat()
}

/// The placed logs at one moment, by the prefix of their name and by their partition.
pub struct Placements(HashMap<String, BTreeMap<u32, Placement>>);

impl Placements {
    pub fn of_topic(&self, name: &str) -> &BTreeMap<u32, Placement> {
        static NONE: BTreeMap<u32, Placement> = BTreeMap::new();
        self.0.get(&log_prefix(name)).unwrap_or(&NONE)
    }

    /// The number of copies that limits `min.insync.replicas`. One or two copies limit nothing, because
    /// their majority is all of them.
    pub fn copies(&self, name: &str, stored: &Stored, nodes: usize) -> usize {
        let placed = self.of_topic(name);
        let counts = (0..stored.topic.wanted).map(|partition| match placed.get(&partition) {
            Some(placement) if placement.is_pinned => placement.nodes.len(),
            Some(placement) => nodes.min(placement.factor as usize),
            None => stored.layout.count(partition, nodes),
        });
        counts.min_by_key(|count| (*count < 3, *count)).unwrap_or(nodes)
    }
}

impl Topics {
    /// This looks at every placed log, so do not call it for each topic. It may be stale.
    pub fn placements(&self) -> Placements {
        let mut all: HashMap<String, BTreeMap<u32, Placement>> = HashMap::new();
        for placement in self.node.placements() {
            let prefix = placement.log.trim_end_matches(|it: char| it.is_ascii_digit()).to_string();
            if let Some(partition) = partition_of(&placement.log, &prefix) {
                all.entry(prefix).or_default().insert(partition, placement);
            }
        }
        Placements(all)
    }

    /// What these topics leave of the limits. A member names its own limit only once a log is placed,
    /// and probably has as many handles as this node.
    pub(super) fn room(&self, topics: &BTreeMap<String, Stored>) -> Room {
        let members = self.node.members();
        // The registry is a log too.
        let limit = |id: i32| {
            let member = members.iter().find(|member| i32::try_from(member.id) == Ok(id));
            member.map_or(u32::MAX, |it| it.most_logs.saturating_sub(1)).min(self.most_partitions)
        };
        let mut room = Room::new(self.nodes().into_iter().map(|id| (id, limit(id))).collect());
        let placements = self.placements();
        for (name, stored) in topics {
            let placed = placements.of_topic(name);
            for partition in 0..stored.topic.wanted {
                match placed.get(&partition) {
                    Some(placement) => room.occupy(&replicas(placement)),
                    None => room.expect(&stored.layout, partition),
                }
            }
        }
        room
    }

    /// Opens the log of a partition. If it is missing, creates it where the layout says.
    pub async fn create_log(&self, name: &str, layout: &Layout, partition: u32) -> Answer<ReplicatedLog> {
        self.create_log_in(None, name, layout, partition).await
    }

    pub(super) async fn create_log_in(
        &self,
        epoch: Option<u64>,
        name: &str,
        layout: &Layout,
        partition: u32,
    ) -> Answer<ReplicatedLog> {
        let log = format!("{}{partition}", log_prefix(name));
        match layout.copies(partition) {
            // The cluster had the level for it. A node that has just started does not know that yet.
            Some(_) if self.node.level() < PLACEMENT_LEVEL => {
                Err(Refusal::new(REQUEST_TIMED_OUT, "this node has just started. Try again"))
            }
            copies => Ok(self.node.log_in_epoch(&log, copies, epoch).await?),
        }
    }

    /// Fails while a member is too old for a partition to move.
    pub async fn check_moves(&self) -> Answer<()> {
        self.learn_level().await;
        let defaults = self.defaults();
        let refusal = || Refusal::new(POLICY_VIOLATION, defaults.why_too_low("cannot move partitions"));
        defaults.can_place().then_some(()).ok_or_else(refusal)
    }

    /// Gives a topic a factor, and leaves all its partitions to the balancer. Returns the number of
    /// copies. After a failure, only some partitions may have the factor.
    pub async fn set_factor(&self, name: &str, factor: u32, client: &Client) -> Answer<usize> {
        self.check_moves().await?;
        let (nodes, layout) = (self.nodes().len(), Layout::of_factor(Some(factor)));
        if !(1..=nodes).contains(&(factor as usize)) {
            let why = format!("the replication factor must be from 1 to {nodes}");
            return Err(Refusal::new(INVALID_REPLICATION_FACTOR, why));
        }
        let count = layout.count(0, nodes);
        self.note_factor(name, factor, count, Author::Client(client)).await?;
        let partitions: Vec<u32> = (0..self.current(name).await?.ok_or_else(unknown)?.partitions).collect();
        for some in partitions.chunks(AT_ONCE) {
            let placed = join_all(some.iter().map(|partition| self.place(name, &layout, *partition))).await;
            placed.into_iter().collect::<Answer<()>>()?;
        }
        Ok(count)
    }

    async fn place(&self, name: &str, layout: &Layout, partition: u32) -> Answer<()> {
        let Some(copies) = layout.copies(partition) else { return Ok(()) };
        Ok(self.partition(name, partition.cast_signed()).await?.place(copies).await?)
    }
}
