//! What groups know of the topics, and how they name partitions.
//!
//! Invariant: a partition goes by the id of its topic. So a topic that is created again never passes for the
//! old one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::protocol::wire::Uuid;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition {
    pub topic: Uuid,
    pub index: i32,
}

pub type Partitions = BTreeSet<Partition>;

/// Lists each topic with its indexes. `partitions` must be sorted.
pub fn by_topic<'a>(partitions: impl IntoIterator<Item = &'a Partition>) -> Vec<(Uuid, Vec<i32>)> {
    let mut topics: Vec<(Uuid, Vec<i32>)> = Vec::new();
    for partition in partitions {
        match topics.last_mut() {
            Some((topic, indexes)) if *topic == partition.topic => indexes.push(partition.index),
            _ => topics.push((partition.topic, vec![partition.index])),
        }
    }
    topics
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicMetadata {
    pub id: Uuid,
    pub partitions: u32,
}

impl TopicMetadata {
    pub fn has(self, index: i32) -> bool {
        u32::try_from(index).is_ok_and(|index| index < self.partitions)
    }

    pub fn all_partitions(self) -> impl Iterator<Item = Partition> {
        (0..self.partitions).map(move |index| Partition { topic: self.id, index: index.cast_signed() })
    }
}

/// All topics at one moment.
#[derive(Debug, Default)]
pub struct Metadata {
    /// It rises when the topics or the ACLs change.
    pub edition: u64,
    pub topics: BTreeMap<String, TopicMetadata>,
    names: BTreeMap<Uuid, String>,
}

impl Metadata {
    pub fn new(edition: u64, topics: BTreeMap<String, TopicMetadata>) -> Metadata {
        let names = topics.iter().map(|(name, topic)| (topic.id, name.clone())).collect();
        Metadata { edition, topics, names }
    }

    pub fn name_of(&self, topic: Uuid) -> Option<&str> {
        self.names.get(&topic).map(String::as_str)
    }

    /// Translates a list of the classic protocol. It leaves out what does not exist.
    pub fn identify(&self, named: &[(String, Vec<i32>)]) -> Partitions {
        let mut partitions = Partitions::new();
        for (name, indexes) in named {
            let Some(topic) = self.topics.get(name) else { continue };
            let existing = indexes.iter().filter(|index| topic.has(**index));
            partitions.extend(existing.map(|index| Partition { topic: topic.id, index: *index }));
        }
        partitions
    }

    /// The reverse of [`Metadata::identify`].
    pub fn named<'a>(&self, partitions: impl IntoIterator<Item = &'a Partition>) -> Vec<(String, Vec<i32>)> {
        let topics = by_topic(partitions).into_iter();
        topics.filter_map(|(id, indexes)| Some((self.name_of(id)?.to_string(), indexes))).collect()
    }
}

/// A regular expression, and the client whose ACLs decide which of its topics count.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PatternSubscription {
    pub pattern: String,
    pub principal: String,
    pub host: String,
}

/// The topics that a pattern gives a client.
#[derive(Debug, Clone)]
pub struct Matched {
    /// That of the [`Metadata`].
    pub edition: u64,
    /// Clients that see the same topics share this set.
    pub topics: Arc<BTreeSet<String>>,
}

pub type Matches = BTreeMap<PatternSubscription, Matched>;
