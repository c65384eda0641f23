//! Summarizes what a repair could do for a damaged log. `check` and `map` print this summary.

use std::ops::Range;
use std::path::Path;

use stonelog::disk::Disk;
use stonelog::internals::recovery::SegmentFindings;
use stonelog::internals::repair::{self, Basis, Places, Plan};

use super::{unsearched, words};
use crate::findings::{Code, Finding, other_logs, see_the_plan};
use crate::output;
use crate::queue::damage::GivenUp;

/// The result of searching all files for missing records.
pub(crate) struct Outlook {
    /// The cause of the damage, in one sentence.
    pub(crate) cause: String,
    pub(crate) plan: Plan,
    pub(crate) other_logs: Vec<Finding>,
    /// The number of compressed or unreadable files that the search skipped.
    unsearched: u64,
    /// All files that the search skipped. If the log seems complete, `unsearched` is 0, but this
    /// list still contains the files.
    skipped: Vec<unsearched::Unsearched>,
    given_up: Option<GivenUp>,
}

impl Outlook {
    /// Searches for all missing records of the log in `directory`, and plans a repair. Uses the
    /// results of the preceding check (`seen`) to avoid reading intact stores again. Returns `None`
    /// on any error. To see the error, the operator can run `log-repair plan`.
    pub(crate) fn of(
        disk: &dyn Disk,
        directory: &Path,
        places: &Places,
        seen: &[SegmentFindings],
    ) -> Option<Outlook> {
        let survey = repair::survey_seen(disk, directory, Basis::Manifest, places, seen).ok()?;
        let plan = repair::plan(&survey, None).ok()?;
        let unsearched = unsearched::list(directory, &plan, &survey).len() as u64;
        let skipped = unsearched::describe_all(directory, survey.skipped.iter());
        Some(Outlook {
            other_logs: other_logs(&survey),
            unsearched,
            skipped,
            given_up: GivenUp::find(directory),
            cause: words::happened(&plan, &survey, Basis::Manifest),
            plan,
        })
    }

    /// What a repair can do.
    pub(crate) fn sentence(&self) -> String {
        match &self.given_up {
            Some(given_up) => format!("{} But {}.", self.for_records(), given_up.sentence()),
            None => self.for_records(),
        }
    }

    fn for_records(&self) -> String {
        match self.plan.guesses.len() as u64 {
            0 => self.without_guesses(),
            guesses => format!(
                "{} A repair can guess {}, if you accept that.",
                self.without_guesses(),
                output::count(guesses, "record")
            ),
        }
    }

    fn without_guesses(&self) -> String {
        let count = |range: &Range<u64>| range.end - range.start;
        let back: u64 = self.plan.recovered.iter().map(|recovered| count(&recovered.offsets)).sum();
        let lost = self.plan.loss.offsets.count();
        match (back, lost) {
            _ if self.unsearched > 0 => {
                format!(
                    "A repair needs your help, because {} could not be searched.",
                    output::count(self.unsearched, "file")
                )
            }
            _ if self.plan.loss.open_from.is_some() => {
                "The end of the log is unknown. To repair the log, you must provide the end offset."
                    .to_string()
            }
            _ if self.plan.has_unplaced => {
                "A repair needs your help, because some records have unknown offsets.".to_string()
            }
            (_, 0) if self.plan.loss.before_start.is_some() => {
                "A repair needs your help, because the oldest records were either truncated or lost."
                    .to_string()
            }
            (0, 0) => "The log can be repaired. No record will be lost.".to_string(),
            (_, 0) => {
                format!("A repair can recover {}. No record will be lost.", output::count(back, "record"))
            }
            (0, _) => {
                format!("The search found no usable copy of {}.", output::count(lost, "record"))
            }
            _ => format!(
                "A repair can recover {}. The search found no usable copy of {}.",
                output::count(back, "record"),
                output::count(lost, "record")
            ),
        }
    }

    /// Reports the extra records that a repair would add to the log. `end` is the log's end offset
    /// before the repair.
    pub(crate) fn later_records(&self, directory: &Path, end: Option<u64>) -> Vec<Finding> {
        let finding = |offsets: Range<u64>| {
            Finding::new(Code::TailMoved, Code::TailMoved.meaning(), see_the_plan(directory))
                .about(Some(offsets))
        };
        let found = self.plan.recovered.iter().filter(|it| words::is_elsewhere(it));
        // A record that was split where the moved bytes begin is affected too, although it can only be guessed.
        let with_split_record = |offsets: &Range<u64>| {
            let split = self
                .plan
                .guesses
                .iter()
                .find(|it| words::is_elsewhere(it) && it.offsets.end == offsets.start);
            split.map_or(offsets.start, |it| it.offsets.start)..offsets.end
        };
        let mut all: Vec<Finding> =
            found.map(|it| finding(with_split_record(&it.offsets)).in_store(it.id)).collect();
        if all.is_empty() {
            all.extend(end.map(|end| end..self.plan.offsets.end).filter(|it| !it.is_empty()).map(finding));
        }
        all
    }

    /// Reports the archives that the search could not read.
    pub(crate) fn archives(&self, directory: &Path) -> Vec<Finding> {
        let findings = self.skipped.iter().filter_map(|it| {
            let next = format!(
                "if the log should have more records, unpack this file and check again. To unpack it, run: {}",
                it.command.as_ref()?
            );
            let name = Path::new(&it.file).strip_prefix(directory).unwrap_or(Path::new(&it.file));
            Some(Finding::new(Code::Strange, &it.what, next).in_file(output::escaped_path(name)))
        });
        findings.collect()
    }

    /// Describes how a repair would restore or guess the records in `offsets`.
    pub(crate) fn found(&self, offsets: &Range<u64>) -> Vec<String> {
        let touches = |range: &Range<u64>| range.start < offsets.end && offsets.start < range.end;
        let found = self.plan.recovered.iter().chain(&self.plan.guesses);
        let found = found.filter(|recovered| touches(&recovered.offsets));
        found.map(words::comes_back).collect()
    }
}
