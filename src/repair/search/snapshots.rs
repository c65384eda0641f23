//! Searches for intact copies of a log's damaged or missing snapshots.
//!
//! A file is known by its head, not by its name, so every layout of a backup works. Invariant: a
//! copy counts only if it has the log's uuid and the listed id, and every block is intact.

use crate::error::Error;
use crate::manifest::State;
use crate::manifest::snapshot_file::{self, File};
use crate::manifest::snapshots::{self, Entry};
use crate::repair::files::places::{FileAt, Reach};
use crate::support::mutant::{self, Mutant};
use crate::support::sort;

/// A file that can take the place of a damaged snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SnapshotCopy {
    pub(crate) entry: Entry,
    pub(crate) file: FileAt,
}

/// Finds a copy for each snapshot that `state` lists, and that the program could use but for damage.
pub(crate) fn find(reach: Reach<'_>, state: &State) -> Vec<SnapshotCopy> {
    let mut wanted = snapshots::listed(state);
    wanted.retain(|entry| {
        let checked = || snapshot_file::check(reach.disk, reach.directory, &state.uuid, entry);
        entry.offset >= state.front && !matches!(checked(), Ok(None) | Err(Error::UnsupportedVersion { .. }))
    });
    let mut found = Vec::new();
    if !wanted.is_empty() {
        reach.walk(|files| {
            for file in files {
                let place = wanted.iter().position(|entry| is_copy(reach, &file, &state.uuid, entry));
                found.extend(place.map(|place| SnapshotCopy { entry: wanted.remove(place), file }));
            }
        });
    }
    sort::by_key(&mut found, |copy| copy.entry.offset);
    found
}

fn is_copy(reach: Reach<'_>, file: &FileAt, uuid: &[u8; 16], entry: &Entry) -> bool {
    let Ok(stored) = reach.open(file).and_then(|opened| File::of(file.path().into(), opened)) else {
        return false;
    };
    if mutant::on(Mutant::RepairSnapshotUnchecked) {
        return matches!(snapshot_file::describe(&stored, uuid), Ok(Some(head)) if head.id == entry.id);
    }
    matches!(snapshot_file::damage_in(&stored, uuid, entry), Ok(None))
}
