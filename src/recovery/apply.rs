//! Applies a recovery plan.
//!
//! Recovery first copies records and syncs the copy. Then it writes the new MANIFEST, and finally
//! it moves or removes files. Invariant: the files listed in the old MANIFEST stay unchanged until
//! the new MANIFEST is durable. Recovery never removes a file listed in the new MANIFEST. So a
//! crash leaves either the complete old log or the complete new log.

use std::path::Path;
use std::sync::Arc;

use super::plan::{Copy, CopyPiece, Moved, Plan};
use super::reserved::Shortened;
use crate::disk::{self, Disk, DiskFile, OpenMode, SECTOR_BYTES};
use crate::error::{Damage, Error, Result};
use crate::format::frame::{self, HEADER_BYTES, HEADER_LENGTH, Kind, PayloadChecksum, Seed};
use crate::format::names;
use crate::manifest::file::{Failure, ManifestFile, remove_if_present};
use crate::manifest::{State, Watermark};
use crate::segment::bulk_writer::SegmentWriter;
use crate::segment::index::MemoryIndex;
use crate::segment::store::{self, Base, FIRST_FRAME, Origin, Store};
use crate::support::mutant::{self, Mutant};

/// The maximum number of stores in `quarantine/`. Above this limit, recovery removes the oldest
/// stores.
pub(crate) const QUARANTINE_FILES: usize = 64;
/// The maximum total size of the stores in `quarantine/`. Above this limit, recovery removes the
/// oldest stores, but never the newest one.
pub(crate) const QUARANTINE_BYTES: u64 = 1 << 30;
/// Recovery keeps at most this many deleted files open (see `Applied::unlinked`). A typical
/// recovery does not need more. The number is below the usual file descriptor limit.
const MOST_UNLINKED: usize = 16;

/// A new store with copied records. The store is complete and synced.
pub(crate) struct Copied {
    pub(crate) store: Store,
    pub(crate) index: MemoryIndex,
}

/// The result of applying a plan.
pub(crate) struct Applied {
    pub(crate) manifest: ManifestFile,
    pub(crate) copied: Option<Copied>,
    /// Store files that are deleted but still open. Closing them is slow, because the OS frees
    /// their space at that moment. So a background task closes them later. If the disk is full,
    /// recovery closes them immediately.
    pub(crate) unlinked: Vec<Arc<dyn DiskFile>>,
}

/// Applies `plan`.
///
/// # Errors
/// Returns an error if a file cannot be read or written. After an error, open the log again to
/// continue the recovery. After [`Error::NoSpace`], the log is unchanged.
pub(crate) fn apply(disk: &Arc<dyn Disk>, directory: &Path, plan: &mut Plan, old: &State) -> Result<Applied> {
    let copied = match plan.copy.clone() {
        Some(copy) => {
            let finished = copy_records(disk.as_ref(), directory, directory, old, &copy)?;
            plan.name_copy(&copy, finished.store.published());
            Some(finished)
        }
        None => None,
    };
    let created = ManifestFile::create(disk.clone(), directory, plan.state.clone(), plan.generation);
    let manifest = created.map_err(|failure| {
        if let (Failure::Refused(_), Some(copy)) = (&failure, &plan.copy) {
            // No manifest lists the copy, so it is safe to remove it and free its space.
            let _ = disk.remove(&directory.join(names::store(copy.id)));
        }
        failure.into_error()
    })?;
    for shortened in &plan.shorten {
        shorten(disk.as_ref(), directory, shortened)?;
    }
    for moved in &plan.quarantine {
        match quarantine(disk.as_ref(), directory, moved) {
            // Leave the store in the log's directory for now. It stays marked for quarantine in the
            // manifest. A future recovery will move it when the disk has space.
            Err(error) if error.is_no_space() => {
                tracing::warn!(%error, "the disk is full, so a file could not be moved to quarantine yet")
            }
            moved => moved?,
        }
    }
    let mut unlinked = Vec::new();
    for name in &plan.remove {
        let path = directory.join(name);
        // Deleting an open file is fast, because the OS frees its space only when the file is
        // closed. But the next recovery needs space for its manifest. So keep the file open only if
        // `MANIFEST.next` already reserves enough space.
        if manifest.has_ballast() && unlinked.len() < MOST_UNLINKED && names::id_of_store(name).is_some() {
            // Ignore an error from `open`, because the file must be deleted anyway.
            unlinked.extend(disk.open(&path, OpenMode::Read).ok());
        }
        remove_if_present(disk.as_ref(), &path)?;
    }
    if !plan.remove.is_empty() {
        // Sync the directory. Otherwise, the removed files could reappear after a power cut, and
        // leave no space for the next recovery.
        disk::sync_dir(disk.as_ref(), directory).map_err(|error| Error::failed_sync(directory, error))?;
    }
    if !plan.quarantine.is_empty() && disk.exists(&directory.join(names::QUARANTINE)).unwrap_or(false) {
        bound_quarantine(disk.as_ref(), directory)?;
    }
    Ok(Applied { manifest, copied, unlinked })
}

/// Syncs the stores that `plan` seals. No opening reads a sealed store, so none would notice if a power
/// cut changed it.
pub(crate) fn sync_before_sealing(disk: &dyn Disk, directory: &Path, plan: &Plan, old: &State) -> Result<()> {
    let gets_seal = |id: &u64| plan.state.segments.get(id).is_some_and(|segment| segment.seal.is_some());
    for id in old.unsealed().map(|(id, _)| id).filter(gets_seal) {
        let path = directory.join(names::store(id));
        let file = match disk::retry_interrupted(|| disk.open(&path, OpenMode::ReadWrite)) {
            // With `DamagePolicy::Serve`, a missing store can get a seal too.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            opened => opened.map_err(|error| Error::io("opening", &path, None, error))?,
        };
        disk::sync_file(disk, file.as_ref()).map_err(|error| Error::failed_sync(&path, error))?;
    }
    Ok(())
}

/// Truncates the unused space at the end of a store, and syncs the store. Without the sync, a power
/// cut could undo the truncation, and the space would stay wasted.
fn shorten(disk: &dyn Disk, directory: &Path, shortened: &Shortened) -> Result<()> {
    let path = directory.join(names::store(shortened.id));
    let cut = disk::retry_interrupted(|| {
        let file = disk.open(&path, OpenMode::ReadWrite)?;
        file.set_length(shortened.length).map(|()| file)
    });
    match cut {
        Ok(file) => disk::sync_file(disk, file.as_ref()).map_err(|error| Error::failed_sync(&path, error)),
        Err(error) => {
            tracing::warn!(%error, file = %path.display(),
                "unused space at the end of the file could not be freed");
            Ok(())
        }
    }
}

/// Frees space on a full disk, before the plan is applied. Removes spare and unlisted stores. Also
/// truncates any unfinished copy left by an interrupted recovery. The truncation removes the copy's
/// frames. The base sector stays, because it proves which records were durable.
///
/// # Errors
/// Returns an error if a file cannot be read or written.
pub(crate) fn make_room(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    plan: &mut Plan,
    old: &State,
    watermark: Option<Watermark>,
) -> Result<()> {
    cut_to_first_frame(disk.as_ref(), directory, &plan.leftover_copies)?;
    let spares = std::mem::take(&mut plan.unused);
    // A crash may have come after the MANIFEST dropped a store, for example in this function, or before it
    // listed a new one.
    let is_unlisted = |id: &u64| !old.segments.contains_key(id) && !plan.leftover_copies.contains(id);
    let unlisted = plan.remove.iter().filter_map(|name| names::id_of_store(name)).filter(is_unlisted);
    let mut needless = spares.clone();
    needless.extend(unlisted.filter(|_| !mutant::on(Mutant::DroppedStoresKept)));
    if needless.is_empty() {
        return Ok(());
    }
    let mut state = State { closed: None, ..old.clone() };
    state.segments.retain(|id, _| !spares.contains(id));
    let create = || {
        ManifestFile::create_unrecovered(disk.clone(), directory, state.clone(), plan.generation, watermark)
            .map_err(Failure::into_error)
    };
    match create() {
        // A power cut can take back the reservation for this MANIFEST.
        Err(error) if error.is_no_space() && !spares.is_empty() => {
            cut_to_first_frame(disk.as_ref(), directory, &spares)?;
            create()?
        }
        created => created?,
    };
    plan.generation = plan.generation.saturating_add(1);
    for id in needless {
        remove_if_present(disk.as_ref(), &directory.join(names::store(id)))?;
    }
    disk::sync_dir(disk.as_ref(), directory).map_err(|error| Error::failed_sync(directory, error))
}

fn cut_to_first_frame(disk: &dyn Disk, directory: &Path, ids: &[u64]) -> Result<()> {
    for id in ids {
        let path = directory.join(names::store(*id));
        let failed = |error| Error::io("cutting", &path, Some(FIRST_FRAME), error);
        let file = disk::retry_interrupted(|| disk.open(&path, OpenMode::ReadWrite)).map_err(failed)?;
        disk::retry_interrupted(|| file.set_length(FIRST_FRAME)).map_err(failed)?;
        // Otherwise, a power cut could take back the space that the next steps use.
        disk::sync_file(disk, file.as_ref()).map_err(|error| Error::failed_sync(&path, error))?;
    }
    Ok(())
}

/// Copies records from the stores in `directory` into a new store in `target`. Syncs the new store
/// and the `target` directory.
pub(crate) fn copy_records(
    disk: &dyn Disk,
    directory: &Path,
    target: &Path,
    state: &State,
    copy: &Copy,
) -> Result<Copied> {
    let head = store::Head {
        version: store::FORMAT_VERSION,
        origin: Origin::Copy,
        uuid: state.uuid,
        id: copy.id,
        created_millis: disk.now_millis(),
    };
    // Sync the store's head before writing any frame. With this order, a crash cannot leave frames
    // without a valid head.
    let fresh = Store::create(disk, target, head, copy.bytes())?;
    fill_copy(disk, directory, target, state, copy, fresh).inspect_err(|_| {
        // Remove the incomplete copy. The next attempt writes a new copy.
        let _ = disk.remove(&target.join(names::store(copy.id)));
    })
}

fn fill_copy(
    disk: &dyn Disk,
    directory: &Path,
    target: &Path,
    state: &State,
    copy: &Copy,
    fresh: Store,
) -> Result<Copied> {
    let base = Base { offset: copy.base, epoch: state.history.current().id };
    let mut writer = SegmentWriter::new(fresh, base);
    for piece in &copy.pieces {
        copy_piece(&mut writer, disk, directory, &state.uuid, piece)?;
    }
    writer.flush()?;
    writer.sync_file(disk)?;
    disk::sync_dir(disk, target).map_err(|error| Error::failed_sync(target, error))?;
    let (store, index) = writer.publish();
    Ok(Copied { store, index })
}

/// Copies the frames of `piece`, and verifies each frame while copying it. Marks the last copied
/// record as the end of a batch.
pub(crate) fn copy_piece(
    writer: &mut SegmentWriter,
    disk: &dyn Disk,
    directory: &Path,
    uuid: &[u8; 16],
    piece: &CopyPiece,
) -> Result<()> {
    let path = directory.join(names::store(piece.id));
    let file = disk::retry_interrupted(|| disk.open(&path, OpenMode::Read))
        .map_err(|error| Error::io("opening", &path, None, error))?;
    let seed = Seed::of_segment(uuid, piece.id);
    let end = piece.positions.end;
    let mut bytes = PieceBytes { file, path: &path, end, start: 0, buffer: Vec::new(), bad_sector: None };
    copy_frames(writer, &mut bytes, directory, seed, piece).map_err(|error| match (error, bytes.bad_sector) {
        (Error::Damaged(_), Some(cause)) => cause,
        (error, _) => error,
    })
}

fn copy_frames(
    writer: &mut SegmentWriter,
    bytes: &mut PieceBytes<'_>,
    directory: &Path,
    seed: Seed,
    piece: &CopyPiece,
) -> Result<()> {
    let path = bytes.path;
    let mut position = piece.positions.start;
    let mut ordinal = piece.ordinals.start;
    while ordinal < piece.ordinals.end {
        let changed = || -> Error {
            Damage {
                position: Some(position),
                ..Damage::of(directory, path, "the file changed during the recovery")
            }
            .into()
        };
        let header = bytes
            .at(position, HEADER_BYTES)?
            .and_then(frame::header_bytes)
            .and_then(frame::decode_header)
            .filter(|header| header.ordinal == ordinal)
            .ok_or_else(changed)?;
        let frame = bytes.at(position, header.frame_bytes())?.ok_or_else(changed)?;
        let (head, rest) = frame.split_first_chunk::<HEADER_LENGTH>().ok_or_else(changed)?;
        let payload = rest.get(..header.length as usize).ok_or_else(changed)?;
        let checksum = PayloadChecksum::of(payload);
        if !frame::verifies(head, checksum, seed) {
            return Err(changed());
        }
        if header.kind.is_record() {
            ordinal = ordinal.saturating_add(1);
            let kind = if ordinal == piece.ordinals.end { Kind::Record } else { header.kind };
            let (record, nanos) = frame::split_time(&header, payload);
            let checksum = if nanos.is_some() { PayloadChecksum::of(record) } else { checksum };
            writer.push(kind, record, checksum, nanos)?;
        }
        position = position.saturating_add(header.frame_bytes());
    }
    Ok(())
}

/// A buffered reader for a `CopyPiece`. It loads many frames with one disk read.
struct PieceBytes<'a> {
    file: Arc<dyn DiskFile>,
    path: &'a Path,
    /// The file position where the `CopyPiece` ends.
    end: u64,
    /// The position in the file where the buffer starts.
    start: u64,
    buffer: Vec<u8>,
    /// The error of a sector that the buffer has as zeros. A scan reads such a sector in the same way,
    /// and takes a record for intact if its checksum shows that it had zeros there.
    bad_sector: Option<Error>,
}

impl PieceBytes<'_> {
    /// Returns `length` bytes at `position`, or `None` if they extend beyond `end`.
    fn at(&mut self, position: u64, length: u64) -> Result<Option<&[u8]>> {
        const READ_BYTES: u64 = 1 << 20;
        let held = self.start.saturating_add(self.buffer.len() as u64);
        let Some(wanted) = position.checked_add(length).filter(|wanted| *wanted <= self.end) else {
            return Ok(None);
        };
        if position < self.start || wanted > held {
            let take = length.max(READ_BYTES).min(self.end.saturating_sub(position));
            // Read `READ_BYTES` bytes, or the whole frame if the frame is larger. Never read beyond
            // `end`.
            self.buffer.resize(usize::try_from(take).unwrap_or(usize::MAX), 0);
            self.start = position;
            if let Err(error) = disk::read_exact_at(self.file.as_ref(), &mut self.buffer, position) {
                let is_bad = !disk::is_refusal(&error)
                    && !read_sectors(self.file.as_ref(), &mut self.buffer, position);
                let error = Error::failed_read(self.path, Some(position), error);
                if !is_bad {
                    return Err(error);
                }
                self.bad_sector = Some(error);
            }
        }
        let from = usize::try_from(position.saturating_sub(self.start)).ok();
        let to = usize::try_from(wanted.saturating_sub(self.start)).ok();
        Ok(from.zip(to).and_then(|(from, to)| self.buffer.get(from..to)))
    }
}

/// Reads `bytes` at `position`, with zeros for each sector that cannot be read. Returns whether all could.
pub(crate) fn read_sectors(file: &dyn DiskFile, bytes: &mut [u8], position: u64) -> bool {
    let size = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
    let (first, rest) = bytes.split_at_mut(size(SECTOR_BYTES - position % SECTOR_BYTES).min(bytes.len()));
    let (mut at, mut is_whole) = (position, true);
    for sector in [first].into_iter().chain(rest.chunks_mut(size(SECTOR_BYTES))) {
        if disk::read_exact_at(file, sector, at).is_err() {
            sector.fill(0);
            is_whole = false;
        }
        at = at.saturating_add(sector.len() as u64);
    }
    is_whole
}

/// Moves a store to `quarantine/`, and writes the reason into a JSON file there.
fn quarantine(disk: &dyn Disk, directory: &Path, moved: &Moved) -> Result<()> {
    let aside = directory.join(names::QUARANTINE);
    match disk::retry_interrupted(|| disk.create_dir(&aside)) {
        Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
            return Err(Error::io_or_no_space("creating", &aside, 4096, error));
        }
        _ => {}
    }
    let name = names::store(moved.id);
    let note = format!(
        "{{\"file\":\"{name}\",\"segment\":{},\"why\":\"{}\",\"moved_millis\":{}}}\n",
        moved.id,
        moved.why,
        disk.now_millis()
    );
    let note_path = aside.join(format!("{name}.json"));
    remove_if_present(disk, &note_path)?;
    // Ignore a failure to write the JSON file, so that the log can open even on a full disk.
    let written = disk::retry_interrupted(|| disk.open(&note_path, OpenMode::CreateNew)).and_then(|file| {
        disk::write_all_at(file.as_ref(), note.as_bytes(), 0)
            .and_then(|()| disk::sync_file(disk, file.as_ref()))
    });
    if let Err(error) = written {
        tracing::warn!(%error, file = %note_path.display(),
            "the note about a file in quarantine could not be written");
    }
    let from = directory.join(&name);
    match disk::retry_interrupted(|| disk.rename(&from, &aside.join(&name))) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(Error::io("moving to quarantine", &from, None, error));
        }
        _ => {}
    }
    disk::sync_dir(disk, &aside).map_err(|error| Error::failed_sync(&aside, error))?;
    // No crash needs this sync: see `disk::sync_dir` on the source of a move.
    disk::sync_dir(disk, directory).map_err(|error| Error::failed_sync(directory, error))?;
    tracing::warn!(file = %from.display(), why = %moved.why, "moved to quarantine");
    Ok(())
}

/// Removes the oldest stores from `quarantine/` to enforce `QUARANTINE_FILES` and
/// `QUARANTINE_BYTES`.
fn bound_quarantine(disk: &dyn Disk, directory: &Path) -> Result<()> {
    let aside = directory.join(names::QUARANTINE);
    let entries = disk::retry_interrupted(|| disk.list(&aside))
        .map_err(|error| Error::io("listing", &aside, None, error))?;
    // Newer stores have higher ids, so sorting by name also sorts by age.
    let stores: Vec<_> = entries.iter().filter(|entry| names::id_of_store(&entry.name).is_some()).collect();
    let (mut files, mut bytes) = (0, 0u64);
    for entry in stores.iter().rev() {
        files += 1;
        bytes = bytes.saturating_add(entry.length);
        if files > QUARANTINE_FILES || (bytes > QUARANTINE_BYTES && files > 1) {
            remove_if_present(disk, &aside.join(&entry.name))?;
            remove_if_present(disk, &aside.join(format!("{}.json", entry.name)))?;
        }
    }
    Ok(())
}
