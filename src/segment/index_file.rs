//! Opens, checks, rebuilds, and writes index files.
//!
//! Invariant: the log uses only complete index files. The file must also match the segment's
//! identity, record count, and length. New index files are written under a temporary name, and then
//! renamed. If some bytes of the store are unreadable, a rebuilt index omits the records in those
//! bytes. [`Scanned::unreadable`] reports the first unreadable position.

use std::path::Path;
use std::sync::Arc;

use super::{Place, SealedEnd, record_count, unless_refused};
use crate::disk::block_cache::Blocks;
use crate::disk::{self, Disk, DiskFile, Map, OpenMode, map_limit};
use crate::error::{Error, Result};
use crate::format::frame::Seed;
use crate::format::names;
use crate::format::scan::{self, Extent, Outcome, Source};
use crate::segment::index::{self, INDEX_HEADER_BYTES, IndexDefect, IndexHeader, IndexIdentity, MemoryIndex};
use crate::segment::store::{FIRST_FRAME, Store};

/// The cache keeps the positions of so many records together, in 4 KiB.
const CACHED_RECORDS: u32 = 1024;
/// A copy of a whole index reads the positions of so many records at once.
const COPIED_RECORDS: u32 = 16 << 10;

pub(super) struct FileIndex {
    header: IndexHeader,
    body: IndexBody,
    /// Whether this index may lack records, because the rebuild could not read the whole store.
    pub(super) partial: bool,
}

enum IndexBody {
    Map(Map),
    File(Arc<dyn DiskFile>, Arc<Blocks>),
    /// The whole file, or nothing if the header says it all.
    Memory(Vec<u8>),
}

impl FileIndex {
    /// Opens an index file. `checked` means that the body's checksum was already verified, so this
    /// call skips that step.
    pub(super) fn load(
        place: &Place,
        id: u64,
        count: u32,
        store_length: u64,
        checked: bool,
    ) -> Result<FileIndex, Unusable> {
        let disk = place.disk.as_ref();
        let (header, file) =
            open_index(disk, &place.directory, &place.uuid, id, count, store_length, checked)?;
        if header.body_bytes() == 0 {
            return Ok(FileIndex { header, body: IndexBody::Memory(Vec::new()), partial: false });
        }
        if place.use_maps
            && let Ok(Some(map)) = map_limit::map(file.as_ref(), header.file_bytes())
        {
            // Mapping the whole file is safe, because index files are never modified in place.
            map.publish(header.file_bytes());
            return Ok(FileIndex { header, body: IndexBody::Map(map), partial: false });
        }
        Ok(FileIndex { header, body: IndexBody::File(file, Blocks::new()), partial: false })
    }

    pub(super) fn in_memory(bytes: Vec<u8>, partial: bool) -> Result<FileIndex, String> {
        let header = IndexHeader::parse(&bytes).map_err(|defect| defect.to_string())?;
        Ok(FileIndex { header, body: IndexBody::Memory(bytes), partial })
    }

    #[inline]
    pub(super) fn lookup(&self, ordinal: u32) -> std::io::Result<Option<u64>> {
        let IndexBody::File(_, blocks) = &self.body else {
            let body = self.bytes().get(INDEX_HEADER_BYTES..).unwrap_or_default();
            return Ok(self.header.lookup_in(body, ordinal));
        };
        if ordinal >= self.header.count() {
            return Ok(None);
        }
        let number = ordinal / CACHED_RECORDS;
        let look = |units: &[u32]| index::position_of(*units.get((ordinal % CACHED_RECORDS) as usize)?);
        if let Some(position) = blocks.with(number as usize, look) {
            return Ok(position);
        }
        let units = self.read_block(number)?;
        let position = look(&units);
        blocks.insert(number as usize, units);
        Ok(position)
    }

    #[cold]
    fn read_block(&self, number: u32) -> std::io::Result<Box<[u32]>> {
        let mut positions = Vec::new();
        self.positions(number * CACHED_RECORDS, CACHED_RECORDS, &mut positions)?;
        Ok(positions.iter().map(|position| index::unit_of(*position).unwrap_or(0)).collect())
    }

    /// Copies the entries of the first `count` records, past the cache.
    pub(super) fn to_memory(&self, count: u32) -> std::io::Result<MemoryIndex> {
        let memory = MemoryIndex::new();
        let mut positions = Vec::new();
        for start in (0..count).step_by(COPIED_RECORDS as usize) {
            self.positions(start, COPIED_RECORDS.min(count - start), &mut positions)?;
            memory.extend(&positions);
        }
        Ok(memory)
    }

    fn positions(&self, start: u32, count: u32, positions: &mut Vec<u64>) -> std::io::Result<()> {
        self.header.positions_with(start, count, positions, |buffer, position| match &self.body {
            IndexBody::File(file, _) => disk::read_exact_at(file.as_ref(), buffer, position),
            IndexBody::Map(_) | IndexBody::Memory(_) => {
                let rest = usize::try_from(position).ok().and_then(|start| self.bytes().get(start..));
                std::io::Read::read_exact(&mut rest.unwrap_or_default(), buffer)
            }
        })
    }

    /// The bytes of the file, as far as they are in memory.
    #[inline]
    fn bytes(&self) -> &[u8] {
        match &self.body {
            IndexBody::Map(map) => map.bytes(0..self.header.file_bytes()).unwrap_or_default(),
            IndexBody::Memory(bytes) => bytes,
            IndexBody::File(..) => &[],
        }
    }
}

/// The reason why an index file cannot be used.
pub(super) enum Unusable {
    /// The index file is missing or wrong, and must be rebuilt.
    Defect(String),
    /// The operating system refused to open the index file. The error may be temporary, and the
    /// file may be intact.
    Refused(std::io::Error),
}

impl From<std::io::Error> for Unusable {
    fn from(error: std::io::Error) -> Unusable {
        match error.kind() {
            std::io::ErrorKind::NotFound => Unusable::Defect("it is missing".to_string()),
            std::io::ErrorKind::UnexpectedEof => Unusable::Defect("it is cut off".to_string()),
            _ if disk::is_refusal(&error) => Unusable::Refused(error),
            _ => Unusable::Defect(error.to_string()),
        }
    }
}

impl From<IndexDefect> for Unusable {
    fn from(defect: IndexDefect) -> Unusable {
        Unusable::Defect(defect.to_string())
    }
}

impl std::fmt::Display for Unusable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Unusable::Defect(what) => f.write_str(what),
            Unusable::Refused(error) => error.fmt(f),
        }
    }
}

/// Opens an index file, and checks that its header matches the MANIFEST. `checked` means that the
/// body's checksum was already verified, so this call skips that step.
pub(super) fn open_index(
    disk: &dyn Disk,
    directory: &Path,
    uuid: &[u8; 16],
    id: u64,
    count: u32,
    store_length: u64,
    checked: bool,
) -> Result<(IndexHeader, Arc<dyn DiskFile>), Unusable> {
    let path = directory.join(names::index(id));
    let file = disk::retry_interrupted(|| disk.open(&path, OpenMode::Read))?;
    let length = disk::retry_interrupted(|| file.length())?;
    let mut head = vec![0; INDEX_HEADER_BYTES];
    disk::read_exact_at(file.as_ref(), &mut head, 0)?;
    let header = IndexHeader::parse(&head)?;
    let seed = Seed::of_segment(uuid, id).value();
    header.matches(id, seed, count, store_length)?;
    if header.file_bytes() != length {
        let what = format!("it has {length} bytes instead of {}", header.file_bytes());
        return Err(Unusable::Defect(what));
    }
    if checked {
        return Ok((header, file));
    }
    let mut check = header.check_body();
    let mut buffer = vec![0; usize::try_from(header.body_bytes()).unwrap_or(usize::MAX).min(64 << 10)];
    let mut position = INDEX_HEADER_BYTES as u64;
    while position < length {
        let take = usize::try_from(length - position).unwrap_or(usize::MAX).min(buffer.len());
        let piece = buffer.get_mut(..take).unwrap_or_default();
        disk::read_exact_at(file.as_ref(), piece, position)?;
        check.update(piece);
        position += take as u64;
    }
    check.finish()?;
    Ok((header, file))
}

/// Loads the index of the active segment into memory. Uses the index file that the log wrote during
/// its last close. If the file cannot be used, rebuilds the index from the store.
pub(crate) fn reopen_active_index(
    place: &Place,
    store: &Store,
    base: u64,
    count: u32,
    length: u64,
) -> Result<MemoryIndex> {
    let file = FileIndex::load(place, store.id(), count, length, false);
    let loaded = file.and_then(|file| Ok(file.to_memory(count)?));
    loaded.or_else(|defect| {
        tracing::info!(segment = store.id(), %defect,
            "the index cannot be used, so the log builds a new index from the store");
        Ok(scan_index(store, base, count, length, None)?.index)
    })
}

/// The result of scanning a store for its records.
pub(crate) struct Scanned {
    /// The positions of the records, or [`index::NO_FRAME`] for a record without an intact frame.
    pub(crate) index: MemoryIndex,
    /// The position of the first unreadable byte, if any.
    pub(crate) unreadable: Option<u64>,
}

/// Scans a store to find the positions of its first `count` records. Fails if the system refuses a
/// read, because the index would then lack intact records. Leaves out each [lone frame](Outcome::lone),
/// unless the `old` index has it at the same position.
pub(super) fn scan_index(
    store: &Store,
    base: u64,
    count: u32,
    length: u64,
    old: Option<&FileIndex>,
) -> Result<Scanned> {
    let is_confirmed =
        |ordinal, position| old.is_some_and(|old| old.lookup(ordinal).ok().flatten() == Some(position));
    let (mut index, outcome) = scan_all_frames(store, base, count, length)?;
    if !outcome.lone.is_empty() {
        let confirmed = MemoryIndex::new();
        for (ordinal, position) in (0..count).zip(index.positions(count)) {
            let is_lone = outcome.lone.binary_search(&ordinal).is_ok() && !is_confirmed(ordinal, position);
            let _ = confirmed.push(if is_lone { index::NO_FRAME } else { position }); // It came from an index, so it fits.
        }
        index = confirmed;
    }
    Ok(Scanned { index, unreadable: outcome.unreadable.first().map(|range| range.start) })
}

/// Like [`scan_index`], but with the lone frames. That is for a repair, which has decided about them.
pub(crate) fn scan_all_frames(
    store: &Store,
    base: u64,
    count: u32,
    length: u64,
) -> Result<(MemoryIndex, Outcome)> {
    let extent = Extent {
        seed: store.seed(),
        start: FIRST_FRAME,
        end: length,
        base: Some(base),
        ordinal_end: Some(count),
    };
    unless_refused(store, |source| index_frames(source, &extent))
        .map_err(|error| Error::failed_read(store.path(), None, error))
}

/// Scans `source`, and indexes the records below `extent.ordinal_end`.
pub(crate) fn index_frames(source: &impl Source, extent: &Extent) -> (MemoryIndex, Outcome) {
    let count = extent.ordinal_end.unwrap_or(0);
    let index = MemoryIndex::new();
    let leave_out_up_to = |ordinal: u32| {
        for _ in index.len()..ordinal {
            let _ = index.push(index::NO_FRAME);
        }
    };
    let outcome = scan::scan(source, extent, |frame| {
        let ordinal = frame.header.ordinal;
        // If the scan skips an ordinal, that record is missing and gets `NO_FRAME`. The scan
        // returns ordinals in ascending order, so it never goes back to a skipped record.
        if frame.header.kind.is_record() && (index.len()..count).contains(&ordinal) {
            leave_out_up_to(ordinal);
            // `push` fails if the position is too large, which happens only in a damaged store. The
            // record then gets `NO_FRAME`.
            let _ = index.push(frame.position);
        }
    });
    leave_out_up_to(count);
    (index, outcome)
}

/// Whether a sealed segment has an index file that matches the segment's record count and length.
/// Reads only the header of the index file.
pub(crate) fn has_index(place: &Place, id: u64, base: u64, sealed: SealedEnd) -> bool {
    let count = record_count(base, sealed.next_offset, sealed.length);
    open_index(place.disk.as_ref(), &place.directory, &place.uuid, id, count, sealed.length, true).is_ok()
}

pub(crate) fn encode_index(
    uuid: &[u8; 16],
    id: u64,
    store_length: u64,
    index: &MemoryIndex,
    count: u32,
) -> Vec<u8> {
    let identity = IndexIdentity { segment_id: id, seed: Seed::of_segment(uuid, id).value() };
    index::encode(&identity, store_length, index.positions(count), count)
}

/// Writes a segment's index under a temporary name, and then renames it. If `durable` is set, syncs
/// the file before the rename.
pub(crate) fn write_index(
    place: &Place,
    id: u64,
    store_length: u64,
    index: &MemoryIndex,
    count: u32,
    durable: bool,
) -> Result<()> {
    let bytes = encode_index(&place.uuid, id, store_length, index, count);
    write_index_bytes(place, id, &bytes, durable)
}

pub(super) fn write_index_bytes(place: &Place, id: u64, bytes: &[u8], durable: bool) -> Result<()> {
    let disk = place.disk.as_ref();
    let temporary = place.path(&names::index_temporary(id));
    let path = place.path(&names::index(id));
    let written = (|| {
        let failed = |error| Error::io_or_no_space("writing", &path, bytes.len() as u64, error);
        disk::remove_if_present(disk, &temporary).map_err(failed)?;
        let file = disk::retry_interrupted(|| disk.open(&temporary, OpenMode::CreateNew)).map_err(failed)?;
        disk::write_all_at(file.as_ref(), bytes, 0).map_err(failed)?;
        if durable {
            disk::sync_file(disk, file.as_ref()).map_err(|error| Error::failed_sync(&path, error))?;
        }
        disk::retry_interrupted(|| disk.rename(&temporary, &path)).map_err(failed)
    })();
    written.inspect_err(|_| {
        let _ = disk.remove(&temporary);
    })
}
