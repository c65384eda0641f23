//! Makes the topics agree with the logs, after a restore or a repair.
//!
//! Invariant: nothing here deletes a record. Where the registry may be outdated, a topic stays, and
//! loses its retention limits. It stays compacted only if its intact logs are. The operator can repeat
//! a deletion, but cannot take one back.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use stonelog_cluster::kafka::ActiveSegment;
use stonelog_cluster::offline::tool::RecoveryReport;
use stonelog_cluster::{Change, Compaction, Health, Retention};

use super::configs::{Configs, Kept};
use super::layout::Layout;
use super::placement::replicas;
use super::topic::{LogEpoch, Phase, Stored, Topic, check_name, log_prefix, partition_of};
use super::{Topics, epoch_key, swap};
use crate::protocol::codes::Answer;
use crate::registry::{self, random_id, unreadable, with_timeout};
use crate::support::system::{Rule, broken};

/// The topic and the partition of a log. `None` also for a long name, which the log has only in part.
pub fn split_log(log: &str) -> Option<(&str, u32)> {
    let plain = log.rsplit_once('-')?.0;
    let hashed = plain.strip_prefix("x.").and_then(|rest| Some(rest.rsplit_once('.')?.0));
    let mut names = [plain].into_iter().chain(hashed).filter(|name| check_name(name).is_ok());
    names.find_map(|name| Some((name, partition_of(log, &log_prefix(name))?)))
}

/// The topics whose configs [`Topics::reconcile`] may change. `logs` names all logs of the node.
pub fn configs_in_doubt<'a>(
    report: &RecoveryReport,
    logs: impl Iterator<Item = &'a String>,
) -> BTreeSet<String> {
    // The logs of a new cluster can be from different times, and then disagree with the registry.
    let may_disagree = report.is_new_cluster && !report.is_one_moment;
    let concerns_all = may_disagree || report.state_in_doubt(registry::NAME).is_some();
    let in_doubt = logs.filter(|log| concerns_all || report.state_in_doubt(log).is_some());
    in_doubt.filter_map(|log| Some(split_log(log)?.0.to_string())).collect()
}

/// What the logs show about one topic.
#[derive(Debug, Clone, Copy)]
struct Evidence {
    /// The number of consecutive partitions that have a log.
    logs: u32,
    /// Whether a repair has turned off the retention of a partition.
    has_lost_limits: bool,
    is_registry_in_doubt: bool,
    /// What the intact partitions remove. `None` if there is none.
    intact: Option<Policy>,
}

/// What one partition removes, or what several have in common.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct Policy {
    /// `None` also if the partitions disagree.
    compaction: Option<Compaction>,
    /// Whether the partitions differ in their compaction.
    is_split: bool,
    has_limits: bool,
    /// Whether the limits of a partition are not those of the topic.
    has_other_limits: bool,
}

/// Returns `None` without partitions.
fn common_policy(partitions: &[Policy], configs: &Configs) -> Option<Policy> {
    // Before level 8, a log had no active segment. That is no disagreement, with other logs or with `configs`.
    let active = partitions.iter().find_map(|partition| ActiveSegment::of(partition.compaction?));
    let active = active.unwrap_or_else(|| configs.active_segment());
    let compaction_of = |partition: &Policy| partition.compaction.map(|compaction| active.add_to(compaction));

    let first = compaction_of(partitions.first()?);
    let is_split = partitions.iter().any(|partition| compaction_of(partition) != first);
    Some(Policy {
        compaction: if is_split { None } else { first },
        is_split,
        has_limits: partitions.iter().any(|partition| partition.has_limits),
        has_other_limits: partitions.iter().any(|partition| partition.has_other_limits),
    })
}

/// The configs that the topic must get, if its compaction is not that of its logs.
fn corrected_configs(old: &Stored, evidence: Evidence) -> Option<Configs> {
    let logs = evidence.intact.unwrap_or_default();
    if old.cleanup().compaction == logs.compaction && !logs.is_split {
        return None;
    }
    let compaction = if evidence.is_registry_in_doubt {
        // A program above a compacted topic may refuse to start without that policy. So the logs bring it back.
        logs.compaction
    } else if old.topic.phase == Phase::Settled && evidence.intact.is_some() {
        // Nothing shows which of the two is newer.
        None
    } else {
        // The topic is changing, or no log can tell. The logs get what the registry says.
        return None;
    };
    Some(old.configs.clone().with_compaction(compaction, logs.has_limits))
}

/// What the registry must say instead. The phase `Changing` creates missing logs, and sets all limits.
fn corrected_topic(old: Topic, evidence: Evidence) -> Option<Topic> {
    let mut new = Topic { phase: Phase::Changing, ..old };
    if evidence.is_registry_in_doubt {
        new.partitions = old.partitions.max(evidence.logs);
        new.kept = Kept::ALL;
    }
    new.wanted = old.wanted.max(new.partitions);
    debug_assert!(new.partitions >= old.partitions && new.wanted >= old.wanted, "no partition goes");
    debug_assert!(new.kept == old.kept || new.kept == Kept::ALL, "no limit begins");

    let fits_logs =
        old.phase == Phase::Settled && new.partitions == old.partitions && evidence.logs >= new.wanted;
    let is_needed = new.wanted > 0 && (!fits_logs || evidence.has_lost_limits);
    is_needed.then_some(new)
}

/// Returns `None` if the topic can stay as it is.
fn recovered(old: &Stored, mut evidence: Evidence) -> Option<Stored> {
    let configs = corrected_configs(old, evidence);
    let has_other_limits =
        old.topic.phase == Phase::Settled && evidence.intact.is_some_and(|it| it.has_other_limits);
    if configs.is_some() || has_other_limits {
        // Nothing shows whose limits are newer. And without compaction, the topic's would begin to count.
        evidence.is_registry_in_doubt = true;
        evidence.has_lost_limits = true;
    }
    Some(Stored {
        topic: corrected_topic(old.topic, evidence)?,
        configs: configs.unwrap_or_else(|| old.configs.clone()),
        // The nodes of a list may be gone.
        layout: Layout::of_factor(old.layout.factor),
    })
}

impl Topics {
    /// The topics that were deleted after the registry's copy, by their names. If they have logs, those can
    /// be of a later topic with that name. A topic of an earlier release has no epoch, and is never listed.
    pub async fn deleted_later(&self) -> Answer<BTreeMap<String, LogEpoch>> {
        // This makes the epochs current.
        with_timeout(self.node.logs()).await?;
        let mut deleted = BTreeMap::new();
        for (name, stored) in self.all_stored()? {
            let key = epoch_key(&name);
            let Some(bytes) = self.registry.log.value(&key)? else { continue };
            let known = LogEpoch::decode(&bytes).map_err(|why| unreadable(&key, why))?;
            let epoch = self.node.epoch(&log_prefix(&name));
            if known.topic == stored.topic.id && epoch > known.epoch && !broken(Rule::LaterTopicsReadWhole) {
                deleted.insert(name, LogEpoch { epoch, ..known });
            }
        }
        Ok(deleted)
    }

    /// Gives those topics the logs that exist now. Call this when no group has an offset of their old logs.
    pub async fn adopt_logs(&self, deleted: &BTreeMap<String, LogEpoch>) -> Answer<()> {
        for (topic, now) in deleted {
            tracing::warn!(topic, "a deleted topic is back. Its groups begin again at its first records");
            self.registry.log.change(Change::default().set(epoch_key(topic), Some(now.encode()))).await?;
        }
        Ok(())
    }

    /// `ids` has the topic ids that committed offsets name.
    pub async fn reconcile(&self, report: &RecoveryReport, ids: &BTreeMap<&str, i64>) -> Answer<()> {
        let logs: BTreeSet<String> = with_timeout(self.node.logs()).await?.into_iter().collect();
        let listed = self.all_stored()?;
        let mut topics: BTreeMap<&str, Option<&Stored>> = BTreeMap::new();
        if report.state_in_doubt(registry::NAME).is_some() {
            // The registry may have lost a topic whose logs exist.
            for (name, _) in logs.iter().filter_map(|log| split_log(log)) {
                topics.insert(name, None);
            }
        }
        for (name, stored) in &listed {
            topics.insert(name, Some(stored));
        }

        for (name, stored) in topics {
            let old = stored.cloned().unwrap_or_else(|| self.lost_topic(name, ids.get(name).copied()));
            let evidence = self.gather_evidence(name, &old, &logs, report).await?;
            let Some(new) = recovered(&old, evidence) else { continue };
            self.registry.log.change(swap(Change::default(), name, stored, Some(&new))).await?;
            warn_of_change(name, stored, &new, evidence);
        }
        self.settle_changing().await
    }

    /// A topic without partitions and limits. With its old `id`, the offsets of its groups count again.
    fn lost_topic(&self, name: &str, id: Option<i64>) -> Stored {
        let id = id.unwrap_or_else(random_id);
        let factor = self.placements().of_topic(name).get(&0).map(|first| first.factor);
        Stored {
            topic: Topic { id, phase: Phase::Settled, partitions: 0, wanted: 0, kept: Kept::ALL },
            configs: Configs::default(),
            // The highest factor stands for all nodes.
            layout: Layout::of_factor(factor.filter(|factor| *factor < u32::MAX)),
        }
    }

    async fn gather_evidence(
        &self,
        name: &str,
        stored: &Stored,
        logs: &BTreeSet<String>,
        report: &RecoveryReport,
    ) -> Answer<Evidence> {
        let prefix = log_prefix(name);
        let log_of = |partition: u32| format!("{prefix}{partition}");
        let count = (0..).find(|partition| !logs.contains(&log_of(*partition))).unwrap_or(0);
        let is_in_doubt = |log: &str| report.state_in_doubt(log).is_some();

        let intact: Vec<String> = (0..count).map(log_of).filter(|log| !is_in_doubt(log)).collect();
        let policies = self.policies(&intact, stored.cleanup().kept).await?;
        Ok(Evidence {
            logs: count,
            has_lost_limits: report
                .logs
                .keys()
                .any(|log| is_in_doubt(log) && partition_of(log, &prefix).is_some()),
            is_registry_in_doubt: is_in_doubt(registry::NAME),
            intact: common_policy(&policies, &stored.configs),
        })
    }

    /// `shown` are the limits of the topic.
    async fn policies(&self, logs: &[String], shown: Kept) -> Answer<Vec<Policy>> {
        let answers = join_all(logs.iter().map(|log| with_timeout(self.policy(log, shown)))).await;
        let mut policies = Vec::new();
        for (log, answer) in logs.iter().zip(answers) {
            // One stopped partition must not keep the others from being checked.
            if answer.is_ok() || !self.is_stopped(log) {
                policies.push(answer?);
            }
        }
        Ok(policies)
    }

    async fn policy(&self, log: &str, shown: Kept) -> stonelog_cluster::Result<Policy> {
        let log = self.node.existing_log(log).await?;
        let limits = log.retention().await?.unwrap_or_default();
        let mut has_other_limits = limits != shown.retention();
        has_other_limits &= !broken(Rule::LimitsCompared);
        let compaction = log.compaction().await?;
        Ok(Policy { compaction, is_split: false, has_limits: limits != Retention::new(), has_other_limits })
    }

    /// Whether this node's copy is hurt, or the log is on other nodes that have no leader.
    fn is_stopped(&self, log: &str) -> bool {
        if self.node.status().logs.iter().any(|own| own.name == log && own.health != Health::Intact) {
            return true;
        }
        let is_this_node = |id: &i32| u64::try_from(*id) == Ok(self.registry.own);
        let placement = self.node.placements().into_iter().find(|placement| placement.log == log);
        placement.is_some_and(|it| it.leader.is_none() && !replicas(&it).iter().any(is_this_node))
    }

    /// Retention waits for the end of the recovery, so the partitions must get their limits now.
    async fn settle_changing(&self) -> Answer<()> {
        let all = self.all()?;
        let changing = all.iter().filter(|(_, topic)| topic.phase == Phase::Changing);
        let names: Vec<&str> = changing.map(|(name, _)| name.as_str()).collect();
        // Housekeeping repeats what fails here.
        self.settle(&names).await;
        Ok(())
    }
}

fn warn_of_change(topic: &str, old: Option<&Stored>, new: &Stored, evidence: Evidence) {
    match old {
        Some(old) => warn_of_differences(topic, old, new),
        None => tracing::warn!(topic, "a lost topic is back, without retention limits. Set them again"),
    }
    if evidence.intact.is_some_and(|it| it.has_other_limits) && new.topic.kept == Kept::ALL {
        tracing::warn!(
            topic,
            "the partitions had other limits than their topic, and now have none. Check its configs"
        );
    }
}

fn warn_of_differences(topic: &str, old: &Stored, new: &Stored) {
    let compaction = new.cleanup().compaction;
    if compaction != old.cleanup().compaction {
        match compaction {
            None => tracing::warn!(topic, "compaction may be outdated, and is off. Set cleanup.policy again"),
            Some(_) => tracing::warn!(topic, "the topic gets the compaction that its partitions have"),
        }
    }
    if old.topic.is_going() {
        tracing::warn!(topic, "a topic was being deleted, but stays. Delete it again if that is right");
    }
    if old.topic.kept != new.topic.kept {
        tracing::warn!(
            topic,
            retention.ms = old.topic.kept.millis,
            retention.bytes = old.topic.kept.bytes,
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
        let kept = Kept { millis: 5, bytes: -1 };
        let on = Some(Configs::default().active_segment().add_to(Compaction::new()));
        let fix = |phase, own, logs: Option<Option<Compaction>>, is_registry_in_doubt| {
            let topic = Topic { id: 1, phase, partitions: 1, wanted: 1, kept };
            let old = Stored {
                topic,
                configs: Configs::default().with_compaction(own, false),
                layout: Layout::default(),
            };
            let intact = logs.map(|compaction| Policy { compaction, ..Policy::default() });
            let evidence =
                Evidence { logs: 1, has_lost_limits: logs.is_none(), is_registry_in_doubt, intact };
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
            let partitions = policies.map(|policy| Policy { compaction: Some(policy), ..Policy::default() });
            common_policy(&partitions, &configs).unwrap().compaction
        };
        let cases = [[old, old], [old, other], [own, other], [own, old.min_dirty_ratio(0.1)]];
        assert_eq!(cases.map(agree), [Some(own), Some(other), None, None]);
    }

    #[test]
    fn an_outdated_registry_deletes_nothing() {
        let kept = Kept { millis: 5, bytes: -1 };
        let topic = Topic { id: 1, phase: Phase::Settled, partitions: 2, wanted: 2, kept };
        let fix = |phase, logs, has_lost_limits, is_registry_in_doubt| {
            let evidence = Evidence { logs, has_lost_limits, is_registry_in_doubt, intact: None };
            let new = corrected_topic(Topic { phase, ..topic }, evidence)?;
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
