//! Finds topics in the registry, and opens the logs of their partitions.
//!
//! `topic` defines what is stored, and `changes` creates, changes and deletes topics. `recovered`
//! makes topics and logs agree again. Invariant: a handle belongs to the topic with this id, never to
//! a deleted one with the same name.

mod changes;
mod ids;
pub mod recovered;
pub mod topic;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use stonelog_cluster::{Node, ReplicatedLog};
use tokio::sync::OnceCell;

use crate::protocol::codes::{Answer, NOT_LEADER_OR_FOLLOWER, Refusal, UNKNOWN_TOPIC_OR_PARTITION};
use crate::registry::{Registry, soon, unreadable};
use topic::{Kept, Topic, log_prefix};

pub const TOPIC: &str = "topic/";

fn key(name: &str) -> String {
    format!("{TOPIC}{name}")
}

pub fn unknown() -> Refusal {
    Refusal::new(UNKNOWN_TOPIC_OR_PARTITION, "there is no such topic or partition")
}

/// The id of a topic, and a place for the handle of each partition.
type Opened = (i64, Arc<[OnceCell<ReplicatedLog>]>);

pub struct Topics {
    node: Arc<Node>,
    registry: Registry,
    /// The limits of a topic that has none of its own.
    pub default: Kept,
    /// The number of partitions that this node has file handles for.
    most_partitions: u32,
    opened: Mutex<HashMap<String, Opened>>,
    names: ids::Names,
}

impl Topics {
    pub fn new(node: Arc<Node>, registry: Registry, default: Kept, most_partitions: u32) -> Topics {
        Topics { node, registry, default, most_partitions, opened: Mutex::default(), names: Mutex::default() }
    }

    fn opened(&self) -> MutexGuard<'_, HashMap<String, Opened>> {
        self.opened.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The topic, as far as this node knows. It may be on its way out.
    pub fn known(&self, name: &str) -> Answer<Option<Topic>> {
        let stored = self.registry.log.value(&key(name))?;
        stored.map(|bytes| Topic::decode(&bytes).map_err(|why| unreadable(&key(name), why))).transpose()
    }

    /// Like [`Topics::known`], but never stale.
    pub async fn current(&self, name: &str) -> Answer<Option<Topic>> {
        self.registry.catch_up().await?;
        self.known(name)
    }

    /// All topics that this node knows.
    pub fn all(&self) -> Answer<Vec<(String, Topic)>> {
        let decode = |(key, bytes): (String, Vec<u8>)| {
            let topic = Topic::decode(&bytes).map_err(|why| unreadable(&key, why))?;
            Ok((key.strip_prefix(TOPIC).unwrap_or_default().to_string(), topic))
        };
        self.registry.log.values(TOPIC)?.into_iter().map(decode).collect()
    }

    /// The log of a partition.
    pub async fn partition(&self, name: &str, partition: i32) -> Answer<ReplicatedLog> {
        let index = usize::try_from(partition).map_err(|_| unknown())?;
        let cached = self.opened().get(name).filter(|(_, logs)| index < logs.len()).cloned();
        // While this node's copy of the registry heals, its partitions go on.
        let is_current = |(id, _): &Opened| {
            self.known(name).map_or(true, |topic| topic.is_some_and(|it| it.id == *id && !it.is_going()))
        };
        let (_, logs) = match cached.filter(is_current) {
            Some(opened) => opened,
            None => self.open(name, partition).await?,
        };
        let open = async || soon(self.node.existing_log(&format!("{}{index}", log_prefix(name)))).await;
        logs.get(index).ok_or_else(unknown)?.get_or_try_init(open).await.cloned()
    }

    async fn open(&self, name: &str, partition: i32) -> Answer<Opened> {
        let topic = self.current(name).await?.filter(|topic| topic.has(partition)).ok_or_else(unknown)?;
        // Afterwards, this node knows that the logs of an earlier topic of this name are deleted.
        soon(self.node.logs()).await?;
        let opened: Opened = (topic.id, (0..topic.partitions).map(|_| OnceCell::new()).collect());
        self.opened().insert(name.to_string(), opened.clone());
        Ok(opened)
    }

    /// The log of a partition, if this node leads it. Otherwise, the client must look for the leader.
    pub async fn led(&self, name: &str, partition: i32) -> Answer<ReplicatedLog> {
        match self.partition(name, partition).await {
            Ok(log) if self.registry.term_in(&log).is_some() => Ok(log),
            Err(refusal) if refusal.code == UNKNOWN_TOPIC_OR_PARTITION => Err(refusal),
            _ => Err(Refusal::new(NOT_LEADER_OR_FOLLOWER, "this node does not lead the partition")),
        }
    }

    /// Drops the handles of deleted topics. The registry's leader also finishes interrupted changes.
    pub async fn tidy(&self) -> Answer<()> {
        self.opened().retain(|name, _| self.known(name) != Ok(None));
        if self.registry.term_in(&self.registry.log).is_some() {
            for (name, _) in self.all()?.iter().filter(|(_, it)| it.phase != topic::Phase::Settled) {
                self.settle(name).await?;
            }
        }
        Ok(())
    }
}
