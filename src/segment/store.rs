//! A store: the file that contains the frames of a segment.
//!
//! A store contains a head sector, a base sector, and then the frames. The head is written when the
//! file is created. The base sector holds the offset of the first record. This offset is not known
//! yet when the file is created. So the base sector is written later, together with the first
//! frames.
//!
//! Readers may read up to a position called the *published end*. Invariant: the bytes before the
//! published end are never changed or truncated. This invariant makes memory-mapped reads safe.

mod reading;
mod sectors;
mod source;

use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use crate::disk::{
    self, Disk, DiskFile, Hold, Map, MapSlice, OpenMode, SECTOR_BYTES, WritableMap, map_limit,
};
use crate::error::{Error, Result};
pub(crate) use crate::format::frame::Header;
use crate::format::frame::{self, HEADER_BYTES, HEADER_LENGTH, PayloadChecksum, Seed};
use crate::format::names;
use crate::format::scan::{Defect, Source};
use crate::support::mutant::{self, Mutant};
use crate::support::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use crate::support::sync::{Mutex, PoisonError};

pub(crate) use reading::Found;
pub use sectors::{Base, Head, Origin};
pub(crate) use sectors::{SECTOR, encode_base, epoch_in, parse_base, parse_base_unseeded};
pub(crate) use source::FileSource;

/// The position of the first frame.
pub const FIRST_FRAME: u64 = 2 * SECTOR_BYTES;
/// The position of the base sector.
pub const BASE_POSITION: u64 = SECTOR_BYTES;
/// The version of the store format that Stonelog reads and writes.
pub const FORMAT_VERSION: u32 = 1;

/// The number of bytes to preallocate for a new store.
pub(crate) const FIRST_RESERVE: u64 = 64 << 10;
const LARGEST_RESERVE: u64 = 16 << 20;
/// Frames of this size or more are read faster if the CPU is told to prefetch them.
pub(super) const LARGE_FRAME: u64 = 512;
/// Zeros are written in pieces of this size. They come from the heap, because a constant would be a part of
/// each program.
const ZERO_BYTES: usize = 64 << 10;

/// The bytes of a record: either a slice of a memory map, or an owned copy.
#[derive(Clone)]
pub(crate) enum Payload {
    Mapped(MapSlice),
    Owned(Arc<[u8]>),
    /// The buffer into which a frame was read, and the record's length. Keeping it saves a copy.
    Frame(Arc<[u8]>, u32),
}

impl Payload {
    #[inline]
    pub(crate) fn bytes(&self) -> &[u8] {
        match self {
            Payload::Mapped(slice) => slice.bytes(),
            Payload::Owned(bytes) => bytes,
            Payload::Frame(bytes, length) => {
                bytes.get(HEADER_LENGTH..HEADER_LENGTH + *length as usize).unwrap_or_default()
            }
        }
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Payload({} bytes)", self.bytes().len())
    }
}

/// The reason why a frame cannot be read.
#[derive(Debug)]
pub(crate) enum ReadFailure {
    /// There is no valid frame at the position.
    Defect(Defect),
    /// The disk returned an error.
    Io(io::Error),
}

/// The open file of a store.
pub(crate) struct Store {
    id: u64,
    seed: Seed,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    reserved: AtomicU64,
    published: AtomicU64,
    /// The end of the zeros that this process wrote into the preallocated space.
    zeroed: AtomicU64,
    /// The memory map, created lazily.
    map: OnceLock<Option<Arc<Map>>>,
    larger_map: Mutex<Option<Arc<Map>>>,
    /// The number of reads without a memory map.
    unmapped_reads: AtomicU32,
    /// A thread holds this lock while it changes the length of the file.
    growing: Mutex<()>,
    map_bytes: u64,
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Store {
    /// Deletes the file of store `id`, if it exists. A failed attempt to create the store can leave
    /// such a file, for example on a full disk.
    pub(crate) fn clear_place(disk: &dyn Disk, directory: &Path, id: u64) -> Result<()> {
        let path = directory.join(names::store(id));
        // The deletion is part of creating the store, so the error says "creating".
        disk::remove_if_present(disk, &path).map_err(|error| Error::io("creating", &path, None, error))
    }

    /// Creates and syncs a store. The caller must sync the directory. `reserve` is the number of
    /// bytes to preallocate for frames.
    pub(crate) fn create(disk: &dyn Disk, directory: &Path, head: Head, reserve: u64) -> Result<Store> {
        let store = Store::create_unsynced(disk, directory, head, reserve)?;
        store.sync_file(disk).inspect_err(|_| drop(disk.remove(&store.path)))?;
        Ok(store)
    }

    /// Like [`Store::create`], but without the sync. The caller must write the frames and then sync
    /// the store.
    pub(crate) fn create_unsynced(
        disk: &dyn Disk,
        directory: &Path,
        head: Head,
        reserve: u64,
    ) -> Result<Store> {
        let path = directory.join(names::store(head.id));
        let reserved = reserve.saturating_add(FIRST_FRAME);
        let made = (|| {
            let file = disk::retry_interrupted(|| disk.open(&path, OpenMode::CreateNew))
                .map_err(|error| Error::io_or_no_space("creating", &path, reserved, error).of_log_file())?;
            disk::retry_interrupted(|| file.reserve(reserved)).map_err(|error| {
                Error::io_or_no_space("reserving space in", &path, reserved, error).of_log_file()
            })?;
            disk::write_all_at(file.as_ref(), &head.encode(), 0)
                .map_err(|error| Error::io_or_no_space("writing", &path, reserved, error).of_log_file())?;
            Ok(file)
        })();
        match made {
            Ok(file) => Ok(Store::new(&head.uuid, head.id, path, file, reserved, FIRST_FRAME, 0)),
            Err(error) => {
                // Ignore errors: a leftover file is deleted the next time the log is opened.
                let _ = disk.remove(&path);
                Err(error)
            }
        }
    }

    /// Opens an existing store. The bytes below `published` must never change again. `map_bytes` is
    /// the length of the memory map, if the store uses one.
    pub(crate) fn open(
        disk: &dyn Disk,
        directory: &Path,
        uuid: &[u8; 16],
        id: u64,
        mode: OpenMode,
        published: u64,
        map_bytes: u64,
    ) -> Result<Store> {
        Store::open_file(disk, directory.join(names::store(id)), uuid, id, mode, published, map_bytes)
    }

    /// Like [`Store::open`], but for a file with any name.
    pub(crate) fn open_file(
        disk: &dyn Disk,
        path: PathBuf,
        uuid: &[u8; 16],
        id: u64,
        mode: OpenMode,
        published: u64,
        map_bytes: u64,
    ) -> Result<Store> {
        let file = disk::retry_interrupted(|| disk.open(&path, mode))
            .map_err(|error| Error::io("opening", &path, None, error))?;
        let length = disk::retry_interrupted(|| file.length())
            .map_err(|error| Error::io("measuring", &path, None, error))?;
        Ok(Store::new(uuid, id, path, file, length, published.min(length), map_bytes))
    }

    fn new(
        uuid: &[u8; 16],
        id: u64,
        path: PathBuf,
        file: Arc<dyn DiskFile>,
        reserved: u64,
        published: u64,
        map_bytes: u64,
    ) -> Store {
        Store {
            id,
            seed: Seed::of_segment(uuid, id),
            path,
            file,
            reserved: AtomicU64::new(reserved),
            published: AtomicU64::new(published),
            zeroed: AtomicU64::new(0),
            map: OnceLock::new(),
            larger_map: Mutex::new(None),
            unmapped_reads: AtomicU32::new(0),
            growing: Mutex::new(()),
            map_bytes,
        }
    }

    /// Sets the length of this store's memory map. Call this function before the first read.
    pub(crate) fn with_map_bytes(mut self, map_bytes: u64) -> Store {
        self.map_bytes = map_bytes;
        self
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    pub(crate) fn seed(&self) -> Seed {
        self.seed
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the end of the preallocated space.
    pub(crate) fn reserved(&self) -> u64 {
        self.reserved.load(Ordering::Relaxed)
    }

    /// Returns the published end. The bytes below this position never change again.
    pub(crate) fn published(&self) -> u64 {
        self.published.load(Ordering::Acquire)
    }

    /// Preallocates at least the first `end` bytes of the file. A normal step doubles the file's
    /// size, but adds at most `LARGEST_RESERVE` bytes. If a normal step is too small, the file
    /// grows to exactly `end`.
    pub(crate) fn reserve(&self, end: u64, most: u64) -> Result<()> {
        let _growing = self.growing.lock().unwrap_or_else(PoisonError::into_inner);
        let reserved = self.reserved();
        if end <= reserved {
            return Ok(());
        }
        let step = reserved.clamp(FIRST_RESERVE, LARGEST_RESERVE);
        let wanted = end.max(reserved.saturating_add(step).min(most));
        if mutant::on(Mutant::ReservedEarly) {
            self.reserved.store(wanted, Ordering::Relaxed);
        }
        let outcome = disk::retry_interrupted(|| self.file.reserve(wanted)).map(|()| wanted);
        // If the disk is nearly full, reserve only up to `end`.
        let outcome = outcome.or_else(|error| {
            if wanted == end {
                Err(error)
            } else {
                disk::retry_interrupted(|| self.file.reserve(end)).map(|()| end)
            }
        });
        match outcome {
            Ok(reached) => {
                self.reserved.store(reached, Ordering::Relaxed);
                Ok(())
            }
            Err(error) => {
                Err(Error::io_or_no_space("reserving space in", &self.path, end - reserved, error)
                    .of_log_file())
            }
        }
    }

    /// Keeps the file open until the returned [`Hold`] is dropped. This call may have to reopen the
    /// file. Reopening fails if the process has too many open files.
    pub(crate) fn hold(&self) -> Result<Hold> {
        Hold::on(&self.file).map_err(|error| Error::io("opening", &self.path, None, error))
    }

    pub(crate) fn write(&self, bytes: &[u8], position: u64) -> Result<()> {
        disk::write_all_at(self.file.as_ref(), bytes, position).map_err(|error| {
            Error::io_or_no_space("writing", &self.path, bytes.len() as u64, error).of_log_file()
        })
    }

    /// Returns a writable map, and the hold that must last until the copies are synced. `None` means that
    /// the caller must [`write`](Store::write).
    pub(crate) fn map_for_writing(&self, positions: Range<u64>) -> Option<(WritableMap, Hold)> {
        let mapped = Hold::on(&self.file).and_then(|hold| {
            let map = map_limit::within_limit(|| self.file.map_for_writing(positions.clone()))?;
            Ok(map.map(|map| (map, hold)))
        });
        mapped.unwrap_or_else(|error| {
            tracing::debug!(file = %self.path.display(), %error,
                "the file could not be mapped into memory, so the log uses normal writes");
            None
        })
    }

    /// Like [`Store::write`], into this store's `map`. The bytes must end within the reserved space.
    #[inline(always)]
    pub(crate) fn copy<const N: usize>(
        &self,
        map: &mut WritableMap,
        parts: [&[u8]; N],
        position: u64,
    ) -> Result<()> {
        assert!(position >= self.published(), "readers may have borrowed these bytes");
        map.copy(parts, position).map_err(|error| Error::io("writing", &self.path, None, error))
    }

    /// Writes a hint: bytes that may safely be lost in a crash. The file can be closed without
    /// syncing the hint.
    pub(crate) fn write_hint(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        disk::retry_interrupted(|| self.file.write_hint_at(bytes, position)).map(|_| ())
    }

    /// Fills the preallocated space after `end` with zeros. `ahead` is the maximum number of bytes
    /// to write.
    ///
    /// The zeros make later syncs faster. Once the zeros are on disk, new records only overwrite
    /// existing blocks. So a sync does not have to write any filesystem metadata.
    pub(crate) fn zero_ahead(&self, end: u64, ahead: u64) -> io::Result<()> {
        let zeroed = self.zeroed.load(Ordering::Relaxed);
        let until = end.saturating_add(ahead).min(self.reserved());
        let mut position = zeroed.max(end);
        if end.saturating_add(ahead / 8) <= zeroed || until <= position {
            return Ok(());
        }
        let zeros = vec![0; ZERO_BYTES];
        while position < until {
            let piece = usize::try_from(until - position).unwrap_or(ZERO_BYTES).min(ZERO_BYTES);
            disk::write_all_at(self.file.as_ref(), zeros.get(..piece).unwrap_or(&zeros), position)?;
            position += piece as u64;
            self.zeroed.store(position, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Syncs the store. After an error, it is unknown which bytes reached the disk.
    #[track_caller]
    pub(crate) fn sync_file(&self, disk: &dyn Disk) -> Result<()> {
        disk::sync_file(disk, self.file.as_ref()).map_err(|error| Error::failed_sync(&self.path, error))
    }

    /// Returns an error if the file was deleted.
    pub(crate) fn check_named(&self, disk: &dyn Disk) -> Result<()> {
        disk::check_named(disk, self.file.as_ref(), &self.path)
            .map_err(|error| Error::io("committing to", &self.path, None, error))
    }

    /// Overwrites a byte range with zeros, and syncs the file. The range must start at or after the
    /// published end. The file keeps its length and its preallocated space.
    pub(crate) fn cut(&self, disk: &dyn Disk, position: u64, length: usize) -> Result<()> {
        let zeros = vec![0; length.min(ZERO_BYTES)];
        for start in (0..length).step_by(ZERO_BYTES) {
            let piece = zeros.get(..length - start).unwrap_or(&zeros);
            self.write(piece, position + start as u64)?;
        }
        self.sync_file(disk)
    }

    /// Frees the preallocated space after `position`.
    pub(crate) fn trim(&self, position: u64) -> Result<()> {
        disk::retry_interrupted(|| self.file.set_length(position))
            .map_err(|error| Error::io("trimming", &self.path, Some(position), error))?;
        self.reserved.store(position, Ordering::Relaxed);
        Ok(())
    }

    /// Frees preallocated space of a store that can get its first frames at any time. `decide` may
    /// call its argument with the new size. The store cannot grow until the file has that size.
    pub(crate) fn shrink(&self, decide: impl FnOnce(&dyn Fn(u64))) -> Result<()> {
        let _growing = self.growing.lock().unwrap_or_else(PoisonError::into_inner);
        let before = self.reserved();
        decide(&|size| self.reserved.store(size, Ordering::Relaxed));
        if self.reserved() < before { self.trim(self.reserved()) } else { Ok(()) }
    }

    /// Marks the bytes below `end` as published. These bytes must never change again.
    pub(crate) fn publish(&self, end: u64) {
        self.published.fetch_max(end, Ordering::AcqRel);
    }

    /// Like [`Store::publish`], but faster. No other thread may publish at the same time.
    #[inline]
    pub(crate) fn publish_alone(&self, end: u64) {
        self.published.store(end.max(self.published()), Ordering::Release);
    }

    /// Returns the whole file at its current length. Another process may be appending to this file.
    pub(crate) fn source_now(&self) -> Result<FileSource<'_>> {
        let length = disk::retry_interrupted(|| self.file.length())
            .map_err(|error| Error::io("measuring", &self.path, None, error))?;
        Ok(FileSource { file: self.file.as_ref(), length })
    }

    /// Reads bytes that another process has written, even if they are beyond the published end.
    /// Returns how many bytes were read.
    pub(crate) fn read_now(&self, buffer: &mut [u8], position: u64) -> Result<usize> {
        disk::read_up_to(self.file.as_ref(), buffer, position)
            .map_err(|error| Error::failed_read(&self.path, Some(position), error))
    }

    /// Returns a memory map that contains all bytes below `end`. Returns `None` if mapping is
    /// unavailable, or if too many maps already exist.
    #[inline]
    fn mapped(&self, end: u64) -> Option<Arc<Map>> {
        let first = match self.map.get() {
            Some(first) => first.as_ref()?,
            None => self.mapped_first()?,
        };
        if end <= first.len() {
            if end > first.published() {
                first.publish(self.published());
            }
            return Some(first.clone());
        }
        self.mapped_larger(end)
    }

    /// Creates the first memory map. If mapping fails, tries again later. `READS_BETWEEN` is the
    /// number of reads between attempts.
    #[cold]
    fn mapped_first(&self) -> Option<&Arc<Map>> {
        const READS_BETWEEN: u32 = 256;
        if !self.unmapped_reads.fetch_add(1, Ordering::Relaxed).is_multiple_of(READS_BETWEEN) {
            return None;
        }
        match map_limit::map(self.file.as_ref(), self.map_bytes.max(self.published())) {
            Ok(map) => self.map.get_or_init(|| map.map(Arc::new)).as_ref(),
            Err(error) => {
                tracing::debug!(file = %self.path.display(), %error,
                    "the file could not be mapped into memory, so the log uses normal reads");
                None
            }
        }
    }

    /// Returns a memory map of at least `end` bytes. A large batch can extend the store beyond its
    /// original map. The store then needs a larger map.
    #[cold]
    fn mapped_larger(&self, end: u64) -> Option<Arc<Map>> {
        let mut larger = self.larger_map.lock().unwrap_or_else(PoisonError::into_inner);
        if larger.as_ref().is_none_or(|map| map.len() < end) {
            *larger = map_limit::map(self.file.as_ref(), self.published().max(end)).ok()?.map(Arc::new);
        }
        larger.as_ref().inspect(|map| map.publish(self.published())).cloned()
    }

    /// Returns the memory map, if there is one.
    #[inline]
    pub(crate) fn map_for_reading(&self) -> Option<Arc<Map>> {
        self.mapped(self.published())
    }

    /// Reads bytes, and bypasses the page cache if possible.
    pub(crate) fn read_past_cache(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        disk::read_exact_past_cache_at(self.file.as_ref(), buffer, position)
    }

    /// Reads bytes without verifying checksums.
    pub(crate) fn read_exact(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        disk::read_exact_at(self.file.as_ref(), buffer, position)
    }
}

/// Checks that `position` holds a valid frame for record `ordinal`. Verifies the checksum only if
/// `seed` is given. The callback `bytes` must return the requested range of the file. Returns the
/// frame's header and its payload.
#[inline(always)]
pub(crate) fn check_frame<'a>(
    bytes: impl Fn(Range<u64>) -> Option<&'a [u8]>,
    position: u64,
    ordinal: u32,
    published: u64,
    seed: Option<Seed>,
) -> Result<(Header, &'a [u8]), ReadFailure> {
    let start = position.saturating_add(HEADER_BYTES);
    let head = bytes(position..start)
        .and_then(frame::header_bytes)
        .ok_or(ReadFailure::Defect(Defect::LengthBeyondEnd))?;
    let header = check_header(head, position, ordinal, published)?;
    let payload = bytes(start..start.saturating_add(u64::from(header.length)))
        .ok_or(ReadFailure::Defect(Defect::LengthBeyondEnd))?;
    if seed.is_some_and(|seed| !frame::verifies(head, PayloadChecksum::of(payload), seed)) {
        return Err(ReadFailure::Defect(Defect::Checksum));
    }
    Ok((header, payload))
}

/// Like [`check_frame`], for the frame with which `bytes` begin.
#[inline(always)]
pub(super) fn frame_in(bytes: &[u8], ordinal: u32, seed: Option<Seed>) -> Option<(Header, &[u8])> {
    let (head, rest) = bytes.split_first_chunk()?;
    let header = check_header(head, 0, ordinal, bytes.len() as u64).ok()?;
    let payload = rest.get(..header.length as usize)?;
    let is_intact = seed.is_none_or(|seed| frame::verifies(head, PayloadChecksum::of(payload), seed));
    is_intact.then_some((header, payload))
}

#[inline(always)]
pub(crate) fn check_header(
    head: &[u8; HEADER_LENGTH],
    position: u64,
    ordinal: u32,
    published: u64,
) -> Result<Header, ReadFailure> {
    let Some(header) = frame::decode_header(head).filter(|header| header.kind.is_record()) else {
        return Err(ReadFailure::Defect(Defect::NoHeader));
    };
    if header.ordinal != ordinal
        && !mutant::on(Mutant::OrdinalUnchecked)
        && !mutant::on(Mutant::IndexUnchecked)
    {
        return Err(ReadFailure::Defect(Defect::WrongOrdinal));
    }
    if position.checked_add(header.frame_bytes()).is_none_or(|end| end > published) {
        return Err(ReadFailure::Defect(Defect::LengthBeyondEnd));
    }
    Ok(header)
}

impl Source for Store {
    fn length(&self) -> u64 {
        self.published()
    }

    fn read(&self, position: u64, buffer: &mut [u8]) -> io::Result<()> {
        disk::read_exact_at(self.file.as_ref(), buffer, position)
    }
}
