//! Writes the MANIFEST file.
//!
//! Invariants: only the process that created a MANIFEST appends to it. A new MANIFEST is durable
//! before it is used. Each change is synced. After a crash, the MANIFEST contains either all edits
//! of a batch or none.
//!
//! A writer creates a new MANIFEST each time it opens the log. It cannot rely on the old file,
//! because the previous writer may have crashed before syncing that file.
//!
//! The file `MANIFEST.next` reserves disk space for the next MANIFEST. This space is called the
//! *ballast*. With the ballast, the next MANIFEST can be written even if the disk is full.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::edit::Edit;
use super::head::{
    FORMAT_VERSION, Head, LABELLED_QUEUE_VERSION, LINKED_VERSION, QUEUE_VERSION, STREAMS_VERSION,
};
use super::link;
use super::reading::{FILE_NAME, MAX_FILE_BYTES, NEXT_NAME, damage, ending_in};
use super::state::State;
use super::watermark::{ManifestId, Watermark};
use super::watermark_file::WatermarkFile;
use crate::disk::quota::BLOCK_BYTES;
use crate::disk::{self, Disk, DiskFile, Hold, OpenMode, SECTOR_BYTES};
use crate::error::{Error, Oversized, Result};
use crate::format::event::{MARK_KEY, has_streams};
use crate::format::frame::{self, Header, Kind, Lag, Seed};
use crate::format::queue::{VALUE_KEY, VALUE_MAGIC, VERSION_5_KEY};
use crate::format::redo::Link;
use crate::support::mutant::{self, Mutant};

/// A new manifest has at least this many free bytes for later edits.
const ROOM_BYTES: u64 = 32 << 10;
/// When a MANIFEST is full, Stonelog writes a new one with extra space for future edits. The extra
/// space makes rewrites less frequent. Stonelog pads the new file with zeros, up to a file size of
/// at most `BUSY_BYTES`.
const BUSY_BYTES: u64 = 256 << 10;

/// The length of a new log's MANIFEST on a disk that is nearly full. It fits into one block, and is
/// an unlikely length for another program's file.
pub(super) const SMALL_FIRST_BYTES: u64 = 4088;

/// Encodes edits as one batch of frames.
fn encode_batch(edits: &[Edit], first_ordinal: u32, seed: Seed) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut ordinal = first_ordinal;
    for (index, edit) in edits.iter().enumerate() {
        let payload = edit.encode();
        let header = Header {
            kind: if index + 1 == edits.len() { Kind::Record } else { Kind::RecordMore },
            timed: false,
            length: u32::try_from(payload.len()).unwrap_or(frame::MAX_PAYLOAD_BYTES),
            ordinal,
            // All edits before this batch are already durable.
            lag: Lag::between(u64::from(ordinal), u64::from(first_ordinal)),
        };
        frame::encode_into(&mut bytes, &header, &payload, seed);
        ordinal = ordinal.saturating_add(1);
    }
    bytes
}

/// The content of a new MANIFEST.
pub(crate) struct Encoded {
    batch: Vec<u8>,
    /// The position after the last edit.
    position: u64,
    /// The planned length of the file, including free space for new edits. It is at least twice the
    /// size of the content. The upper limit is `MAX_FILE_BYTES`.
    pub(crate) reserved: u64,
    edits: u32,
    version: u32,
    id: ManifestId,
}

/// Whether a queue has marked this log as its own.
pub(crate) fn is_of_queue(state: &State) -> bool {
    matches!(version_of(state), QUEUE_VERSION | LABELLED_QUEUE_VERSION)
}

fn version_of(state: &State) -> u32 {
    let has = |key: &str| state.meta.get(key).is_some_and(|value| value.starts_with(&VALUE_MAGIC));
    match (has(VERSION_5_KEY), has(VALUE_KEY)) {
        (true, _) => LABELLED_QUEUE_VERSION,
        (false, true) => QUEUE_VERSION,
        (false, false) if has_streams(&state.meta) => STREAMS_VERSION,
        (false, false) => FORMAT_VERSION,
    }
}

impl Encoded {
    /// Returns the encoded header and edits. `reserved` is the file length to store in the header.
    pub(crate) fn bytes(&self, uuid: &[u8; 16], generation: u64, reserved: u64) -> Vec<u8> {
        self.linked_bytes(uuid, generation, reserved, None)
    }

    fn linked_bytes(&self, uuid: &[u8; 16], generation: u64, reserved: u64, link: Option<&Link>) -> Vec<u8> {
        let version = if link.is_some() { LINKED_VERSION } else { self.version };
        let mut bytes = Head { version, uuid: *uuid, generation, length: reserved }.encode(link);
        bytes.extend_from_slice(&self.batch);
        bytes
    }

    /// Returns the bytes of the MANIFEST, without any free space for new edits.
    pub(crate) fn exact_bytes(&self, uuid: &[u8; 16], generation: u64) -> Vec<u8> {
        self.bytes(uuid, generation, self.position)
    }

    /// The smallest possible length of the file, rounded up to whole blocks.
    pub(crate) fn least(&self) -> u64 {
        self.position.next_multiple_of(4096)
    }
}

/// Encodes a new MANIFEST for this state.
///
/// # Errors
/// Returns an error if the result is not a valid MANIFEST. For example, a `state` built from
/// damaged files can be inconsistent.
pub(crate) fn encode(directory: &Path, state: &State, generation: u64) -> Result<Encoded> {
    let edits = state.edits();
    check_readable(directory, &edits).map_err(Failure::into_error)?;
    if let Err(contradiction) = State::fold(edits.iter().cloned()) {
        let what = format!("its entries contradict the stores: {contradiction}");
        return Err(damage(directory, None, what, None).into());
    }
    let batch = encode_batch(&edits, 0, Seed::of_manifest(&state.uuid, generation));
    let position = SECTOR_BYTES + batch.len() as u64;
    if position > MAX_FILE_BYTES {
        return Err(Error::TooLarge { what: Oversized::Manifest, bytes: position, limit: MAX_FILE_BYTES });
    }
    // Reserve at least twice the encoded size. New edits go into the free space, so the MANIFEST
    // rarely needs a rewrite.
    let reserved = (position + position.max(ROOM_BYTES)).min(MAX_FILE_BYTES);
    let id = ManifestId::of(state.uuid, generation, edits.iter().map(Edit::encode));
    let edits = u32::try_from(edits.len()).unwrap_or(u32::MAX);
    Ok(Encoded { batch, position, reserved, edits, version: version_of(state), id })
}

/// The error that a failed manifest update returns. The variant tells whether the file may have
/// changed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The manifest did not change.
    Refused(Error),
    /// The change may or may not be durable, so the state on disk is unknown. The caller must
    /// poison the log, so that later calls return `Error::Poisoned`.
    Unknown(Error),
}

impl Failure {
    /// Wraps an error that happened before the manifest changed. Most errors become `Refused`. A
    /// failed sync becomes `Unknown`, which poisons the log. When one sync fails, the log's other
    /// files may have lost data too.
    pub(crate) fn before_any_change(error: Error) -> Failure {
        if error.is_failed_sync() { Failure::Unknown(error) } else { Failure::Refused(error) }
    }

    pub(crate) fn into_error(self) -> Error {
        match self {
            Failure::Refused(error) | Failure::Unknown(error) => error,
        }
    }
}

/// An open MANIFEST file. This process created the file, and appends edits to it.
#[derive(Debug)]
pub(crate) struct ManifestFile {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    path: PathBuf,
    /// `None` after a failed checkpoint, until the next edit.
    file: Option<Arc<dyn DiskFile>>,
    state: State,
    /// The shared journal that the file names.
    link: Option<Link>,
    id: ManifestId,
    /// Has no file until a writer calls [`WatermarkFile::create`].
    watermark: Arc<WatermarkFile>,
    seed: Seed,
    position: u64,
    ordinal: u32,
    reserved: u64,
    /// The space that `MANIFEST.next` reserves for the next manifest.
    ballast: u64,
    /// The error from the last attempt to preallocate `MANIFEST.next`, if that attempt failed.
    shortage: Option<Error>,
    /// Whether the ballast also holds the reserve of a queue. See [`ManifestFile::set_reserve`].
    has_reserve: bool,
}

/// What a new MANIFEST gets from the one that it replaces.
#[derive(Default)]
struct Handover {
    link: Option<Link>,
    watermark: Option<Arc<WatermarkFile>>,
    /// Whether the log has crashed, and the watermark may be all that proves or places its newest records.
    is_unrecovered: bool,
    /// The file gets zeros up to this length. The first write to a preallocated block is slow, so they
    /// make later edits faster.
    padded: u64,
}

impl ManifestFile {
    /// Creates a new MANIFEST that contains `state`. Writes and syncs `MANIFEST.next`, renames it
    /// to MANIFEST, and then syncs the directory.
    pub(crate) fn create(
        disk: Arc<dyn Disk>,
        directory: &Path,
        state: State,
        generation: u64,
    ) -> Result<ManifestFile, Failure> {
        ManifestFile::create_with(disk, directory, state, generation, Handover::default())
    }

    /// Like [`ManifestFile::create`], for a state that leaves the segments of a crashed log unsealed. So
    /// the new MANIFEST keeps the link in `state`, and the old one's `watermark` counts beside it too.
    pub(crate) fn create_unrecovered(
        disk: Arc<dyn Disk>,
        directory: &Path,
        state: State,
        generation: u64,
        watermark: Option<Watermark>,
    ) -> Result<ManifestFile, Failure> {
        let watermark = watermark.map(|old| WatermarkFile::new(disk.clone(), directory, old));
        watermark.iter().for_each(|file| file.reopen());
        let link = state.journal.as_deref().cloned();
        let handover = Handover { link, watermark, is_unrecovered: true, padded: 0 };
        ManifestFile::create_with(disk, directory, state, generation, handover)
    }

    fn create_with(
        disk: Arc<dyn Disk>,
        directory: &Path,
        state: State,
        generation: u64,
        Handover { link, watermark, is_unrecovered, padded }: Handover,
    ) -> Result<ManifestFile, Failure> {
        let next = directory.join(NEXT_NAME);
        let seed = Seed::of_manifest(&state.uuid, generation);
        let encoded = encode(directory, &state, generation).map_err(Failure::Refused)?;
        let Encoded { position, reserved, edits, id, .. } = encoded;
        let is_first = generation == 1 && state.last_id == 0;
        let padded = if is_first { reserved } else { padded };
        let least = if is_first { SMALL_FIRST_BYTES.max(position) } else { encoded.least() };
        let write = |reserved: u64| {
            let mut bytes = encoded.linked_bytes(&state.uuid, generation, reserved, link.as_ref());
            bytes.resize(bytes.len().max(usize::try_from(padded.min(reserved)).unwrap_or(0)), 0);
            let create = if is_first { create_first } else { create_next };
            let file = create(disk.as_ref(), &next, reserved)?;
            disk::write_all_at(file.as_ref(), &bytes, 0)
                .map_err(|error| Error::io_or_no_space("writing", &next, reserved, error).of_log_file())?;
            disk::sync_file(disk.as_ref(), file.as_ref())
                .map_err(|error| Error::failed_sync(&next, error))?;
            Ok((file, reserved))
        };
        // If the write fails for lack of disk space, retry with the smallest possible file.
        let written = write(reserved.max(padded))
            .or_else(|error: Error| if error.is_no_space() { write(least) } else { Err(error) });
        let (file, reserved) = match written {
            Ok(written) => written,
            Err(error) => {
                // Remove the unfinished file to free its space.
                let _ = remove_if_present(disk.as_ref(), &next);
                return Err(Failure::before_any_change(error));
            }
        };
        let path = directory.join(FILE_NAME);
        watermark.iter().for_each(|watermark| watermark.announce(id));
        if let Some(watermark) = watermark.as_ref().filter(|_| is_unrecovered) {
            watermark.sync_file().map_err(Failure::before_any_change)?;
        }
        put_in_place(disk.as_ref(), file.as_ref(), &next, &path)?;
        disk::sync_dir(disk.as_ref(), directory)
            .map_err(|error| Failure::Unknown(Error::failed_sync(directory, error)))?;
        let first = Watermark { manifest: id, edits, next_checksum: None, records: None };
        let watermark = watermark.unwrap_or_else(|| WatermarkFile::new(disk.clone(), directory, first));
        watermark.note_edits(id, edits);
        let ordinal = edits;
        let directory = directory.to_path_buf();
        let mut manifest = ManifestFile {
            disk,
            directory,
            path,
            file: Some(file),
            state,
            link,
            id,
            watermark,
            seed,
            position,
            ordinal,
            reserved,
            ballast: 0,
            shortage: None,
            has_reserve: false,
        };
        manifest.restock();
        Ok(manifest)
    }

    /// Whether space is reserved for the next manifest.
    pub(crate) fn has_ballast(&self) -> bool {
        self.ballast >= self.least_ballast()
    }

    /// Frees the part of the ballast that the next manifest does not need.
    pub(crate) fn shrink_ballast(&mut self) {
        let (next, least) = (self.directory.join(NEXT_NAME), self.least_ballast());
        if self.ballast > least {
            self.ballast = least;
            // After an error, the file just keeps more space than `ballast` says.
            let _ = disk::retry_interrupted(|| self.disk.open(&next, OpenMode::ReadWrite)?.set_length(least));
        }
    }

    /// A manifest that was written on a full disk is small, and so is its ballast. An automatic repair
    /// needs more. So this call enlarges the ballast to half of the free space, up to its usual size.
    /// Returns the space that is still free.
    pub(crate) fn regrow_ballast(&mut self, free_bytes: u64) -> u64 {
        const USUAL_BYTES: u64 = 2 * ROOM_BYTES;
        let half = free_bytes / 2 / BLOCK_BYTES * BLOCK_BYTES;
        let wanted = half.min(USUAL_BYTES);
        if !self.has_ballast() || self.ballast >= wanted {
            return free_bytes;
        }
        let next = self.directory.join(NEXT_NAME);
        let grown = disk::retry_interrupted(|| self.disk.open(&next, OpenMode::ReadWrite)?.reserve(wanted));
        // After an error, the next call tries again.
        if grown.is_err() {
            return free_bytes;
        }
        let taken = wanted - self.ballast;
        self.ballast = wanted;
        free_bytes - taken
    }

    /// Returns the reason why no space is reserved for the next manifest.
    pub(crate) fn shortage(&self) -> Error {
        let needed = self.least_ballast();
        let full = || Error::no_space(&self.directory.join(NEXT_NAME), needed).of_log_file();
        self.shortage.clone().unwrap_or_else(full)
    }

    /// The minimum space to reserve for the next manifest. It includes space for the edits that
    /// recovery may add.
    fn least_ballast(&self) -> u64 {
        const RECOVERY_BYTES: u64 = 1024;
        self.position.saturating_add(RECOVERY_BYTES).next_multiple_of(4096)
    }

    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    pub(crate) fn watermark(&self) -> &Arc<WatermarkFile> {
        &self.watermark
    }

    /// Whether `edits` fit into the file. `others` is the number of additional edits that must fit
    /// too.
    pub(crate) fn has_room_for(&self, edits: &[Edit], others: usize) -> bool {
        const LARGEST_OTHER: u64 = 64;
        const AND_A_FEW: u64 = 16;
        let bytes = encode_batch(edits, self.ordinal, self.seed).len() as u64;
        self.position + bytes + LARGEST_OTHER * (others as u64 + AND_A_FEW) <= self.reserved
    }

    /// Appends edits as one batch, and syncs them. Writes a new MANIFEST if the edits do not fit
    /// into the current file.
    pub(crate) fn append(&mut self, edits: Vec<Edit>) -> Result<(), Failure> {
        check_readable(&self.directory, &edits)?;
        let bytes = encode_batch(&edits, self.ordinal, self.seed);
        let count = u32::try_from(edits.len()).unwrap_or(u32::MAX);
        let has_room = self.position + bytes.len() as u64 <= self.reserved;
        // Named values change often, so `Meta` edits have a fast path. Other edits are slower,
        // because they are first validated on a clone of the state. `Meta` edits need no
        // validation, because they are always valid while the log is open.
        let keeps_version = |key: &str| ![VALUE_KEY, VERSION_5_KEY, MARK_KEY].contains(&key);
        let values_only =
            edits.iter().all(|edit| matches!(edit, Edit::Meta { key, .. } if keeps_version(key)));
        if has_room && values_only && self.state.closed.is_none() {
            self.write(&bytes, count)?;
            return edits
                .into_iter()
                .try_for_each(|edit| self.state.apply(edit))
                .map_err(|why| self.contradicted(why));
        }
        let state = self.state_after(edits)?;
        if !has_room || version_of(&state) != version_of(&self.state) {
            return self.checkpoint(state);
        }
        self.write(&bytes, count)?;
        self.state = state;
        Ok(())
    }

    fn state_after(&self, edits: Vec<Edit>) -> Result<State, Failure> {
        let mut state = self.state.clone();
        for edit in edits {
            state.apply(edit).map_err(|why| self.contradicted(why))?;
        }
        Ok(state)
    }

    pub(crate) fn is_linked(&self) -> bool {
        self.link.is_some()
    }

    /// Writes a new MANIFEST that names a shared journal.
    pub(crate) fn link(&mut self, link: Link) -> Result<(), Failure> {
        self.check_in_place()?;
        link::write_copy(self.disk.as_ref(), &self.directory, &link).map_err(Failure::before_any_change)?;
        let linked = self.replace(self.state.clone(), Some(link), 0);
        if let Err(Failure::Refused(_)) = linked {
            link::remove_copy(self.disk.as_ref(), &self.directory);
        }
        linked
    }

    /// Writes a new MANIFEST that has `edits`, and names no journal.
    pub(crate) fn unlink(&mut self, edits: Vec<Edit>) -> Result<(), Failure> {
        check_readable(&self.directory, &edits)?;
        self.check_in_place()?;
        self.replace(self.state_after(edits)?, None, 0)?;
        link::remove_copy(self.disk.as_ref(), &self.directory);
        Ok(())
    }

    /// Fails if the file is gone, as an appended edit would. A new one must not hide that.
    fn check_in_place(&mut self) -> Result<(), Failure> {
        let (file, _hold) = self.hold()?;
        let alive = disk::retry_interrupted(|| file.length());
        alive
            .and_then(|_| disk::check_named(self.disk.as_ref(), file.as_ref(), &self.path))
            .map_err(|error| Failure::Unknown(Error::io("committing to", &self.path, None, error)))
    }

    /// Builds the error for an edit that contradicts the manifest's state. Stonelog derives the
    /// edits from the current state, so this error means a bug.
    fn contradicted(&self, why: &str) -> Failure {
        let source = std::io::Error::other(format!("a new entry contradicts the MANIFEST: {why}"));
        Failure::Unknown(Error::io("changing", &self.path, Some(self.position), source))
    }

    /// Appends and syncs `bytes`. `edits` is the number of edits in `bytes`.
    fn write(&mut self, bytes: &[u8], edits: u32) -> Result<(), Failure> {
        // Make sure that the file is open before the write starts. If no file descriptor is
        // available, the call fails here, before the MANIFEST changes.
        let (file, _hold) = self.hold()?;
        disk::write_all_at(file.as_ref(), bytes, self.position).map_err(|error| {
            Failure::Unknown(Error::io("writing", &self.path, Some(self.position), error))
        })?;
        disk::sync_file(self.disk.as_ref(), file.as_ref())
            .map_err(|error| Failure::Unknown(Error::failed_sync(&self.path, error)))?;
        disk::check_named(self.disk.as_ref(), file.as_ref(), &self.path)
            .map_err(|error| Failure::Unknown(Error::io("committing to", &self.path, None, error)))?;
        self.position += bytes.len() as u64;
        self.ordinal = self.ordinal.saturating_add(edits);
        self.watermark.note_edits(self.id, self.ordinal);
        Ok(())
    }

    /// Replaces this manifest with a new one that contains `state`.
    fn checkpoint(&mut self, state: State) -> Result<(), Failure> {
        // This MANIFEST became full, so edits are probably frequent. Give the next MANIFEST more
        // free space than usual. A queue needs that space for its jobs.
        if !self.has_reserve {
            return self.replace(state, self.link.clone(), self.ballast.min(BUSY_BYTES));
        }
        let reserve = self.reserve_bytes();
        let replaced = self.replace(state, self.link.clone(), 0);
        // The new file may be a little larger. After an error, the queue finds that its reserve has shrunk.
        let _ = self.set_reserve(reserve).or_else(|_| self.set_reserve(reserve.saturating_sub(ROOM_BYTES)));
        replaced
    }

    /// The part of the ballast that the manifest does not want for itself.
    pub(crate) fn reserve_bytes(&self) -> u64 {
        self.ballast.saturating_sub(self.reserved.saturating_mul(2))
    }

    /// How much the ballast lacks of what the manifest wants for itself.
    pub(crate) fn missing_ballast(&self) -> u64 {
        self.reserved.saturating_mul(2).saturating_sub(self.ballast)
    }

    /// Makes the ballast `bytes` larger than usual. A queue keeps space there that appends must not use yet.
    pub(crate) fn set_reserve(&mut self, bytes: u64) -> Result<()> {
        self.has_reserve = true;
        if self.ballast == 0 {
            self.restock();
        }
        if !self.has_ballast() {
            return Err(self.shortage());
        }
        let next = self.directory.join(NEXT_NAME);
        let length = self.reserved.saturating_mul(2).saturating_add(bytes);
        let resized = disk::retry_interrupted(|| {
            let file = self.disk.open(&next, OpenMode::ReadWrite)?;
            if length < self.ballast { file.set_length(length) } else { file.reserve(length) }
        });
        let needed = length.saturating_sub(self.ballast);
        resized.map_err(|error| {
            Error::io_or_no_space("reserving space in", &next, needed, error).of_log_file()
        })?;
        self.ballast = length;
        Ok(())
    }

    fn replace(&mut self, state: State, link: Option<Link>, padded: u64) -> Result<(), Failure> {
        let generation = self.id.generation.saturating_add(1);
        // FAT, and NTFS before Windows 10, cannot rename over an open file. All edits are synced, so
        // closing it loses nothing.
        if !mutant::on(Mutant::ManifestKeptOpen) {
            self.file = None;
        }
        let handover =
            Handover { link, watermark: Some(self.watermark.clone()), is_unrecovered: false, padded };
        let fresh =
            ManifestFile::create_with(self.disk.clone(), &self.directory, state, generation, handover);
        *self = fresh.inspect_err(|_| {
            // `MANIFEST.next` reserves disk space. The failed call may have deleted that file, so
            // create it again.
            self.ballast = 0;
            self.restock();
        })?;
        tracing::debug!(directory = %self.directory.display(), generation, "manifest checkpoint");
        Ok(())
    }

    /// Makes space for these edits. Keeps the file open until the returned [`Hold`] is dropped.
    /// After this call, appending the edits can fail only because of a disk error.
    pub(crate) fn make_room(&mut self, edits: &[Edit]) -> Result<Hold, Failure> {
        let bytes = encode_batch(edits, self.ordinal, self.seed).len() as u64;
        if self.position + bytes > self.reserved {
            self.checkpoint(self.state.clone())?;
        }
        self.hold().map(|(_, hold)| hold)
    }

    fn hold(&mut self) -> Result<(Arc<dyn DiskFile>, Hold), Failure> {
        let file = match &self.file {
            Some(file) => file.clone(),
            None => self.open_again()?,
        };
        let hold = Hold::on(&file).map_err(|error| self.unopened(error))?;
        self.file = Some(file.clone());
        Ok((file, hold))
    }

    /// Opens the file that a failed checkpoint has left in place.
    fn open_again(&self) -> Result<Arc<dyn DiskFile>, Failure> {
        let file = disk::retry_interrupted(|| self.disk.open(&self.path, OpenMode::ReadWrite));
        let file = file.map_err(|error| self.unopened(error))?;
        let ending = ending_in(file.as_ref(), (self.id.uuid, self.id.generation), self.position);
        if ending.map_err(|error| self.unopened(error))?.is_none() {
            let replaced = std::io::Error::new(std::io::ErrorKind::NotFound, "another file has replaced it");
            return Err(Failure::Unknown(Error::io("opening", &self.path, None, replaced)));
        }
        Ok(file)
    }

    fn unopened(&self, error: std::io::Error) -> Failure {
        Failure::Refused(Error::io("opening", &self.path, None, error))
    }

    /// Tries to reserve disk space for the next manifest, in `MANIFEST.next`. The reserved space
    /// lets the user open and truncate the log even on a full disk.
    pub(crate) fn restock(&mut self) {
        let next = self.directory.join(NEXT_NAME);
        // Try to reserve twice the length of this manifest. If that fails, reserve only
        // `least_ballast()` bytes.
        let lay = |wanted: u64| {
            disk::retry_interrupted(|| match self.disk.open(&next, OpenMode::ReadWrite) {
                Ok(file) if file.length()? >= wanted => file.length(),
                Ok(file) => file.reserve(wanted).map(|()| wanted),
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                    self.disk.open(&next, OpenMode::CreateNew)?.reserve(wanted).map(|()| wanted)
                }
                Err(error) => Err(error),
            })
        };
        let least = self.least_ballast();
        let outcome = lay(self.reserved.saturating_mul(2)).or_else(|_| lay(least));
        match outcome {
            Ok(ballast) => (self.ballast, self.shortage) = (ballast, None),
            // Ignore this error, because `MANIFEST.next` still has the space that a previous call
            // reserved.
            Err(error) if disk::is_refusal(&error) && self.ballast > 0 => {}
            Err(error) => {
                tracing::debug!(%error, file = %next.display(),
                    "no space could be reserved for the next manifest yet");
                self.ballast = 0;
                self.shortage =
                    Some(Error::io_or_no_space("reserving space in", &next, least, error).of_log_file());
            }
        }
    }
}

/// Frees the space for a store with `bytes` from a queue's reserve. The ballast for a MANIFEST of
/// `manifest_bytes` stays.
pub(crate) fn lend_reserve(disk: &dyn Disk, directory: &Path, manifest_bytes: u64, bytes: u64) {
    const HEAD_AND_ROUNDING: u64 = 8 << 10;
    let lent = disk::retry_interrupted(|| {
        let file = disk.open(&directory.join(NEXT_NAME), OpenMode::ReadWrite)?;
        let length = file.length()?;
        let least = manifest_bytes.saturating_add(ROOM_BYTES).min(length);
        file.set_length(length.saturating_sub(bytes.saturating_add(HEAD_AND_ROUNDING)).max(least))
    });
    if let Err(error) = lent {
        tracing::debug!(%error, "the recovery does without the queue's reserve");
    }
}

/// Replaces the ballast `next` by an empty file, and reserves `length` bytes in it.
fn create_next(disk: &dyn Disk, next: &Path, length: u64) -> Result<Arc<dyn DiskFile>> {
    disk::remove_if_present(disk, next).map_err(|error| Error::io("creating", next, None, error))?;
    let file = disk::retry_interrupted(|| disk.open(next, OpenMode::CreateNew))
        .map_err(|error| Error::io_or_no_space("creating", next, length, error).of_log_file())?;
    disk::retry_interrupted(|| file.reserve(length))
        .map_err(|error| Error::io_or_no_space("reserving space in", next, length, error).of_log_file())?;
    Ok(file)
}

/// Creates the file for the MANIFEST of a new log. The caller must write all `length` bytes.
///
/// A power cut can leave any bytes in that file, and no other file shows yet that the directory is
/// a log's. So the length is durable before the first write, and [`foreign`](super::foreign) can
/// recognise the file by it.
fn create_first(disk: &dyn Disk, next: &Path, length: u64) -> Result<Arc<dyn DiskFile>> {
    let create = || disk::retry_interrupted(|| disk.open(next, OpenMode::CreateNew));
    let created = create().or_else(|error| match error.kind() {
        std::io::ErrorKind::AlreadyExists => disk::remove_if_present(disk, next).and_then(|()| create()),
        _ => Err(error),
    });
    let file =
        created.map_err(|error| Error::io_or_no_space("creating", next, length, error).of_log_file())?;
    disk::retry_interrupted(|| file.set_length(length))
        .map_err(|error| Error::io_or_no_space("reserving space in", next, length, error).of_log_file())?;
    disk::sync_file(disk, file.as_ref()).map_err(|error| Error::failed_sync(next, error))?;
    Ok(file)
}

/// Renames the new manifest `file` from `next` to `path`.
fn put_in_place(disk: &dyn Disk, file: &dyn DiskFile, next: &Path, path: &Path) -> Result<(), Failure> {
    let Err(error) = disk::retry_interrupted(|| disk.rename(next, path)) else {
        file.renamed(path);
        return Ok(());
    };
    let error = Error::io("renaming to", path, None, error);
    if !error.is_busy_file() || mutant::on(Mutant::BusyPoisons) {
        return Err(Failure::Unknown(error));
    }
    // The file has edits that the log now refuses, so no repair may find them. Another program may
    // keep it from being deleted, but not from being emptied through this handle.
    disk::retry_interrupted(|| file.set_length(0))
        .map_err(|error| Failure::Unknown(Error::io("emptying", next, None, error)))?;
    Err(Failure::Refused(error))
}

/// Rejects an edit if an id or an offset is too large. `Edit::decode` cannot read such large
/// values.
fn check_readable(directory: &Path, edits: &[Edit]) -> Result<(), Failure> {
    let unreadable = edits.iter().find_map(|edit| Edit::decode(&edit.encode()).err());
    unreadable.map_or(Ok(()), |defect| {
        let what = format!("an id or an offset is too large: {defect}");
        Err(Failure::Refused(damage(directory, None, what, None).into()))
    })
}

/// Deletes a file if it exists.
pub(crate) fn remove_if_present(disk: &dyn Disk, path: &Path) -> Result<()> {
    disk::remove_if_present(disk, path).map_err(|error| Error::io("removing", path, None, error))
}
