//! The result of a check, and the verdict that follows from it.
//!
//! Invariant: `Report::list` is sorted by severity, with the worst finding first.

use std::collections::BTreeSet;
use std::path::Path;

use stonelog::internals::manifest::{OffsetRanges, Reading};
use stonelog::internals::recovery::{Findings, SegmentFindings};

use crate::findings::{Code, Finding, OrphanStore, Severity};
use crate::lock::Holder;
use crate::next_opening::NextOpening;
use crate::repair::Outlook;

/// The result of a check.
pub(crate) struct Report {
    pub(crate) findings: Findings,
    pub(crate) opening: NextOpening,
    pub(super) holder: Option<Holder>,
    pub(super) changed: bool,
    /// Whether a writer has kept the check from reading records that the log still has.
    pub(super) is_incomplete: bool,
    pub(crate) list: Vec<Finding>,
    pub(crate) lost: OffsetRanges,
    pub(crate) records: u64,
    pub(super) bytes_read: u64,
    pub(crate) orphans: Vec<OrphanStore>,
    /// A preview of the repair. `None` if the log is intact or in use.
    pub(crate) outlook: Option<Outlook>,
}

impl Report {
    pub(crate) fn worst(&self) -> Option<Severity> {
        self.list.first().map(|finding| finding.code.severity())
    }

    /// Adds `notes` to the report. Each note replaces any generic `Code::Strange` finding for its
    /// file.
    pub(super) fn replace_notes(&mut self, notes: Vec<Finding>) {
        let files: BTreeSet<_> =
            notes.iter().filter_map(|note| note.file.as_deref()).map(Path::new).collect();
        let is_covered = |file: &str| Path::new(file).ancestors().any(|path| files.contains(path));
        self.list.retain(|old| {
            !matches!(old.code, Code::Strange | Code::Unnamed) || !old.file.as_deref().is_some_and(is_covered)
        });
        self.list.extend(notes);
        self.list.sort_by_key(|finding| finding.code.severity());
    }

    pub(super) fn has(&self, code: Code) -> bool {
        self.list.iter().any(|finding| finding.code == code)
    }

    pub(super) fn count(&self, severity: Severity) -> usize {
        self.list.iter().filter(|finding| finding.code.severity() == severity).count()
    }

    pub(crate) fn is_advisory(&self) -> bool {
        self.holder.is_some() || self.changed
    }

    /// The result in one word.
    pub(crate) fn verdict(&self) -> &'static str {
        if self.worst() == Some(Severity::Damage) {
            "damaged"
        } else if self.has(Code::TailTorn) {
            "torn"
        } else if self.has(Code::Unfinished) {
            "empty"
        } else {
            "clean"
        }
    }

    /// Whether the number of lost records is known. The number is unknown if an active store is
    /// missing after an unclean shutdown.
    pub(super) fn loss_is_known(&self) -> bool {
        let (Reading::Whole { state, .. }, Some(assessment)) =
            (&self.findings.manifest, &self.findings.assessment)
        else {
            return true;
        };
        let gone = |segment: &SegmentFindings| {
            segment.scan.as_ref().is_none_or(|scan| scan.runs.is_empty())
                && self.list.iter().any(|finding| {
                    let whole = matches!(finding.code, Code::Head | Code::Unreadable | Code::SegmentMissing);
                    whole && finding.segment == Some(segment.id) && finding.offsets.is_none()
                })
        };
        let unsealed = self.findings.segments.iter().filter(|segment| segment.state.seal.is_none());
        state.closed.is_some() || (assessment.loss_is_bounded && !unsealed.into_iter().any(gone))
    }
}
