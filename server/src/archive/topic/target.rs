//! Creates and configures the topic into which a restore copies.
//!
//! Invariant: only a topic that a run has created gets records, and none that a client has written to.

use std::collections::BTreeMap;
use std::time::Duration;

use stonelog_cluster::ReplicatedLog;

use super::run::Run;
use super::{Job, Request, refused};
use crate::protocol::codes::Answer;
use crate::security::audit::Author;
use crate::topics::changes::{NewTopic, Shape};
use crate::topics::configs::{Configs, Edit};
use crate::topics::layout::Layout;
use crate::topics::topic::{Stored, log_prefix};

/// A shortened retention may be the very reason for the restore.
const LIMITS: [&str; 2] = ["retention.ms", "retention.bytes"];
const TIMEOUT: Duration = Duration::from_secs(60);

impl Job {
    /// Returns the topic's id, and its logs by the names of their sources.
    pub(super) async fn open_target(
        &self,
        old: &Stored,
        earlier: Option<&Run>,
    ) -> Answer<(i64, BTreeMap<String, ReplicatedLog>)> {
        let Request { source, target: name, .. } = &self.request;
        let partitions = old.topic.partitions.cast_signed();
        if self.topics.current(name).await?.is_none_or(|topic| topic.is_going()) {
            let configs = Ok(Configs(LIMITS.map(|limit| (limit.to_string(), "-1".to_string())).into()));
            let layout = Layout::of_factor(
                old.layout.factor.filter(|factor| *factor as usize <= self.topics.nodes().len()),
            );
            let new = [NewTopic { name, configs, shape: Ok(Shape { partitions, layout }) }];
            let answers = self.topics.create(&new, false, 0, Author::Client(&self.client)).await;
            answers.into_iter().try_for_each(|created| created.map(drop))?;
        }
        let exists = || match earlier {
            Some(_) => {
                refused(format!("topic {name} lacks partitions of {source}. Delete it, and begin again"))
            }
            None => refused(format!("topic {name} exists already. Choose another name")),
        };
        // An empty topic without cleanup can be from a run that ended before it was stored.
        let fits = |new: &Stored| match earlier {
            Some(run) => run.topic == new.topic.id && new.topic.wanted >= old.topic.partitions,
            None => {
                new.topic.wanted == old.topic.partitions
                    && new.configs.0.len() == LIMITS.len()
                    && LIMITS.iter().all(|limit| new.configs.get(limit) == Some("-1"))
            }
        };
        let new = self.topics.stored(name)?.filter(fits).ok_or_else(exists)?;
        let mut logs = BTreeMap::new();
        for partition in 0..partitions {
            let log = self.topics.partition(name, partition).await?.with_timeout(TIMEOUT);
            if earlier.is_none() && log.latest().await?.end > 0 {
                return Err(exists());
            }
            logs.insert(format!("{}{partition}", log_prefix(source)), log);
        }
        Ok((new.topic.id, logs))
    }

    /// This comes last, because a compacted topic would refuse the old records that have no key.
    pub(super) async fn configure(&self, Configs(mut configs): Configs) -> Answer<()> {
        // The cluster may have other nodes by now.
        configs.retain(|name, _| !LIMITS.contains(&name.as_str()) && !name.ends_with(".replicas"));
        let edits: Vec<_> = configs.into_iter().map(|(name, value)| (name, Edit::Set(value))).collect();
        let answers = self
            .topics
            .configure(&[(&self.request.target, &edits)], true, false, Author::Client(&self.client))
            .await;
        answers.into_iter().try_for_each(|configured| configured.map(drop))
    }
}
