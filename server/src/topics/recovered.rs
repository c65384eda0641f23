//! Makes the topics agree with the logs, after a restore or a repair.
//!
//! Invariant: nothing here deletes a record. Where the registry may be outdated, a topic stays, and
//! loses its retention limits. The operator can repeat a deletion, but cannot take one back.

use std::collections::{BTreeMap, BTreeSet};

use stonelog_cluster::Change;

use super::configs::Kept;
use super::topic::{Phase, Stored, Topic, check_name, log_prefix, partition_of};
use super::{Topics, swap};
use crate::protocol::codes::Answer;
use crate::registry::{self, random_id, soon};

/// The names of the logs whose state may be outdated, each with its doubtful values.
pub type Doubtful = BTreeMap<String, Vec<String>>;

/// The topic and the partition of a log. `None` also for a long name, which the log has only in part.
pub fn split_log(log: &str) -> Option<(&str, u32)> {
    let plain = log.rsplit_once('-')?.0;
    let hashed = plain.strip_prefix("x.").and_then(|rest| Some(rest.rsplit_once('.')?.0));
    let mut names = [plain].into_iter().chain(hashed).filter(|name| check_name(name).is_ok());
    names.find_map(|name| Some((name, partition_of(log, &log_prefix(name))?)))
}

/// What the logs show about one topic.
#[derive(Debug, Clone, Copy)]
struct Evidence {
    /// The number of consecutive partitions that have a log.
    logs: u32,
    /// Whether a repair has turned off the retention of a partition.
    has_lost_limits: bool,
    may_be_outdated: bool,
}

/// What the registry must say instead. The phase `Changing` creates missing logs, and sets all limits.
fn corrected(topic: Topic, evidence: Evidence) -> Option<Topic> {
    let partitions =
        if evidence.may_be_outdated { topic.partitions.max(evidence.logs) } else { topic.partitions };
    let wanted = topic.wanted.max(partitions);
    let fits = topic.phase == Phase::Settled && partitions == topic.partitions && evidence.logs >= wanted;
    let kept = if evidence.may_be_outdated { Kept::ALL } else { topic.kept };
    let is_needed = wanted > 0 && (!fits || evidence.has_lost_limits);
    is_needed.then_some(Topic { phase: Phase::Changing, partitions, wanted, kept, ..topic })
}

impl Topics {
    /// `ids` has the topic ids that committed offsets name.
    pub async fn reconcile(&self, doubtful: &Doubtful, ids: &BTreeMap<&str, i64>) -> Answer<()> {
        let logs: BTreeSet<String> = soon(self.node.logs()).await?.into_iter().collect();
        let (listed, may_be_outdated) = (self.all_stored()?, doubtful.contains_key(registry::NAME));
        let mut topics: BTreeMap<&str, Option<&Stored>> = BTreeMap::new();
        if may_be_outdated {
            topics.extend(logs.iter().filter_map(|log| Some((split_log(log)?.0, None))));
        }
        topics.extend(listed.iter().map(|(name, topic)| (name.as_str(), Some(topic))));
        for (name, stored) in topics {
            let old = stored.map(|stored| stored.topic);
            let prefix = log_prefix(name);
            let evidence = Evidence {
                logs: (0..).find(|index| !logs.contains(&format!("{prefix}{index}"))).unwrap_or(0),
                has_lost_limits: doubtful.keys().any(|log| partition_of(log, &prefix).is_some()),
                may_be_outdated,
            };
            let id = ids.get(name).copied().map_or_else(random_id, Ok)?;
            let empty = Topic { id, phase: Phase::Settled, partitions: 0, wanted: 0, kept: Kept::ALL };
            let Some(new) = corrected(old.unwrap_or(empty), evidence) else { continue };
            let configs = stored.map(|stored| stored.configs.clone()).unwrap_or_default();
            let change = swap(Change::default(), name, stored, Some(&Stored { topic: new, configs }));
            self.registry.log.change(change).await?;
            tell(name, old, new);
        }
        Ok(())
    }
}

fn tell(topic: &str, old: Option<Topic>, new: Topic) {
    let Some(old) = old else {
        return tracing::warn!(topic, "a lost topic is back, without retention limits. Set them again");
    };
    if old.is_going() {
        tracing::warn!(topic, "a topic was being deleted, but stays. Delete it again if that is right");
    }
    if old.kept != new.kept {
        tracing::warn!(
            topic,
            retention.ms = old.kept.millis,
            retention.bytes = old.kept.bytes,
            "these limits may be outdated, and are removed. Set them again"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_gives_the_name_of_its_topic() {
        for name in ["orders", "a-1", "_schemas", "x.y"] {
            assert_eq!(split_log(&format!("{}7", log_prefix(name))), Some((name, 7)));
        }
        assert_eq!(["stonelogd", "a-01", "x.a.00-1"].map(split_log), [None; 3]);
    }

    #[test]
    fn an_outdated_registry_deletes_nothing() {
        let kept = Kept { millis: 5, bytes: -1 };
        let topic = Topic { id: 1, phase: Phase::Settled, partitions: 2, wanted: 2, kept };
        let fix = |phase, logs, has_lost_limits, may_be_outdated| {
            let new =
                corrected(Topic { phase, ..topic }, Evidence { logs, has_lost_limits, may_be_outdated })?;
            Some((new.phase == Phase::Changing).then_some((new.wanted, new.kept)).unwrap())
        };
        assert_eq!(fix(Phase::Settled, 2, false, true), None);
        assert_eq!(fix(Phase::Settled, 3, false, false), None);
        assert_eq!(fix(Phase::Settled, 2, true, false), Some((2, kept)));
        assert_eq!(fix(Phase::Settled, 1, false, false), Some((2, kept)));
        assert_eq!(fix(Phase::Settled, 2, true, true), Some((2, Kept::ALL)));
        assert_eq!(fix(Phase::Settled, 3, false, true), Some((3, Kept::ALL)));
        assert_eq!(fix(Phase::Changing, 2, false, true), Some((2, Kept::ALL)));
        assert_eq!(fix(Phase::Deleting, 2, false, true), Some((2, Kept::ALL)));
    }
}
