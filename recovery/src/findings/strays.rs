//! Finds stores that have a wrong name, are in a subdirectory, or belong to another log.
//!
//! A repair never uses the stores of another log. But the operator may want those stores, for
//! example if a new log has replaced the original log. So `check` explains how to recover their
//! records.

use stonelog::disk::Disk;
use stonelog::internals::manifest::Reading;
use stonelog::internals::names;
use stonelog::internals::recovery::Findings;
use stonelog::internals::repair::{self as library, FileAt, Fork, Stray, Survey};

use super::code::Code;
use super::finding::Finding;
use crate::output;

/// Finds stores that belong to this log, but were renamed or moved into a subdirectory. Skips the
/// search if the directory looks normal. In a normal directory, the MANIFEST is intact, no store is
/// missing, and there are no unknown files.
pub(crate) fn strays(disk: &dyn Disk, findings: &Findings) -> Vec<Stray> {
    let listing = &findings.listing;
    let uuid = match &findings.manifest {
        Reading::Whole { state, .. } => {
            let is_complete = state.segments.keys().all(|id| listing.stores.contains_key(id));
            if is_complete && listing.strange.is_empty() {
                return Vec::new();
            }
            Some(state.uuid)
        }
        Reading::Absent | Reading::Damaged(_) => None,
    };
    let mut strays = library::strays(disk, &findings.directory);
    // Use the uuid to ignore the stores of other logs. Without a MANIFEST, the uuid is unknown. In
    // that case, ignore every subdirectory that contains a separate log.
    strays.retain(|stray| uuid.map_or(!stray.is_in_log, |uuid| uuid == stray.head.uuid));
    strays
}

/// Looks in the directory for stores that belong to other logs. Returns one finding per log.
pub(crate) fn other_logs(survey: &Survey) -> Vec<Finding> {
    let findings = &survey.findings;
    let finding = |(uuid, file): (&[u8; 16], &FileAt)| {
        let next = format!(
            "make sure that this directory contains the right log. To recover the other log, run: log-repair \
             salvage {} --carve --uuid {} --out DEST",
            names::shell(&findings.directory),
            output::uuid(uuid)
        );
        Finding::new(Code::Unnamed, "this file contains a store of another log", next)
            .in_file(output::escaped_path(file.path()))
    };
    // Skip files that have replaced one of this log's stores. They are already reported as
    // `E-HEAD`.
    let is_listed = |file: &FileAt| {
        let id = file.path().to_str().and_then(names::id_of_store);
        findings.segments.iter().any(|segment| Some(segment.id) == id)
    };
    survey
        .other_logs
        .iter()
        .filter(|(_, file)| !is_listed(file))
        .map(finding)
        .chain(survey.forks.iter().map(fork))
        .collect()
}

fn fork(fork: &Fork) -> Finding {
    let what = "this copy of the log has records that differ from the records of this log";
    let next = format!("do not delete the copy yet. To save its records in a new log, run: {}", fork.command);
    Finding::new(Code::Unnamed, what, next).in_file(output::escaped_path(&fork.path))
}
