//! Puts the report of a check into words.
//!
//! The JSON form and `map` reuse the headline, so it must make sense without the findings below it.

use std::io;
use std::ops::Range;

use anstyle::Style;
use stonelog::internals::manifest::OffsetRanges;
use stonelog::internals::names;

use super::report::Report;
use crate::arguments::Search;
use crate::findings::{self, Certainty, Code, Finding, Severity};
use crate::next_opening::NextOpening;
use crate::output::{self, BAD, FAINT, GOOD, ODD, Output, STRONG, styled};

impl Report {
    /// The result in one sentence.
    pub(crate) fn headline(&self) -> String {
        let lost: u64 = self.lost.iter().map(|range| range.end - range.start).sum();
        let line = match (self.verdict(), lost) {
            ("damaged", 0) if self.has(Code::Manifest) || self.has(Code::ManifestMissing) => {
                "Damaged: no record can be read until the MANIFEST is repaired".to_string()
            }
            ("damaged", 0) if self.has(Code::ManifestEdit) => {
                "Damaged: the MANIFEST is outdated, so the log cannot be opened".to_string()
            }
            ("damaged", _) if self.has(Code::Journal) => {
                "Damaged: the log's shared journal is missing or damaged. If it was moved, put it back"
                    .to_string()
            }
            ("damaged", 0) if !self.loss_is_known() => {
                "Damaged: a store is missing or unreadable. The number of lost records is unknown".to_string()
            }
            ("damaged", 0) if self.has(Code::Snapshot) => {
                "Damaged: the snapshot cannot be read, but every record can".to_string()
            }
            ("damaged", 0) if self.has(Code::SnapshotCutOff) => {
                "Damaged: the snapshot is cut off from its records, so no state can be loaded".to_string()
            }
            ("damaged", 0) if self.has(Code::QueueJobs) => {
                "Damaged: the queue lacks jobs, but every record can be read".to_string()
            }
            ("damaged", 0) => "Damaged: some bytes are wrong, but every record can be read".to_string(),
            ("damaged", _) => {
                let records = output::count(lost, "record");
                format!("Damaged: {records} cannot be read ({})", offsets(&self.lost))
            }
            ("torn", _) => {
                "No damage: a crash interrupted the last write, but no acknowledged record is missing"
                    .to_string()
            }
            ("empty", _) => "No log yet: a crash interrupted its creation".to_string(),
            _ if self.count(Severity::Warning) > 0 => {
                format!("No damage, {}", output::count(self.count(Severity::Warning) as u64, "warning"))
            }
            _ => "No damage".to_string(),
        };
        if self.is_advisory() { format!("{line} (advisory: in use)") } else { line }
    }

    pub(super) fn show(&self, search: &Search, output: &mut Output) -> io::Result<()> {
        let style = match self.worst() {
            Some(Severity::Damage) => BAD,
            Some(Severity::Warning) => ODD,
            _ => GOOD,
        };
        output.line(styled(style, self.headline()))?;
        if let Some(outlook) = &self.outlook {
            output.paragraph(Style::new(), &outlook.cause)?;
            output.paragraph(Style::new(), &outlook.sentence())?;
        }
        // Suggest `log-repair plan` once at the end, instead of after every finding.
        let is_damaged = self.worst() == Some(Severity::Damage);
        let see_the_plan = findings::see_the_plan(&self.findings.directory);
        for finding in &self.list {
            output.line("")?;
            let next = finding.next.strip_suffix(&format!(". Then {see_the_plan}"));
            let next = Some(next.unwrap_or(&finding.next));
            let next = next
                .filter(|next| (*next != see_the_plan || !is_damaged) && *next != findings::NOTHING_TO_DO);
            let found = finding.offsets.as_ref().zip(self.outlook.as_ref());
            let found = found.map_or(Vec::new(), |(offsets, outlook)| outlook.found(offsets));
            show_finding(output, finding, &found, next)?;
        }
        output.line("")?;
        let is_of_log = |finding: &Finding| {
            !matches!(finding.code, Code::Snapshot | Code::SnapshotCutOff | Code::QueueJobs)
        };
        if self.list.iter().any(|finding| finding.is_damage() && is_of_log(finding)) {
            output.paragraph(Style::new(), &self.next_opening())?;
            output.line("")?;
            output.line("To see what a repair would do, run:")?;
            let directory = names::shell(&self.findings.directory);
            output.command(&format!("log-repair plan {directory}{}", search.options()))?;
            output.line("")?;
        }
        let summary = format!(
            "Checked {}, {}, {}: {}, {}, {}.",
            output::count((self.findings.segments.len() + self.orphans.len()) as u64, "segment"),
            output::count(self.records, "intact record"),
            output::bytes(self.bytes_read),
            output::count(self.count(Severity::Damage) as u64, "error"),
            output::count(self.count(Severity::Warning) as u64, "warning"),
            output::count(self.count(Severity::Note) as u64, "note"),
        );
        output.line(styled(FAINT, summary))
    }

    /// Describes in one sentence what will happen when the log is opened.
    pub(crate) fn next_opening(&self) -> String {
        let damaged = self.worst() == Some(Severity::Damage);
        if self.has(Code::TailMoved) {
            return "Do not start the program now: new records could reuse the offsets of these records."
                .to_string();
        }
        if damaged && matches!(self.opening, NextOpening::Opens(_)) {
            return "A program can still open the log, because Stonelog does not read the damaged bytes at startup."
                .to_string();
        }
        if damaged && matches!(self.opening, NextOpening::Begins) {
            return "Do not start the program now: it would create a new, empty log here.".to_string();
        }
        output::capital(&self.opening.describe()) + "."
    }
}

/// Converts offsets to text. A long list is shortened.
fn offsets(ranges: &OffsetRanges) -> String {
    const MOST: usize = 5;
    let word = |range: Range<u64>| match range.end - range.start {
        1 => range.start.to_string(),
        _ => format!("{}..{}", range.start, range.end),
    };
    let mut words: Vec<String> = ranges.iter().take(MOST).map(word).collect();
    words.extend((ranges.iter().count() > MOST).then(|| "...".to_string()));
    let one = words.len() == 1 && ranges.iter().all(|range| range.end - range.start == 1);
    format!("{} {}", if one { "offset" } else { "offsets" }, words.join(", "))
}

fn show_finding(
    output: &mut Output,
    finding: &Finding,
    found: &[String],
    next: Option<&str>,
) -> io::Result<()> {
    /// The maximum number of `repair:` lines per finding. `log-repair plan --all` lists all
    /// recoverable records.
    const MOST_FOUND: usize = 5;
    let style = match finding.code.severity() {
        Severity::Damage => BAD,
        Severity::Warning => ODD,
        Severity::Note => STRONG,
    };
    let mut place: Vec<String> = Vec::new();
    place.extend(finding.file.clone());
    place.extend(finding.offsets.as_ref().map(output::records));
    place.extend(match (finding.position, finding.position_end) {
        (Some(start), Some(end)) => Some(format!("bytes {start}..{end}")),
        (Some(start), None) => Some(format!("byte {start}")),
        (None, _) => None,
    });
    output.line(format!("{}  {}", styled(style, finding.code.text()), place.join(", ")).trim_end())?;
    let plain = Style::new();
    let label = if finding.code.severity() == Severity::Note { "  note" } else { "  problem" };
    output.field(plain, label, &finding.what)?;
    output.field(plain, "  effect", &finding.effect())?;
    if let Some(proof) = &finding.proof {
        output.field(plain, "  evidence", proof)?;
    }
    for text in found.iter().take(MOST_FOUND) {
        output.field(GOOD, "  repair", text)?;
    }
    let certainty = match finding.sure {
        Certainty::Certain => format!("certain, because {}", finding.because),
        other => format!("{}. {}", other.word(), output::capital(finding.because)),
    };
    output.field(plain, "  confidence", &certainty)?;
    next.map_or(Ok(()), |next| output.field(plain, "  to do", next))
}
