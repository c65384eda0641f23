//! The JSON form of a check's report. `map` and `explain` reuse its parts.
//!
//! Invariant: scripts read these fields, so a released field keeps its name and its meaning.

use std::path::Path;

use serde::Serialize;

use super::report::Report;
use crate::exit::Exit;
use crate::findings::{self, Certainty, Finding, Severity};
use crate::output::{SCHEMA_VERSION, Span};
use crate::repair::{Outlook, RecoveredDocument};

impl Report {
    pub(super) fn json(&self) -> Json<'_> {
        Json {
            schema_version: SCHEMA_VERSION,
            verb: "check",
            directory: self.findings.directory.display().to_string(),
            verdict: self.verdict(),
            headline: self.headline(),
            advisory: self.is_advisory(),
            in_use_by: self.holder.map(|holder| InUseBy { pid: holder.pid }),
            exit_code: Exit::of(self.worst() == Some(Severity::Damage)).code(),
            next_opening: self.opening.word(),
            unreadable: self.lost.iter().map(|range| Span::from(&range)).collect(),
            repair: self.outlook.as_ref().map(OutlookDocument::of),
            findings: self.list.iter().map(|finding| self.json_finding(finding)).collect(),
            summary: Summary {
                segments: self.findings.segments.len() + self.orphans.len(),
                records_intact: self.records,
                records_unreadable: self.lost.iter().map(|range| range.end - range.start).sum(),
                bytes_read: self.bytes_read,
                errors: self.count(Severity::Damage),
                warnings: self.count(Severity::Warning),
                notes: self.count(Severity::Note),
            },
        }
    }

    pub(crate) fn json_finding<'a>(&self, finding: &'a Finding) -> JsonFinding<'a> {
        json_finding(&self.findings.directory, finding)
    }
}

/// Converts a finding to its JSON form.
pub(crate) fn json_finding<'a>(directory: &Path, finding: &'a Finding) -> JsonFinding<'a> {
    JsonFinding {
        code: finding.code.text(),
        severity: finding.code.severity(),
        file: findings::path(directory, finding).map(|path| path.display().to_string()),
        segment: finding.segment,
        position: finding.position,
        position_end: finding.position_end,
        offsets: finding.offsets.as_ref().map(Span::from),
        what: &finding.what,
        effect: finding.effect(),
        sure: finding.sure,
        because: finding.because,
        proof: finding.proof.as_deref(),
        next: &finding.next,
    }
}

#[derive(Serialize)]
pub(super) struct Json<'a> {
    schema_version: u32,
    verb: &'static str,
    directory: String,
    verdict: &'static str,
    headline: String,
    advisory: bool,
    in_use_by: Option<InUseBy>,
    exit_code: u8,
    next_opening: &'static str,
    unreadable: Vec<Span>,
    repair: Option<OutlookDocument<'a>>,
    findings: Vec<JsonFinding<'a>>,
    summary: Summary,
}

/// What a repair could do.
#[derive(Serialize)]
pub(crate) struct OutlookDocument<'a> {
    cause: &'a str,
    headline: String,
    recovered: Vec<RecoveredDocument>,
    guesses: Vec<RecoveredDocument>,
    lost: Vec<Span>,
    end_is_known: bool,
}

impl OutlookDocument<'_> {
    pub(crate) fn of(outlook: &Outlook) -> OutlookDocument<'_> {
        OutlookDocument::of_some(outlook, usize::MAX)
    }

    /// Creates the JSON document. `most` is the maximum length of each list.
    pub(crate) fn of_some(outlook: &Outlook, most: usize) -> OutlookDocument<'_> {
        OutlookDocument {
            cause: &outlook.cause,
            headline: outlook.sentence(),
            recovered: outlook.plan.recovered.iter().take(most).map(RecoveredDocument::of).collect(),
            guesses: outlook.plan.guesses.iter().take(most).map(RecoveredDocument::of).collect(),
            lost: outlook.plan.loss.offsets.iter().take(most).map(|range| Span::from(&range)).collect(),
            end_is_known: outlook.plan.loss.open_from.is_none(),
        }
    }
}

#[derive(Serialize)]
struct InUseBy {
    pid: Option<u32>,
}

#[derive(Serialize)]
pub(crate) struct JsonFinding<'a> {
    code: &'static str,
    severity: Severity,
    file: Option<String>,
    segment: Option<u64>,
    position: Option<u64>,
    position_end: Option<u64>,
    offsets: Option<Span>,
    what: &'a str,
    effect: String,
    sure: Certainty,
    because: &'static str,
    proof: Option<&'a str>,
    next: &'a str,
}

#[derive(Serialize)]
struct Summary {
    segments: usize,
    records_intact: u64,
    records_unreadable: u64,
    bytes_read: u64,
    errors: usize,
    warnings: usize,
    notes: usize,
}
