//! What a repair has found, and what it costs.

use std::collections::BTreeSet;
use std::ops::Range;

#[derive(Debug, Default)]
pub(crate) struct Report {
    /// The number of logs that were read.
    pub(crate) logs: usize,
    /// The damaged logs.
    pub(crate) findings: Vec<Finding>,
    /// What is wrong with the node's own files.
    pub(crate) damage: Vec<String>,
    /// Whether a log has another member or a learner.
    pub(crate) has_peers: bool,
    /// Whether some logs are only on other nodes.
    pub(crate) is_share: bool,
    /// The keys of the damaged logs that stay as they are, because they heal from other nodes. A report
    /// has these only if all its findings are logs without a second copy.
    pub(crate) left_to_heal: Vec<String>,
}

/// One log.
#[derive(Debug, Clone, Default)]
pub(crate) struct Finding {
    pub(crate) key: String,
    /// What is wrong, in sentences. Empty if the log needs no repair.
    pub(crate) damage: Vec<String>,
    /// The offsets of the damaged records that are intact again.
    pub(crate) recovered: Vec<Range<u64>>,
    pub(crate) lost: Vec<Range<u64>>,
    pub(crate) is_compacted: bool,
    /// Below this offset, the log has records again that compaction had dropped.
    pub(crate) uncompacted: Option<u64>,
    /// The log has dropped these offsets. Only the lost entries knew whether a pass had kept their records.
    pub(crate) unexplained: Option<Range<u64>>,
    /// Set if the last entries are lost, and may have had records.
    pub(crate) end: Option<End>,
    /// Set if lost entries may have changed more than records.
    pub(crate) outdated: Option<Outdated>,
}

/// The offsets after the last intact record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum End {
    /// The lost records had some of these.
    Skipped(Range<u64>),
    /// The operator has named the end of these.
    Named(Range<u64>),
    /// Any number of records from this offset on may be lost. The operator must name the end.
    Unknown(u64),
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Outdated {
    pub(crate) values: Vec<String>,
    pub(crate) consumers: Vec<String>,
    /// See `Doubt`.
    pub(crate) assumed: Vec<String>,
    pub(crate) failed: Vec<String>,
    pub(crate) stops_retention: bool,
}

impl Finding {
    /// The offsets that have no record after the repair.
    pub(crate) fn given_up(&self) -> Vec<Range<u64>> {
        let end = match &self.end {
            Some(End::Skipped(offsets) | End::Named(offsets)) if !offsets.is_empty() => Some(offsets),
            _ => None,
        };
        self.lost.iter().chain(end).cloned().collect()
    }

    pub(crate) fn loses(&self) -> bool {
        !self.lost.is_empty() || self.end.is_some() || self.outdated.is_some() || self.uncompacted.is_some()
    }
}

impl Report {
    pub(crate) fn is_clean(&self) -> bool {
        self.findings.is_empty() && self.damage.is_empty()
    }

    pub(crate) fn loses(&self) -> bool {
        self.findings.iter().any(Finding::loses)
    }

    /// Keeps only the findings in `sole`, which no peer has a copy of.
    pub(crate) fn narrow_to(&mut self, sole: &BTreeSet<String>) {
        let keys = self.findings.iter().map(|finding| &finding.key);
        self.left_to_heal = keys.filter(|key| !sole.contains(*key)).cloned().collect();
        self.findings.retain(|finding| sole.contains(&finding.key));
        self.has_peers = false;
    }

    /// The keys of the logs whose next offset the operator must name.
    pub(crate) fn endless(&self) -> impl Iterator<Item = &str> {
        self.findings.iter().filter(|it| matches!(it.end, Some(End::Unknown(_)))).map(|it| it.key.as_str())
    }
}
