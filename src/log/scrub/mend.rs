//! Puts damaged records back into a closed log, from a copy that the caller has.
//!
//! A segment is rebuilt in a new file under the same id, so hard links keep the old file.
//! Invariants: an intact record never changes. At each moment, the length in the MANIFEST covers
//! every frame of the store that has the segment's name. So a crash loses no intact record.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use crate::disk::{self, OpenMode};
use crate::error::{Error, IoFailure, Oversized, Result};
use crate::format::frame::{Kind, MAX_PAYLOAD_BYTES, PayloadChecksum, TIMED_EVERY};
use crate::format::names;
use crate::manifest::file::ManifestFile;
use crate::manifest::{self, Close, Reading, Seal, State};
use crate::options::Options;
use crate::segment::bulk_writer::SegmentWriter;
use crate::segment::store::{self, Base, FIRST_FRAME, Head, Origin, Store};
use crate::segment::{self, Place, SealedEnd, Segment};

/// The copies of records, by offset.
type Copies<'a> = BTreeMap<u64, &'a [u8]>;

/// See [`OptionsInternals::mend`](crate::log::internals::OptionsInternals::mend).
pub(crate) fn mend(options: &Options, directory: &Path, copies: &Copies<'_>) -> Result<u64> {
    let entered = manifest::log_directory::enter(&options.disk_to_use(), directory)?;
    let (disk, directory) = (entered.disk, entered.directory);
    let _lock = manifest::log_directory::lock(disk.as_ref(), &directory)?;
    let (state, generation) = match manifest::read(disk.as_ref(), &directory)? {
        Reading::Whole { state, generation, .. } => (state, generation),
        Reading::Damaged(damage) => return Err(damage.into()),
        Reading::Absent => return Err(Error::NoLog { directory }),
    };
    let segments = plan(&state, copies, &directory)?;
    let place = Arc::new(Place { disk, directory, uuid: state.uuid, writable: false, use_maps: false });
    let mut mending = Mending { place, state, generation };
    let mut count = 0;
    for (id, offsets) in segments {
        count += mending.rebuild(id, offsets, copies)?;
    }
    Ok(count)
}

/// Returns the ids and offsets of the segments to rebuild. Records that belong to no segment join
/// the segment before them.
fn plan(state: &State, copies: &Copies<'_>, directory: &Path) -> Result<Vec<(u64, Range<u64>)>> {
    let refused = |why: String| Error::RepairRefused { why: format!("{}: {why}", names::shell(directory)) };
    let Some(close) = state.closed else {
        return Err(refused("the log was not closed cleanly. Open it, close it, and try again".to_string()));
    };
    let mut bases: Vec<(u64, u64)> = Vec::new();
    let mut end = state.front;
    for (id, segment) in &state.segments {
        bases.push((*id, segment.base.unwrap_or(end)));
        match segment.seal {
            Some(seal) => end = seal.next_offset,
            None => {
                bases.truncate(bases.len() - usize::from(close.length == 0));
                break;
            }
        }
    }
    for (offset, bytes) in copies {
        let offsets = state.front..close.next_offset;
        if !offsets.contains(offset) {
            return Err(Error::out_of_range(*offset, offsets));
        }
        let (bytes, limit) = (bytes.len() as u64, u64::from(MAX_PAYLOAD_BYTES));
        if bytes > limit {
            return Err(Error::TooLarge { what: Oversized::Record, bytes, limit });
        }
        if bases.first().is_none_or(|(_, base)| offset < base) {
            return Err(refused(format!("no segment can take record {offset}. Use log-repair salvage")));
        }
    }
    let ends = bases.iter().skip(1).map(|(_, base)| *base).chain([close.next_offset]);
    let segments = bases.iter().zip(ends).map(|((id, base), end)| (*id, *base..end));
    let is_wanted = |offsets: &Range<u64>| !offsets.is_empty() && copies.range(offsets.clone()).count() > 0;
    Ok(segments.filter(|(_, offsets)| is_wanted(offsets)).collect())
}

/// A log whose segments are being rebuilt.
struct Mending {
    place: Arc<Place>,
    state: State,
    generation: u64,
}

/// A new store, still under its temporary name.
struct Rebuilt {
    writer: SegmentWriter,
    seal: Seal,
    /// The offsets of the records that were put back.
    restored: Vec<u64>,
}

impl Mending {
    /// Replaces the store of one segment. Returns the number of records that were put back.
    fn rebuild(&mut self, id: u64, offsets: Range<u64>, copies: &Copies<'_>) -> Result<u64> {
        let place = self.place.clone();
        let (disk, temporary) = (place.disk.as_ref(), place.path(&names::temporary(id)));
        let close = self.state.closed.unwrap_or(Close { length: 0, next_offset: offsets.end });
        let active =
            Seal { next_offset: close.next_offset, length: close.length, first_millis: 0, last_millis: 0 };
        let old = self.state.segments.get(&id).and_then(|segment| segment.seal).unwrap_or(active);
        let written = self.write(id, offsets.clone(), old, copies);
        let Rebuilt { writer, seal, restored } = written.inspect_err(|_| drop(disk.remove(&temporary)))?;

        self.seal(id, offsets.start, Seal { length: seal.length.max(old.length), ..seal })?;
        let (index, path) = (place.path(&names::index(id)), place.path(&names::store(id)));
        let failed_sync = |error| Error::failed_sync(&place.directory, error);
        disk::remove_if_present(disk, &index).map_err(|error| Error::io("removing", &index, None, error))?;
        // No crash needs this sync, because each read verifies its frame. But beside the new store, an
        // old index would cost a scan.
        disk::sync_dir(disk, &place.directory).map_err(failed_sync)?;
        // Some systems cannot rename an open file.
        let (store, index) = writer.publish();
        drop(store);
        disk::retry_interrupted(|| disk.rename(&temporary, &path))
            .map_err(|error| Error::io("replacing", &path, None, error))?;
        disk::sync_dir(disk, &place.directory).map_err(failed_sync)?;
        segment::write_index(&place, id, seal.length, &index, index.len(), true)?;
        for offset in &restored {
            self.state.damaged.remove(*offset..*offset + 1);
            self.state.lost.remove(*offset..*offset + 1);
        }
        self.seal(id, offsets.start, seal)?;
        Ok(restored.len() as u64)
    }

    /// Writes a MANIFEST in which the segment has this seal.
    fn seal(&mut self, id: u64, base: u64, seal: Seal) -> Result<()> {
        let state = &mut self.state;
        if let Some(segment) = state.segments.get_mut(&id) {
            let was_active = segment.seal.replace(seal).is_none();
            (segment.base, segment.born) = (Some(base), None);
            if was_active {
                state.segments.retain(|_, segment| segment.seal.is_some());
                state.closed = Some(Close { length: 0, next_offset: seal.next_offset });
            }
        }
        self.generation = self.generation.saturating_add(1);
        let disk = self.place.disk.clone();
        let created = ManifestFile::create(disk, &self.place.directory, state.clone(), self.generation);
        created.map(drop).map_err(|failure| failure.into_error())
    }

    /// Writes and syncs the new store.
    fn write(&self, id: u64, offsets: Range<u64>, old: Seal, copies: &Copies<'_>) -> Result<Rebuilt> {
        let (place, base) = (&self.place, offsets.start);
        let end = SealedEnd { next_offset: old.next_offset, length: old.length };
        let source = Segment::sealed(place.clone(), id, base, end, None);
        let epoch = self.state.history.current().id;
        let mut writer = SegmentWriter::new(self.create(id)?, Base { offset: base, epoch });
        // A record whose time is unknown gets a late one, so that it does not expire too early.
        let latest = if old.last_millis > 0 { old.last_millis } else { place.disk.now_millis() };
        let (mut first_nanos, mut last_nanos, mut restored) = (None, 0, Vec::new());
        for (offset, ordinal) in offsets.clone().zip(0..u32::MAX) {
            let own = match source.read(offset, true) {
                // A repair leaves a frame that it does not trust in the store, and marks its offset as lost.
                Ok(own) => (!self.state.lost.contains(offset)).then_some(own),
                Err(Error::Damaged(_) | Error::Io { failure: IoFailure::Read, .. }) => None,
                Err(error) => return Err(error),
            };
            let copy = copies.get(&offset).copied();
            let Some(record) = own.as_ref().map(|own| own.payload.bytes()).or(copy) else {
                writer.skip(1)?;
                continue;
            };
            let is_marked = self.state.damaged.contains(offset) || self.state.lost.contains(offset);
            if copy.is_some() && (own.is_none() || is_marked) {
                restored.push(offset);
            }
            let was_timed = own.as_ref().is_none_or(|own| own.header.timed);
            let nanos =
                (was_timed || first_nanos.is_none() || ordinal.is_multiple_of(TIMED_EVERY)).then(|| {
                    let known = source.written_at(ordinal, true).ok().flatten();
                    last_nanos = known.unwrap_or(latest.saturating_mul(1_000_000)).max(last_nanos);
                    first_nanos.get_or_insert(last_nanos);
                    last_nanos
                });
            // A copy does not say where its batch ends.
            let kind = own.as_ref().map_or(Kind::Record, |own| own.header.kind);
            writer.push(kind, record, PayloadChecksum::of(record), nanos)?;
        }
        writer.flush()?;
        writer.trim()?;
        writer.sync_file(place.disk.as_ref())?;
        let seal = Seal {
            next_offset: offsets.end,
            length: writer.length(),
            first_millis: first_nanos.unwrap_or(0) / 1_000_000,
            last_millis: (last_nanos / 1_000_000).max(old.last_millis),
        };
        Ok(Rebuilt { writer, seal, restored })
    }

    /// Creates an empty store under a temporary name. Opening the log removes such a file.
    fn create(&self, id: u64) -> Result<Store> {
        let (disk, uuid) = (self.place.disk.as_ref(), self.place.uuid);
        let path = self.place.path(&names::temporary(id));
        let (version, created_millis) = (store::FORMAT_VERSION, disk.now_millis());
        let head = Head { version, origin: Origin::Copy, uuid, id, created_millis };
        let created = disk::remove_if_present(disk, &path)
            .and_then(|()| disk::retry_interrupted(|| disk.open(&path, OpenMode::CreateNew)))
            .and_then(|file| disk::write_all_at(file.as_ref(), &head.encode(), 0));
        created.map_err(|error| Error::io_or_no_space("creating", &path, FIRST_FRAME, error))?;
        Store::open_file(disk, path, &uuid, id, OpenMode::ReadWrite, FIRST_FRAME, 0)
    }
}
