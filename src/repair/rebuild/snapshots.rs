//! Lists the snapshots of a log again, after its MANIFEST was lost.
//!
//! Invariant: a snapshot is listed only if the rebuilt log has the records that it describes. A file
//! alone proves nothing, because a truncation leaves the files of withdrawn snapshots behind. Only
//! a log without any record has nothing else to go by.

use std::ops::Range;
use std::path::Path;

use crate::disk::Disk;
use crate::error::Result;
use crate::format::names;
use crate::manifest::snapshot_file::{self, File};
use crate::manifest::snapshots::{self, Entry};
use crate::manifest::{Epoch, Reading, State};
use crate::options::MAX_OFFSET;
use crate::recovery::{Findings, Listing};
use crate::repair::files::places::Reach;
use crate::repair::search::snapshots::find;
use crate::support::sort;

/// The offsets of a store, and its epoch if that is known.
type Span = (Range<u64>, Option<u64>);

/// Moves a log without any record forward to its newest snapshot, which has replaced those records.
/// Returns a message if it does.
pub(crate) fn begin_at_newest(
    disk: &dyn Disk,
    directory: &Path,
    listing: &Listing,
    state: &mut State,
) -> Result<Option<String>> {
    let mut heads = Vec::new();
    for id in listing.snapshots.keys() {
        let head = snapshot_file::describe(&File::open(disk, directory, *id)?, &state.uuid)?;
        heads.extend(head.filter(|head| head.id == *id));
    }
    let newest = heads.into_iter().max_by_key(|head| head.offset);
    let Some(newest) = newest.filter(|head| (state.front..=MAX_OFFSET).contains(&head.offset)) else {
        return Ok(None);
    };
    state.front = newest.offset;
    state.segments.clear();
    state.lost.remove(0..newest.offset);
    if state.history.current().id != newest.epoch {
        state.history.push(Epoch { id: newest.epoch, start: newest.offset });
    }
    snapshots::set(&mut state.meta, &[newest]);
    Ok(Some(format!(
        "no store has a record, so the log begins with its snapshot at offset {}. If the program had gone back \
         with reset_to or truncate_back, that snapshot is outdated",
        newest.offset
    )))
}

/// Replaces the list of snapshots in the rebuilt state. The log ends at `end`. Returns a message for
/// each file that is left out.
pub(crate) fn list_again(reach: Reach<'_>, findings: &mut Findings, end: u64) -> Result<Vec<String>> {
    let Findings { manifest: Reading::Whole { state, .. }, segments, listing, directory, .. } = findings
    else {
        return Ok(Vec::new());
    };
    let bases = segments.iter().filter_map(|segment| Some((segment.base?, segment.store.epoch())));
    let epochs = spans(&bases.collect::<Vec<_>>(), end);
    // The remains of the MANIFEST, or a backup, may list a snapshot of which only a copy is intact.
    let copied: Vec<Entry> = find(reach, state).into_iter().map(|copy| copy.entry).collect();
    let fitting = copied.iter().filter(|entry| entry.offset <= end);
    let mut kept: Vec<Entry> =
        fitting.map(|entry| Entry { epoch: state.history.current().id, ..*entry }).collect();
    let mut notes = Vec::new();
    for id in listing.snapshots.keys().filter(|id| copied.iter().all(|entry| entry.id != **id)) {
        let file = File::open(reach.disk, directory, *id)?;
        match snapshot_file::describe(&file, &state.uuid)?.filter(|head| head.id == *id) {
            // The rebuilt history may not know the snapshot's own epoch.
            Some(head) if belongs(&head, state, &epochs, end) => {
                kept.push(Entry { epoch: state.history.current().id, ..head });
            }
            Some(head) if head.offset < state.front => {}
            Some(head) => notes.push(format!(
                "the snapshot at offset {} is not used, because it does not fit the records. The next snapshot \
                 deletes its file {}",
                head.offset,
                names::file(*id)
            )),
            None => notes.push(format!("{} is damaged, or belongs to another log", names::file(*id))),
        }
    }
    sort::by_key(&mut kept, |entry| entry.offset);
    snapshots::set(&mut state.meta, &kept);
    Ok(notes)
}

/// `bases` has the first offset and the epoch of each store.
fn spans(bases: &[(u64, Option<u64>)], end: u64) -> Vec<Span> {
    let ends = bases.iter().skip(1).map(|(base, _)| *base).chain([end]);
    bases.iter().zip(ends).map(|((base, epoch), end)| (*base..end, *epoch)).collect()
}

/// If records of an epoch survive, all records below them are as they were in that epoch.
fn belongs(head: &Entry, state: &State, epochs: &[Span], end: u64) -> bool {
    let survives = |(offsets, epoch): &Span| *epoch == Some(head.epoch) && head.offset <= offsets.end;
    let is_listed = snapshots::listed(state).iter().any(|entry| entry.id == head.id);
    (state.front..=end).contains(&head.offset) && (epochs.iter().any(survives) || is_listed)
}
