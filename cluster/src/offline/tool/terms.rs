//! What the shared commands ask of the program that runs them.
//!
//! Invariant: only [`Terms::assess`] and [`Terms::rewind`] decide anything. The other calls give words.

use std::path::Path;

use crate::format::recovery::RecoveryReport;

/// What a program calls its logs and values. The defaults are those of `stonelog-cluster`.
pub trait Terms {
    /// The name of the program.
    fn program(&self) -> &str {
        "stonelog-cluster"
    }

    /// What comes between a command and its data directory.
    fn data_flag(&self) -> &str {
        ""
    }

    /// The log with this name, at the start of a line.
    fn log(&self, name: &str) -> String {
        name.to_string()
    }

    /// A named value. `None` if the operator need not know about it.
    fn value(&self, name: &str) -> Option<String> {
        Some(format!("the value {name}"))
    }

    /// Whether the log with this name can have records.
    fn has_records(&self, _name: &str) -> bool {
        true
    }

    /// What a named value must become, if it is a position in a log that `is_new`: one that was deleted
    /// and created again after the value was saved.
    fn rewind(&self, _name: &str, _value: &[u8], _is_new: &dyn Fn(&str) -> bool) -> Option<Vec<u8>> {
        None
    }

    /// Whether the program's `restore` goes on with `start-alone`.
    fn restores_alone(&self) -> bool {
        false
    }

    /// Adds to the report what the recovery means for the program's own data in `directory`.
    fn assess(&self, _directory: &Path, _report: &mut RecoveryReport) {}

    /// What the operator should check, because the newest changes may be missing.
    fn after_start_alone(&self, _report: &RecoveryReport) -> Option<String> {
        None
    }

    /// The last sentences of a recovery. They say what else [`Terms::assess`] has found.
    fn conclusion(&self, _report: &RecoveryReport) -> Vec<String> {
        Vec::new()
    }

    /// What it means that the lost entries of a log with records may have changed its state.
    fn after_doubt(&self) -> &str {
        "The lost entries may also have changed values, consumers or limits. So retention is off for this \
         log, until you call set_retention. So is compaction, until you call set_compaction."
    }
}

/// The terms of `stonelog-cluster`.
#[derive(Debug)]
pub struct Plain;

impl Terms for Plain {}
