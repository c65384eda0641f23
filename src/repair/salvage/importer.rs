//! Creates a complete log from existing records: salvaged ones, or records from another system.
//!
//! The caller passes each record with its offset. Unlike `Log::append`, the importer allows gaps,
//! and marks the offsets in a gap as lost. The result is a closed log. All its segments are sealed
//! and have indexes.
//!
//! A marker is written first, and the MANIFEST last. So what an interrupted import leaves can be
//! neither opened nor repaired. To repeat the import, delete the directory first.
//!
//! The new log gets a new uuid, even if its records come from an old log. Stonelog uses the uuid to
//! distinguish the files of the two logs.

use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use crate::disk::{self, Disk, DiskLock, Entered, OpenMode};
use crate::error::{Error, Oversized, Result};
use crate::format::event::{StoredEvent, mark_streams};
use crate::format::frame::{
    HEADER_BYTES, Kind, MAX_PAYLOAD_BYTES, PayloadChecksum, TIMED_EVERY, frame_bytes,
};
use crate::format::names::{self, LARGEST_END};
use crate::format::queue;
use crate::manifest::edit::{check_meta_size, check_meta_total};
use crate::manifest::file::{ManifestFile, remove_if_present};
use crate::manifest::log_directory::{durable_directory, lock_deferring_id};
use crate::manifest::snapshot_file::{self, Stored};
use crate::manifest::snapshots::{self, Entry};
use crate::manifest::{self, Close, Seal, SegmentState, State};
use crate::options::{MAX_BATCH_BYTES, MAX_OFFSET, Options};
use crate::segment::bulk_writer::{MOST_RECORDS, SegmentWriter};
use crate::segment::store::{self, Base, Head, Origin, Store};
use crate::segment::{self, Place};
use crate::support::mutant::{self, Mutant};

/// The maximum number of consecutive lost offsets inside a segment. Each lost offset takes 16 bytes
/// in the store. If a gap exceeds this limit, the importer starts a new segment.
const MOST_SKIPPED: u64 = 1024;

/// Creates a new log from existing records, in a new directory.
///
/// ```
/// # fn main() -> stonelog::Result<()> {
/// # let directory = tempfile::tempdir().unwrap();
/// # let directory = directory.path().join("copy");
/// use stonelog::internals::Importer;
/// use stonelog::{Error, Log, Options};
///
/// let mut importer = Importer::begin(&Options::new(), &directory, 100)?;
/// importer.push(100, true, b"stone")?;
/// importer.push(102, true, b"log")?; // 101 is declared lost
/// importer.finish(0)?;
///
/// let log = Log::open(&directory)?;
/// assert_eq!(log.offsets(), 100..103);
/// assert!(matches!(log.read(101), Err(Error::Lost { offset: 101 })));
/// # Ok(())
/// # }
/// ```
pub struct Importer {
    place: Place,
    disk: Arc<dyn Disk>,
    segment_bytes: u64,
    /// A lower limit, if the records are those of a queue.
    queue_segment_bytes: Option<u64>,
    state: State,
    /// The offset after the last record.
    next: u64,
    records: u64,
    bytes: u64,
    in_batch: bool,
    current: Option<Current>,
    /// The timestamp for the next records.
    nanos: Option<u64>,
    /// The first disk error. Records may be missing after it, so the import must not finish.
    failure: Option<Error>,
    /// Prevents other programs from creating a log in the same directory.
    _lock: Box<dyn DiskLock>,
}

/// The segment that is being written.
struct Current {
    id: u64,
    base: u64,
    writer: SegmentWriter,
    /// The position at which the last batch starts.
    batch_start: u64,
    /// The time when the first record of the segment was written.
    first_nanos: Option<u64>,
    last_nanos: u64,
}

/// The result of an import.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Imported {
    /// The uuid of the log.
    pub uuid: [u8; 16],
    /// The range of offsets in the log. The next appended record will get the offset `offsets.end`.
    pub offsets: Range<u64>,
    /// The number of records.
    pub records: u64,
    /// The size of all payloads in bytes.
    pub bytes: u64,
    /// The number of segments.
    pub segments: usize,
    /// The lost offsets. Reading one of them returns [`Error::Lost`].
    pub lost: Vec<Range<u64>>,
}

impl fmt::Debug for Importer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Importer")
            .field("directory", &self.place.directory)
            .field("next", &self.next)
            .finish_non_exhaustive()
    }
}

impl Importer {
    /// Starts an import into a new or empty `directory`. The new log begins at offset `front`. Only
    /// three of the `options` apply: the disk, `segment_bytes`, and `first_offset`. `front` must be
    /// at least `first_offset`.
    ///
    /// # Errors
    /// Returns [`Error::InvalidOption`] if the directory is not empty or `front` is out of range.
    /// Returns [`Error::Locked`] if another program has locked the directory. All other errors are
    /// disk errors.
    pub fn begin(options: &Options, directory: impl AsRef<Path>, front: u64) -> Result<Importer> {
        options.check()?;
        let invalid = |option, why| Err(Error::InvalidOption { option, why });
        let first_offset = options.first_offset.unwrap_or(0);
        if front > MAX_OFFSET {
            return invalid("start offset", format!("{front} is beyond the largest offset, {MAX_OFFSET}"));
        }
        if first_offset > front {
            return invalid("first_offset", format!("the log would begin at {front}, before {first_offset}"));
        }
        let directory = directory.as_ref();
        let disk = options.disk_to_use();
        // If another import has marked the directory, the lock shows whether that import still runs.
        if !disk.exists(&directory.join(names::UNFINISHED_IMPORT)).unwrap_or(false) {
            check_empty(disk.as_ref(), directory)?;
        }
        durable_directory(disk.as_ref(), directory)?;
        let Entered { disk, directory } = disk::enter(&disk, directory)
            .map_err(|error| Error::io("opening directory", directory, None, error))?;
        let lock = lock_deferring_id(disk.as_ref(), &directory)?;
        // Check again, because another program may have created a log before this program locked
        // the directory.
        check_empty(disk.as_ref(), &directory)?;
        if !mutant::on(Mutant::ImportUnmarked) {
            mark(disk.as_ref(), &directory)?;
        }
        lock.write_deferred_id();
        let uuid = disk::random_uuid(disk.as_ref());
        let state = State { front, ..State::begin(uuid, disk.now_millis(), first_offset) };
        Ok(Importer {
            place: Place { disk: disk.clone(), directory, uuid, writable: true, use_maps: false },
            disk,
            segment_bytes: options.segment_bytes,
            queue_segment_bytes: None,
            state,
            next: front,
            records: 0,
            bytes: 0,
            in_batch: false,
            current: None,
            nanos: None,
            failure: None,
            _lock: lock,
        })
    }

    /// The uuid of the log.
    pub fn uuid(&self) -> [u8; 16] {
        self.state.uuid
    }

    /// Sets the time when the log was created, in milliseconds since the Unix epoch. The default is
    /// the current time.
    pub fn created_millis(&mut self, millis: u64) {
        self.state.created_millis = millis;
    }

    /// Sets a named value.
    ///
    /// # Errors
    /// Returns [`Error::TooLarge`] if the value or its name is too large.
    pub fn put_meta(&mut self, key: &str, value: &[u8]) -> Result<()> {
        check_meta_size(key, Some(value))?;
        check_meta_total(&self.state.meta, key, Some(value))?;
        self.state.meta.insert(key.to_string(), value.to_vec());
        Ok(())
    }

    /// Copies a snapshot of the log `uuid`. Older snapshots must come first.
    pub(super) fn copy_snapshot(
        &mut self,
        stored: &dyn Stored,
        uuid: &[u8; 16],
        entry: &Entry,
    ) -> Result<()> {
        let (directory, epoch) = (&self.place.directory, self.state.history.current().id);
        let mut writer = snapshot_file::Writer::create(&self.disk, directory, epoch, entry.offset)?;
        snapshot_file::stream(stored, uuid, entry, |bytes| writer.write(bytes))?;
        let copy = writer.finish(&self.state.uuid)?;
        snapshot_file::place(self.disk.as_ref(), directory, copy.id)?;
        let listed = [snapshots::listed(&self.state), vec![copy]].concat();
        snapshots::set(&mut self.state.meta, &listed);
        Ok(())
    }

    /// Sets the timestamp for the next records, in nanoseconds since the Unix epoch. A timestamp
    /// lower than the previous one is ignored. By default, records have no timestamp.
    pub fn written_at(&mut self, nanos: u64) {
        self.nanos = self.nanos.max(Some(nanos));
    }

    /// Appends the record at `offset`. Any skipped offsets after the previous record are marked as
    /// lost. `ends_batch` must be `false` if the next record belongs to the same batch.
    ///
    /// # Errors
    /// Returns [`Error::UnexpectedOffset`] if the offsets are not strictly increasing.
    /// [`Error::TooLarge`] if the record is too large. Both errors reject only this record, and the
    /// import can continue. After a disk error, the import cannot continue.
    pub fn push(&mut self, offset: u64, ends_batch: bool, payload: &[u8]) -> Result<()> {
        if offset < self.next {
            return Err(Error::UnexpectedOffset { expected: offset, next: self.next });
        }
        self.check_end(offset.saturating_add(1))?;
        let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
        if length > MAX_PAYLOAD_BYTES {
            return Err(Error::TooLarge {
                what: Oversized::Record,
                bytes: payload.len() as u64,
                limit: u64::from(MAX_PAYLOAD_BYTES),
            });
        }
        self.check_failure()?;
        self.write(offset, ends_batch, payload, length)
            .inspect_err(|error| self.failure = Some(error.clone()))
    }

    fn check_failure(&self) -> Result<()> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    fn write(&mut self, offset: u64, ends_batch: bool, payload: &[u8], length: u32) -> Result<()> {
        let may_be_queue = self.records == 0 || self.queue_segment_bytes.is_some();
        if may_be_queue && !mutant::on(Mutant::QueueCopiedWhole) {
            self.queue_segment_bytes = queue::segment_bytes_from(payload, self.queue_segment_bytes);
        }
        if self.records == 0 && StoredEvent::decode(payload).is_some() {
            mark_streams(&mut self.state.meta);
        }
        let gap = offset - self.next;
        if self.is_full(gap, frame_bytes(length)) {
            self.seal_current()?;
        }
        if gap > 0 {
            self.state.lost.insert(self.next..offset);
        }
        let mut current = match self.current.take() {
            Some(current) => current,
            // Readers take the start of a segment for that of a batch. After a gap, that is not known.
            None => self.begin_segment(offset - gap.min(1))?,
        };
        let skipped = offset - current.base - current.writer.count();
        current.writer.skip(u32::try_from(skipped).unwrap_or(u32::MAX))?;
        if !self.in_batch || gap > 0 {
            current.batch_start = current.writer.length();
        }
        let kind = if ends_batch { Kind::Record } else { Kind::RecordMore };
        let is_due = current.writer.count().is_multiple_of(u64::from(TIMED_EVERY));
        let nanos = self.nanos.filter(|nanos| is_due || *nanos != current.last_nanos);
        current.first_nanos = current.first_nanos.or(nanos);
        current.last_nanos = nanos.unwrap_or(current.last_nanos);
        current.writer.push(kind, payload, PayloadChecksum::of(payload), nanos)?;
        self.current = Some(current);
        self.in_batch = !ends_batch;
        self.next = offset + 1;
        self.records += 1;
        self.bytes += u64::from(length);
        Ok(())
    }

    /// Makes all records durable, and writes the MANIFEST. The log's next offset will be at least
    /// `end`. If the records stop before `end`, the remaining offsets are marked as lost.
    ///
    /// # Errors
    /// Returns [`Error::TooLarge`] if the list of lost ranges does not fit into a MANIFEST. All
    /// other errors are disk errors.
    pub fn finish(mut self, end: u64) -> Result<Imported> {
        self.check_failure()?;
        self.check_end(end)?;
        self.seal_current()?;
        if end > self.next {
            self.state.lost.insert(self.next..end);
            // Seal an empty segment at `end`, so that the MANIFEST remembers where the log ends.
            // Otherwise, after a crash, new records could get the offsets of lost records. Storing
            // the end only in the `Close` edit is not enough, because `Log::open` discards that
            // edit.
            self.current = Some(self.begin_segment(end)?);
            self.seal_current()?;
            self.next = end;
        }
        self.state.closed = Some(Close { length: 0, next_offset: self.next });
        // Sync the directory before writing the MANIFEST, so that all stores survive a crash.
        let directory = self.place.directory.clone();
        disk::sync_dir(self.disk.as_ref(), &directory)
            .map_err(|error| Error::failed_sync(&directory, error))?;
        let lost: Vec<Range<u64>> = self.state.lost.iter().collect();
        let segments = self.state.segments.len();
        let (uuid, offsets) = (self.state.uuid, self.state.front..self.next);
        ManifestFile::create(self.disk.clone(), &directory, self.state, 1)
            .map_err(|failure| failure.into_error())?;
        remove_if_present(self.disk.as_ref(), &directory.join(names::UNFINISHED_IMPORT))?;
        disk::sync_dir(self.disk.as_ref(), &directory)
            .map_err(|error| Error::failed_sync(&directory, error))?;
        tracing::info!(directory = %directory.display(), records = self.records, "built");
        Ok(Imported { uuid, offsets, records: self.records, bytes: self.bytes, segments, lost })
    }

    fn check_end(&self, end: u64) -> Result<()> {
        if end <= LARGEST_END {
            return Ok(());
        }
        Err(Error::InvalidOption {
            option: "offset",
            why: format!("{end} is above the largest offset, {LARGEST_END}"),
        })
    }

    /// Whether the next frame needs a new segment. `bytes` is the frame's size, and `gap` is the
    /// number of lost records before it.
    fn is_full(&self, gap: u64, bytes: u64) -> bool {
        let Some(current) = &self.current else { return false };
        let length = current.writer.length().saturating_add(gap.saturating_mul(HEADER_BYTES));
        let count = current.writer.count().saturating_add(gap);
        // Keep a batch in one segment, unless the batch exceeds `MAX_BATCH_BYTES`.
        let batch = length.saturating_add(bytes).saturating_sub(current.batch_start);
        let keep_together = self.in_batch && gap == 0 && batch <= MAX_BATCH_BYTES;
        let segment_bytes = self.segment_bytes.min(self.queue_segment_bytes.unwrap_or(u64::MAX));
        gap > MOST_SKIPPED
            || count >= MOST_RECORDS
            || (length.saturating_add(bytes) > segment_bytes && !keep_together)
    }

    fn begin_segment(&mut self, base: u64) -> Result<Current> {
        let id = self.state.last_id + 1;
        let head = Head {
            version: store::FORMAT_VERSION,
            origin: Origin::Roll,
            uuid: self.state.uuid,
            id,
            created_millis: self.disk.now_millis(),
        };
        let store = Store::create(self.disk.as_ref(), &self.place.directory, head, 0)?;
        self.state.last_id = id;
        let epoch = self.state.history.current().id;
        let writer = SegmentWriter::new(store, Base { offset: base, epoch });
        Ok(Current { id, base, batch_start: writer.length(), writer, first_nanos: None, last_nanos: 0 })
    }

    /// Ends the current segment, and syncs its store.
    fn seal_current(&mut self) -> Result<()> {
        let Some(mut current) = self.current.take() else { return Ok(()) };
        let writer = &mut current.writer;
        writer.flush()?;
        let next_offset = current.base + writer.count();
        writer.trim()?;
        writer.sync_file(self.disk.as_ref())?;
        let length = writer.length();
        let (_, index) = current.writer.publish();
        segment::write_index(&self.place, current.id, length, &index, index.len(), true)?;
        // If the records have no timestamp, use the current time.
        let now = self.disk.now_nanos();
        let (first, last) = current.first_nanos.map_or((now, now), |first| (first, current.last_nanos));
        let (first_millis, last_millis) = (first / 1_000_000, last / 1_000_000);
        let seal = Seal { next_offset, length, first_millis, last_millis };
        let state = SegmentState { base: Some(current.base), born: None, seal: Some(seal) };
        self.state.segments.insert(current.id, state);
        self.in_batch = false;
        Ok(())
    }
}

/// Creates the marker. Its name is durable before that of any store.
fn mark(disk: &dyn Disk, directory: &Path) -> Result<()> {
    let path = directory.join(names::UNFINISHED_IMPORT);
    disk::retry_interrupted(|| disk.open(&path, OpenMode::CreateNew))
        .map_err(|error| Error::io_or_no_space("creating", &path, 1, error))?;
    disk::sync_dir(disk, directory).map_err(|error| Error::failed_sync(directory, error))
}

fn check_empty(disk: &dyn Disk, directory: &Path) -> Result<()> {
    let entries = match disk::retry_interrupted(|| disk.list(directory)) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(Error::io("listing", directory, None, error)),
    };
    let has = |name: &str| entries.iter().any(|entry| entry.name == name);
    if has(names::UNFINISHED_IMPORT) && !has(manifest::FILE_NAME) {
        return Err(Error::InvalidOption { option: "directory", why: names::unfinished_import(directory) });
    }
    match entries.iter().find(|entry| entry.name != names::LOCK) {
        None => Ok(()),
        Some(entry) => Err(Error::InvalidOption {
            option: "directory",
            why: format!(
                "{} is not empty: it contains {}. Choose a new directory",
                directory.display(),
                entry.name
            ),
        }),
    }
}
