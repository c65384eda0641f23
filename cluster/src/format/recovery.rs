//! What a restore, a repair or `start-alone` has lost, and what it leaves in doubt.
//!
//! The commands print this report, and the file `recovered` passes it to the first start.
//! `docs/FORMAT.md` describes each field for scripts.
//!
//! Invariant: a command prints no loss that is not in its report, and hides none that is.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::format::codec::{Malformed, Reader};

/// The result of one or more recoveries of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecoveryReport {
    /// Whether the node begins a new cluster. Then each log may lack its newest entries.
    pub is_new_cluster: bool,
    /// Whether all logs are from one moment of the archive.
    pub is_one_moment: bool,
    /// Whether a log that is not in `logs` has lost all its records.
    pub lists_all_logs: bool,
    /// The id with which a restored node starts.
    pub node_id: Option<u64>,
    /// By the name of the log.
    pub logs: BTreeMap<String, LogReport>,
    /// The topics whose configs the first start may change. Only `stonelogd` sets this.
    pub configs_in_doubt: BTreeSet<String>,
    /// Whether a revoked rule can be back. Only `stonelogd` sets this.
    pub acls_in_doubt: bool,
    /// Only `stonelogd` sets this.
    pub transactions: TransactionReport,
}

/// What has happened to one log. A node can have many, so the JSON has only the fields that are set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogReport {
    /// These offsets have no records any more.
    #[serde(skip_serializing_if = "is_default")]
    pub lost: Vec<Range<u64>>,
    /// The log has dropped these offsets. Only lost entries knew whether compaction had kept records.
    #[serde(skip_serializing_if = "is_default")]
    pub lost_if_compacted: Option<Range<u64>>,
    /// Set if a repair has found that the last entries are lost.
    #[serde(skip_serializing_if = "is_default")]
    pub lost_end: Option<LostEnd>,
    /// The old cluster may have acknowledged records from this offset on. New records get their offsets.
    #[serde(skip_serializing_if = "is_default")]
    pub missing_from: Option<u64>,
    /// These records are kept, but may never have been acknowledged. A later leader may have given their
    /// offsets to other records.
    #[serde(skip_serializing_if = "is_default")]
    pub unacknowledged: Option<Range<u64>>,
    /// Below this offset, records that compaction had dropped may be back.
    #[serde(skip_serializing_if = "is_default")]
    pub old_values_below: Option<u64>,
    /// Whether a repair has given up anything. Releases before version 2 of the file kept no offsets.
    #[serde(skip_serializing_if = "is_default")]
    pub has_gaps: bool,
    /// Whether the operator has named it with `--lost`, and there was no whole copy.
    #[serde(skip_serializing_if = "is_default")]
    pub is_given_up: bool,
    /// Whether a newer copy was left out, so that no position in it is ahead of its records.
    #[serde(skip_serializing_if = "is_default")]
    pub is_from_older_backup: bool,
    /// Whether the list of logs is lost, so that nothing shows whether this log was deleted.
    #[serde(skip_serializing_if = "is_default")]
    pub may_have_been_deleted: bool,
    /// Set if its named values, consumers or limits may be outdated.
    #[serde(skip_serializing_if = "is_default")]
    pub state_in_doubt: Option<StateInDoubt>,
}

/// The offsets after the last intact record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LostEnd {
    /// The lost records had some of these.
    Skipped(Range<u64>),
    /// The operator has named the end of these.
    Named(Range<u64>),
    /// Any number of records from this offset on may be lost. The operator must name the end.
    Unknown(u64),
}

/// Only a repair knows names. After other recoveries, the lists are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StateInDoubt {
    /// The named values that may be older than they were.
    pub values: BTreeSet<String>,
    /// The consumers whose positions may be older than they were.
    pub consumers: BTreeSet<String>,
    /// The values with a later change whose condition needed a lost change. It was applied.
    pub assumed: BTreeSet<String>,
    /// The values with a later change whose condition does not hold. It may have failed before, too.
    pub failed: BTreeSet<String>,
}

/// Where transactions may not be exact. Partitions go by the names of their logs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TransactionReport {
    /// The first offset of the open transactions that the start aborts, because no decision has survived.
    pub aborted_from: BTreeMap<String, u64>,
    /// These may lack records of committed transactions.
    pub partitions_behind: BTreeSet<String>,
    /// These have commits that the registry may lack.
    pub partitions_ahead: BTreeSet<String>,
    /// These groups commit their offsets in transactions.
    pub groups: BTreeSet<String>,
    /// Why the transactions could not be checked.
    pub unchecked: Option<String>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn lower(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.into_iter().chain(other).min()
}

impl TransactionReport {
    /// Whether a transaction may show only in part.
    pub fn may_be_partial(&self) -> bool {
        !self.partitions_behind.is_empty() || !self.partitions_ahead.is_empty() || self.unchecked.is_some()
    }
}

impl LogReport {
    /// Notes that the state may be outdated, without knowing which parts.
    pub fn doubt_state(&mut self) {
        self.state_in_doubt.get_or_insert_default();
    }

    /// The offsets that certainly have no record.
    pub fn given_up(&self) -> Vec<Range<u64>> {
        let mut offsets = self.lost.clone();
        if let Some(LostEnd::Skipped(end) | LostEnd::Named(end)) = &self.lost_end
            && !end.is_empty()
        {
            offsets.push(end.clone());
        }
        offsets
    }

    fn merge(&mut self, later: LogReport) {
        // A later repair can find another end, so the offsets of the first one need a place.
        if later.lost_end.is_some() {
            self.lost = self.given_up();
            self.lost_end = later.lost_end;
        }
        for offsets in later.lost {
            if !self.lost.contains(&offsets) {
                self.lost.push(offsets);
            }
        }
        self.lost_if_compacted = later.lost_if_compacted.or(self.lost_if_compacted.take());
        self.missing_from = lower(self.missing_from, later.missing_from);
        self.unacknowledged = later.unacknowledged.or(self.unacknowledged.take());
        self.old_values_below = self.old_values_below.max(later.old_values_below);
        self.has_gaps |= later.has_gaps;
        self.is_given_up |= later.is_given_up;
        self.is_from_older_backup |= later.is_from_older_backup;
        self.may_have_been_deleted |= later.may_have_been_deleted;
        if let Some(more) = later.state_in_doubt {
            let doubt = self.state_in_doubt.get_or_insert_default();
            doubt.values.extend(more.values);
            doubt.consumers.extend(more.consumers);
            doubt.assumed.extend(more.assumed);
            doubt.failed.extend(more.failed);
        }
    }
}

const NEWER: Malformed =
    Malformed("file `recovered`: a newer version of Stonelog wrote it. Upgrade this node");

impl RecoveryReport {
    /// The report of a restore or `start-alone`, before it lists any log.
    pub fn of_new_cluster() -> RecoveryReport {
        RecoveryReport { is_new_cluster: true, ..RecoveryReport::default() }
    }

    /// The entry of a log, which this call adds if it is missing.
    pub fn log_mut(&mut self, name: &str) -> &mut LogReport {
        self.logs.entry(name.to_string()).or_default()
    }

    /// Set if the named values, the consumers or the limits of the log may be outdated.
    pub fn state_in_doubt(&self, name: &str) -> Option<&StateInDoubt> {
        self.logs.get(name)?.state_in_doubt.as_ref()
    }

    /// Whether the recovery has given up entries of the log.
    pub fn has_lost_entries(&self, name: &str) -> bool {
        self.logs.get(name).is_some_and(|log| log.has_gaps || log.state_in_doubt.is_some())
    }

    /// Adds what a later step has reported.
    pub fn merge(&mut self, later: RecoveryReport) {
        self.is_new_cluster |= later.is_new_cluster;
        self.is_one_moment |= later.is_one_moment;
        self.lists_all_logs |= later.lists_all_logs;
        self.node_id = later.node_id.or(self.node_id);
        for (name, log) in later.logs {
            self.log_mut(&name).merge(log);
        }
        self.configs_in_doubt.extend(later.configs_in_doubt);
        self.acls_in_doubt |= later.acls_in_doubt;
        // These follow from the files as they are, so the later step knows better.
        self.transactions = later.transactions;
    }

    /// The content of the file `recovered`.
    pub(crate) fn encode(&self) -> serde_json::Result<Vec<u8>> {
        let mut bytes = vec![2];
        serde_json::to_writer(&mut bytes, self)?;
        Ok(bytes)
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<RecoveryReport, Malformed> {
        match bytes.split_first() {
            Some((1, _)) => decode_version_1(bytes.slice(1..)),
            Some((2, json)) => serde_json::from_slice(json).map_err(|_| Malformed("file `recovered`")),
            _ => Err(NEWER),
        }
    }
}

/// Version 1 is a list of logs, each with its doubtful values. Three names in it are no logs.
fn decode_version_1(bytes: Bytes) -> Result<RecoveryReport, Malformed> {
    let mut reader = Reader::new(bytes);
    let mut report = RecoveryReport::default();
    for _ in 0..reader.count(8)? {
        let name = reader.string()?;
        let mut values = BTreeSet::new();
        for _ in 0..reader.count(4)? {
            values.insert(reader.string()?);
        }
        match name.as_str() {
            "_behind" => report.is_new_cluster = true,
            "_exact" => report.is_one_moment = true,
            "_gaps" => values.iter().for_each(|log| report.log_mut(log).has_gaps = true),
            log => report.log_mut(log).state_in_doubt = Some(StateInDoubt { values, ..Default::default() }),
        }
    }
    reader.end()?;
    Ok(report)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_of_a_released_command_loads() {
        let bytes = b"\x01\x04\0\0\0\
            \x07\0\0\0_behind\0\0\0\0\
            \x06\0\0\0_exact\0\0\0\0\
            \x05\0\0\0_gaps\x01\0\0\0\x03\0\0\0a-0\
            \x09\0\0\0stonelogd\x01\0\0\0\x07\0\0\0topic/a";
        let report = RecoveryReport::decode(Bytes::from_static(bytes)).unwrap();
        assert!(report.is_new_cluster && report.is_one_moment);
        assert!(report.logs.keys().eq(["a-0", "stonelogd"]));
        assert!(report.has_lost_entries("a-0") && report.state_in_doubt("a-0").is_none());
        assert!(report.state_in_doubt("stonelogd").unwrap().values.iter().eq(["topic/a"]));
        assert_eq!(RecoveryReport::decode(report.encode().unwrap().into()).unwrap(), report);
    }

    #[test]
    fn other_bytes_give_an_error() {
        for bytes in [&b""[..], b"\x01\xff\xff\xff\xff", b"\x02{\"logs\":7}", b"\x03{}"] {
            assert!(RecoveryReport::decode(Bytes::from_static(bytes)).is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn a_second_recovery_forgets_no_loss() {
        let with_end = |end, missing_from| {
            let mut report = RecoveryReport::default();
            report.log_mut("a").lost_end = Some(LostEnd::Named(end));
            report.log_mut("a").missing_from = Some(missing_from);
            report
        };
        let mut report = with_end(5..9, 9);
        report.log_mut("a").doubt_state();
        report.merge(with_end(12..20, 20));
        assert_eq!(report.logs["a"].given_up(), [5..9, 12..20]);
        assert_eq!(report.logs["a"].missing_from, Some(9));
        assert!(report.has_lost_entries("a"));
    }
}
