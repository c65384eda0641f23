//! Compares a recovered registry with the partitions, and says where transactions may not be exact. All is
//! pure. The commands print this, and `recovery` acts on the same evidence.
//!
//! Invariant: a transaction commits if any copy of its decision says so. Otherwise it aborts.

use std::collections::{BTreeMap, BTreeSet};

use stonelog_cluster::kafka::{Decisions, Open, Transactions};
use stonelog_cluster::offline::tool::{BEHIND, EXACT, GAPS};

use super::head::Head;
use super::stored::{HEAD, MARKED, Marked, Target, Values};
use crate::protocol::codes::Answer;
use crate::registry;
use crate::support::system::{Rule, broken};
use crate::topics::recovered::Doubtful;
use crate::topics::topic::log_prefix;

/// The transactions of the partitions on this node, by the names of their logs.
pub type Logs = BTreeMap<String, Transactions>;

pub fn log_of(target: &Target) -> Option<String> {
    let Target::Partition(topic, partition) = target else { return None };
    Some(format!("{}{partition}", log_prefix(topic)))
}

/// Whether the recovery concerns all logs. Otherwise the cluster has gone on, and some partitions were repaired.
pub fn is_total(doubtful: &Doubtful) -> bool {
    doubtful.contains_key(BEHIND) || doubtful.contains_key(registry::NAME)
}

/// Whether the recovery has given up entries of this log.
pub fn has_lost(doubtful: &Doubtful, log: &str) -> bool {
    doubtful.contains_key(log) || doubtful.get(GAPS).is_some_and(|logs| logs.iter().any(|name| name == log))
}

/// The logs whose markers may decide a transaction. In a moment of the archive, an abort marker can tell of a
/// later commit, whose records are not all there.
pub fn witnesses<'a>(logs: &'a Logs, doubtful: &Doubtful) -> &'a Logs {
    static NONE: Logs = Logs::new();
    if doubtful.contains_key(EXACT) { &NONE } else { logs }
}

/// The offset after the last marker of a log.
pub fn marked_end(log: &Transactions) -> u64 {
    log.producers().values().map(|known| known.marked).max().unwrap_or(0)
}

/// All copies of the decisions of each producer id.
pub struct Evidence(BTreeMap<u64, Vec<Decisions>>);

impl Evidence {
    pub fn gather(registry: &impl Values, logs: &Logs) -> Answer<Evidence> {
        let mut all = BTreeMap::<u64, Vec<Decisions>>::new();
        for (_, head) in registry.decoded(HEAD, Head::decode)? {
            for producer in
                [head.instance.producer, head.previous.producer].into_iter().flat_map(u64::try_from)
            {
                all.entry(producer).or_default().push(head.decisions);
            }
        }
        for (producer, known) in logs.values().flat_map(Transactions::producers) {
            all.entry(*producer).or_default().push(known.ended.decisions);
        }
        for transaction in registry.unfinished()? {
            for end in transaction.enlisted.values().filter_map(|it| transaction.end_of(it)) {
                all.entry(end.producer).or_default().push(end.decisions);
            }
        }
        Ok(Evidence(all))
    }

    /// Whether the transaction was committed, if anything shows its end.
    pub fn outcome(&self, producer: u64, serial: u64) -> Option<bool> {
        self.0.get(&producer)?.iter().filter_map(|decisions| decisions.of(serial)).max()
    }
}

/// What the operator must know, by the names of logs.
#[derive(Debug, Default, PartialEq)]
pub struct Doubts {
    /// The first offset of the open transactions that the start aborts, because no decision has survived.
    aborted: BTreeMap<String, u64>,
    /// These may lack records of commits.
    behind: BTreeSet<String>,
    /// These have commits that the registry may lack.
    ahead: BTreeSet<String>,
    /// These have committed offsets in transactions.
    groups: BTreeSet<String>,
}

impl Doubts {
    pub fn find(registry: &impl Values, logs: &Logs, doubtful: &Doubtful) -> Answer<Doubts> {
        let (evidence, commits, mut doubts) =
            (Evidence::gather(registry, witnesses(logs, doubtful))?, registry.commits()?, Doubts::default());
        // A merge of backups also doubts the registry, but only a repair can leave holes in it.
        let has_holes = doubtful.get(registry::NAME).is_some_and(|values| !values.is_empty());
        for (name, log) in logs {
            for (producer, known) in log.producers() {
                let Some(Open { serial, first, .. }) = known.open else { continue };
                match evidence.outcome(*producer, serial) {
                    // Only the marker would prove that no batch is missing.
                    Some(true) => _ = doubts.behind.insert(name.clone()),
                    Some(false) => {}
                    None => {
                        _ = doubts
                            .aborted
                            .entry(name.clone())
                            .and_modify(|it| *it = first.min(*it))
                            .or_insert(first)
                    }
                }
            }
            doubts
                .ahead
                .extend((log.commit_number() > if has_holes { 0 } else { commits }).then(|| name.clone()));
            doubts
                .behind
                .extend((has_lost(doubtful, name) && !log.producers().is_empty()).then(|| name.clone()));
        }
        for (rest, marked) in registry.decoded(MARKED, Marked::decode)? {
            doubts.note(Target::parse(&rest), |name| {
                has_lost(doubtful, name) || logs.get(name).map_or(0, marked_end) < marked.end
            });
        }
        for (target, it) in registry.unfinished()?.into_iter().flat_map(|transaction| transaction.enlisted) {
            doubts.note(Some(target), |name| {
                let known = logs.get(name).and_then(|log| log.producers().get(&it.producer()));
                evidence.outcome(it.producer(), it.serial) == Some(true)
                    && !known.is_some_and(|known| known.has_ended(it.serial))
            });
        }
        if doubtful.contains_key(EXACT) {
            doubts.behind.retain(|name| has_lost(doubtful, name));
        }
        if !is_total(doubtful) {
            doubts.aborted.retain(|name, _| has_lost(doubtful, name));
            doubts.behind.retain(|name| has_lost(doubtful, name));
            doubts.ahead.clear();
        }
        Ok(doubts)
    }

    fn note(&mut self, target: Option<Target>, is_behind: impl Fn(&str) -> bool) {
        match target {
            Some(Target::Group(group)) => _ = self.groups.insert(group),
            partition => {
                self.behind.extend(partition.as_ref().and_then(log_of).filter(|name| is_behind(name)))
            }
        }
    }

    /// `name` gives the words for a log.
    pub fn sentences(&self, name: impl Fn(&str) -> String) -> Vec<String> {
        let aborted = self.aborted.iter().map(|(log, first)| {
            format!("{}: open transactions will be aborted. The first began at offset {first}", name(log))
        });
        let mut all: Vec<String> = aborted.collect();
        if self.behind.is_empty() && self.ahead.is_empty() || broken(Rule::TornTransactionsNamed) {
            return all;
        }
        all.extend(
            self.behind
                .iter()
                .map(|log| format!("{}: may lack records of committed transactions", name(log))),
        );
        all.extend(
            self.ahead
                .iter()
                .map(|log| format!("{}: has transactions that are newer than the offsets", name(log))),
        );
        all.push(
            "So the last transactions may be partial, and their programs may skip or repeat work."
                .to_string(),
        );
        if !self.groups.is_empty() {
            let groups: Vec<String> = self.groups.iter().map(|group| format!("{group:?}")).collect();
            all.push(format!("These groups commit their offsets in transactions: {}.", groups.join(", ")));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_that_has_lost_only_records_is_named() {
        let marked = |partition| {
            (Target::Partition("a".to_string(), partition).marked_key(), Marked { topic: 1, end: 0 }.encode())
        };
        let registry = BTreeMap::from([marked(0), marked(1)]);
        let doubtful = Doubtful::from([(GAPS.to_string(), vec!["a-1".to_string()])]);
        let doubts = Doubts::find(&registry, &Logs::new(), &doubtful).unwrap();
        assert_eq!(doubts, Doubts { behind: ["a-1".to_string()].into(), ..Doubts::default() });
    }
}
