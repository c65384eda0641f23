//! The partitions that a member was given, and has not yet reported as its own.
//!
//! A client takes partitions in the background. Meanwhile, its heartbeats list only the older ones. Invariant:
//! an offered partition is not taken back, because its absence from a heartbeat would prove nothing.

use std::time::Duration;

use tokio::time::Instant;

use super::metadata::{Metadata, Partition, Partitions};

/// After this time, an offer counts as taken. So a client that never reports its gains delays no group for long.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// It is not stored. A new coordinator learns it from the member's first heartbeat.
#[derive(Debug, Clone)]
pub struct Offer {
    partitions: Partitions,
    until: Instant,
}

impl Offer {
    pub fn new(partitions: Partitions, now: Instant) -> Offer {
        Offer { partitions, until: now + PATIENCE }
    }

    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    pub fn contains(&self, partition: &Partition) -> bool {
        self.partitions.contains(partition)
    }

    pub fn add(&mut self, gained: &Partitions, now: Instant) {
        if !gained.is_empty() {
            *self = Offer::new(&self.partitions | gained, now);
        }
    }

    /// Drops what the member has taken, and what it can no longer take.
    pub fn update(&mut self, owned: Option<&Partitions>, metadata: &Metadata, now: Instant) {
        let is_taken = |partition: &Partition| owned.is_some_and(|owned| owned.contains(partition));
        let exists = |partition: &Partition| metadata.name_of(partition.topic).is_some();
        let is_over = now >= self.until;
        self.partitions.retain(|partition| !is_over && !is_taken(partition) && exists(partition));
    }
}
