//! The result of `crash-test`, as text and as JSON.
//!
//! Invariant: all that the program or the check has printed is escaped before it reaches a terminal.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use stonelog::internals::names::shell;

use super::search::unsynced::{MOST_PROMISES, Unsynced};
use super::search::{Coverage, Finding, Searched};
use super::{Arguments, ModelName};
use crate::output::{BAD, FAINT, GOOD, ODD, Output, SCHEMA_VERSION, count, for_terminal, visible};

const SHOWN_LINES: usize = 12;
const SHOWN_COLUMNS: usize = 96;
const SHOWN_FILES: usize = 20;
const SHOWN_PROMISES: usize = 5;

pub(super) struct Report<'a> {
    arguments: &'a Arguments,
    pub(super) promises: usize,
    pub(super) undelayed_syncs: u64,
    pub(super) warnings: Vec<Warning>,
    pub(super) solitude: Option<Solitude>,
    /// The user's files and directories that are the starting state.
    pub(super) copied: BTreeSet<String>,
    pub(super) changed_outside: Vec<String>,
    pub(super) outcome: Outcome,
}

pub(super) enum Outcome {
    Unknown,
    Searched(Searched, Kept),
    /// There was no check.
    Listed(Vec<Unsynced>),
}

/// The files of the findings.
pub(super) struct Kept {
    /// Each has the directory `state` and the file `promises`.
    pub(super) directories: Vec<PathBuf>,
    /// The only path at which the check can run.
    pub(super) pinned: Option<PathBuf>,
}

/// Why only one check runs at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Solitude {
    AbsolutePath,
    Collision,
    Daemon,
}

impl Solitude {
    const fn code_and_text(self) -> (&'static str, &'static str) {
        match self {
            Solitude::AbsolutePath => ("absolute-path", "the data needs the path of the recorded directory"),
            Solitude::Collision => {
                ("collision", "a state failed beside other checks but passed alone, as with a fixed port")
            }
            Solitude::Daemon => ("daemon", "the check leaves a daemon running"),
        }
    }
}

/// A run of the check that has failed.
#[derive(Debug, Clone)]
pub(super) struct Refusal {
    /// Such as "exited with 1".
    pub(super) how: String,
    /// The end of its stdout and stderr.
    pub(super) output: String,
}

/// Why a program cannot be tested.
pub(super) struct Untestable {
    pub(super) why: String,
    /// The end of the output of the process that has failed, if one has.
    pub(super) output: String,
}

impl From<String> for Untestable {
    fn from(why: String) -> Untestable {
        Untestable { why, output: String::new() }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Warning {
    WeakCheck,
    LatePromises,
}

impl Warning {
    pub(super) const fn code_and_text(self) -> (&'static str, &'static str) {
        match self {
            Warning::WeakCheck => (
                "weak-check",
                "the check also passes on the starting state, so it would not notice that \
                 all changes are lost. Let the program print what it has saved, and the check read that.",
            ),
            Warning::LatePromises => (
                "late-promises",
                "the program has written all its lines at once, or after its last change, so earlier states \
                 have no promise to keep. Flush the output after each line.",
            ),
        }
    }
}

impl<'a> Report<'a> {
    pub(super) const fn new(arguments: &'a Arguments) -> Report<'a> {
        Report {
            arguments,
            promises: 0,
            undelayed_syncs: 0,
            warnings: Vec::new(),
            solitude: None,
            copied: BTreeSet::new(),
            changed_outside: Vec::new(),
            outcome: Outcome::Unknown,
        }
    }

    pub(super) const fn has_failed(&self) -> bool {
        match &self.outcome {
            Outcome::Unknown => false,
            Outcome::Searched(searched, _) => !searched.findings.is_empty(),
            Outcome::Listed(unsynced) => !unsynced.is_empty(),
        }
    }

    pub(super) fn print(&self, output: &mut Output) -> io::Result<()> {
        match &self.outcome {
            _ if output.is_quiet() && !self.has_failed() => {}
            Outcome::Unknown => {}
            Outcome::Searched(searched, _) if searched.findings.is_empty() => {
                output.item(GOOD, "Passed: ", &self.describe(searched))?;
            }
            Outcome::Searched(searched, kept) => self.print_findings(searched, kept, output)?,
            Outcome::Listed(unsynced) => self.print_unsynced(unsynced, output)?,
        }
        if !output.is_quiet() {
            self.print_notes(output)?;
        }
        for warning in &self.warnings {
            output.item(ODD, "Warning: ", warning.code_and_text().1)?;
        }
        if self.changed_outside.is_empty() {
            return Ok(());
        }
        output.item(ODD, "Not tested: ", "the program has changed these files outside its directory:")?;
        print_some(self.changed_outside.iter().cloned(), output)
    }

    fn print_notes(&self, output: &mut Output) -> io::Result<()> {
        if !self.copied.is_empty() {
            output.item(
                FAINT,
                "Copied: ",
                &visible(&Vec::from_iter(self.copied.iter().cloned()).join(", ")),
            )?;
        }
        if let Some((_, why)) = self.solitude.map(Solitude::code_and_text) {
            output.item(FAINT, "Note: ", &format!("the checks ran one at a time, because {why}."))?;
        }
        if self.undelayed_syncs == 0 || self.promises == 0 {
            return Ok(());
        }
        let syncs = count(self.undelayed_syncs, "sync");
        let text =
            format!("the recording has {syncs} without a delay, before which an early answer can be missed.");
        output.item(FAINT, "Note: ", &text)
    }

    fn describe(&self, searched: &Searched) -> String {
        let Coverage { is_complete, points_tried, points } = searched.coverage;
        let states = count(searched.states, "state");
        let promises = count(self.promises as u64, "promise");
        let extent = if is_complete {
            format!("The search has tried all {points} crash points. Only random losses are a sample")
        } else {
            let option = if self.arguments.states == Some(searched.states) { "--states" } else { "--budget" };
            format!(
                "The budget has ended the search. It has reached {points_tried} of {points} crash points, but has \
                 not tried each loss at them. For more, raise {option}, or change --seed"
            )
        };
        let seconds = searched.time.as_secs_f64();
        let seed = self.arguments.seed;
        format!("{states} in {seconds:.1} s, with {promises} and the seed {seed}. {extent}.")
    }

    fn print_findings(&self, searched: &Searched, kept: &Kept, output: &mut Output) -> io::Result<()> {
        for (finding, directory) in searched.findings.iter().zip(&kept.directories) {
            self.print_finding(finding, output)?;
            self.print_repetition(directory, kept.pinned.as_deref(), output)?;
            if self.arguments.keep_going {
                output.line("")?;
            }
        }
        if !self.arguments.keep_going {
            return Ok(());
        }
        output.item(
            BAD,
            "Findings: ",
            &format!("{} in {}", searched.findings.len(), count(searched.states, "state")),
        )?;
        let summary = |it: &Finding| {
            format!("{}: {}, in {}", it.cause.file, it.cause.code_and_text().1, count(it.states, "state"))
        };
        print_some(searched.findings.iter().map(summary), output)?;
        if !searched.coverage.is_complete {
            output.line("The search is not complete, so there can be more.")?;
        }
        Ok(())
    }

    fn print_finding(&self, finding: &Finding, output: &mut Output) -> io::Result<()> {
        let Refusal { how, output: said } = &finding.refusal;
        output.item(BAD, "Failed: ", &format!("after a crash, the check {how}."))?;
        for line in indented(said) {
            output.line(line)?;
        }
        output.line("")?;
        for line in &finding.story {
            output.line(visible(line))?;
        }
        match (self.arguments.model, finding.fails_on_ext4) {
            (ModelName::Strict, true) => output.line("ext4 allows a failure at this point too.")?,
            (ModelName::Strict, false) => {
                output.line(
                    "No failure at this point was found for ext4. To search only there, add --model ext4.",
                )?;
            }
            (ModelName::Ext4 | ModelName::Kill, _) => {}
        }
        output.line("")
    }

    fn print_repetition(
        &self,
        directory: &Path,
        pinned: Option<&Path>,
        output: &mut Output,
    ) -> io::Result<()> {
        output.line("The files that the crash has left are kept. To run the check on them again:")?;
        let state = shell(&directory.join("state"));
        let check = visible(self.arguments.check.as_deref().unwrap_or_default());
        let Some(pinned) = pinned else {
            output.line(format_args!("    cd {state}"))?;
            return output.line(format_args!("    ({check}) < ../promises"));
        };
        let [parent, pinned] = [pinned.parent().unwrap_or(pinned), pinned].map(shell);
        output.line(format_args!("    mkdir {parent} && cp -a {state} {pinned} &&"))?;
        output
            .line(format_args!("    (cd {pinned} && ({check})) < {}", shell(&directory.join("promises"))))?;
        output.line(format_args!("Afterwards, remove {parent}."))
    }

    fn print_unsynced(&self, list: &[Unsynced], output: &mut Output) -> io::Result<()> {
        if list.is_empty() {
            let when = if self.promises == 0 { "the program's end" } else { "each promise" };
            let text =
                format!("all changes are synced at {when}. To test the states in between, add --check.");
            return output.item(GOOD, "Synced: ", &text);
        }
        for Unsynced { promise, causes } in list.iter().take(SHOWN_PROMISES) {
            match promise {
                Some((number, text)) => {
                    output.item(BAD, "Unsynced: ", &format!("at promise {number}, {}", visible(text)))?
                }
                None => output.item(BAD, "Unsynced: ", "at the program's end")?,
            }
            let lines = causes.iter().map(|(cause, changes)| {
                let more = if *changes > 1 { format!(", and {} more", changes - 1) } else { String::new() };
                format!("{}: {}{more}", cause.file, cause.code_and_text().1)
            });
            print_some(lines, output)?;
        }
        if list.len() > SHOWN_PROMISES {
            let least = if list.len() == MOST_PROMISES { "at least " } else { "" };
            let promises = count(list.len() as u64, "promise");
            output.line(format_args!(
                "In all, {least}{promises} came with unsynced changes. --json lists them."
            ))?;
        }
        output.line("A power cut can lose these changes. To see whether that matters, add --check.")
    }

    /// `error` is the reason for the exit code 8.
    pub(super) fn json(&self, error: Option<&Untestable>) -> Value {
        let (searched, findings, unsynced) = match &self.outcome {
            Outcome::Unknown => (None, Vec::new(), None),
            Outcome::Searched(searched, kept) => (
                Some(searched),
                searched.findings.iter().zip(&kept.directories).map(finding_json).collect(),
                None,
            ),
            Outcome::Listed(list) => {
                (None, Vec::new(), Some(Value::from_iter(list.iter().map(unsynced_json))))
            }
        };
        let coverage =
            searched.filter(|_| findings.is_empty() || self.arguments.keep_going).map(|searched| {
                let Coverage { is_complete, points_tried, points } = searched.coverage;
                json!({ "complete": is_complete, "crash_points": points, "tried": points_tried })
            });
        let warnings = self.warnings.iter().map(|warning| warning.code_and_text());
        json!({
            "schema_version": SCHEMA_VERSION,
            "passed": error.is_none() && !self.has_failed(),
            "error": error.map(|error| json!({ "what": error.why, "output": error.output })),
            "model": self.arguments.model,
            "seed": self.arguments.seed,
            "promises": self.promises,
            "undelayed_syncs": self.undelayed_syncs,
            "states": searched.map_or(0, |searched| searched.states),
            "seconds": searched.map_or(0.0, |searched| searched.time.as_secs_f64()),
            "one_at_a_time": self.solitude.map(|reason| reason.code_and_text().0),
            "coverage": coverage,
            "failure": findings.first(),
            "findings": findings,
            "unsynced": unsynced,
            "warnings": warnings.map(|(code, what)| json!({ "code": code, "what": what })).collect::<Value>(),
            "copied": self.copied,
            "changed_outside": self.changed_outside,
        })
    }
}

fn finding_json((finding, directory): (&Finding, &PathBuf)) -> Value {
    json!({
        "file": finding.cause.file,
        "kind": finding.cause.code_and_text().0,
        "states": finding.states,
        "on_ext4": finding.fails_on_ext4,
        "how": finding.refusal.how,
        "output": finding.refusal.output,
        "crash": finding.story,
        "directory": directory.to_string_lossy(),
    })
}

fn unsynced_json(Unsynced { promise, causes }: &Unsynced) -> Value {
    let changes = causes
        .iter()
        .map(|(cause, count)| json!({ "file": cause.file, "kind": cause.code_and_text().0, "count": count }));
    json!({
        "promise": promise.as_ref().map(|(number, _)| number),
        "text": promise.as_ref().map(|(_, text)| text),
        "changes": changes.collect::<Value>(),
    })
}

/// Prints the first of `lines`, escaped and indented.
fn print_some(lines: impl ExactSizeIterator<Item = String>, output: &mut Output) -> io::Result<()> {
    let more = lines.len().saturating_sub(SHOWN_FILES);
    for line in lines.take(SHOWN_FILES) {
        output.line(format_args!("    {}", visible(&line)))?;
    }
    if more == 0 { Ok(()) } else { output.line(format_args!("    and {more} more, which --json lists")) }
}

/// The last lines of what a process has printed, escaped and indented.
pub(super) fn indented(output: &str) -> Vec<String> {
    let mut pieces = Vec::new();
    for line in output.lines() {
        let characters: Vec<char> = for_terminal(line.as_bytes()).chars().collect();
        pieces.extend(characters.chunks(SHOWN_COLUMNS).map(String::from_iter));
    }
    let hidden = pieces.len().saturating_sub(SHOWN_LINES);
    pieces.iter().skip(hidden).map(|piece| format!("    {piece}")).collect()
}
