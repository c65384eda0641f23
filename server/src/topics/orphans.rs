//! Finds and deletes the logs that are named like partitions, but have no topic.
//!
//! Invariant: only an operator deletes such a log, by its name. It may belong to a Rust program, or to
//! a topic that a repair has lost.

use std::collections::BTreeMap;

use stonelog_cluster::Error;

use super::Topics;
use super::topic::{log_prefix, partition_of};
use crate::protocol::codes::{Answer, POLICY_VIOLATION, Refusal, UNKNOWN_TOPIC_OR_PARTITION};
use crate::registry::with_timeout;
use crate::security::acl::Client;
use crate::security::audit::{Author, audit};

impl Topics {
    /// Those of `logs` that have no topic, as far as this node knows.
    pub fn orphans<'a>(&self, logs: impl IntoIterator<Item = &'a str>) -> Answer<Vec<String>> {
        let partitions: BTreeMap<String, u32> =
            self.all()?.into_iter().map(|(name, topic)| (log_prefix(&name), topic.wanted)).collect();
        let is_orphan = |log: &&str| {
            let prefix = log.trim_end_matches(|letter: char| letter.is_ascii_digit());
            let partition = partition_of(log, prefix).filter(|_| prefix.ends_with('-'));
            partition.is_some_and(|index| index >= partitions.get(prefix).copied().unwrap_or(0))
        };
        Ok(logs.into_iter().filter(is_orphan).map(String::from).collect())
    }

    pub async fn delete_orphan(&self, name: &str, client: &Client) -> Answer<()> {
        // The handle comes before the check, so that it cannot be that of a later topic's new log.
        with_timeout(self.node.logs()).await?;
        let log = match self.node.existing_log(name).await {
            Err(Error::NoSuchLog { .. } | Error::Config(_)) => {
                let why = "there is no such log. `stonelogd status --all` lists the logs without a topic";
                return Err(Refusal::new(UNKNOWN_TOPIC_OR_PARTITION, why));
            }
            log => log?,
        };
        let has_no_topic = async {
            self.registry.catch_up().await?;
            let why = format!("log {name} stays, because it belongs to a topic, or is no partition");
            self.orphans([name])?.first().map(drop).ok_or(Refusal::new(POLICY_VIOLATION, why))
        };
        self.node.delete_unclaimed(&log, has_no_topic).await?;
        audit!(Author::Client(client), true, log = name, "an operator has deleted a log without a topic");
        Ok(())
    }
}
