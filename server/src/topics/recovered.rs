//! Makes the topics agree with the logs, after a restore or a repair.
//!
//! Invariant: nothing here deletes a record. Where the registry may be outdated, a topic stays, and
//! loses its retention limits. It stays compacted only if its intact logs are. The operator can repeat
//! a deletion, but cannot take one back.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use stonelog_cluster::kafka::ActiveSegment;
use stonelog_cluster::{Change, Compaction, Health, Retention};

use super::configs::{Configs, Kept};
use super::layout::Layout;
use super::placement::replicas;
use super::topic::{Phase, Stored, Topic, check_name, log_prefix, partition_of};
use super::{Topics, swap};
use crate::protocol::codes::Answer;
use crate::registry::{self, random_id, soon};
use crate::support::system::{Rule, broken};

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
    /// What the intact partitions remove. `None` if there is none.
    witness: Option<Witness>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct Witness {
    /// `None` also if the partitions disagree.
    compaction: Option<Compaction>,
    has_limits: bool,
    /// Whether the limits of a partition are not those of the topic.
    has_other_limits: bool,
    /// Whether the partitions differ in their compaction.
    is_split: bool,
}

/// What all partitions show. Before level 8, a log had no active segment. That is no disagreement, with
/// other logs or with the topic's `configs`.
fn agreed(partitions: &[Witness], configs: &Configs) -> Option<Witness> {
    let active = partitions.iter().find_map(|partition| ActiveSegment::of(partition.compaction?));
    let active = active.unwrap_or_else(|| configs.active_segment());
    let mut policies = partitions.iter().map(|partition| Some(active.add_to(partition.compaction?)));
    let compaction = policies.next()?.filter(|first| policies.all(|other| other == Some(*first)));
    Some(Witness {
        compaction,
        is_split: compaction.is_none() && partitions.iter().any(|partition| partition.compaction.is_some()),
        has_limits: partitions.iter().any(|partition| partition.has_limits),
        has_other_limits: partitions.iter().any(|partition| partition.has_other_limits),
    })
}

/// The configs that the topic must get, if its compaction is not that of its logs. A program above a
/// compacted topic may refuse to start without that policy, so the logs can bring it back.
fn corrected_configs(old: &Stored, evidence: Evidence) -> Option<Configs> {
    let (own, witness) = (old.cleanup().compaction, evidence.witness.unwrap_or_default());
    let is_settled = old.topic.phase == Phase::Settled && evidence.witness.is_some();
    let compaction = match evidence.may_be_outdated {
        _ if own == witness.compaction && !witness.is_split => return None,
        true => witness.compaction,
        // Nothing shows which of the two is newer.
        false if is_settled => None,
        false => return None,
    };
    Some(old.configs.clone().with_compaction(compaction, witness.has_limits))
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

fn recovered(old: &Stored, evidence: Evidence) -> Option<Stored> {
    // The nodes of a list may be gone.
    let layout = Layout::of_factor(old.layout.factor);
    let has_other_limits =
        old.topic.phase == Phase::Settled && evidence.witness.is_some_and(|witness| witness.has_other_limits);
    match corrected_configs(old, evidence).or(has_other_limits.then(|| old.configs.clone())) {
        Some(configs) => {
            // Nothing shows whose limits are newer. And without compaction, the topic's would begin to count.
            let evidence = Evidence { has_lost_limits: true, may_be_outdated: true, ..evidence };
            Some(Stored { topic: corrected(old.topic, evidence)?, configs, layout })
        }
        None => Some(Stored { topic: corrected(old.topic, evidence)?, configs: old.configs.clone(), layout }),
    }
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
        let placements = self.placements();
        for (name, stored) in topics {
            let prefix = log_prefix(name);
            let count = (0..).find(|index| !logs.contains(&format!("{prefix}{index}"))).unwrap_or(0);
            let intact = (0..count).map(|index| format!("{prefix}{index}"));
            let intact = intact.filter(|log| !doubtful.contains_key(log));
            let configs = stored.map(|stored| stored.configs.clone()).unwrap_or_default();
            let evidence = Evidence {
                logs: count,
                has_lost_limits: doubtful.keys().any(|log| partition_of(log, &prefix).is_some()),
                may_be_outdated,
                witness: agreed(
                    &self.witnesses(intact, stored.map_or(Kept::ALL, |stored| stored.cleanup().kept)).await?,
                    &configs,
                ),
            };
            let id = ids.get(name).copied().unwrap_or_else(random_id);
            let empty = Topic { id, phase: Phase::Settled, partitions: 0, wanted: 0, kept: Kept::ALL };
            let factor = placements.of_topic(name).get(&0).map(|first| first.factor);
            let layout = Layout::of_factor(factor.filter(|factor| *factor < u32::MAX));
            let old = stored.cloned().unwrap_or(Stored { topic: empty, configs, layout });
            let Some(new) = recovered(&old, evidence) else { continue };
            self.registry.log.change(swap(Change::default(), name, stored, Some(&new))).await?;
            tell(name, stored, &new);
            if evidence.witness.is_some_and(|witness| witness.has_other_limits) && new.topic.kept == Kept::ALL
            {
                tracing::warn!(
                    topic = name,
                    "the partitions had other limits than their topic, and now have none. Check its configs"
                );
            }
        }
        // Retention waits for this function, so the partitions get their limits here. Housekeeping repeats a failure.
        let all = self.all()?;
        let changing = all.iter().filter(|(_, topic)| topic.phase == Phase::Changing);
        let names: Vec<&str> = changing.map(|(name, _)| name.as_str()).collect();
        self.settle(&names).await;
        Ok(())
    }

    async fn witnesses(&self, logs: impl Iterator<Item = String>, shown: Kept) -> Answer<Vec<Witness>> {
        let ask = async |name: &str| {
            let log = self.node.existing_log(name).await?;
            let limits = log.retention().await?.unwrap_or_default();
            let has_limits = limits != Retention::new();
            let has_other_limits = limits != shown.retention() && !broken(Rule::LimitsCompared);
            log.compaction().await.map(|compaction| Witness {
                compaction,
                has_limits,
                has_other_limits,
                is_split: false,
            })
        };
        // One stopped partition must not keep the others from being checked.
        let is_stopped = |name: &str| {
            let is_own = |id: &i32| u64::try_from(*id) == Ok(self.registry.own);
            self.node.status().logs.iter().any(|it| it.name == name && it.health != Health::Intact)
                || self
                    .node
                    .placements()
                    .iter()
                    .any(|it| it.log == name && it.leader.is_none() && !replicas(it).iter().any(is_own))
        };
        let patiently = async |name: String| match soon(ask(&name)).await {
            Err(_) if is_stopped(&name) => None,
            asked => Some(asked),
        };
        join_all(logs.map(patiently)).await.into_iter().flatten().collect()
    }
}

fn tell(topic: &str, old: Option<&Stored>, new: &Stored) {
    let Some(old) = old else {
        return tracing::warn!(topic, "a lost topic is back, without retention limits. Set them again");
    };
    match (old.cleanup().compaction, new.cleanup().compaction) {
        (Some(_), None) => {
            tracing::warn!(topic, "compaction may be outdated, and is off. Set cleanup.policy again")
        }
        (old, new) if old != new => {
            tracing::warn!(topic, "the topic gets the compaction that its partitions have")
        }
        _ => {}
    }
    let (old, new) = (old.topic, new.topic);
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
    use super::super::configs::Cleanup;
    use super::*;

    #[test]
    fn a_log_gives_the_name_of_its_topic() {
        for name in ["orders", "a-1", "_schemas", "x.y"] {
            assert_eq!(split_log(&format!("{}7", log_prefix(name))), Some((name, 7)));
        }
        assert_eq!(["stonelogd", "a-01", "x.a.00-1"].map(split_log), [None; 3]);
    }

    #[test]
    fn a_doubt_never_starts_a_compaction_or_a_limit() {
        let (kept, on) = (
            Kept { millis: 5, bytes: -1 },
            Some(Configs::default().active_segment().add_to(Compaction::new())),
        );
        let fix = |phase, own, logs: Option<Option<Compaction>>, may_be_outdated| {
            let topic = Topic { id: 1, phase, partitions: 1, wanted: 1, kept };
            let old = Stored {
                topic,
                configs: Configs::default().with_compaction(own, false),
                layout: Layout::default(),
            };
            let witness = logs.map(|compaction| Witness { compaction, ..Witness::default() });
            let evidence = Evidence { logs: 1, has_lost_limits: logs.is_none(), may_be_outdated, witness };
            let Cleanup { kept, compaction } = recovered(&old, evidence)?.cleanup();
            assert_eq!(kept, Kept::ALL);
            Some(compaction)
        };
        assert_eq!(fix(Phase::Settled, on, Some(on), true), None);
        assert_eq!(fix(Phase::Settled, None, Some(on), true), Some(on));
        assert_eq!(fix(Phase::Settled, on, Some(None), true), Some(None));
        assert_eq!(fix(Phase::Settled, on, None, true), Some(None));
        assert_eq!(fix(Phase::Settled, on, None, false), Some(on));
        assert_eq!(fix(Phase::Settled, on, Some(None), false), Some(None));
        assert_eq!(fix(Phase::Settled, None, Some(on), false), Some(None));
        assert_eq!(fix(Phase::Changing, on, Some(None), false), Some(on));
    }

    #[test]
    fn a_log_without_an_active_segment_agrees_with_any() {
        let old = Compaction::new();
        let [own, other] = [1, 2].map(|millis| ActiveSegment { millis, bytes: 1 << 20 }.add_to(old));
        let configs = Configs::default().with_compaction(Some(own), false);
        let agree = |policies: [Compaction; 2]| {
            let partitions =
                policies.map(|policy| Witness { compaction: Some(policy), ..Witness::default() });
            agreed(&partitions, &configs).unwrap().compaction
        };
        let cases = [[old, old], [old, other], [own, other], [own, old.min_dirty_ratio(0.1)]];
        assert_eq!(cases.map(agree), [Some(own), Some(other), None, None]);
    }

    #[test]
    fn an_outdated_registry_deletes_nothing() {
        let kept = Kept { millis: 5, bytes: -1 };
        let topic = Topic { id: 1, phase: Phase::Settled, partitions: 2, wanted: 2, kept };
        let fix = |phase, logs, has_lost_limits, may_be_outdated| {
            let evidence = Evidence { logs, has_lost_limits, may_be_outdated, witness: None };
            let new = corrected(Topic { phase, ..topic }, evidence)?;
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
