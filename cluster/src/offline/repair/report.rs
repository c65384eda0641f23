//! What a repair has found, and what it costs.
//!
//! Invariant: all that a finding costs is in its `loss`, so it also reaches the [`RecoveryReport`].

use std::collections::BTreeSet;
use std::ops::Range;

use crate::format::names;
use crate::format::recovery::{LogReport, LostEnd, RecoveryReport};

#[derive(Debug, Default)]
pub(crate) struct Diagnosis {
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
    /// The keys of the damaged logs that stay as they are, because they heal from other nodes. There are
    /// such logs only if all findings are logs without a second copy.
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
    /// The entries that can only be guessed, with the odds of each.
    pub(crate) guesses: Vec<String>,
    /// Whether the operator has accepted them. Otherwise they count as lost.
    pub(crate) uses_guesses: bool,
    /// Whether the node's journal may have had more entries. The power cut that took them has also set the
    /// witness back.
    pub(crate) lacks_journal: bool,
    pub(crate) is_compacted: bool,
    /// Whether an earlier pass of compaction has some of the lost offsets, and the repair does not use it.
    pub(crate) has_unused_pass: bool,
    /// Whether a lost record of a compacted log may have deleted or replaced one that stays.
    pub(crate) may_lose_deletion: bool,
    /// Whether the log can have records, and so limits.
    pub(crate) has_records: bool,
    pub(crate) loss: LogReport,
}

impl Finding {
    pub(crate) fn name(&self) -> &str {
        names::split(&self.key).0
    }

    pub(crate) fn loses(&self) -> bool {
        let LogReport { lost, lost_end, state_in_doubt, old_values_below, .. } = &self.loss;
        !lost.is_empty() || lost_end.is_some() || state_in_doubt.is_some() || old_values_below.is_some()
    }
}

impl Diagnosis {
    pub(crate) fn is_clean(&self) -> bool {
        self.findings.is_empty() && self.damage.is_empty()
    }

    pub(crate) fn loses(&self) -> bool {
        self.findings.iter().any(Finding::loses)
    }

    pub(crate) fn may_lose_deletion(&self) -> bool {
        self.findings.iter().any(|finding| finding.may_lose_deletion)
    }

    /// Keeps only the findings in `sole`, which no peer has a copy of.
    pub(crate) fn narrow_to(&mut self, sole: &BTreeSet<String>) {
        let keys = self.findings.iter().map(|finding| &finding.key);
        self.left_to_heal = keys.filter(|key| !sole.contains(*key)).cloned().collect();
        self.findings.retain(|finding| sole.contains(&finding.key));
        self.has_peers = false;
    }

    /// The names of the logs whose next offset the operator must name.
    pub(crate) fn with_unknown_end(&self) -> Vec<&str> {
        let is_unknown = |finding: &&Finding| matches!(finding.loss.lost_end, Some(LostEnd::Unknown(_)));
        self.findings.iter().filter(is_unknown).map(Finding::name).collect()
    }

    pub(crate) fn report(&self) -> RecoveryReport {
        let mut report = RecoveryReport::default();
        for finding in self.findings.iter().filter(|finding| finding.loses()) {
            *report.log_mut(finding.name()) = LogReport { has_gaps: true, ..finding.loss.clone() };
        }
        report
    }
}
