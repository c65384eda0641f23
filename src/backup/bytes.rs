//! The bytes of a store, wherever they are: in a file, in objects, or joined from two copies.
//!
//! Invariant: a failed read counts as damage only if the medium lost the bytes. Any other failure,
//! such as a broken connection, is an error. The scanner hides read errors, so call
//! [`Bytes::failure`] after each scan.

use std::cell::RefCell;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use crate::disk::{self, Disk, DiskFile, OpenMode};
use crate::error::{Error, Result};
use crate::format::scan::Source;

/// Bytes are copied and compared in chunks of this size, which fits the processor's cache.
const CHUNK_BYTES: u64 = 256 << 10;

/// Fills a buffer with the bytes at a position. To report a failure that is not damage, wrap an
/// [`Error`] in the `io::Error`.
pub(crate) type ReadAt = dyn Fn(&mut [u8], u64) -> io::Result<()> + Send + Sync;

#[derive(Clone)]
struct Span {
    /// The position of this span in its `Bytes`.
    start: u64,
    read: Arc<ReadAt>,
    /// The positions to pass to `read`.
    range: Range<u64>,
}

/// A sequence of bytes that is read on demand.
#[derive(Clone, Default)]
pub(crate) struct Bytes {
    /// The file or object to name in messages.
    pub(crate) path: PathBuf,
    spans: Vec<Span>,
    failure: OnceLock<Error>,
}

/// Opens a file for reading. Returns `None` if it does not exist.
pub(crate) fn open(disk: &dyn Disk, path: &Path) -> Result<Option<Arc<dyn DiskFile>>> {
    match disk::retry_interrupted(|| disk.open(path, OpenMode::Read)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some).map_err(|error| Error::io("opening", path, None, error)),
    }
}

impl Bytes {
    pub(crate) fn empty(path: PathBuf) -> Bytes {
        Bytes { path, ..Bytes::default() }
    }

    /// The first `most` bytes of a file. A missing file has no bytes.
    pub(crate) fn of_file(path: PathBuf, file: Option<Arc<dyn DiskFile>>, most: u64) -> Result<Bytes> {
        let mut bytes = Bytes::empty(path);
        if let Some(file) = file {
            let length = disk::retry_interrupted(|| file.length())
                .map_err(|error| Error::io("measuring", &bytes.path, None, error))?;
            let read = move |buffer: &mut [u8], at| disk::read_exact_at(file.as_ref(), buffer, at);
            bytes.push(Arc::new(read), 0..length.min(most));
        }
        Ok(bytes)
    }

    /// Like [`Bytes::of_file`], but opens the file.
    pub(crate) fn at(disk: &dyn Disk, path: PathBuf, most: u64) -> Result<Bytes> {
        let file = open(disk, &path)?;
        Bytes::of_file(path, file, most)
    }

    pub(crate) fn push(&mut self, read: Arc<ReadAt>, range: Range<u64>) {
        if !range.is_empty() {
            self.spans.push(Span { start: self.length(), read, range });
        }
    }

    pub(crate) fn push_literal(&mut self, bytes: Vec<u8>) {
        let length = bytes.len() as u64;
        self.push(Arc::new(move |buffer: &mut [u8], at| Source::read(&bytes[..], at, buffer)), 0..length);
    }

    pub(crate) fn push_zeros(&mut self, count: u64) {
        let zeros = |buffer: &mut [u8], _| {
            buffer.fill(0);
            Ok(())
        };
        self.push(Arc::new(zeros), 0..count);
    }

    /// Appends the bytes that `other` has in `range`.
    pub(crate) fn push_from(&mut self, other: &Bytes, range: Range<u64>) {
        for (span, range) in other.spans_in(range) {
            self.push(span.read.clone(), range);
        }
    }

    pub(crate) fn slice(&self, range: Range<u64>) -> Bytes {
        let mut slice = Bytes::empty(self.path.clone());
        slice.push_from(self, range);
        slice
    }

    /// Returns the spans that overlap `range`, each with its part of the range.
    fn spans_in(&self, range: Range<u64>) -> impl Iterator<Item = (&Span, Range<u64>)> {
        let first = self.spans.partition_point(|span| span.start <= range.start).saturating_sub(1);
        self.spans.iter().skip(first).take_while(move |span| span.start < range.end).map(move |span| {
            let inside = |position: u64| {
                span.range.start.saturating_add(position.saturating_sub(span.start)).min(span.range.end)
            };
            (span, inside(range.start)..inside(range.end))
        })
    }

    /// Returns the first read error that was not damage.
    pub(crate) fn failure(&self) -> Result<()> {
        self.failure.get().map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Passes all bytes to `each`, with their positions. Returns their CRC-32, or `None` if the
    /// medium lost some of them.
    pub(crate) fn stream(&self, mut each: impl FnMut(&[u8], u64) -> Result<()>) -> Result<Option<u32>> {
        let (mut hasher, mut buffer) = (crc32fast::Hasher::new(), Vec::new());
        let mut position = 0;
        while position < self.length() {
            if !self.load(position, CHUNK_BYTES, &mut buffer)? {
                return Ok(None);
            }
            hasher.update(&buffer);
            each(&buffer, position)?;
            position += buffer.len() as u64;
        }
        Ok(Some(hasher.finalize()))
    }

    /// Replaces `buffer` with at most `most` bytes from `position`. Returns `false` if the medium
    /// lost some of them.
    pub(crate) fn load(&self, position: u64, most: u64, buffer: &mut Vec<u8>) -> Result<bool> {
        buffer.resize(usize::try_from(self.length().saturating_sub(position).min(most)).unwrap_or(0), 0);
        let is_read = self.read(position, buffer).is_ok();
        self.failure().map(|()| is_read)
    }

    /// See [`Bytes::stream`].
    pub(crate) fn checksum(&self) -> Result<Option<u32>> {
        self.stream(|_, _| Ok(()))
    }

    /// Whether both sequences can be read, and are equal.
    pub(crate) fn equals(&self, other: &Bytes) -> Result<bool> {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        let mut position = 0;
        while position < self.length() {
            let is_read = self.load(position, CHUNK_BYTES, &mut ours)?
                && other.load(position, CHUNK_BYTES, &mut theirs)?;
            if !is_read || ours != theirs {
                return Ok(false);
            }
            position += ours.len() as u64;
        }
        Ok(position == other.length())
    }
}

impl Source for Bytes {
    fn length(&self) -> u64 {
        self.spans.last().map_or(0, |span| span.start.saturating_add(span.range.end - span.range.start))
    }

    fn read(&self, position: u64, mut buffer: &mut [u8]) -> io::Result<()> {
        // Do not repeat a request that has just failed.
        self.failure().map_err(io::Error::other)?;
        for (span, range) in self.spans_in(position..position.saturating_add(buffer.len() as u64)) {
            let length = usize::try_from(range.end - range.start).unwrap_or(0).min(buffer.len());
            let (now, later) = buffer.split_at_mut(length);
            if let Err(error) = (span.read)(now, range.start) {
                let kind = error.kind();
                let failure = match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
                    Some(failure) => failure.clone(),
                    None if disk::is_refusal(&error) => Error::failed_read(&self.path, Some(position), error),
                    None => return Err(error),
                };
                let _ = self.failure.set(failure);
                return Err(kind.into());
            }
            buffer = later;
        }
        if buffer.is_empty() { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }
}

/// Computes the checksum of the bytes while a scan reads them, so that they are read only once.
pub(crate) struct Hashed<'a> {
    bytes: &'a Bytes,
    /// The hasher, and the position of the next byte that it needs.
    state: RefCell<(crc32fast::Hasher, u64)>,
}

impl<'a> Hashed<'a> {
    /// The checksum covers the bytes from `position` to the end.
    pub(crate) fn from(bytes: &'a Bytes, position: u64) -> Hashed<'a> {
        Hashed { bytes, state: RefCell::new((crc32fast::Hasher::new(), position)) }
    }

    /// Reads the bytes that the scan left out. See [`Bytes::stream`].
    pub(crate) fn finish(self) -> Result<Option<u32>> {
        self.bytes.failure()?;
        let (hasher, position) = self.state.into_inner();
        let rest = self.bytes.slice(position..self.bytes.length());
        Ok(rest.checksum()?.map(|checksum| joined(hasher.finalize(), checksum, rest.length())))
    }
}

impl Source for Hashed<'_> {
    fn length(&self) -> u64 {
        self.bytes.length()
    }

    fn read(&self, position: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.bytes.read(position, buffer)?;
        let (hasher, next) = &mut *self.state.borrow_mut();
        let known = next.checked_sub(position).and_then(|known| usize::try_from(known).ok());
        if let Some(new) = known.and_then(|known| buffer.get(known..)) {
            hasher.update(new);
            *next += new.len() as u64;
        }
        Ok(())
    }
}

/// Returns the CRC-32 of two joined sequences. `length` is the length of the second one.
pub(crate) fn joined(first: u32, second: u32, length: u64) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(first);
    hasher.combine(&crc32fast::Hasher::new_with_initial_len(second, length));
    hasher.finalize()
}
