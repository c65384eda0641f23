//! The result of `crash-test`, as text and as JSON.
//!
//! Invariant: all that the program or the check has printed is escaped before it reaches a terminal.

use std::io;
use std::path::Path;

use serde_json::{Value, json};
use stonelog::internals::names::shell;
use stonelog::internals::recorded::Coverage;

use crate::output::{BAD, FAINT, GOOD, ODD, Output, SCHEMA_VERSION, count, for_terminal, visible};

const SHOWN_LINES: usize = 12;
const SHOWN_COLUMNS: usize = 96;
const SHOWN_FILES: usize = 20;

pub(super) struct Report {
    pub(super) check: String,
    pub(super) seed: u64,
    pub(super) promises: usize,
    /// The distinct states on which the check has run.
    pub(super) states: u64,
    pub(super) seconds: f64,
    pub(super) warnings: Vec<Warning>,
    /// The user's files and directories that are the starting state.
    pub(super) copied: Vec<String>,
    pub(super) changed_outside: Vec<String>,
    pub(super) outcome: Outcome,
}

pub(super) enum Outcome {
    Passed(Coverage),
    Failed(KeptFailure),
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

pub(super) struct KeptFailure {
    pub(super) refusal: Refusal,
    pub(super) story: Vec<String>,
    /// It has the directory `state` and the file `promises`.
    pub(super) directory: String,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Warning {
    WeakCheck,
    LatePromises,
}

impl Warning {
    const fn code_and_text(self) -> (&'static str, &'static str) {
        match self {
            Warning::WeakCheck => (
                "weak-check",
                "the check also passes on the starting state with all promises, so it would not notice that \
                 all changes are lost. Let the program print what it has saved, and the check read that.",
            ),
            Warning::LatePromises => (
                "late-promises",
                "the program has written all its lines at once, or after its last change, so earlier states \
                 have no promise to keep. Flush the output after each line, for example with `python3 -u`.",
            ),
        }
    }
}

impl Report {
    pub(super) fn print(&self, output: &mut Output) -> io::Result<()> {
        match &self.outcome {
            Outcome::Passed(_) if output.is_quiet() => {}
            Outcome::Passed(coverage) => output.item(GOOD, "Passed: ", &self.describe(*coverage))?,
            Outcome::Failed(failure) => self.print_failure(failure, output)?,
        }
        if !self.copied.is_empty() && !output.is_quiet() {
            output.item(FAINT, "Copied: ", &visible(&self.copied.join(", ")))?;
        }
        for warning in &self.warnings {
            output.item(ODD, "Warning: ", warning.code_and_text().1)?;
        }
        if self.changed_outside.is_empty() {
            return Ok(());
        }
        output.item(ODD, "Not tested: ", "the program has changed these files outside its directory:")?;
        for path in self.changed_outside.iter().take(SHOWN_FILES) {
            output.line(format_args!("    {}", visible(path)))?;
        }
        match self.changed_outside.len().saturating_sub(SHOWN_FILES) {
            0 => Ok(()),
            more => output.line(format_args!("    and {more} more, which --json lists")),
        }
    }

    fn describe(&self, Coverage { is_complete, points_tried, points }: Coverage) -> String {
        let Report { seed, seconds, .. } = self;
        let states = count(self.states, "state");
        let promises = count(self.promises as u64, "promise");
        let extent = if is_complete {
            format!("The search has tried all {points} crash points. Only random losses are a sample")
        } else {
            format!(
                "The budget has ended the search. It has reached {points_tried} of {points} crash points, but has \
                 not tried each loss at them. For more, raise --budget, or change --seed"
            )
        };
        format!("{states} in {seconds:.1} s, with {promises} and the seed {seed}. {extent}.")
    }

    fn print_failure(&self, failure: &KeptFailure, output: &mut Output) -> io::Result<()> {
        let Refusal { how, output: said } = &failure.refusal;
        output.item(BAD, "Failed: ", &format!("after a crash, the check {how}."))?;
        for line in indented(said) {
            output.line(line)?;
        }
        output.line("")?;
        for line in &failure.story {
            output.line(visible(line))?;
        }
        output.line("")?;
        output.line("The files that the crash has left are kept. To run the check on them again:")?;
        output.line(format_args!("    cd {}", shell(&Path::new(&failure.directory).join("state"))))?;
        output.line(format_args!("    ({}) < ../promises", visible(&self.check)))
    }

    pub(super) fn json(&self) -> Value {
        let (coverage, failure) = match &self.outcome {
            Outcome::Passed(Coverage { is_complete, points_tried, points }) => (
                json!({ "complete": is_complete, "crash_points": points, "tried": points_tried }),
                Value::Null,
            ),
            Outcome::Failed(KeptFailure { refusal: Refusal { how, output }, story, directory }) => {
                (Value::Null, json!({ "how": how, "output": output, "crash": story, "directory": directory }))
            }
        };
        let warnings = self.warnings.iter().map(|warning| warning.code_and_text());
        json!({
            "schema_version": SCHEMA_VERSION,
            "passed": failure.is_null(),
            "seed": self.seed,
            "promises": self.promises,
            "states": self.states,
            "seconds": self.seconds,
            "coverage": coverage,
            "failure": failure,
            "warnings": warnings.map(|(code, what)| json!({ "code": code, "what": what })).collect::<Value>(),
            "copied": self.copied,
            "changed_outside": self.changed_outside,
        })
    }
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
