//! Makes the logs of topics match the registry.
//!
//! Any node may do that, at any time, and several at once. The topics take each step together, so that
//! they share entries and syncs. Invariant: a node deletes a log only if it has seen, after it got the
//! handle, that the log's topic is still being deleted. Invariant: a node creates a log only in an epoch
//! that it has read before the topic. A deletion ends the epoch before it lists the logs. So a slow node
//! never brings back the logs of a deleted topic.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{join_all, try_join_all};
use futures_util::stream::FuturesUnordered;
use stonelog_cluster::{Change, Error, ReplicatedLog};
use tokio::time::{Instant, timeout_at};

use super::configs::Cleanup;
use super::layout::on;
use super::placement::ids;
use super::topic::{LogEpoch, Phase, Stored, Topic, log_prefix, partition_of};
use super::{Topics, epoch_key, swap, unknown};
use crate::protocol::codes::{Answer, POLICY_VIOLATION, REQUEST_TIMED_OUT, Refusal, STORAGE_ERROR};
use crate::registry::with_timeout;
use crate::support::limits::OLD_NODE_PARTITIONS;
use crate::support::system::{Rule, broken};

/// The fewest and the most logs that are created or deleted in one round. On busy nodes, many elections at
/// once make each other fail, so the rounds grow only while they are quick.
const FEWEST: usize = 4;
const MOST: usize = 32;
const QUICK: Duration = Duration::from_secs(2);

/// One topic on its way to the phase `Settled`, or out of the registry.
struct Settling<'a> {
    name: &'a str,
    /// The id and the cleanup that this node has last given to the logs.
    built: Option<(i64, Cleanup)>,
    /// The epoch of the topic's logs, before the current step.
    epoch: u64,
    outcome: Answer<()>,
    is_over: bool,
}

/// The next step of one topic.
struct Step<'a, 'b> {
    settling: &'a mut Settling<'b>,
    old: Stored,
    failure: Option<Refusal>,
}

/// A refusal for each step that has failed, by the index of the step.
type Failures = BTreeMap<usize, Refusal>;

/// Whether the cluster has refused, so that a repetition is useless.
fn is_final(refusal: &Refusal) -> bool {
    [POLICY_VIOLATION, STORAGE_ERROR].contains(&refusal.code)
}

impl Step<'_, '_> {
    /// The logs that the step must create, change or delete. `existing` has all logs of the cluster.
    fn logs(&self, existing: &BTreeSet<String>) -> Vec<String> {
        let prefix = log_prefix(self.settling.name);
        match self.old.topic.phase {
            Phase::Settled => Vec::new(),
            Phase::Changing => (0..self.old.topic.wanted).map(|index| format!("{prefix}{index}")).collect(),
            Phase::Deleting => {
                existing.iter().filter(|log| partition_of(log, &prefix).is_some()).cloned().collect()
            }
        }
    }

    /// Whether clients use this log.
    fn serves(&self, log: &str) -> bool {
        partition_of(log, &log_prefix(self.settling.name))
            .is_some_and(|index| self.old.topic.has(index.cast_signed()))
    }

    /// What the registry must say after the step. Takes a change back if the cluster has refused it.
    fn conclude(self) -> Option<Change> {
        let (topic, Step { settling, old, failure }) = (self.old.topic, self);
        let next = match (topic.phase, failure) {
            (Phase::Settled, _) => Some(Topic { phase: Phase::Changing, ..topic }),
            (Phase::Changing, None) => {
                settling.built = Some((topic.id, old.cleanup()));
                Some(Topic { phase: Phase::Settled, partitions: topic.wanted, ..topic })
            }
            (Phase::Changing, Some(refusal)) if is_final(&refusal) && topic.is_growing() => {
                settling.outcome = Err(refusal);
                let phase = if topic.partitions == 0 { Phase::Deleting } else { Phase::Changing };
                Some(Topic { phase, wanted: topic.partitions, ..topic })
            }
            (Phase::Deleting, None) => None,
            (_, Some(refusal)) => {
                (settling.outcome, settling.is_over) = (Err(refusal), true);
                return None;
            }
        };
        let new = next.map(|topic| {
            let mut new = Stored { topic, ..old.clone() };
            new.layout.lists.retain(|_, _| topic.is_growing());
            new
        });
        let change = swap(Change::default(), settling.name, Some(&old), new.as_ref());
        let log_epoch = LogEpoch { topic: topic.id, epoch: settling.epoch };
        Some(match next.map(|next| next.phase) {
            Some(Phase::Settled) => change.set(epoch_key(settling.name), Some(log_epoch.encode())),
            Some(Phase::Changing | Phase::Deleting) => change,
            None => change.set(epoch_key(settling.name), None),
        })
    }
}

impl Topics {
    /// Returns the outcome for each name.
    pub async fn settle(&self, names: &[&str]) -> Vec<Answer<()>> {
        let mut all: Vec<Settling> = names
            .iter()
            .map(|name| Settling { name, built: None, epoch: 0, outcome: Ok(()), is_over: false })
            .collect();
        while all.iter().any(|it| !it.is_over) {
            if let Err(refusal) = self.step(&mut all).await {
                all.iter_mut().filter(|it| !it.is_over).for_each(|it| it.outcome = Err(refusal.clone()));
                break;
            }
        }
        all.into_iter().map(|it| it.outcome).collect()
    }

    async fn step(&self, all: &mut [Settling<'_>]) -> Answer<()> {
        all.iter_mut().for_each(|it| it.epoch = self.node.epoch(&log_prefix(it.name)));
        self.registry.catch_up().await?;
        let mut steps = Vec::new();
        for settling in all.iter_mut().filter(|it| !it.is_over) {
            // Until all members are upgraded, this node may have overwritten newer limits.
            let is_outdated =
                |now: &Stored| settling.built.is_some_and(|built| built != (now.topic.id, now.cleanup()));
            match self.stored(settling.name)?.filter(|it| it.topic.phase != Phase::Settled || is_outdated(it))
            {
                Some(old) => steps.push(Step { settling, old, failure: None }),
                None => settling.is_over = true,
            }
        }
        if steps.is_empty() {
            return Ok(());
        }
        self.change_logs(&mut steps).await?;
        // A step that a deletion has overtaken begins again.
        steps.retain(|step| step.old.topic.is_going() || self.is_in_epoch(step.settling));
        // Each change has its own condition. The leader puts those that wait into one entry.
        let changes: Vec<Change> = steps.into_iter().filter_map(Step::conclude).collect();
        let changed = join_all(changes.into_iter().map(|change| self.registry.log.change(change))).await;
        Ok(changed.into_iter().try_for_each(|changed| changed.map(drop))?)
    }

    fn is_in_epoch(&self, settling: &Settling) -> bool {
        self.node.epoch(&log_prefix(settling.name)) == settling.epoch
    }

    async fn change_logs(&self, steps: &mut [Step<'_, '_>]) -> Answer<()> {
        let going = steps.iter().filter(|step| step.old.topic.is_going());
        let prefixes: Vec<String> = going.map(|step| log_prefix(step.settling.name)).collect();
        try_join_all(prefixes.iter().map(|prefix| self.node.end_epoch(prefix))).await?;
        // See `Topics::open`.
        let existing = BTreeSet::from_iter(with_timeout(self.node.logs()).await?);
        let mut logs = Vec::new();
        for (index, step) in steps.iter().enumerate() {
            logs.extend(step.logs(&existing).into_iter().map(|log| (index, log)));
        }
        let is_in_use = |(index, log): &(usize, String)| {
            steps.get(*index).is_some_and(|step| step.serves(log))
                && existing.contains(log)
                && !broken(Rule::PartitionsSettleAlone)
        };
        let (in_use, others): (Vec<_>, Vec<_>) = logs.into_iter().partition(is_in_use);
        // A new partition takes over a log of its name, which `delete-logs` may be about to delete.
        let taking = others.iter().filter(|(_, log)| existing.contains(log));
        let taking = taking.filter_map(|(index, _)| steps.get(*index).filter(|it| it.old.topic.is_growing()));
        let claimed = BTreeSet::from_iter(taking.map(|step| log_prefix(step.settling.name)));
        try_join_all(claimed.iter().map(|prefix| self.node.claim(prefix))).await?;
        let (configured, changed) =
            tokio::join!(self.configure_all(steps, &in_use), self.create_and_delete(steps, &others));
        for (index, refusal) in changed?.into_iter().chain(configured) {
            steps.get_mut(index).into_iter().for_each(|step| _ = step.failure.get_or_insert(refusal.clone()));
        }
        Ok(())
    }

    /// Gives the logs their cleanup. One without a majority must not keep the others on an old one, so this
    /// tries them all, and waits for the slow ones only at the end.
    async fn configure_all(&self, steps: &[Step<'_, '_>], logs: &[(usize, String)]) -> Failures {
        let (mut running, mut failures) = (FuturesUnordered::new(), Failures::new());
        for some in logs.chunks(MOST) {
            let (slow, end) = (running.len(), Instant::now() + QUICK / 4);
            for (index, log) in some {
                running.push(self.change_log(steps, *index, log));
            }
            while running.len() > slow
                && let Ok(Some(failure)) = timeout_at(end, running.next()).await
            {
                failures.extend(failure);
            }
        }
        while let Some(failure) = running.next().await {
            failures.extend(failure);
        }
        failures
    }

    async fn change_log(&self, steps: &[Step<'_, '_>], index: usize, log: &str) -> Option<(usize, Refusal)> {
        let Step { settling, old, .. } = steps.get(index)?;
        let done = match old.topic.is_going() {
            true => self.remove_log(log, settling.name, &old.topic).await,
            false => self.build_log(log, settling.name, old, settling.epoch).await,
        };
        Some((index, done.err()?))
    }

    async fn create_and_delete(&self, steps: &[Step<'_, '_>], logs: &[(usize, String)]) -> Answer<Failures> {
        let (mut rest, mut size, mut failures) = (logs, FEWEST, Failures::new());
        while !rest.is_empty() {
            let (begun, (some, later)) = (Instant::now(), rest.split_at(size.min(rest.len())));
            let mut work = Vec::new();
            for (index, log) in some {
                work.extend((!failures.contains_key(index)).then(|| self.change_log(steps, *index, log)));
            }
            let mut has_failed = false;
            for (index, refusal) in join_all(work).await.into_iter().flatten() {
                failures.entry(index).or_insert(refusal);
                has_failed = true;
            }
            (rest, size) = (later, if begun.elapsed() < QUICK { MOST.min(size * 2) } else { FEWEST });
            // One stopped log must not hold up other topics. But without a majority, all would wait in vain.
            if has_failed {
                with_timeout(self.node.logs()).await?;
            }
        }
        Ok(failures)
    }

    async fn build_log(&self, log: &str, name: &str, old: &Stored, epoch: u64) -> Answer<()> {
        let partition = partition_of(log, &log_prefix(name)).ok_or_else(unknown)?;
        let log = self.create_log_in(Some(epoch), name, &old.layout, partition).await?;
        if let Some(list) = old.layout.lists.get(&partition) {
            self.follow_list(&log, list, name, old).await?;
        }
        // Either way, the log has a leader afterwards.
        let is_plain = old.topic.partitions == 0 && old.cleanup() == Cleanup::NOTHING;
        if is_plain && log.retention().await?.is_none() && log.compaction().await?.is_none() {
            return Ok(());
        }
        // `old` can be outdated by now, and an outdated cleanup would delete records for good.
        let cleanup = async || -> Answer<_> {
            self.registry.catch_up().await?;
            let now = self.stored(name)?.map(|now| now.cleanup());
            Ok((now.map(|now| now.kept.retention()), now.and_then(|now| now.compaction)))
        };
        loop {
            match log.set_cleanup_from(cleanup()).await {
                Ok(false) => {}
                // The cluster had the level for it. A node that has just started does not know that yet.
                Err(Refusal { code: POLICY_VIOLATION, message }) if old.cleanup().compaction.is_some() => {
                    return Err(Refusal::new(REQUEST_TIMED_OUT, message));
                }
                done => return done.map(drop),
            }
        }
    }

    /// A log that existed already, for example after a failed change, can be on other nodes.
    async fn follow_list(&self, log: &ReplicatedLog, list: &[i32], name: &str, old: &Stored) -> Answer<()> {
        let is_there = log.placement().is_some_and(|it| it.is_pinned && ids(&it.nodes) == list);
        // Once the topic has settled, a client may have moved the partition.
        if !is_there && self.current(name).await? == Some(old.topic) {
            log.place(on(list)).await?;
        }
        Ok(())
    }

    async fn remove_log(&self, log: &str, name: &str, topic: &Topic) -> Answer<()> {
        let partition = partition_of(log, &log_prefix(name));
        let is_partition = partition < Some(topic.partitions);
        let log = match self.node.existing_log(log).await {
            Err(Error::NoSuchLog { .. }) => return Ok(()),
            log => log?,
        };
        // A failed change leaves empty logs behind. A log with records belongs to some program, and so
        // does one like `orders-2024` on every node.
        let is_foreign =
            partition >= Some(OLD_NODE_PARTITIONS.max(topic.wanted)) && log.placement().is_none();
        if !is_partition && (is_foreign || !matches!(log.latest().await, Ok(offsets) if offsets.end == 0)) {
            return Ok(());
        }
        if self.current(name).await?.as_ref() == Some(topic) {
            log.delete().await?;
        }
        Ok(())
    }
}
