//! Gives `segment.ms` and `segment.bytes` to the compacted partitions from before format level 8.
//!
//! Each leader looks at its own logs, so this also covers a restored backup of any age. Invariant: it
//! changes nothing else, so it never makes a log remove more.

use futures_util::future::join_all;
use stonelog_cluster::kafka::{ActiveSegment, without_active_segment};

use super::topic::{log_prefix, partition_of};
use super::{Topics, unknown};
use crate::protocol::codes::{Answer, Refusal};
use crate::registry::with_timeout;

impl Topics {
    /// The next call repeats what has failed.
    pub(super) async fn upgrade_compaction(&self) -> Answer<()> {
        let logs = without_active_segment(&self.node);
        if logs.is_empty() || self.node.level() < ActiveSegment::LEVEL {
            return Ok(());
        }
        let (topics, mut work) = (self.all_stored()?, Vec::new());
        // Any other compacted log belongs to a Rust program.
        for (name, stored) in topics.iter().filter(|(_, stored)| stored.cleanup().compaction.is_some()) {
            let prefix = log_prefix(name);
            let is_own =
                |log: &&String| partition_of(log, &prefix).is_some_and(|index| index < stored.topic.wanted);
            work.extend(
                logs.iter().filter(is_own).map(|log| with_timeout(self.add_active_segment(log, name))),
            );
        }
        join_all(work).await.into_iter().collect()
    }

    async fn add_active_segment(&self, log: &str, topic: &str) -> Answer<()> {
        let log = self.node.existing_log(log).await?;
        let cleanup = async {
            self.registry.catch_up().await?;
            let active = self.stored(topic)?.ok_or_else(unknown)?.configs.active_segment();
            let compaction = log.compaction().await?.map(|compaction| active.add_to(compaction));
            Ok::<_, Refusal>((log.retention().await?, compaction))
        };
        log.set_cleanup_from(cleanup).await.map(drop)
    }
}
