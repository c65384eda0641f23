//! Finds topics in the registry, and opens the logs of their partitions.
//!
//! `topic` defines what is stored. `table` and `configs` define the configs. `changes` notes that topics
//! are created, changed or deleted, and `settling` makes the logs match. `recovered` makes topics and logs
//! agree again after a repair. `layout`, `placement` and `room` concern the nodes that have a copy.
//! Invariant: a handle belongs to the topic with this id, never to a deleted one with the same name.

pub mod changes;
pub mod configs;
pub mod declared;
pub mod ids;
pub mod layout;
mod orphans;
pub mod placement;
pub mod recovered;
mod room;
mod settling;
pub mod table;
pub mod topic;
mod upgrade;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use stonelog_cluster::kafka::PLACEMENT_LEVEL;
use stonelog_cluster::{Change, Node, ReplicatedLog};
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep};

use crate::protocol::codes::{Answer, NOT_LEADER_OR_FOLLOWER, Refusal, UNKNOWN_TOPIC_OR_PARTITION};
use crate::registry::{Registry, unreadable, with_timeout};
use configs::{BatchRules, Defaults, Kept};
use topic::{Stored, Topic, log_prefix};

pub const TOPIC: &str = "topic/";
const LEVEL_PATIENCE: Duration = Duration::from_secs(1);

fn key(name: &str) -> String {
    format!("{TOPIC}{name}")
}

/// The key of a topic's [`topic::LogEpoch`].
fn epoch_key(name: &str) -> String {
    format!("epoch/{name}")
}

/// Adds to `change` that the topic goes from `old` to `new`.
fn swap(change: Change, name: &str, old: Option<&Stored>, new: Option<&Stored>) -> Change {
    change.only_if(key(name), old.map(Stored::encode)).set(key(name), new.map(Stored::encode))
}

/// How long a request with this `timeout_ms` waits for a write. A client repeats a write that has timed
/// out, and both can then take effect. So even a hasty request gets some time.
pub fn allowed_time(timeout_ms: i32) -> Duration {
    Duration::from_millis(timeout_ms.max(10_000).unsigned_abs().into())
}

pub fn unknown() -> Refusal {
    Refusal::new(UNKNOWN_TOPIC_OR_PARTITION, "there is no such topic or partition")
}

/// A topic that clients use on this node.
#[derive(Clone)]
struct Opened {
    id: i64,
    /// A place for the handle of each partition.
    logs: Arc<[OnceCell<ReplicatedLog>]>,
    /// The last rules that this node has seen.
    rules: BatchRules,
}

pub struct Topics {
    node: Arc<Node>,
    registry: Registry,
    /// The limits of a topic that has none of its own.
    default: Kept,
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
        Ok(self.stored(name)?.map(|stored| stored.topic))
    }

    /// Like [`Topics::known`], with the configs.
    pub fn stored(&self, name: &str) -> Answer<Option<Stored>> {
        let stored = self.registry.log.value(&key(name))?;
        stored.map(|bytes| Stored::decode(&bytes).map_err(|why| unreadable(&key(name), why))).transpose()
    }

    /// Like [`Topics::known`], but never stale.
    pub async fn current(&self, name: &str) -> Answer<Option<Topic>> {
        self.registry.catch_up().await?;
        self.known(name)
    }

    /// All topics that this node knows.
    pub fn all(&self) -> Answer<Vec<(String, Topic)>> {
        Ok(self.all_stored()?.into_iter().map(|(name, stored)| (name, stored.topic)).collect())
    }

    fn all_stored(&self) -> Answer<Vec<(String, Stored)>> {
        let decode = |(key, bytes): (String, Vec<u8>)| {
            let stored = Stored::decode(&bytes).map_err(|why| unreadable(&key, why))?;
            Ok((key.strip_prefix(TOPIC).unwrap_or_default().to_string(), stored))
        };
        self.registry.log.values(TOPIC)?.into_iter().map(decode).collect()
    }

    /// The ids of the members that stay. This looks at every log, so do not call it for each topic.
    pub fn nodes(&self) -> Vec<i32> {
        let members = self.node.members();
        let ids: BTreeSet<u64> = match members.is_empty() {
            // This node's copy of the catalogue heals.
            true => self.node.status().peers.into_iter().chain([self.registry.own]).collect(),
            false => members.iter().filter(|member| !member.is_leaving).map(|member| member.id).collect(),
        };
        ids.into_iter().filter_map(|id| id.try_into().ok()).collect()
    }

    /// What the configs of all topics depend on. See [`Topics::nodes`] for the cost.
    pub fn defaults(&self) -> Defaults {
        let nodes = self.nodes().len();
        Defaults { kept: self.default, nodes, level: self.node.level() }
    }

    /// Call this before you judge a client's configs or layout. A node that has just started learns the
    /// cluster's level a moment after its catalogue has caught up, and clients never repeat a refused config.
    pub async fn learn_level(&self) {
        let is_low = || self.node.level() < PLACEMENT_LEVEL;
        if is_low() && with_timeout(self.node.logs()).await.is_ok() {
            let deadline = Instant::now() + LEVEL_PATIENCE;
            while is_low() && Instant::now() < deadline {
                sleep(LEVEL_PATIENCE / 50).await;
            }
        }
    }

    /// What the topic demands of a batch. Call [`Topics::partition`] first, which finds a new topic.
    pub fn batch_rules(&self, name: &str) -> Answer<BatchRules> {
        let (stored, mut opened) = (self.stored(name), self.opened());
        match (stored, opened.get_mut(name)) {
            (Ok(stored), opened) => {
                let rules = stored.ok_or_else(unknown)?.configs.batch_rules();
                opened.into_iter().for_each(|opened| opened.rules = rules);
                Ok(rules)
            }
            // While this node's copy of the registry heals, its partitions go on.
            (Err(_), Some(opened)) => Ok(opened.rules),
            (Err(refusal), None) => Err(refusal),
        }
    }

    /// The log of a partition.
    pub async fn partition(&self, name: &str, partition: i32) -> Answer<ReplicatedLog> {
        let index = usize::try_from(partition).map_err(|_| unknown())?;
        let cached = self.opened().get(name).filter(|opened| index < opened.logs.len()).cloned();
        // While this node's copy of the registry heals, its partitions go on.
        let is_current = |Opened { id, .. }: &Opened| {
            self.known(name).map_or(true, |topic| topic.is_some_and(|it| it.id == *id && !it.is_going()))
        };
        let Opened { logs, .. } = match cached.filter(is_current) {
            Some(opened) => opened,
            None => self.open(name, partition).await?,
        };
        let open =
            async || with_timeout(self.node.existing_log(&format!("{}{index}", log_prefix(name)))).await;
        logs.get(index).ok_or_else(unknown)?.get_or_try_init(open).await.cloned()
    }

    async fn open(&self, name: &str, partition: i32) -> Answer<Opened> {
        self.registry.catch_up().await?;
        let Stored { topic, configs, .. } =
            self.stored(name)?.filter(|it| it.topic.has(partition)).ok_or_else(unknown)?;
        // Afterwards, this node knows that the logs of an earlier topic of this name are deleted.
        with_timeout(self.node.logs()).await?;
        let logs = (0..topic.partitions).map(|_| OnceCell::new()).collect();
        let opened = Opened { id: topic.id, logs, rules: configs.batch_rules() };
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
        let upgraded = self.upgrade_compaction().await;
        if self.registry.term_in(&self.registry.log).is_some() {
            let all = self.all()?;
            let unsettled = all.iter().filter(|(_, it)| it.phase != topic::Phase::Settled);
            let names: Vec<&str> = unsettled.map(|(name, _)| name.as_str()).collect();
            return self.settle(&names).await.into_iter().collect();
        }
        upgraded
    }
}
