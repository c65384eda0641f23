//! Reads and checks the MANIFEST file.
//!
//! Invariant: an unfinished last edit is no damage, but an unreadable edit before a later one is.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::edit::Edit;
use super::head::{FORMAT_VERSION, HEAD_BYTES, Head, LINKED_VERSION, SECTOR};
use super::state::State;
use crate::disk::{self, Disk, DiskFile, OpenMode, SECTOR_BYTES};
use crate::error::{Damage, Error, Result};
use crate::format::frame::{self, Seed};
use crate::format::scan::{self, Extent, Frame};

/// The file name of the manifest.
pub const FILE_NAME: &str = "MANIFEST";
/// The temporary file name of a new MANIFEST. Between MANIFEST rewrites, the file `MANIFEST.next`
/// only reserves disk space.
pub const NEXT_NAME: &str = "MANIFEST.next";
/// The maximum size of a MANIFEST. Larger files are rejected, because Stonelog reads the whole file
/// into memory.
pub(crate) const MAX_FILE_BYTES: u64 = 64 << 20;

/// The bytes after the last complete batch of edits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Tail {
    /// There are no bytes, or only zeros.
    Clean,
    /// An unfinished edit, which was never acknowledged.
    Torn(Range<u64>),
}

/// The result of reading a MANIFEST.
#[derive(Debug, Clone)]
pub enum Reading {
    /// There is no MANIFEST.
    Absent,
    /// The MANIFEST is intact, except that its last edit may be unfinished.
    Whole {
        /// The state of the log after all edits.
        state: State,
        /// The generation of the MANIFEST.
        generation: u64,
        /// The bytes after the last edit.
        tail: Tail,
        /// The position after the last edit.
        length: u64,
        /// The number of edits in the MANIFEST.
        edits: u32,
    },
    /// The MANIFEST is damaged.
    Damaged(Damage),
}

/// Reads the MANIFEST in `directory`.
///
/// # Errors
/// Returns an error if the file cannot be read, or comes from a newer Stonelog version. For a
/// damaged file, the call succeeds and returns [`Reading::Damaged`].
pub fn read(disk: &dyn Disk, directory: &Path) -> Result<Reading> {
    read_from(disk, directory, FILE_NAME)
}

/// Like [`read`], but for a MANIFEST with another name. `name` is relative to `directory`.
///
/// # Errors
/// The same errors as [`read`].
pub(crate) fn read_from(disk: &dyn Disk, directory: &Path, name: &str) -> Result<Reading> {
    let path = directory.join(name);
    let Some(file) = open(disk, &path)? else { return Ok(Reading::Absent) };
    read_up_to(file.as_ref(), &path, directory, u64::MAX)
}

/// Like [`read`], but another process may append edits meanwhile.
///
/// A read is not atomic. It can pass the end of the edits, and then see a later page that the writer
/// has just filled. That looks like a damaged edit, but a second read finds this edit intact.
///
/// # Errors
/// The same errors as [`read`].
pub(crate) fn read_beside_writer(disk: &dyn Disk, directory: &Path) -> Result<Reading> {
    let path = directory.join(FILE_NAME);
    let Some(file) = open(disk, &path)? else { return Ok(Reading::Absent) };
    let read = |end| read_up_to(file.as_ref(), &path, directory, end);
    let gap_in = |reading: &Reading| match reading {
        Reading::Damaged(Damage { position, proof: Some(_), .. }) => *position,
        _ => None,
    };
    let first = read(u64::MAX)?;
    let Some(first_gap) = gap_in(&first) else { return Ok(first) };
    let second = read(u64::MAX)?;
    match gap_in(&second) {
        // The writer was faster again. The edits before the new gap are a state that the log had.
        Some(gap) if gap > first_gap => read(gap),
        _ => Ok(second),
    }
}

/// Returns `None` if the file does not exist.
fn open(disk: &dyn Disk, path: &Path) -> Result<Option<Arc<dyn DiskFile>>> {
    match disk::retry_interrupted(|| disk.open(path, OpenMode::Read)) {
        Ok(file) => Ok(Some(file)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::io("opening", path, None, error)),
    }
}

/// Reads a MANIFEST, and ignores the edits from the position `end` on.
fn read_up_to(file: &dyn DiskFile, path: &Path, directory: &Path, end: u64) -> Result<Reading> {
    let damaged = |what| Ok(Reading::Damaged(damage(directory, None, what, None)));
    let length = disk::retry_interrupted(|| file.length())
        .map_err(|error| Error::io("measuring", path, None, error))?;
    let Some(length) = usize::try_from(length).ok().filter(|_| length <= MAX_FILE_BYTES) else {
        return damaged(format!(
            "it is longer than {MAX_FILE_BYTES} bytes, the maximum length of a MANIFEST"
        ));
    };
    let mut bytes = match load(file, length) {
        Ok(bytes) => bytes,
        Err(error) if disk::is_refusal(&error) => return Err(Error::failed_read(path, None, error)),
        Err(error) => return damaged(format!("it cannot be read: {error}")),
    };
    if let Some(ignored) = usize::try_from(end).ok().and_then(|end| bytes.get_mut(end..)) {
        ignored.fill(0);
    }
    interpret(directory, &bytes)
}

/// Returns the last bytes of the edits, if the MANIFEST is unchanged since the caller last read it.
/// `uuid`, `generation` and `length` must come from that `Reading`. The check reads only two small
/// parts of the file.
///
/// A restore can put another MANIFEST with the same generation in place. Only the returned bytes
/// tell the two apart.
///
/// # Errors
/// Returns an error if the file cannot be read.
pub(crate) fn ending_if_unchanged(
    disk: &dyn Disk,
    directory: &Path,
    (uuid, generation): ([u8; 16], u64),
    length: u64,
) -> Result<Option<Ending>> {
    let path = directory.join(FILE_NAME);
    let file = disk::retry_interrupted(|| disk.open(&path, OpenMode::Read));
    let ending = file.and_then(|file| ending_in(file.as_ref(), (uuid, generation), length));
    ending.map_err(|error| Error::failed_read(&path, None, error))
}

/// Like [`ending_if_unchanged`], for an open MANIFEST.
pub(super) fn ending_in(
    file: &dyn DiskFile,
    (uuid, generation): ([u8; 16], u64),
    length: u64,
) -> std::io::Result<Option<Ending>> {
    let mut head = [0; HEAD_BYTES];
    disk::read_up_to(file, &mut head, 0)?;
    let mut around = [0; ENDING_BYTES + frame::HEADER_LENGTH];
    disk::read_up_to(file, &mut around, length.saturating_sub(ENDING_BYTES as u64))?;
    let is_same = Head::parse(&head).is_some_and(|head| (head.uuid, head.generation) == (uuid, generation));
    let ending = around.split_first_chunk().filter(|(_, next)| is_same && **next == [0; 16]);
    Ok(ending.map(|(ending, _)| *ending))
}

const ENDING_BYTES: usize = 128;
/// See [`ending_if_unchanged`].
pub(crate) type Ending = [u8; ENDING_BYTES];

/// The intact parts of a damaged MANIFEST.
#[derive(Debug, Clone, Default)]
pub struct Remains {
    /// The log's uuid, if the start of the file is intact.
    pub uuid: Option<[u8; 16]>,
    /// The generation, if the start of the file is intact.
    pub generation: Option<u64>,
    /// All intact edits, in order.
    pub edits: Vec<Edit>,
}

/// Reads all intact edits of the MANIFEST in `directory`.
///
/// # Errors
/// Returns an error if the file cannot be opened, or its length cannot be read. If the file does
/// not exist, the call succeeds with an empty result.
pub fn remains(disk: &dyn Disk, directory: &Path) -> Result<Remains> {
    remains_of(disk, directory, FILE_NAME)
}

/// Like [`remains`], but for a MANIFEST with another name.
///
/// # Errors
/// The same errors as [`remains`].
pub(crate) fn remains_of(disk: &dyn Disk, directory: &Path, name: &str) -> Result<Remains> {
    let path = directory.join(name);
    let Some(file) = open(disk, &path)? else { return Ok(Remains::default()) };
    let length = disk::retry_interrupted(|| file.length())
        .map_err(|error| Error::io("measuring", &path, None, error))?;
    let mut bytes = vec![0; usize::try_from(length.min(MAX_FILE_BYTES)).unwrap_or(0)];
    for (piece, at) in bytes.chunks_mut(SECTOR).zip((0u64..).step_by(SECTOR)) {
        // Unreadable bytes stay zero in the buffer, and zeros never decode as an edit.
        if let Some(error) = disk::read_up_to(file.as_ref(), piece, at).err().filter(disk::is_refusal) {
            return Err(Error::failed_read(&path, Some(at), error));
        }
    }
    let Some(head) = Head::parse(&bytes).filter(|head| head.is_unlinked() || head.version == LINKED_VERSION)
    else {
        return Ok(Remains::default());
    };
    let extent = Extent {
        seed: Seed::of_manifest(&head.uuid, head.generation),
        start: SECTOR_BYTES,
        end: bytes.len() as u64,
        base: Some(0),
        ordinal_end: None,
    };
    let mut edits = Vec::new();
    scan::scan(bytes.as_slice(), &extent, |frame| {
        let payload = usize::try_from(frame.position + frame::HEADER_BYTES)
            .ok()
            .and_then(|start| bytes.get(start..start.checked_add(frame.header.length as usize)?));
        edits.extend(payload.and_then(|payload| Edit::decode(payload).ok()));
    });
    Ok(Remains { uuid: Some(head.uuid), generation: Some(head.generation), edits })
}

impl Reading {
    pub(crate) fn state(&self) -> Option<&State> {
        match self {
            Reading::Whole { state, .. } => Some(state),
            Reading::Absent | Reading::Damaged(_) => None,
        }
    }
}

/// Reads the log's uuid from the first bytes of a MANIFEST. Returns `None` if the header is
/// invalid.
pub(crate) fn uuid_of(bytes: &[u8]) -> Option<[u8; 16]> {
    Head::parse(bytes).map(|head| head.uuid)
}

fn load(file: &dyn DiskFile, length: usize) -> std::io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    let got = disk::read_up_to(file, &mut bytes, 0)?;
    bytes.truncate(got);
    Ok(bytes)
}

pub(super) fn damage(directory: &Path, position: Option<u64>, what: String, proof: Option<String>) -> Damage {
    Damage { position, proof, ..Damage::of(directory, &directory.join(FILE_NAME), what) }
}

/// Checks the bytes of a MANIFEST.
///
/// # Errors
/// Returns [`Error::UnsupportedVersion`] if a newer version of Stonelog wrote the file.
pub(crate) fn interpret(directory: &Path, bytes: &[u8]) -> Result<Reading> {
    let damaged = |position, what: &str, proof| {
        Ok(Reading::Damaged(damage(directory, position, what.to_string(), proof)))
    };
    let Some(head) = Head::parse(bytes) else {
        return damaged(Some(0), "its header is damaged", None);
    };
    let journal = Head::link_in(bytes).map(Box::new);
    if head.version == LINKED_VERSION && journal.is_none() {
        return damaged(Some(0), "its header is damaged", None);
    }
    if !head.is_unlinked() && journal.is_none() {
        return Err(Error::UnsupportedVersion {
            path: directory.join(FILE_NAME),
            version: head.version,
            supported: FORMAT_VERSION,
        });
    }
    if (bytes.len() as u64) < head.length {
        let what = format!("it has only {} bytes, but its header says {}", bytes.len(), head.length);
        return damaged(Some(bytes.len() as u64), &what, None);
    }
    let extent = Extent {
        seed: Seed::of_manifest(&head.uuid, head.generation),
        start: SECTOR_BYTES,
        end: bytes.len() as u64,
        base: Some(0),
        ordinal_end: None,
    };
    let mut frames = Vec::new();
    let outcome = scan::scan(bytes, &extent, |frame| frames.push(frame));
    let (whole, length) =
        outcome.chain().map_or((0, SECTOR_BYTES), |run| (run.whole_ordinal, run.whole_position));
    // If a MANIFEST has no intact edit, it counts as damaged. A crash cannot destroy the first
    // edits, because they are synced before the file is renamed to MANIFEST.
    let proven = outcome.watermark.map_or(1, |mark| mark.relative.max(1));
    if i64::from(whole) < proven {
        let proof = outcome.watermark.filter(|mark| mark.relative > 0).map(|mark| {
            format!(
                "the entry at byte {} says that {} entries were durable, but the number of usable entries is {whole}",
                mark.position, mark.relative
            )
        });
        return damaged(Some(length), "an entry was damaged after it became durable", proof);
    }
    let edits = match decode_edits(bytes, frames.iter().take_while(|frame| frame.position < length)) {
        Ok(edits) => edits,
        Err((position, why)) => return damaged(Some(position), &why, None),
    };
    let state = match State::fold(edits) {
        Ok(state) if state.uuid == head.uuid => State { journal, ..state },
        Ok(_) => {
            return damaged(Some(SECTOR_BYTES), "its header and first entry belong to different logs", None);
        }
        Err(contradiction) => {
            return damaged(
                Some(SECTOR_BYTES),
                &format!("its entries contradict each other: {contradiction}"),
                None,
            );
        }
    };
    let tail = outcome.tail.map_or(Tail::Clean, Tail::Torn);
    Ok(Reading::Whole { state, generation: head.generation, tail, length, edits: whole })
}

/// Decodes the edits in these frames. For an invalid edit, the error contains the frame's position
/// and the reason.
fn decode_edits<'a>(
    bytes: &[u8],
    frames: impl Iterator<Item = &'a Frame>,
) -> std::result::Result<Vec<Edit>, (u64, String)> {
    let decode = |frame: &Frame| {
        let payload = usize::try_from(frame.position + frame::HEADER_BYTES)
            .ok()
            .and_then(|start| bytes.get(start..start.checked_add(frame.header.length as usize)?));
        let payload = payload.ok_or("an entry is longer than the rest of the file")?;
        Edit::decode(payload).map_err(|defect| format!("an entry cannot be read: {defect}"))
    };
    frames.map(|frame| decode(frame).map_err(|why: String| (frame.position, why))).collect()
}
