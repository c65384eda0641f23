//! The type for findings. The function [`list`](super::list()) creates the findings.

use std::ops::Range;
use std::path::{Path, PathBuf};

use stonelog::internals::manifest::OffsetRanges;
use stonelog::internals::names;

use super::code::{Certainty, Code, Severity};
use crate::output;

/// Something that an operator should know about a log, such as a damaged record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) code: Code,
    /// The name of the file in the log directory.
    pub(crate) file: Option<String>,
    pub(crate) segment: Option<u64>,
    /// The position in the file where the problem begins.
    pub(crate) position: Option<u64>,
    /// The position in the file where the problem ends.
    pub(crate) position_end: Option<u64>,
    /// The affected records.
    pub(crate) offsets: Option<Range<u64>>,
    /// Describes what is wrong.
    pub(crate) what: String,
    pub(crate) sure: Certainty,
    /// Explains the certainty in `sure`.
    pub(crate) because: &'static str,
    /// The evidence for this finding.
    pub(crate) proof: Option<String>,
    /// What the operator should do.
    pub(crate) next: String,
}

impl Finding {
    pub(crate) fn new(code: Code, what: impl Into<String>, next: impl Into<String>) -> Finding {
        let (sure, because) = code.certainty();
        Finding {
            code,
            sure,
            because,
            file: None,
            segment: None,
            position: None,
            position_end: None,
            offsets: None,
            what: what.into(),
            proof: None,
            next: next.into(),
        }
    }

    /// Whether `other` reports the same problem. `other` comes from another check of the same log.
    pub(crate) fn is(&self, other: &Finding) -> bool {
        let key = |it: &Finding| (it.code, it.segment, it.position, it.offsets.clone());
        // If a MANIFEST entry is missing, the finding has no position. Compare `proof` instead.
        let proven = self.code != Code::ManifestEdit || self.proof == other.proof;
        self.file == other.file && key(self) == key(other) && proven
    }

    pub(crate) fn in_store(mut self, id: u64) -> Finding {
        self.file = Some(names::store(id));
        self.segment = Some(id);
        self
    }

    pub(crate) fn in_file(mut self, name: impl Into<String>) -> Finding {
        self.file = Some(name.into());
        self
    }

    pub(crate) fn at(mut self, start: u64, end: Option<u64>) -> Finding {
        self.position = Some(start);
        self.position_end = end.filter(|end| *end > start);
        self
    }

    pub(crate) fn about(mut self, offsets: Option<Range<u64>>) -> Finding {
        self.offsets = offsets;
        self
    }

    pub(crate) fn proven(mut self, proof: impl Into<String>) -> Finding {
        self.proof = Some(proof.into());
        self
    }

    /// Overrides the default certainty. The default depends on `self.code`.
    pub(crate) fn only(mut self, sure: Certainty, because: &'static str) -> Finding {
        (self.sure, self.because) = (sure, because);
        self
    }

    pub(crate) fn is_damage(&self) -> bool {
        self.code.severity() == Severity::Damage
    }

    /// Describes how the problem affects the log's data.
    pub(crate) fn effect(&self) -> String {
        match &self.offsets {
            Some(offsets) if self.is_damage() => format!("{} cannot be read", output::records(offsets)),
            _ => self.code.effect().to_string(),
        }
    }
}

/// The offsets of the records that cannot be read, according to `findings`.
pub(crate) fn unreadable(findings: &[Finding]) -> OffsetRanges {
    let mut ranges = OffsetRanges::default();
    for finding in findings.iter().filter(|finding| finding.is_damage()) {
        if let Some(offsets) = &finding.offsets {
            ranges.insert(offsets.clone());
        }
    }
    ranges
}

/// The path of the file that a finding is about.
pub(crate) fn path(directory: &Path, finding: &Finding) -> Option<PathBuf> {
    finding.file.as_ref().map(|name| directory.join(name))
}
