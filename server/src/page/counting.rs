//! Counts the records of a topic, and those that the lag of a group leaves out.
//!
//! Invariant: a count is a number of offsets, so it reads no log. It says so if it knows of offsets
//! without a record, or of a partition that does not answer.

use std::collections::HashSet;

use serde::Serialize;

use crate::broker::Broker;
use crate::status::partitions::Partition;
use crate::status::positions::Position;
use crate::status::snapshot::{Snapshot, Topic};
use crate::transactions::stored::Values;

/// Why a count may be wrong.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Doubt {
    /// A partition does not answer.
    Silence,
    /// Compaction leaves offsets without a record, and the end of a transaction takes one.
    Gaps,
}

pub struct Doubts<'a> {
    broker: Option<&'a Broker>,
    /// The ids of the topics in which a transaction has committed.
    committed: HashSet<i64>,
    /// The names of those in which one is unfinished.
    enlisted: HashSet<&'a str>,
}

impl<'a> Doubts<'a> {
    pub fn new(now: &'a Snapshot, broker: Option<&'a Broker>) -> Doubts<'a> {
        let markers = broker.and_then(|broker| broker.registry.markers_ends().ok()).unwrap_or_default();
        let enlisted = now.transactions.iter().flat_map(|(_, transaction)| transaction.partitions());
        Doubts {
            broker,
            committed: markers.values().map(|end| end.topic_id).collect(),
            enlisted: enlisted.map(|(topic, _)| topic).collect(),
        }
    }

    pub fn about(&self, topic: &Topic) -> Option<Doubt> {
        if topic.partitions.iter().any(|partition| partition.offsets.is_none()) {
            return Some(Doubt::Silence);
        }
        let stored = self.broker.and_then(|broker| broker.topics.stored(&topic.name).ok()?);
        let may_be_compacted = stored.is_none_or(|stored| stored.configs.batch_rules().is_compacted);
        let has_markers = self.committed.contains(&topic.id) || self.enlisted.contains(topic.name.as_str());
        (may_be_compacted || has_markers).then_some(Doubt::Gaps)
    }
}

/// `None` if the partition does not answer.
pub fn records(partition: &Partition) -> Option<u64> {
    partition.offsets.map(|(first, next)| next.saturating_sub(first))
}

/// The records of each partition in which a group has none of these `positions`, which are in order.
pub fn beside(topic: &Topic, positions: &[Position]) -> impl Iterator<Item = u64> {
    let is_apart = move |index: &usize| positions.binary_search_by_key(index, |it| it.partition).is_err();
    let apart = topic.partitions.iter().enumerate().filter(move |(index, _)| is_apart(index));
    apart.filter_map(|(_, partition)| records(partition))
}
