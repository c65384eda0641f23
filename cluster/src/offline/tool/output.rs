//! Collects what a recovery command has to say, and prints it as text or as JSON.
//!
//! Invariant: both forms have the same sentences, and the JSON also has their [`RecoveryReport`].

use serde::Serialize;

use crate::format::recovery::RecoveryReport;
use crate::support::runtime::print;

/// The output of one command.
#[derive(Debug, Default)]
pub struct Output {
    is_json: bool,
    is_changed: bool,
    text: String,
    report: RecoveryReport,
}

/// See "Repairs and restores" in `docs/server/REFERENCE.md`.
#[derive(Serialize)]
struct Json<'a> {
    schema_version: u32,
    verb: &'a str,
    exit_code: u8,
    error: Option<&'a str>,
    is_changed: bool,
    text: &'a str,
    report: &'a RecoveryReport,
}

impl Output {
    /// With `is_json`, nothing is printed before [`Output::finish`].
    pub fn new(is_json: bool) -> Output {
        Output { is_json, ..Output::default() }
    }

    /// `text` has whole lines.
    pub fn say(&mut self, text: &str) {
        if self.is_json {
            self.text += text;
        } else {
            print_anyway(text);
        }
    }

    /// Adds the report of a step. Unless that `has_changed` the directory, the report is only a plan.
    pub fn add(&mut self, report: RecoveryReport, has_changed: bool) {
        self.report.merge(report);
        self.is_changed |= has_changed;
    }

    /// Call this last, also after a failure. The program prints the `error` too, on standard error.
    pub fn finish(self, verb: &str, exit_code: u8, error: Option<&str>) {
        if !self.is_json {
            return;
        }
        let Output { is_changed, text, report, .. } = &self;
        let json = Json { schema_version: 1, verb, exit_code, error, is_changed: *is_changed, text, report };
        // All keys are strings, so this cannot fail.
        if let Ok(json) = serde_json::to_string_pretty(&json) {
            print_anyway(&(json + "\n"));
        }
    }
}

/// A closed pipe must neither stop a recovery, nor hide from the exit code what it has done.
fn print_anyway(text: &str) {
    if let Err(error) = print(text) {
        tracing::debug!(%error, "the output could not be written");
    }
}
