//! Reads from the report of a command what it has given up.
//!
//! Invariant: a loss counts as named only if the report has its partition and its offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use stonelog_cluster::offline::tool::{LogReport, LostEnd, RecoveryReport};

use crate::registry;

/// The numbers of some records.
pub type Numbers = BTreeSet<usize>;
/// The number and the offset of records on a disk. A deposed leader can have a record at another offset.
pub type Copies = BTreeSet<(usize, i64)>;

/// What a command has said about one partition.
#[derive(Debug, Clone, Default)]
pub struct Named {
    /// These records are damaged, or have never reached the node.
    pub offsets: Vec<Range<i64>>,
    /// Any record from here on may be missing.
    pub from: Option<i64>,
    /// Transactions that began from here on may be aborted.
    pub aborted: Option<i64>,
    /// Below this offset, records that compaction had dropped may be back.
    pub uncompacted: Option<i64>,
    /// Whether the partition was given up with `--lost`.
    pub is_given_up: bool,
    /// Whether a batch that is still retried can be stored twice.
    pub may_repeat: bool,
}

/// One repair, restore or `start-alone`.
#[derive(Debug, Clone, Default)]
pub struct Recovery {
    pub partitions: BTreeMap<String, Named>,
    /// What it has said of all other partitions.
    pub others: Named,
    /// Whether it has said that topics may be older or missing.
    pub names_topics: bool,
    pub names_rules: bool,
    /// Whether it has said that transactions may be partial.
    pub names_transactions: bool,
    /// The records that were sent before it, and whose fate has not been judged since.
    pub concerns: Numbers,
    /// How many records were sent before it. A producer can still retry one whose fate was judged.
    pub sent_before: usize,
    /// The records that were intact in the directory which it has changed.
    pub intact_here: Copies,
    /// The records that were intact on any disk which it could use.
    pub intact_anywhere: Copies,
    /// The records that its backups must have, because their nodes were live followers.
    pub promised: Numbers,
}

/// The text on one line.
pub fn unwrapped(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The number that follows `words`.
pub fn number_after(text: &str, words: &str) -> Option<usize> {
    text.split_once(words)?.1.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
}

fn signed(offsets: &Range<u64>) -> Range<i64> {
    offsets.start as i64..offsets.end as i64
}

impl Named {
    fn of(log: &LogReport) -> Named {
        let mut offsets: Vec<_> = log.lost.iter().chain(&log.lost_if_compacted).map(signed).collect();
        let mut starts = Vec::from_iter(log.missing_from);
        starts.extend(log.unacknowledged.as_ref().map(|offsets| offsets.start));
        match &log.lost_end {
            Some(LostEnd::Named(end) | LostEnd::Skipped(end)) => offsets.push(signed(end)),
            Some(LostEnd::Unknown(start)) => starts.push(*start),
            None => {}
        }
        Named {
            offsets,
            from: starts.into_iter().min().map(|offset| offset as i64),
            aborted: None,
            uncompacted: log.old_values_below.map(|offset| offset as i64),
            is_given_up: log.is_given_up,
            may_repeat: log.state_in_doubt.is_some(),
        }
    }
}

impl Recovery {
    pub fn of(report: &RecoveryReport) -> Recovery {
        let mut partitions: BTreeMap<_, _> =
            report.logs.iter().map(|(name, log)| (name.clone(), Named::of(log))).collect();
        for (name, first) in &report.transactions.aborted_from {
            partitions.entry(name.clone()).or_default().aborted = Some(*first as i64);
        }
        let has_lost_changes = |log| report.state_in_doubt(log).is_some();
        Recovery {
            partitions,
            others: Named { from: report.lists_all_logs.then_some(0), ..Named::default() },
            names_topics: report.is_new_cluster
                || has_lost_changes(registry::NAME)
                || has_lost_changes("_catalogue"),
            names_rules: report.acls_in_doubt,
            names_transactions: report.transactions.may_be_partial(),
            ..Recovery::default()
        }
    }
}
