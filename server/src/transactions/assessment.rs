//! Compares a recovered registry with the partitions, and says where transactions may not be exact. All is
//! pure. The commands print this, and `recovery` acts on the same evidence.
//!
//! Invariant: a transaction commits if any copy of its decision says so. Otherwise it aborts.

use std::collections::BTreeMap;

use stonelog_cluster::kafka::{Decisions, Transactions};
use stonelog_cluster::offline::tool::{RecoveryReport, TransactionReport};

use super::stored::{Target, Values};
use crate::protocol::codes::Answer;
use crate::registry;
use crate::support::system::{Rule, broken};

/// The transactions of the partitions on this node, by the names of their logs.
pub type Partitions = BTreeMap<String, Transactions>;

/// Whether the recovery concerns all logs. Otherwise the cluster has gone on, and some partitions were repaired.
pub fn concerns_all_logs(report: &RecoveryReport) -> bool {
    report.is_new_cluster || report.state_in_doubt(registry::NAME).is_some()
}

/// The partitions whose markers may decide a transaction.
pub fn deciding<'a>(partitions: &'a Partitions, report: &RecoveryReport) -> &'a Partitions {
    static NONE: Partitions = Partitions::new();
    // In a moment of the archive, an abort marker can tell of a later commit, whose records are not all there.
    if report.is_one_moment { &NONE } else { partitions }
}

/// The offset after the last marker of a partition.
pub fn end_of_markers(partition: &Transactions) -> u64 {
    partition.producers().values().map(|producer| producer.marked).max().unwrap_or(0)
}

/// All copies of the decisions of each producer id.
#[derive(Default)]
pub struct KnownDecisions(BTreeMap<u64, Vec<Decisions>>);

impl KnownDecisions {
    pub fn gather(registry: &impl Values, partitions: &Partitions) -> Answer<KnownDecisions> {
        let mut known = KnownDecisions::default();
        for (_, metadata) in registry.all_metadata()? {
            // The last decision may have given the producer a new id. The id -1 stands for none.
            for producer in [metadata.producer, metadata.previous] {
                if let Ok(id) = u64::try_from(producer.id) {
                    known.add(id, metadata.decisions);
                }
            }
        }
        for (id, producer) in partitions.values().flat_map(Transactions::producers) {
            known.add(*id, producer.ended.decisions);
        }
        // An enlistment can be the last value that knows an earlier id of its producer.
        for transaction in registry.unfinished()? {
            for marker in transaction.enlisted.values().filter_map(|it| transaction.marker_for(it)) {
                known.add(marker.producer, marker.decisions);
            }
        }
        Ok(known)
    }

    fn add(&mut self, producer: u64, decisions: Decisions) {
        self.0.entry(producer).or_default().push(decisions);
    }

    /// Whether the transaction was committed, if anything shows its end.
    fn outcome(&self, producer: u64, serial: u64) -> Option<bool> {
        self.0.get(&producer)?.iter().filter_map(|decisions| decisions.of(serial)).max()
    }

    pub fn is_committed(&self, producer: u64, serial: u64) -> bool {
        self.outcome(producer, serial) == Some(true)
    }
}

/// What the operator must know about the transactions after the recoveries in `report`.
pub fn assess(
    registry: &impl Values,
    partitions: &Partitions,
    report: &RecoveryReport,
) -> Answer<TransactionReport> {
    let decisions = KnownDecisions::gather(registry, deciding(partitions, report))?;
    let mut assessor = Assessor { partitions, report, decisions, found: TransactionReport::default() };
    assessor.check_open_transactions();
    assessor.check_commit_numbers(registry.last_commit()?);
    assessor.check_complete_commits(registry)?;
    assessor.check_unfinished_commits(registry)?;
    assessor.drop_harmless();
    if broken(Rule::TornTransactionsNamed) {
        assessor.found.partitions_behind.clear();
        assessor.found.partitions_ahead.clear();
    }
    Ok(assessor.found)
}

struct Assessor<'a> {
    partitions: &'a Partitions,
    report: &'a RecoveryReport,
    decisions: KnownDecisions,
    found: TransactionReport,
}

impl Assessor<'_> {
    /// Looks at the transactions that have records in a partition, but no marker.
    fn check_open_transactions(&mut self) {
        for (name, partition) in self.partitions {
            for (id, producer) in partition.producers() {
                let Some(open) = producer.open else { continue };
                match self.decisions.outcome(*id, open.serial) {
                    // Only the marker would prove that no batch is missing.
                    Some(true) => {
                        self.found.partitions_behind.insert(name.clone());
                    }
                    Some(false) => {}
                    None => {
                        let first = self.found.aborted_from.entry(name.clone()).or_insert(open.first);
                        *first = open.first.min(*first);
                    }
                }
            }
            // The lost entries may have belonged to any of its transactions.
            if self.report.has_lost_entries(name) && !partition.producers().is_empty() {
                self.found.partitions_behind.insert(name.clone());
            }
        }
    }

    fn check_commit_numbers(&mut self, registry_commits: u64) {
        // A merge of backups also doubts the registry, but only a repair names values.
        let registry_has_holes =
            self.report.state_in_doubt(registry::NAME).is_some_and(|it| !it.values.is_empty());
        // A repair can drop a commit from the middle of the registry, so its count then proves nothing.
        let known_commits = if registry_has_holes { 0 } else { registry_commits };
        for (name, partition) in self.partitions {
            if partition.commit_number() > known_commits {
                self.found.partitions_ahead.insert(name.clone());
            }
        }
    }

    /// Each partition must have the markers that the registry knows of.
    fn check_complete_commits(&mut self, registry: &impl Values) -> Answer<()> {
        for (target, expected) in registry.markers_ends()? {
            self.note_group(&target);
            let Some(name) = target.log() else { continue };
            let end = self.partitions.get(&name).map_or(0, end_of_markers);
            if end < expected.offset || self.report.has_lost_entries(&name) {
                self.found.partitions_behind.insert(name);
            }
        }
        Ok(())
    }

    /// A partition without its marker may not even have the first record of a committed transaction.
    fn check_unfinished_commits(&mut self, registry: &impl Values) -> Answer<()> {
        for (target, enlistment) in registry.unfinished()?.into_iter().flat_map(|it| it.enlisted) {
            self.note_group(&target);
            let Some(name) = target.log() else { continue };
            let id = enlistment.producer_id();
            let producer = self.partitions.get(&name).and_then(|partition| partition.producers().get(&id));
            let has_marker = producer.is_some_and(|producer| producer.has_ended(enlistment.serial));
            if self.decisions.is_committed(id, enlistment.serial) && !has_marker {
                self.found.partitions_behind.insert(name);
            }
        }
        Ok(())
    }

    fn note_group(&mut self, target: &Target) {
        if let Target::Group(group) = target {
            self.found.groups.insert(group.clone());
        }
    }

    /// Some differences are only work that was under way.
    fn drop_harmless(&mut self) {
        let has_lost = |name: &str| self.report.has_lost_entries(name);
        // A moment has all records of its commits, even where their markers come later.
        if self.report.is_one_moment {
            self.found.partitions_behind.retain(|name| has_lost(name));
        }
        // The registry and the other partitions are current, or catch up from the other nodes.
        if !concerns_all_logs(self.report) {
            self.found.aborted_from.retain(|name, _| has_lost(name));
            self.found.partitions_behind.retain(|name| has_lost(name));
            self.found.partitions_ahead.clear();
        }
    }
}

/// The report in words. `title` gives the words for a log.
pub fn sentences(report: &TransactionReport, title: impl Fn(&str) -> String) -> Vec<String> {
    if let Some(why) = &report.unchecked {
        return vec![format!("The last transactions may be partial, because they cannot be checked: {why}")];
    }
    let mut all = Vec::new();
    for (log, first) in &report.aborted_from {
        all.push(format!(
            "{}: open transactions will be aborted. The first began at offset {first}",
            title(log)
        ));
    }
    for log in &report.partitions_behind {
        all.push(format!("{}: may lack records of committed transactions", title(log)));
    }
    for log in &report.partitions_ahead {
        all.push(format!("{}: has transactions that are newer than the offsets", title(log)));
    }
    if !report.may_be_partial() {
        return all;
    }
    all.push(
        "So the last transactions may be partial, and their programs may skip or repeat work.".to_string(),
    );
    if !report.groups.is_empty() {
        let groups: Vec<String> = report.groups.iter().map(|group| format!("{group:?}")).collect();
        all.push(format!("These groups commit their offsets in transactions: {}.", groups.join(", ")));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transactions::stored::MarkersEnd;

    #[test]
    fn a_partition_that_has_lost_only_records_is_named() {
        let end = MarkersEnd { topic_id: 1, offset: 0 };
        let value =
            |partition| (Target::Partition("a".to_string(), partition).markers_end_key(), end.encode());
        let registry = BTreeMap::from([value(0), value(1)]);
        let mut report = RecoveryReport::default();
        report.log_mut("a-1").has_gaps = true;
        let found = assess(&registry, &Partitions::new(), &report).unwrap();
        let expected =
            TransactionReport { partitions_behind: ["a-1".to_string()].into(), ..Default::default() };
        assert_eq!(found, expected);
    }
}
