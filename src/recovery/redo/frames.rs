//! Reads the records in one file of a journal.
//!
//! Invariant: the bytes that it passes on are the ones whose checksum it has verified. It corrects no
//! bit, because a torn write can look like a flipped one.

use std::path::Path;

use crate::disk::{self, Disk, OpenMode};
use crate::error::{Error, Result};
use crate::format::frame::{self, HEADER_LENGTH, PayloadChecksum, Seed};
use crate::format::redo::Record;
use crate::format::scan::{self, Extent, Frame, Source};
use crate::segment::store::FileSource;
use crate::segment::unless_refused;

const WINDOW_BYTES: u64 = 64 << 10;

/// Takes a record, and its ordinal in the file.
pub(super) type Sink<'a> = &'a mut dyn FnMut(Record<'_>, u32);

/// A file that is missing or unreadable has no records. The extent may reach beyond the file.
///
/// # Errors
/// Fails if the system refuses a read.
pub(super) fn read_file(disk: &dyn Disk, path: &Path, extent: Extent, sink: Sink<'_>) -> Result<()> {
    let opened = disk::retry_interrupted(|| {
        let file = disk.open(path, OpenMode::Read)?;
        Ok((file.length()?, file))
    });
    let (length, file) = match opened {
        Ok(opened) => opened,
        Err(error) if disk::is_refusal(&error) => return Err(Error::io("opening", path, None, error)),
        Err(_) => return Ok(()),
    };
    let extent = Extent { end: extent.end.min(length), ..extent };
    let source = FileSource { file: file.as_ref(), length: extent.end };
    let read = unless_refused(&source, |source| {
        let mut frames = Vec::new();
        scan::scan(source, &extent, |frame| frames.push(frame));
        read_intact(source, &frames, extent.seed, sink);
    });
    read.map_err(|error| Error::failed_read(path, None, error))
}

fn end_of(frame: &Frame) -> u64 {
    frame.position + frame.header.frame_bytes()
}

/// Reads the frames that a scan has found, many with one call.
fn read_intact(source: &impl Source, frames: &[Frame], seed: Seed, sink: Sink<'_>) {
    let in_one_window = |one: &Frame, next: &Frame| {
        end_of(one) == next.position && one.position / WINDOW_BYTES == next.position / WINDOW_BYTES
    };
    for run in frames.chunk_by(in_one_window) {
        let (Some(first), Some(last)) = (run.first(), run.last()) else { continue };
        let Some(window) = read(source, first.position, end_of(last) - first.position) else { continue };
        for frame in run {
            let start = usize::try_from(frame.position - first.position).unwrap_or(usize::MAX);
            if let Some(record) = window.get(start..).and_then(|bytes| record_in(bytes, seed)) {
                sink(record, frame.header.ordinal);
            }
        }
    }
}

fn read(source: &impl Source, position: u64, length: u64) -> Option<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(length).ok()?];
    source.read(position, &mut bytes).ok()?;
    Some(bytes)
}

/// The record of the frame with which `bytes` begin, if its checksum matches.
fn record_in(bytes: &[u8], seed: Seed) -> Option<Record<'_>> {
    let (head, rest) = bytes.split_first_chunk::<HEADER_LENGTH>()?;
    let header = frame::decode_header(head)?;
    let payload = rest.get(..header.length as usize)?;
    if !frame::verifies(head, PayloadChecksum::of(payload), seed) {
        return None;
    }
    Record::decode(frame::split_time(&header, payload).0)
}
