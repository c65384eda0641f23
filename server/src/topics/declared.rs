//! Creates the topics that the settings file declares.
//!
//! Invariant: a declaration never applies to records that exist. It changes no topic, and takes over no log.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::sleep;

use super::Topics;
use super::changes::{NewTopic, Shape};
use super::configs::{Configs, Defaults, Edit};
use super::layout::Layout;
use super::table::find;
use super::topic::{Stored, log_prefix, partition_of};
use crate::protocol::codes::{self, Answer, Refusal};
use crate::registry::with_timeout;
use crate::security::audit::Author;

const RETRY: Duration = Duration::from_secs(2);
/// These errors pass by themselves.
const PASSING: [codes::Code; 3] =
    [codes::REQUEST_TIMED_OUT, codes::NOT_LEADER_OR_FOLLOWER, codes::TOPIC_ALREADY_EXISTS];

#[derive(Debug, Clone)]
pub struct Declared {
    pub name: String,
    pub partitions: u32,
    pub factor: Option<u32>,
    pub configs: Configs,
}

impl Declared {
    fn wish(&self, orphans: &[String], defaults: Defaults) -> NewTopic<'_> {
        let (layout, prefix) = (defaults.allowed(Layout::of_factor(self.factor)), log_prefix(&self.name));
        let edits = Vec::from_iter(
            self.configs.0.iter().map(|(name, value)| (name.clone(), Edit::Set(value.clone()))),
        );
        let configs = Configs::default()
            .edited(&edits, Defaults { nodes: layout.count(0, defaults.nodes), ..defaults });
        // The new topic would take such a log over, and its retention would shorten it.
        let shape = match orphans.iter().find(|log| partition_of(log, &prefix).is_some()) {
            Some(log) => Err(Refusal::new(
                codes::POLICY_VIOLATION,
                format!(
                    "log {log} exists. Create the topic by hand to keep it, or run `stonelogd delete-logs`"
                ),
            )),
            None => Ok(Shape { partitions: self.partitions.cast_signed(), layout }),
        };
        NewTopic { name: &self.name, configs, shape }
    }

    fn warn_of_differences(&self, stored: &Stored, defaults: Defaults) {
        let own = stored.own_configs(defaults.kept);
        let current =
            |name: &str| own.get(name).map(String::from).or(find(name).ok().map(|it| defaults.of(it)));
        let differing = self.configs.0.iter().filter(|(name, value)| current(name).as_ref() != Some(value));
        let mut keys = Vec::from_iter(differing.map(|(name, _)| name.as_str()));
        keys.extend((stored.topic.wanted != self.partitions).then_some("partitions"));
        keys.extend(
            self.factor.filter(|_| self.factor != stored.layout.factor).map(|_| "replication-factor"),
        );
        if !keys.is_empty() {
            let (topic, keys) = (&self.name, keys.join(","));
            tracing::warn!(topic, keys, "a topic differs from the settings file, and stays as it is");
        }
    }
}

impl Topics {
    /// The arguments for [`Topics::create`].
    pub async fn wishes<'a>(&self, declared: &[&'a Declared]) -> Answer<Vec<NewTopic<'a>>> {
        if declared.is_empty() {
            return Ok(Vec::new());
        }
        self.learn_level().await;
        // The logs come first, so that those of a topic that another node creates meanwhile are no orphans.
        let logs = with_timeout(self.node.logs()).await?;
        self.registry.catch_up().await?;
        let (orphans, defaults) = (self.orphans(logs.iter().map(String::as_str))?, self.defaults());
        Ok(declared.iter().map(|topic| topic.wish(&orphans, defaults)).collect())
    }

    /// Returns when each topic has existed once. One that is deleted later stays away, so it can be restored.
    pub async fn create_declared(&self, all: &[Declared]) {
        let (mut missing, mut told) = (Vec::from_iter(all), BTreeSet::new());
        while !missing.is_empty() {
            for (topic, Refusal { code, message }) in
                self.create_missing(&mut missing).await.unwrap_or_default()
            {
                if !PASSING.contains(&code) && told.insert((topic, code)) {
                    tracing::warn!(
                        topic,
                        why = message,
                        "a topic of the settings file cannot be created yet"
                    );
                }
            }
            sleep(RETRY).await;
        }
    }

    /// Leaves only the topics in `missing` that have failed, and returns their errors.
    async fn create_missing<'a>(&self, missing: &mut Vec<&'a Declared>) -> Answer<Vec<(&'a str, Refusal)>> {
        self.registry.catch_up().await?;
        let defaults = self.defaults();
        missing.retain(|topic| {
            let stored = self.stored(&topic.name).ok().flatten().filter(|stored| stored.topic.has(0));
            stored.map(|stored| topic.warn_of_differences(&stored, defaults)).is_none()
        });
        let created = self.create(&self.wishes(missing).await?, false, 0, Author::Settings).await;
        let mut failures = Vec::new();
        for (topic, created) in std::mem::take(missing).into_iter().zip(created) {
            if let Err(refusal) = created {
                missing.push(topic);
                failures.push((topic.name.as_str(), refusal));
            }
        }
        Ok(failures)
    }
}
