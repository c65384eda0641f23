//! Makes the registry and the partitions agree about transactions, after a restore or a repair.
//!
//! Invariant: the registry decides each transaction that it knows, also here. So this is safe while other
//! nodes serve clients, and it may be repeated.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use stonelog_cluster::kafka::{Decisions, End, Transactions, open_transactions};
use stonelog_cluster::offline::tool::RecoveryReport;
use stonelog_cluster::{Change, Health, Node};

use super::assessment::{KnownDecisions, Partitions, concerns_all_logs, deciding, end_of_markers};
use super::completing::Completer;
use super::metadata::TransactionMetadata;
use super::stored::{MarkersEnd, Transaction, Values, set_last_commit};
use crate::groups::stored::PENDING;
use crate::protocol::codes::Answer;
use crate::registry::{Registry, random_id, with_timeout};

const IDS_PER_CHANGE: usize = 1024;

pub struct Recovery<'a> {
    pub(super) node: &'a Node,
    pub(super) registry: &'a Registry,
    pub(super) completer: &'a Completer,
}

/// One transaction in one partition.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Participation {
    log: String,
    producer: u64,
    serial: u64,
}

/// The open transactions of a partition that are left to the coordinator.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Leave {
    AllEnlisted,
    OnlyUndecided,
}

impl Recovery<'_> {
    /// Call this before the node serves, and before offsets are checked.
    pub async fn run(&self, report: &RecoveryReport) -> Answer<()> {
        let partitions = self.read_partitions(report).await?;
        let deciding = deciding(&partitions, report);
        self.decide_open(deciding, report).await?;
        // A registry that has lost decisions would abort what another partition has committed. So the decided
        // transactions get their markers here, from all that is known.
        self.end_in_partitions(&partitions, deciding, Leave::OnlyUndecided).await?;
        if !concerns_all_logs(report) {
            return Ok(());
        }
        // The numbers come before the completions, which never lower them.
        self.reset_numbers(&partitions).await?;
        self.complete_all().await?;
        self.drop_ownerless_offsets().await?;
        // This comes last, because a new id makes the metadata forget whose decisions it has.
        self.fence_all().await
    }

    /// Ends the transactions that are open in the logs that this node leads, if the registry has lost them.
    pub async fn end_forgotten(&self) -> Answer<()> {
        let open = open_transactions(self.node);
        if open.is_empty() {
            return Ok(());
        }
        let enlisted = self.enlisted(Leave::AllEnlisted)?;
        let mut suspects = BTreeSet::new();
        for (log, producer, open) in open {
            let participation = Participation { log, producer, serial: open.serial };
            if !enlisted.contains(&participation) {
                suspects.insert(participation.log);
            }
        }
        let mut partitions = Partitions::new();
        for name in suspects {
            // The next call gets to a partition that does not answer now.
            if let Ok(transactions) = self.read_partition(&name).await {
                partitions.insert(name, transactions);
            }
        }
        if partitions.is_empty() {
            return Ok(());
        }
        self.end_in_partitions(&partitions, &partitions, Leave::AllEnlisted).await
    }

    async fn read_partition(&self, name: &str) -> Answer<Transactions> {
        with_timeout(async { self.node.existing_log(name).await?.transactions().await }).await
    }

    /// A stopped partition is left out. [`Recovery::end_forgotten`] gets to it later.
    async fn read_partitions(&self, report: &RecoveryReport) -> Answer<Partitions> {
        let mut names = with_timeout(self.node.logs()).await?;
        let status = self.node.status();
        // The only node has all logs, even those that it has not started yet.
        if status.members.len() > 1 {
            names.retain(|name| status.logs.iter().any(|log| log.name == *name));
        }
        if !concerns_all_logs(report) {
            names.retain(|name| report.has_lost_entries(name));
        }
        let answers = join_all(names.iter().map(|name| self.read_partition(name))).await;

        let logs = self.node.status().logs;
        let is_stopped = |name: &str| logs.iter().any(|log| log.name == name && log.health != Health::Intact);
        let mut partitions = Partitions::new();
        for (name, answer) in names.into_iter().zip(answers) {
            if answer.is_ok() || !is_stopped(&name) {
                partitions.insert(name, answer?);
            }
        }
        Ok(partitions)
    }

    /// Decides the transactions that are open in the registry, and that the recovery may have hurt.
    async fn decide_open(&self, deciding: &Partitions, report: &RecoveryReport) -> Answer<()> {
        let decisions = KnownDecisions::gather(self.registry, deciding)?;
        for transaction in self.registry.unfinished()? {
            let Some(metadata) = transaction.metadata else { continue };
            if !transaction.is_open() || !is_hurt(&transaction, report) {
                continue;
            }
            let is_commit =
                decisions.is_committed(metadata.producer.id.cast_unsigned(), metadata.open_serial());
            let next = metadata.bumped(is_commit, random_id());
            // If the condition fails, the coordinator on another node has decided first.
            self.registry
                .log
                .change(transaction.replace_metadata(Change::default(), next, self.registry.now_millis()))
                .await?;
        }
        Ok(())
    }

    fn enlisted(&self, which: Leave) -> Answer<BTreeSet<Participation>> {
        let mut all = BTreeSet::new();
        for transaction in self.registry.unfinished()? {
            for (target, enlistment) in &transaction.enlisted {
                let Some(log) = target.log() else { continue };
                if which == Leave::AllEnlisted || transaction.marker_for(enlistment).is_none() {
                    all.insert(Participation {
                        log,
                        producer: enlistment.producer_id(),
                        serial: enlistment.serial,
                    });
                }
            }
        }
        Ok(all)
    }

    /// Writes a marker for each open transaction of `partitions` that is not left to the coordinator.
    async fn end_in_partitions(
        &self,
        partitions: &Partitions,
        deciding: &Partitions,
        leave: Leave,
    ) -> Answer<()> {
        // Now the registry is newer than `partitions`. So a transaction without an enlistment is either
        // complete, and has its marker by now, or it is lost.
        self.registry.catch_up().await?;
        let left = self.enlisted(leave)?;
        let known = KnownDecisions::gather(self.registry, deciding)?;
        for (name, partition) in partitions {
            for (id, producer) in partition.producers() {
                let Some(open) = producer.open else { continue };
                if left.contains(&Participation { log: name.clone(), producer: *id, serial: open.serial }) {
                    continue;
                }
                let is_commit = known.is_committed(*id, open.serial);
                let decisions = Decisions { serial: open.serial, commits: is_commit.into() };
                let marker = End { producer: *id, epoch: open.epoch, decisions, commit_number: 0 };
                with_timeout(async { self.node.existing_log(name).await?.end_transaction(marker).await })
                    .await?;
            }
        }
        Ok(())
    }

    /// The operator has been told of the differences. The next recovery must find only new ones.
    async fn reset_numbers(&self, partitions: &Partitions) -> Answer<()> {
        let mut change = None;
        let highest_commit = partitions.values().map(Transactions::commit_number).max().unwrap_or(0);
        if highest_commit > self.registry.last_commit()? {
            change = Some(set_last_commit(Change::default(), highest_commit));
        }
        for (target, old) in self.registry.markers_ends()? {
            let Some(partition) = target.log().and_then(|name| partitions.get(&name)) else { continue };
            let new = MarkersEnd { offset: end_of_markers(partition), ..old };
            change = Some(change.unwrap_or_default().set(target.markers_end_key(), Some(new.encode())));
        }
        if let Some(change) = change {
            self.registry.log.change(change).await?;
        }
        Ok(())
    }

    async fn complete_all(&self) -> Answer<()> {
        let unfinished = self.registry.unfinished()?;
        let attempts: Vec<_> =
            unfinished.iter().map(|it| with_timeout(self.completer.complete(&it.id))).collect();
        // A transaction with a stopped partition fails here. The coordinator goes on with it later.
        join_all(attempts).await;
        Ok(())
    }

    /// A lost entry can leave pending offsets that no transaction would ever settle.
    async fn drop_ownerless_offsets(&self) -> Answer<()> {
        // The offsets are read first. So each one with an owner finds it among the enlistments.
        let pending = self.registry.values(PENDING)?;
        let unfinished = self.registry.unfinished()?;
        let enlistments = unfinished.iter().flat_map(|transaction| transaction.enlisted.values());
        let owners: BTreeSet<String> = enlistments.map(|enlistment| enlistment.owner()).collect();
        for (key, _) in pending {
            let owner = key.rsplit('/').next().unwrap_or_default();
            if !owners.contains(owner) {
                self.registry.log.change(Change::default().set(key, None)).await?;
            }
        }
        Ok(())
    }

    /// A producer may know a later epoch than the registry, and a partition a later serial number.
    async fn fence_all(&self) -> Answer<()> {
        for ids in self.registry.all_metadata()?.chunks(IDS_PER_CHANGE) {
            loop {
                let is_stored = self.registry.log.change(self.new_producer_ids(ids)?).await?;
                if is_stored {
                    break;
                }
                // A client of another node has used one of the ids meanwhile.
                self.registry.catch_up().await?;
            }
        }
        Ok(())
    }

    fn new_producer_ids(&self, ids: &[(String, TransactionMetadata)]) -> Answer<Change> {
        let mut change = Change::default();
        for (id, _) in ids {
            let transaction = self.registry.transaction(id)?;
            if let Some(metadata) = transaction.metadata {
                let fenced = metadata.with_new_id(random_id());
                debug_assert!(fenced.check(metadata.producer).is_err() && !fenced.decisions.is_commit());
                change = transaction.replace_metadata(change, fenced, self.registry.now_millis());
            }
        }
        Ok(change)
    }
}

fn is_hurt(transaction: &Transaction, report: &RecoveryReport) -> bool {
    let mut logs = transaction.enlisted.keys().filter_map(|target| target.log());
    concerns_all_logs(report) || logs.any(|log| report.has_lost_entries(&log))
}
