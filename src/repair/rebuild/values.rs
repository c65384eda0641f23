//! Brings back the named values and the consumers of a log whose MANIFEST is lost, from a backup.
//! Also tells the operator what happens to each consumer.
//!
//! Invariants: a value from the log's own MANIFEST beats one from a backup. A backup is used only
//! if it ends within the repaired log, so no value describes records that the log lacks.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::ops::Range;

use super::manifest::VALUES_LOST;
use crate::disk;
use crate::format::event::{StoredEvent, mark_streams};
use crate::format::names;
use crate::manifest::catalog::{self, Catalog};
use crate::manifest::{self, Epoch, Reading, State, consumers_in};
use crate::recovery::SegmentFindings;
use crate::repair::files::places::{FileAt, Reach};
use crate::segment::first_record;

/// The MANIFEST of a backup.
pub(crate) struct Saved {
    file: FileAt,
    made_millis: u64,
    end: u64,
    state: State,
}

impl Saved {
    /// Returns those of `offsets` that `log` had not yet removed when this backup was made. A backup of
    /// another epoch proves nothing, because `reset_to` can lower the first offset.
    pub(crate) fn unremoved(&self, log: &State, offsets: Range<u64>) -> Option<Range<u64>> {
        let is_current = self.state.history.current().id == log.history.current().id;
        let start = if is_current { offsets.start.max(self.state.front) } else { offsets.start };
        (start < offsets.end).then_some(start..offsets.end)
    }
}

/// Finds the newest backup of `log` that ends at or before `end`. Prefers one of the log's epoch.
pub(crate) fn newest_backup(reach: Reach<'_>, log: &State, end: u64) -> Option<Saved> {
    let is_current = |saved: &Saved| saved.state.history.current().id == log.history.current().id;
    let rank = |saved: &Saved| (is_current(saved), saved.end, saved.made_millis);
    let mut best: Option<Saved> = None;
    reach.walk(|files| {
        // The files are sorted by name, so the newest catalog comes last.
        let backups = files.into_iter().rev().filter_map(|file| read(reach, file));
        for saved in backups.filter(|saved| saved.state.uuid == log.uuid && saved.end <= end) {
            let is_last = is_current(&saved);
            best = best.take().into_iter().chain([saved]).max_by_key(rank);
            if is_last {
                break;
            }
        }
    });
    best
}

/// Reads a catalog, or the MANIFEST of a backup. Returns `None` for any other file.
fn read(reach: Reach<'_>, file: FileAt) -> Option<Saved> {
    let name = file.path().file_name().and_then(OsStr::to_str)?;
    let is_manifest = name == manifest::FILE_NAME && file.within().is_none();
    if !is_manifest && catalog::number_in(name).is_none() {
        return None;
    }
    let opened = reach.open(&file).ok()?;
    let length = opened.length().ok().filter(|length| *length <= catalog::MOST_BYTES)?;
    let mut bytes = vec![0; usize::try_from(length).ok()?];
    disk::read_exact_at(opened.as_ref(), &mut bytes, 0).ok()?;
    let (made_millis, state) = match is_manifest {
        false => Catalog::decode(file.path(), &bytes).ok()?.map(|it| (it.made_millis, it.state))?,
        true => match manifest::interpret(file.path(), &bytes, None).ok()? {
            Reading::Whole { state, .. } => (0, state),
            Reading::Absent | Reading::Damaged(_) => return None,
        },
    };
    let end = state.closed.map_or(state.sealed_end(), |close| close.next_offset);
    Some(Saved { file, made_millis, end, state })
}

/// Adds the values and the epochs of `saved` to the rebuilt `state`, and says so in `notes`.
pub(crate) fn restore(
    state: &mut State,
    segments: &[SegmentFindings],
    saved: Saved,
    notes: &mut Vec<String>,
) {
    let (current, mut history) = (state.history.current().id, saved.state.history);
    if history.holds_to(current).is_none() {
        // The log was truncated after the backup. The first store with a new epoch shows where.
        let is_new =
            |it: &&SegmentFindings| it.store.epoch().is_some_and(|id| history.holds_to(id).is_none());
        let start = segments.iter().find(is_new).and_then(|segment| segment.base);
        history.push(Epoch { id: current, start: start.unwrap_or(state.front) });
    }
    if history.current().id == current {
        state.history = history;
    }
    let known = state.meta.len();
    for (key, value) in saved.state.meta {
        state.meta.entry(key).or_insert(value);
    }
    notes.retain(|note| note != VALUES_LOST);
    notes.push(format!(
        "the backup {} ends at offset {}. Named values that come from it: {}. Later changes to them are lost",
        names::shell(saved.file.path()),
        saved.end,
        state.meta.len() - known
    ));
}

/// Without its mark, a `Log` or an older release could write to a log of streams.
pub(crate) fn restore_mark_of_streams(reach: Reach<'_>, state: &mut State) {
    let first = state.segments.keys().find_map(|id| first_record(reach.disk, reach.directory, *id));
    if first.is_some_and(|first| StoredEvent::decode(first.bytes()).is_some()) {
        mark_streams(&mut state.meta);
    }
}

/// Names each consumer that the repair loses or may move back. `before` has the values that the
/// log's own MANIFEST showed.
pub(crate) fn consumer_notes(before: &BTreeMap<String, Vec<u8>>, after: &State) -> Vec<String> {
    let (before, kept) = (consumers_in(before), consumers_in(&after.meta));
    let lost = before.iter().filter(|old| kept.iter().all(|new| new.name != old.name));
    let lost =
        lost.map(|old| format!("consumer {:?} is lost. It starts again at offset {}", old.name, after.front));
    let moved = kept.iter().map(|new| {
        let offset = after.history.unseen_from(&after.uuid, new.position, after.front);
        let known = before.iter().find(|old| old.name == new.name).and_then(|old| old.position);
        match known.map(|position| position.offset).filter(|known| *known > offset) {
            Some(known) => format!("consumer {:?} moves back from offset {known} to {offset}", new.name),
            None => format!(
                "consumer {:?} continues at offset {offset}. If it was further, it moves back",
                new.name
            ),
        }
    });
    lost.chain(moved).collect()
}
