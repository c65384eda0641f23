//! A capture for a backup: the state of a log at one point in time.
//!
//! Invariants: a capture contains every record that was durable when the capture was taken. If
//! the capture contains a named value, it also contains the records appended before that value was
//! set. The records in a capture never change.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::ops::Range;

use crate::disk;
use crate::engine::read::Reads;
use crate::engine::read::other_process::Files;
use crate::engine::shared::Shared;
use crate::engine::upkeep::Upkeep;
use crate::error::{Error, Result};
use crate::manifest::{self, Close, Seal, State, snapshots};
use crate::segment::Place;

/// An attempt fails if the writer creates and deletes a store in the time that reading the MANIFEST
/// takes. That needs a disk without the cost of syncs, and ends when the writer begins a new, short
/// MANIFEST.
const MOST_ATTEMPTS: usize = 4096;

/// See the module's documentation.
#[derive(Debug)]
pub(crate) struct Capture {
    /// The content of the backup's MANIFEST. All segments in this MANIFEST are sealed.
    pub(crate) state: State,
    /// The ids of the segments that still get new records. A backup must copy the files of these
    /// segments, and must not use hard links for them.
    pub(crate) growing: BTreeSet<u64>,
}

/// The offset range and length of an unsealed segment.
struct Tail {
    id: u64,
    base: u64,
    end: u64,
    length: u64,
    /// The timestamps of the first and the last record.
    millis: (u64, u64),
}

pub(super) fn of_writer(shared: &Shared, upkeep: &Upkeep) -> Result<Capture> {
    // Hold the manifest's lock, so that no other thread can truncate the log while this
    // function runs.
    let mut manifest = upkeep.changing()?;
    upkeep.seal_rolled(&mut manifest)?;
    let state = manifest.state().clone();
    // Read `durable_end` after copying `state`. The capture must include every record that was
    // appended before the named values in `state`.
    let end = shared.durable_end();
    let view = shared.view_to_keep();
    let mut tails = Vec::new();
    for (place, segment) in view.segments.iter().enumerate() {
        if segment.sealed.is_some() || segment.base >= end {
            continue;
        }
        let end = view.segments.get(place + 1).map_or(end, |next| next.base.min(end));
        tails.push(Tail {
            id: segment.id,
            base: segment.base,
            end,
            length: segment.position_after(end)?,
            millis: segment.time_range(u32::try_from(end.saturating_sub(segment.base)).unwrap_or(u32::MAX)),
        });
    }
    if tails.iter().any(|tail| !state.segments.contains_key(&tail.id)) {
        return Err(Error::internal(
            &shared.place.directory,
            "the MANIFEST does not list a segment with records",
        ));
    }
    Ok(Capture::new(state, tails, end, end))
}

/// Takes a capture, even if another process is writing to the log. The capture includes all
/// complete batches, even if they are not known to be durable. The reason is that the writer
/// may already have acknowledged them. Also, a named value in the capture may refer to their
/// records. Like crash recovery, this function ignores an incomplete batch at the end.
pub(super) fn beside_writer(shared: &Shared, reads: &Reads) -> Result<Capture> {
    for _ in 0..MOST_ATTEMPTS {
        reads.refresh()?;
        let files = reads.files();
        // A capture needs the records before its named values, so it needs every store.
        let Some(files) = files.as_deref().and_then(Option::as_ref).filter(|files| !files.lacks_a_store)
        else {
            continue;
        };
        settle_manifest(&shared.place)?;
        let durable_end = files.durable_end();
        let (tails, written_end) = tails_of(files, durable_end);
        return Ok(Capture::new(files.state.clone(), tails, written_end.max(durable_end), durable_end));
    }
    Err(Error::Busy { path: shared.place.directory.clone() })
}

/// Syncs the MANIFEST, because the writer may not have synced its latest edits yet. A power
/// failure could undo an unsynced `Seal` edit. Crash recovery could then shorten the segment's
/// store. But the backup assumes that a sealed store never changes.
fn settle_manifest(place: &Place) -> Result<()> {
    let (disk, directory) = (place.disk.as_ref(), &place.directory);
    let path = directory.join(manifest::FILE_NAME);
    let file = disk::retry_interrupted(|| disk.open(&path, disk::OpenMode::Read))
        .map_err(|error| Error::io("opening", &path, None, error))?;
    match disk::sync_file(disk, file.as_ref()) {
        // Read-only filesystems such as squashfs do not support `fsync`. Ignore the error,
        // because these filesystems have no unsynced data.
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::ReadOnlyFilesystem) => {
            return Ok(());
        }
        synced => synced.map_err(|error| Error::failed_sync(&path, error))?,
    }
    disk::sync_dir(disk, directory).map_err(|error| Error::failed_sync(directory, error))
}

/// Returns the unsealed segments in `files`, and the offset after the last record.
fn tails_of(files: &Files, durable_end: u64) -> (Vec<Tail>, u64) {
    let state = &files.state;
    if let Some(close) = state.closed {
        let active = state.unsealed().next().filter(|_| close.length > 0);
        let tail = active.map(|(id, segment)| Tail {
            id,
            base: segment.base.unwrap_or_else(|| state.sealed_end()),
            end: close.next_offset,
            length: close.length,
            millis: (0, 0),
        });
        return (tail.into_iter().collect(), durable_end);
    }
    let mut tails = Vec::new();
    let mut written_end = durable_end;
    for growing in files.growing() {
        let (end, length) = growing.written_end();
        let (id, base) = (growing.segment.id, growing.segment.base);
        tails.push(Tail { id, base, end, length, millis: (0, 0) });
        written_end = written_end.max(end);
    }
    (tails, written_end)
}

impl Capture {
    /// Creates a capture in which all segments are sealed. `durable_end` is the offset after the
    /// log's last durable record. The records below that offset cannot change any more.
    fn new(mut state: State, tails: Vec<Tail>, end: u64, durable_end: u64) -> Capture {
        let mut growing = BTreeSet::new();
        for Tail { id, base, end, length, millis: (first_millis, last_millis) } in tails {
            let Some(segment) = state.segments.get_mut(&id).filter(|_| end > base) else { continue };
            segment.base = Some(base);
            segment.seal = Some(Seal { next_offset: end, length, first_millis, last_millis });
            growing.insert(id);
        }
        state.segments.retain(|_, segment| segment.seal.is_some());
        state.quarantined.clear();
        state.damaged.remove(end..u64::MAX);
        // A listed snapshot proves that the records below it are durable.
        snapshots::retain(&mut state, |entry| entry.offset <= end);
        let durable_end = snapshots::listed(&state).last().map_or(0, |newest| newest.offset).max(durable_end);
        state.copied = Some(state.copied.unwrap_or(u64::MAX).min(durable_end));
        state.closed = Some(Close { length: 0, next_offset: end });
        Capture { state, growing }
    }

    /// Creates a capture from the `state` of a finished backup.
    pub(crate) fn of_backup(state: State) -> Capture {
        Capture { state, growing: BTreeSet::new() }
    }

    /// The offsets of the records.
    pub(crate) fn offsets(&self) -> Range<u64> {
        self.state.front..self.state.closed.map_or(self.state.front, |close| close.next_offset)
    }

    /// Removes the record at `end` and all later records from the capture. The last store keeps its
    /// length, which a restore corrects when it has read that store.
    pub(crate) fn cut(&mut self, end: u64) -> Result<()> {
        let offsets = self.offsets();
        if end < offsets.start || end > offsets.end {
            return Err(Error::out_of_range(end, offsets));
        }
        let state = &mut self.state;
        let bases: Vec<(u64, u64)> =
            state.sealed().map(|(id, segment, _)| (id, segment.base.unwrap_or(state.front))).collect();
        for (id, base) in bases {
            if base >= end {
                state.segments.remove(&id);
                continue;
            }
            let Some(segment) = state.segments.get_mut(&id) else { continue };
            if let Some(seal) = segment.seal.as_mut().filter(|seal| seal.next_offset > end) {
                seal.next_offset = end;
            }
        }
        state.damaged.remove(end..u64::MAX);
        state.lost.remove(end..u64::MAX);
        snapshots::retain(state, |entry| entry.offset <= end);
        state.copied = state.copied.map(|copied| copied.min(end));
        state.closed = Some(Close { length: 0, next_offset: end });
        Ok(())
    }
}
