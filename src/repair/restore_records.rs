//! Restores missing records. Only records that cannot be restored count as lost.
//!
//! The first attempt uses only the file of the damaged store. If records are still missing after
//! that, the second attempt searches all files.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::assemble::{Assembled, Back, assemble};
use super::forks;
use super::missing::{Lacking, lacking, unnamed};
use super::places::{FileAt, Reach, store_at};
use super::search::{Found, Pieces, Scanned, search};
use super::skipped::Skipped;
use super::view::{Arrangement, Patched};
use crate::format::frame::ALIGNMENT;
use crate::format::names;
use crate::manifest::State;
use crate::recovery::Findings;

/// The stores that can be restored.
#[derive(Debug, Default)]
pub(super) struct Restored {
    pub(super) patched: BTreeMap<u64, Patched>,
    pub(super) back: BTreeMap<u64, Vec<Back>>,
    /// Descriptions of the data that the search could not use.
    pub(super) notes: BTreeSet<String>,
    /// Segments whose records were found, but whose first offset is unknown.
    pub(super) unplaced: BTreeSet<u64>,
    pub(super) skipped: BTreeSet<Skipped>,
}

impl Restored {
    fn add(&mut self, id: u64, store: Assembled) {
        self.patched.insert(id, store.patched);
        self.back.insert(id, store.back);
    }
}

/// Searches for all records that are missing in `findings`. `files` contains the segment ids in the
/// names of the store files. `is_rebuilt` means that `state` was computed from the stores and may
/// lack some epochs.
pub(super) fn restore(
    reach: Reach<'_>,
    findings: &Findings,
    state: &State,
    arranged: &Arrangement,
    files: &BTreeSet<u64>,
    is_rebuilt: bool,
) -> Restored {
    let own = |id: u64| own_file(id, arranged, files);
    let mut restored = Restored::default();
    let mut left: Vec<Lacking> = Vec::new();
    for store in lacking(findings, state) {
        match assemble(reach, own(store.id).as_ref(), &store, &Pieces::default()) {
            Some(whole) if whole.is_whole => restored.add(store.id, whole),
            _ => left.push(store),
        }
    }
    let unnamed = if is_rebuilt { unnamed(findings, state) } else { Vec::new() };
    // A store that is not in the MANIFEST must begin in the offset gap between its neighbours.
    let limits: BTreeMap<u64, Range<u64>> =
        unnamed.iter().map(|(store, offsets)| (store.id, offsets.clone())).collect();
    left.extend(unnamed.into_iter().map(|(store, _)| store));
    let intact = |segment: &crate::recovery::SegmentFindings| -> Option<(FileAt, Vec<Range<u64>>)> {
        let runs = &segment.scan.as_ref()?.runs;
        let ranges = runs.iter().map(|run| run.positions.clone()).filter(|range| !range.is_empty());
        Some((own(segment.id)?, ranges.collect()))
    };
    let scanned: Scanned = findings.segments.iter().filter_map(intact).collect();
    let history = Some(&state.history).filter(|_| !is_rebuilt);
    let mut pieces: BTreeMap<u64, Pieces> = BTreeMap::new();
    for shifts in [0..1, 1..ALIGNMENT] {
        if left.is_empty() {
            break;
        }
        let mut found = search(reach, &left, &scanned, history, shifts);
        left.retain(|store| {
            let all = pieces.entry(store.id).or_default();
            all.append(found.pieces.remove(&store.id).unwrap_or_default());
            if let Some(own) = own(store.id) {
                found.forks.extend(forks::remove(reach, &own, store, all));
            }
            let fits =
                limits.get(&store.id).is_none_or(|limits| all.base.is_some_and(|b| limits.contains(&b)));
            let assembled = if fits { assemble(reach, own(store.id).as_ref(), store, all) } else { None };
            let is_whole = assembled.as_ref().is_some_and(|assembled| assembled.is_whole);
            if let Some(assembled) = assembled {
                restored.add(store.id, assembled);
            }
            !is_whole
        });
        restored.notes.extend(notes(&found));
        restored.skipped.extend(found.skipped);
    }
    for (id, all) in pieces.iter().filter(|(id, all)| limits.contains_key(id) && all.base.is_none()) {
        let Some(block) = all.blocks.first() else { continue };
        restored.unplaced.insert(*id);
        restored.notes.insert(format!(
            "{} contains records of segment {id:x}, but their offsets are unknown. To copy these records, \
             run: log-repair salvage {} --carve --out DEST",
            block.file.path().display(),
            names::shell(block.file.within().map_or(block.file.path(), |_| reach.directory))
        ));
    }
    restored
}

/// Returns the file that contains the store of segment `id`.
fn own_file(id: u64, arranged: &Arrangement, files: &BTreeSet<u64>) -> Option<FileAt> {
    match arranged.misnamed.get(&id) {
        Some(path) => Some(FileAt::inside(path)),
        // Another segment's store uses this file name.
        None if arranged.misnamed.values().any(|path| *path == names::store(id)) => None,
        None => Some(store_at(id)).filter(|_| files.contains(&id)),
    }
}

fn notes(found: &Found) -> Vec<String> {
    /// The description lists at most this many files.
    const MOST: usize = 5;
    let mut notes = Vec::new();
    for file in found.forks.iter().take(MOST) {
        notes.push(format!(
            "{} is a copy of this log, but a program wrote other records to the copy. The repair does not use \
             these records. To read them, use log-repair salvage",
            file.path().display()
        ));
    }
    if found.is_cut {
        notes.push(
            "the missing records are in too many places for one search. Repair the log again after this repair"
                .to_string(),
        );
    }
    notes
}
