//! Reads and checks the MANIFEST file.
//!
//! Invariant: an unfinished last edit is no damage. An unreadable edit is, if a later edit or the file
//! `WATERMARK` proves that it was durable.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::edit::Edit;
use super::head::{FORMAT_VERSION, HEAD_BYTES, Head, LINKED_VERSION, SECTOR};
use super::state::State;
use super::watermark::{self, Durable, ManifestId, Watermark};
use crate::disk::{self, Disk, DiskFile, OpenMode, SECTOR_BYTES};
use crate::error::{Damage, Error, Result};
use crate::format::frame::{self, Kind, Seed};
use crate::format::names;
use crate::format::scan::{self, Extent, Frame, Outcome};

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
#[allow(clippy::large_enum_variant, reason = "each caller takes a reading apart at once")]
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
        /// The file `WATERMARK`, if it counts beside this MANIFEST.
        watermark: Option<Watermark>,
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
    let watermark = watermark::read(disk, directory)?;
    let path = directory.join(name);
    let Some(file) = open(disk, &path)? else { return Ok(Reading::Absent) };
    read_up_to(file.as_ref(), &path, directory, u64::MAX, watermark)
}

/// Like [`read`], but another process may append edits meanwhile.
///
/// A read is not atomic. It can pass the end of the edits, and then see a later page that the writer
/// has just filled. That looks like a damaged edit, but a second read finds this edit intact.
///
/// # Errors
/// The same errors as [`read`].
pub(crate) fn read_beside_writer(disk: &dyn Disk, directory: &Path) -> Result<Reading> {
    let watermark = watermark::read(disk, directory)?;
    let path = directory.join(FILE_NAME);
    let Some(file) = open(disk, &path)? else { return Ok(Reading::Absent) };
    let read = |end| read_up_to(file.as_ref(), &path, directory, end, watermark);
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
fn read_up_to(
    file: &dyn DiskFile,
    path: &Path,
    directory: &Path,
    end: u64,
    watermark: Option<Watermark>,
) -> Result<Reading> {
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
    interpret(directory, &bytes, watermark)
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
    /// The intact edits, in order, without the named values of a change that is only partly intact.
    pub edits: Vec<Edit>,
    /// Whether the file `WATERMARK` proves that the last batch is incomplete or missing.
    pub(crate) lacks_last_batch: bool,
    /// The newest durable records according to that file.
    pub(crate) records: Option<Durable>,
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
    let watermark = watermark::read(disk, directory)?;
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
    let (frames, outcome) = scan_frames(&head, &bytes);
    let batches = frames.chunk_by(|one, next| first_of_batch(one) == first_of_batch(next));
    let edits = batches.flat_map(|batch| usable_edits(&bytes, batch)).collect();
    let watermark = watermark.and_then(|it| it.beside(id_of(&head, &bytes, &frames)));
    let last_batch = outcome.watermark.and_then(|mark| u32::try_from(mark.relative).ok()).unwrap_or(0);
    let newest = last_batch..watermark.map_or(0, |it| it.edits);
    let intact = frames.iter().filter(|frame| newest.contains(&frame.header.ordinal)).count();
    Ok(Remains {
        uuid: Some(head.uuid),
        generation: Some(head.generation),
        edits,
        lacks_last_batch: intact < newest.len(),
        records: watermark.and_then(|it| it.records),
    })
}

/// The ordinal at which the frame's batch begins. All earlier edits were durable when it was written.
fn first_of_batch(frame: &Frame) -> Option<u32> {
    frame.header.ordinal.checked_sub(frame.header.lag.records()?)
}

/// Decodes what is left of one batch. Named values change together or not at all. The first batch is no
/// change, but a list of independent values.
fn usable_edits(bytes: &[u8], batch: &[Frame]) -> impl Iterator<Item = Edit> {
    let is_torn_change = batch.last().is_some_and(|last| {
        let Some(first) = first_of_batch(last).filter(|first| *first > 0) else { return false };
        last.header.kind != Kind::Record || batch.len() < (first..=last.header.ordinal).count()
    });
    let edits = batch.iter().filter_map(|frame| Edit::decode(payload_of(bytes, frame)?).ok());
    edits.filter(move |edit| !(is_torn_change && matches!(edit, Edit::Meta { .. })))
}

/// Returns the intact frames of a MANIFEST.
fn scan_frames(head: &Head, bytes: &[u8]) -> (Vec<Frame>, Outcome) {
    let extent = Extent {
        seed: Seed::of_manifest(&head.uuid, head.generation),
        start: SECTOR_BYTES,
        end: bytes.len() as u64,
        base: Some(0),
        ordinal_end: None,
    };
    let mut frames = Vec::new();
    let outcome = scan::scan(bytes, &extent, |frame| frames.push(frame));
    (frames, outcome)
}

fn payload_of<'a>(bytes: &'a [u8], frame: &Frame) -> Option<&'a [u8]> {
    let start = usize::try_from(frame.position + frame::HEADER_BYTES).ok()?;
    bytes.get(start..start.checked_add(frame.header.length as usize)?)
}

fn id_of(head: &Head, bytes: &[u8], frames: &[Frame]) -> ManifestId {
    let mut batches = frames.split_inclusive(|frame| frame.header.kind == Kind::Record);
    let first = batches.next().unwrap_or_default();
    ManifestId::of(head.uuid, head.generation, first.iter().filter_map(|frame| payload_of(bytes, frame)))
}

impl Reading {
    pub(crate) fn state(&self) -> Option<&State> {
        match self {
            Reading::Whole { state, .. } => Some(state),
            Reading::Absent | Reading::Damaged(_) => None,
        }
    }

    pub(crate) fn watermark(&self) -> Option<Watermark> {
        match self {
            Reading::Whole { watermark, .. } => *watermark,
            Reading::Absent | Reading::Damaged(_) => None,
        }
    }

    /// A state that no file has.
    pub(crate) fn of_state(state: State, generation: u64) -> Reading {
        Reading::Whole { state, generation, tail: Tail::Clean, length: 0, edits: 0, watermark: None }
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

/// Checks the bytes of a MANIFEST. `watermark` must have been read before them.
///
/// # Errors
/// Returns [`Error::UnsupportedVersion`] if a newer version of Stonelog wrote the file.
pub(crate) fn interpret(directory: &Path, bytes: &[u8], watermark: Option<Watermark>) -> Result<Reading> {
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
    let (frames, outcome) = scan_frames(&head, bytes);
    let (whole, length) =
        outcome.chain().map_or((0, SECTOR_BYTES), |run| (run.whole_ordinal, run.whole_position));
    let watermark = watermark.and_then(|it| it.beside(id_of(&head, bytes, &frames)));
    let proof = proof_of_more_edits(whole, &outcome, watermark);
    // A crash cannot destroy the first edits, because they are synced before the file gets its name.
    if proof.is_some() || whole == 0 {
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
    Ok(Reading::Whole { state, generation: head.generation, tail, length, edits: whole, watermark })
}

/// Describes the evidence that more than the `usable` edits were durable, if there is any.
fn proof_of_more_edits(usable: u32, frames: &Outcome, watermark: Option<Watermark>) -> Option<String> {
    let of_frame =
        frames.watermark.map(|mark| (format!("the entry at byte {}", mark.position), mark.relative));
    let of_file = watermark.map(|it| (format!("the file {}", names::WATERMARK), it.edits.into()));
    let (witness, durable) =
        of_frame.into_iter().chain(of_file).find(|(_, durable)| *durable > usable.into())?;
    Some(format!(
        "{witness} says that {durable} entries were durable, but the number of usable entries is {usable}"
    ))
}

/// Decodes the edits in these frames. For an invalid edit, the error contains the frame's position
/// and the reason.
fn decode_edits<'a>(
    bytes: &[u8],
    frames: impl Iterator<Item = &'a Frame>,
) -> std::result::Result<Vec<Edit>, (u64, String)> {
    let decode = |frame: &Frame| {
        let payload = payload_of(bytes, frame).ok_or("an entry is longer than the rest of the file")?;
        Edit::decode(payload).map_err(|defect| format!("an entry cannot be read: {defect}"))
    };
    frames.map(|frame| decode(frame).map_err(|why: String| (frame.position, why))).collect()
}
