//! A segment: a store and an index.
//!
//! Invariants: a reader always checks the frame's ordinal, because the index may be wrong. On a
//! mismatch, the reader scans the store once to rebuild the index. If the scan does not find the
//! record, the record counts as damaged. A sealed segment opens its files on the first read.

#[cfg(feature = "_bench")]
pub mod bench;
mod bulk_reader;
pub(crate) mod bulk_writer;
mod first_record;
pub(crate) mod index;
mod index_check;
mod index_file;
pub(crate) mod other_process;
mod refusals;
mod rewind;
pub mod store;
mod walk;
mod window;
mod write_times;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use crate::disk::{self, Disk, Map, OpenMode};
use crate::error::{Damage, Error, Result};
use crate::format::frame::Seed;
use crate::format::names;
use crate::format::scan::{Defect, Source};
use crate::segment::index::MemoryIndex;
use crate::segment::store::{FIRST_FRAME, Found, ReadFailure, Store};
use crate::support::mutant::{self, Mutant};
use crate::support::sync::{Mutex, PoisonError};

pub(crate) use first_record::first_record;
pub(crate) use index_check::{IndexCheck, Indexed, index_matches, indexed};
use index_file::{FileIndex, Unusable, open_index, scan_index, write_index_bytes};
pub(crate) use index_file::{
    Scanned, encode_index, has_index, index_frames, reopen_active_index, scan_all_frames, write_index,
};
pub(crate) use refusals::unless_refused;
pub(crate) use rewind::Rewind;
pub(crate) use walk::Walk;

/// The directory of a log, and the options for reading its segments.
#[derive(Debug)]
pub(crate) struct Place {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) directory: PathBuf,
    pub(crate) uuid: [u8; 16],
    /// Whether Stonelog may write files in this directory. If false, a rebuilt index stays in
    /// memory only.
    pub(crate) writable: bool,
    pub(crate) use_maps: bool,
}

impl Place {
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// The error for a failed `MemoryIndex::push`. Every valid position fits into an index, so a
    /// failure means a bug.
    pub(crate) fn index_overflow(&self) -> Error {
        Error::internal(&self.directory, "a position does not fit into the index")
    }

    /// Deletes the files of dropped segments. The next `Log::open` deletes those that stay.
    pub(crate) fn remove_files(&self, ids: &[u64]) -> NotRemoved {
        let mut left = NotRemoved::default();
        for id in ids {
            for name in [names::store(*id), names::index(*id)] {
                let path = self.path(&name);
                match disk::remove_if_present(self.disk.as_ref(), &path) {
                    Ok(()) => {}
                    Err(error) if disk::is_busy(&error) => left.busy.push(*id),
                    Err(error) => {
                        tracing::warn!(file = %path.display(), %error,
                            "an old segment file could not be deleted. It will be deleted when the log is reopened");
                        left.failures += 1;
                    }
                }
            }
        }
        left.busy.dedup();
        left
    }
}

/// The files that [`Place::remove_files`] could not delete.
#[derive(Debug, Default)]
pub(crate) struct NotRemoved {
    /// The segments of which another program has a file.
    pub(crate) busy: Vec<u64>,
    /// The number of files that stay for another reason.
    pub(crate) failures: u64,
}

/// The end of a sealed segment, both as an offset and as a byte position in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SealedEnd {
    pub(crate) next_offset: u64,
    pub(crate) length: u64,
}

/// A segment from which records can be read.
pub(crate) struct Segment {
    place: Arc<Place>,
    pub(crate) id: u64,
    pub(crate) base: u64,
    pub(crate) sealed: Option<SealedEnd>,
    store: OnceLock<Arc<Store>>,
    index: SegmentIndex,
    /// A fallback index, built by scanning the store. It is needed only if `index` is wrong.
    scanned: OnceLock<MemoryIndex>,
    /// A thread holds this lock while it opens files or rebuilds an index.
    opening: Mutex<()>,
    /// Whether the segment was read since the last call of `closed_if_unread`.
    was_read: AtomicBool,
    /// Whether the index file has been verified since the log was opened.
    index_checked: AtomicBool,
    first_millis: AtomicU64,
    last_millis: AtomicU64,
    /// The times that searches have read, by ordinal, of at most one record in 256.
    searched_times: Mutex<BTreeMap<u32, u64>>,
}

enum SegmentIndex {
    Memory(MemoryIndex),
    File { loaded: OnceLock<FileIndex>, rebuilt: OnceLock<FileIndex> },
}

impl fmt::Debug for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Segment").field("id", &self.id).field("base", &self.base).finish_non_exhaustive()
    }
}

impl Segment {
    /// Creates a segment whose index is in memory. Use this function for the active segment. Also
    /// use it after a scan of the store has built the index.
    pub(crate) fn with_memory_index(
        place: Arc<Place>,
        base: u64,
        store: Arc<Store>,
        index: MemoryIndex,
        sealed: Option<SealedEnd>,
    ) -> Segment {
        Segment {
            place,
            id: store.id(),
            base,
            sealed,
            store: OnceLock::from(store),
            index: SegmentIndex::Memory(index),
            scanned: OnceLock::new(),
            opening: Mutex::new(()),
            was_read: AtomicBool::new(true),
            index_checked: AtomicBool::new(false),
            first_millis: AtomicU64::new(0),
            last_millis: AtomicU64::new(0),
            searched_times: Mutex::new(BTreeMap::new()),
        }
    }

    /// Creates a sealed segment. The files of the segment are opened at the first read.
    pub(crate) fn sealed(
        place: Arc<Place>,
        id: u64,
        base: u64,
        end: SealedEnd,
        store: Option<Arc<Store>>,
    ) -> Segment {
        Segment {
            place,
            id,
            base,
            sealed: Some(end),
            store: store.map_or_else(OnceLock::new, OnceLock::from),
            index: SegmentIndex::File { loaded: OnceLock::new(), rebuilt: OnceLock::new() },
            scanned: OnceLock::new(),
            opening: Mutex::new(()),
            was_read: AtomicBool::new(true),
            index_checked: AtomicBool::new(false),
            first_millis: AtomicU64::new(0),
            last_millis: AtomicU64::new(0),
            searched_times: Mutex::new(BTreeMap::new()),
        }
    }

    /// Returns a copy of this `Segment`. The copy has no open files. When the caller replaces the
    /// original segment with this copy, the original's files are closed. Returns `None` if the
    /// segment was read since the last call. Also returns `None` if the files are already closed or
    /// must stay open.
    pub(crate) fn closed_if_unread(&self) -> Option<Segment> {
        let SegmentIndex::File { rebuilt, .. } = &self.index else { return None };
        let end = self.sealed.filter(|_| self.store.get().is_some() && rebuilt.get().is_none())?;
        if self.was_read.swap(false, Ordering::Relaxed) {
            return None;
        }
        let mut closed = Segment::sealed(self.place.clone(), self.id, self.base, end, None);
        closed.index_checked = AtomicBool::new(self.index_checked.load(Ordering::Relaxed));
        closed.first_millis = AtomicU64::new(self.first_millis.load(Ordering::Relaxed));
        closed.last_millis = AtomicU64::new(self.last_millis.load(Ordering::Relaxed));
        Some(closed)
    }

    /// Returns the size of the segment in bytes, excluding preallocated space.
    pub(crate) fn bytes(&self) -> u64 {
        match self.sealed {
            Some(sealed) => sealed.length,
            None => self.store.get().map_or(0, |store| store.published()),
        }
    }

    /// Like [`Segment::bytes`], but with the largest index file that a sealed segment can have.
    pub(crate) fn bytes_with_index(&self) -> u64 {
        const LARGEST_ENTRY: u64 = 4;
        self.bytes().saturating_add(u64::from(self.count()) * LARGEST_ENTRY)
    }

    /// Returns the in-memory index of an active segment.
    pub(crate) fn memory_index(&self) -> Option<&MemoryIndex> {
        match &self.index {
            SegmentIndex::Memory(index) => Some(index),
            SegmentIndex::File { .. } => None,
        }
    }

    /// Returns the store. The first call opens the file.
    #[inline]
    pub(crate) fn store(&self) -> Result<&Arc<Store>> {
        match self.store.get() {
            Some(store) => Ok(store),
            None => self.open_store(),
        }
    }

    /// Returns the memory map of the store, if there is one.
    #[inline]
    fn map_for_reading(&self, store: &Store) -> Option<Arc<Map>> {
        if self.place.use_maps { store.map_for_reading() } else { None }
    }

    /// The seed for checking the frames of the open store, or `None` if a read need not verify them.
    #[inline]
    fn seed_if(&self, verify: bool) -> Option<Seed> {
        self.store.get().map(|store| store.seed()).filter(|_| verify && !mutant::on(Mutant::ReadUnverified))
    }

    /// Keeps [`Segment::closed_if_unread`] from closing the files.
    #[inline]
    fn note_read(&self) {
        if !self.was_read.load(Ordering::Relaxed) {
            self.was_read.store(true, Ordering::Relaxed);
        }
    }

    #[cold]
    fn open_store(&self) -> Result<&Arc<Store>> {
        let _guard = self.opening.lock().unwrap_or_else(PoisonError::into_inner);
        let end = self.sealed.map_or(FIRST_FRAME, |sealed| sealed.length);
        let place = &self.place;
        let opened = Store::open(
            place.disk.as_ref(),
            &place.directory,
            &place.uuid,
            self.id,
            OpenMode::Read,
            end,
            end,
        );
        match opened {
            Ok(store) => Ok(self.store.get_or_init(|| Arc::new(store))),
            Err(Error::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
                Err(self.damage(None, None, "the store is missing, but the MANIFEST lists it"))
            }
            Err(error) => Err(error),
        }
    }

    fn damage(&self, position: Option<u64>, offset: Option<u64>, what: &str) -> Error {
        Damage {
            position,
            offsets: offset.map(|offset| offset..offset.saturating_add(1)),
            ..Damage::of(&self.place.directory, &self.place.path(&names::store(self.id)), what)
        }
        .into()
    }

    /// Uses the index to find the position of a record's frame.
    #[inline]
    fn position(&self, ordinal: u32) -> Result<Option<u64>> {
        match &self.index {
            SegmentIndex::Memory(index) => Ok(index.get(ordinal)),
            SegmentIndex::File { loaded, rebuilt } => {
                self.ask_index(loaded, rebuilt, |index| index.lookup(ordinal))
            }
        }
    }

    #[inline]
    fn ask_index<T>(
        &self,
        loaded: &OnceLock<FileIndex>,
        rebuilt: &OnceLock<FileIndex>,
        ask: impl Fn(&FileIndex) -> std::io::Result<T>,
    ) -> Result<T> {
        let index = match rebuilt.get().or_else(|| loaded.get()) {
            Some(index) => index,
            None => self.load_index()?,
        };
        let answer = match ask(index) {
            // The file was closed, and then replaced, as by a truncation that has failed later.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => ask(self.rebuild_index(rebuilt)?),
            answer => answer,
        };
        answer.map_err(|error| Error::failed_read(&self.place.path(&names::index(self.id)), None, error))
    }

    /// The most bytes that the frame of record `ordinal` at `position` can have, if the index is right.
    #[inline]
    fn frame_bound(&self, ordinal: u32, position: u64) -> Option<u64> {
        let next = ordinal.checked_add(1)?;
        let end = if next < self.held() { self.position(next).ok()?? } else { self.bytes() };
        end.checked_sub(position)
    }

    /// The size of the frames before the record at `offset`. `None` if the index cannot tell.
    pub(crate) fn bytes_before(&self, offset: u64) -> Option<u64> {
        let position = self.position(u32::try_from(offset.checked_sub(self.base)?).ok()?).ok()??;
        position.checked_sub(FIRST_FRAME).filter(|_| position <= self.bytes())
    }

    /// The ordinal of the record at `offset`, which must belong to this segment.
    #[inline]
    pub(crate) fn ordinal(&self, offset: u64) -> u32 {
        u32::try_from(offset.saturating_sub(self.base)).unwrap_or(u32::MAX)
    }

    /// Reads the record at `offset`, which must belong to this segment.
    #[inline]
    pub(crate) fn read(&self, offset: u64, verify: bool) -> Result<Found> {
        let Ok(ordinal) = u32::try_from(offset.saturating_sub(self.base)) else {
            return Err(self.damage(None, Some(offset), "this segment contains no record with this offset"));
        };
        let store = match self.store() {
            Err(Error::Damaged(mut damage)) => {
                damage.offsets = Some(offset..offset.saturating_add(1));
                return Err(Error::Damaged(damage));
            }
            store => store?,
        };
        self.note_read();
        let position = self.position(ordinal)?;
        let Some(position) = position else { return self.read_again(store, offset, ordinal, None, verify) };
        match self.read_at(store, position, ordinal, verify) {
            Ok(found) => Ok(found),
            Err(ReadFailure::Io(error)) if disk::is_refusal(&error) => {
                Err(Error::failed_read(store.path(), Some(position), error))
            }
            Err(failure) => self.read_again(store, offset, ordinal, Some((position, failure)), verify),
        }
    }

    #[inline]
    fn read_at(
        &self,
        store: &Store,
        position: u64,
        ordinal: u32,
        verify: bool,
    ) -> Result<Found, ReadFailure> {
        let seed = self.seed_if(verify);
        match self.map_for_reading(store) {
            Some(map) => store.read_mapped(map, position, ordinal, seed),
            None => store.read_buffered(position, ordinal, seed, self.frame_bound(ordinal, position)),
        }
    }

    /// The slow path of `read`, used when the index does not point to a valid frame. Rebuilds the
    /// index once, unless the disk has failed, and retries. Returns an error if the record is still
    /// missing.
    #[cold]
    fn read_again(
        &self,
        store: &Store,
        offset: u64,
        ordinal: u32,
        mut failed: Option<(u64, ReadFailure)>,
        verify: bool,
    ) -> Result<Found> {
        if let SegmentIndex::File { rebuilt, .. } = &self.index
            && rebuilt.get().is_none()
        {
            // A scan gives up the whole page of a bad sector, so a new index would lack intact records.
            if !is_disk_failure(failed.as_ref()) {
                tracing::warn!(
                    segment = self.id,
                    offset,
                    "the index or the record is damaged, so the log builds a new index"
                );
                self.rebuild_index(rebuilt)?;
            }
            // The rebuilt index may lack the record. In that case, report the error from the first
            // read.
            if let Some(position) = self.position(ordinal)? {
                match self.read_at(store, position, ordinal, verify) {
                    Ok(found) => return Ok(found),
                    Err(failure) => failed = Some((position, failure)),
                }
            }
        }
        let mut unreadable = None;
        if !is_disk_failure(failed.as_ref()) && self.may_be_elsewhere() {
            let found = self.search(store, ordinal)?;
            unreadable = found.unreadable;
            let known = failed.as_ref().map(|(position, _)| *position);
            if let Some(position) = found.position.filter(|at| Some(*at) != known)
                && let Ok(found) = self.read_at(store, position, ordinal, verify)
            {
                return Ok(found);
            }
        }
        if let (None, Some(position)) = (&failed, unreadable) {
            return Err(unreadable_at(store, position));
        }
        match failed {
            None => Err(self.damage(None, Some(offset), "the store contains no intact frame of this record")),
            Some((position, ReadFailure::Defect(defect))) => {
                Err(self.damage(Some(position), Some(offset), defect.describe()))
            }
            Some((position, ReadFailure::Io(error))) if error.kind() == std::io::ErrorKind::UnexpectedEof => {
                Err(self.damage(Some(position), Some(offset), Defect::LengthBeyondEnd.describe()))
            }
            Some((position, ReadFailure::Io(error))) => {
                Err(Error::failed_read(store.path(), Some(position), error))
            }
        }
    }

    /// Whether the store may contain a record that is not in the index.
    fn may_be_elsewhere(&self) -> bool {
        match &self.index {
            SegmentIndex::Memory(_) => true,
            SegmentIndex::File { rebuilt, .. } => rebuilt.get().is_some_and(|index| index.partial),
        }
    }

    /// Scans the whole store for a record. Caches the scan result if the whole store was readable.
    fn search(&self, store: &Store, ordinal: u32) -> Result<Searched> {
        let cached = || Some(Searched { position: self.scanned.get()?.get(ordinal), unreadable: None });
        if let Some(searched) = cached() {
            return Ok(searched);
        }
        let _guard = self.opening.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(searched) = cached() {
            return Ok(searched);
        }
        let length = self.sealed.map_or(store.published(), |sealed| sealed.length.min(store.published()));
        let count = match (self.memory_index(), self.sealed) {
            (Some(index), _) => index.len(),
            (None, sealed) => record_count(self.base, sealed.map_or(0, |sealed| sealed.next_offset), length),
        };
        let Scanned { index, unreadable } = scan_index(store, self.base, count, length, None)?;
        let position = index.get(ordinal);
        if unreadable.is_none() {
            // The lock above keeps other threads from filling the cache first.
            let _ = self.scanned.set(index);
        }
        Ok(Searched { position, unreadable: unreadable.filter(|_| position.is_none()) })
    }

    /// Returns the end position of record `offset - 1`. The log can be truncated at this position.
    pub(crate) fn position_after(&self, offset: u64) -> Result<u64> {
        let before = self.read(offset.saturating_sub(1), true);
        // If record `offset - 1` is damaged, use the start position of record `offset`.
        before
            .map(|found| found.end())
            .or_else(|error| self.read(offset, true).map(|found| found.position).map_err(|_| error))
    }

    /// Writes an index file for the first `count` records. `length` is the store length in bytes.
    /// If `durable` is set, syncs the file.
    pub(crate) fn write_index(&self, count: u32, length: u64, durable: bool) -> Result<()> {
        let write = |index: &MemoryIndex| write_index(&self.place, self.id, length, index, count, durable);
        match &self.index {
            SegmentIndex::Memory(index) => write(index),
            SegmentIndex::File { loaded, rebuilt } => {
                write(&self.ask_index(loaded, rebuilt, |index| index.to_memory(count))?)
            }
        }
    }

    /// Returns an exclusive upper bound for the offsets in the store.
    pub(crate) fn readable_end(&self) -> u64 {
        let count = match (self.memory_index(), self.sealed) {
            (Some(index), _) => index.len(),
            (None, Some(sealed)) => {
                let length = match self.store() {
                    Ok(store) => store.published(),
                    Err(Error::Damaged(_)) => 0,
                    // If the store cannot be opened now, use the length from the manifest.
                    Err(_) => sealed.length,
                };
                record_count(self.base, sealed.next_offset, length)
            }
            (None, None) => 0,
        };
        self.base.saturating_add(u64::from(count))
    }

    /// Returns the number of records in the index.
    fn held(&self) -> u32 {
        self.memory_index().map_or_else(|| self.count(), MemoryIndex::len)
    }

    fn count(&self) -> u32 {
        self.sealed.map_or(0, |sealed| record_count(self.base, sealed.next_offset, sealed.length))
    }

    #[cold]
    fn load_index(&self) -> Result<&FileIndex> {
        let SegmentIndex::File { loaded, rebuilt } = &self.index else {
            return Err(self.damage(None, None, "expected an index file, but the index is in memory"));
        };
        let length = self.sealed.map_or(0, |sealed| sealed.length);
        let checked = self.index_checked.load(Ordering::Relaxed);
        match FileIndex::load(&self.place, self.id, self.count(), length, checked) {
            Ok(index) => {
                self.index_checked.store(true, Ordering::Relaxed);
                Ok(loaded.get_or_init(|| index))
            }
            Err(Unusable::Refused(error)) => {
                Err(Error::io("opening", &self.place.path(&names::index(self.id)), None, error))
            }
            Err(Unusable::Defect(defect)) => {
                tracing::info!(segment = self.id, %defect,
                    "the index cannot be used, so the log builds a new index from the store");
                self.rebuild_index(rebuilt)
            }
        }
    }

    fn rebuild_index<'a>(&self, rebuilt: &'a OnceLock<FileIndex>) -> Result<&'a FileIndex> {
        let store = self.store()?;
        let _guard = self.opening.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(index) = rebuilt.get() {
            return Ok(index);
        }
        let length = self.sealed.map_or(0, |sealed| sealed.length);
        // The end offset in the manifest may be wrong. So limit `count` to the number of records
        // that fit in the file.
        let end = self.sealed.map_or(0, |sealed| sealed.next_offset);
        let count = record_count(self.base, end, length.min(store.published()));
        let old = match &self.index {
            SegmentIndex::File { loaded, .. } => loaded.get(),
            SegmentIndex::Memory(_) => None,
        };
        let scanned = scan_index(store, self.base, count, length, old)?;
        let bytes = encode_index(&self.place.uuid, self.id, length, &scanned.index, count);
        // Do not save an incomplete index. The scan may have missed records because of a temporary
        // I/O error, and the next scan may find them.
        let whole = count == self.count() && scanned.unreadable.is_none();
        let kept =
            whole && self.place.writable && write_index_bytes(&self.place, self.id, &bytes, false).is_ok();
        let loaded =
            if kept { FileIndex::load(&self.place, self.id, count, length, false).ok() } else { None };
        let index = match loaded {
            Some(index) => index,
            None => FileIndex::in_memory(bytes, scanned.unreadable.is_some()).map_err(|defect| {
                self.damage(None, None, &format!("its index cannot be rebuilt: {defect}"))
            })?,
        };
        Ok(rebuilt.get_or_init(|| index))
    }
}

/// The result of scanning a store for one record.
struct Searched {
    position: Option<u64>,
    /// The first position that the disk cannot read, if the record was not found.
    unreadable: Option<u64>,
}

/// Whether the disk could not read a frame. The end of the file is no such failure.
fn is_disk_failure(failed: Option<&(u64, ReadFailure)>) -> bool {
    matches!(failed, Some((_, ReadFailure::Io(error))) if error.kind() != std::io::ErrorKind::UnexpectedEof)
}

/// Returns the I/O error for the unreadable bytes at `position`.
fn unreadable_at(store: &Store, position: u64) -> Error {
    let again = Source::read(store, position, &mut [0]).err();
    let error = again.unwrap_or_else(|| std::io::Error::other("a scan could not read these bytes"));
    Error::failed_read(store.path(), Some(position), error)
}

/// Returns `end - base`, capped at the number of records that fit into a store of `length` bytes.
/// The cap prevents a huge allocation if an offset on disk is corrupt.
pub(crate) fn record_count(base: u64, end: u64, length: u64) -> u32 {
    let most = length.saturating_sub(FIRST_FRAME) / crate::format::frame::HEADER_BYTES;
    u32::try_from(end.saturating_sub(base).min(most)).unwrap_or(u32::MAX)
}
