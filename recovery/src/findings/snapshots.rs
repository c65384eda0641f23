//! Reads the snapshots of a log, and reports those that are damaged or cut off from their records.
//!
//! Invariant: a damaged snapshot is an error only if a program could not rebuild its state.

use stonelog::disk::Disk;
use stonelog::internals::manifest::{Reading, State, snapshot_file, snapshots};
use stonelog::internals::names;
use stonelog::internals::recovery::Findings;

use super::code::Code;
use super::finding::Finding;

pub(crate) fn damaged_snapshots(disk: &dyn Disk, findings: &Findings) -> stonelog::Result<Vec<Finding>> {
    let Reading::Whole { state, .. } = &findings.manifest else { return Ok(Vec::new()) };
    if let Some(finding) = cut_off(state) {
        return Ok(vec![finding]);
    }
    let (mut damaged, mut has_fallback) = (Vec::new(), state.front <= state.first_offset);
    for entry in snapshots::listed(state).into_iter().filter(|entry| entry.offset >= state.front) {
        match snapshot_file::check(disk, &findings.directory, &state.uuid, &entry)? {
            Some(damage) => damaged.push((entry, damage)),
            None => has_fallback = true,
        }
    }
    let (code, next) = match has_fallback {
        true => (
            Code::SnapshotSpare,
            "let the program save a new snapshot, or take this file from a backup with `log-repair repair --search`",
        ),
        false => (
            Code::Snapshot,
            "take this file from a backup with `log-repair repair --search`, or restore a backup",
        ),
    };
    let finding = |(entry, damage): (snapshots::Entry, stonelog::Damage)| {
        Finding::new(code, damage.what, next)
            .in_file(names::file(entry.id))
            .at(damage.position.unwrap_or(0), None)
    };
    Ok(damaged.into_iter().map(finding).collect())
}

/// Only the newest snapshot counts, because a truncation usually passes the older one.
fn cut_off(state: &State) -> Option<Finding> {
    let newest = snapshots::listed(state).pop().filter(|newest| newest.offset < state.front)?;
    let what = format!(
        "the newest snapshot is at offset {}, but retention or a truncation has removed the records {}..{} \
         that follow it",
        newest.offset, newest.offset, state.front
    );
    let next = "let the program save a new snapshot while it still has its state, or restore a backup. A \
                program that no longer uses snapshots can call remove_snapshots";
    Some(Finding::new(Code::SnapshotCutOff, what, next).in_file(names::file(newest.id)))
}
