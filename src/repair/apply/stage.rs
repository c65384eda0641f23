//! Writes the new files of a repair into a separate directory, before the repair moves any file.
//!
//! When `stage` returns, all new files and their directory entries are durable.

use std::io;
use std::io::ErrorKind::{NotFound, PermissionDenied};
use std::path::Path;
use std::sync::Arc;

use super::journal::{Journal, PutIn};
use crate::disk::{self, Disk, DiskFile, OpenMode};
use crate::error::{Error, Result};
use crate::format::frame::Seed;
use crate::format::names;
use crate::manifest::file::encode;
use crate::manifest::{self, Close, State, snapshot_file};
use crate::recovery::apply::{Copied, copy_records, read_sectors};
use crate::recovery::copy_is_named;
use crate::repair::files::corrected_view::View;
use crate::repair::files::places::Reach;
use crate::repair::mend::Mend;
use crate::repair::plan::Plan;
use crate::repair::search::snapshots::SnapshotCopy;
use crate::segment::index::MemoryIndex;
use crate::segment::store::{Base, FIRST_FRAME, Store, encode_base};
use crate::segment::{encode_index, record_count, scan_all_frames};
use crate::support::mutant::{self, Mutant};
use crate::support::sort;

/// The number of bytes that are copied at once.
const PIECE_BYTES: usize = 1 << 20;

/// How much space the new MANIFEST reserves for later edits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Room {
    /// The usual amount of space.
    Usual,
    /// Use as little disk space as possible, because the disk is full.
    Least,
}

/// Writes the new files of `plan` into `target`. Returns the journal, which lists the files that
/// must be moved.
pub(crate) fn stage(reach: Reach<'_>, target: &Path, plan: &Plan, room: Room) -> Result<Journal> {
    let Reach { disk, directory, places } = reach;
    let view = View::new(disk, directory, places, &plan.arranged);
    let disk: &dyn Disk = &view;
    let mut state = plan.state.clone();
    let mut put_in = Vec::new();
    for mend in &plan.mends {
        let length = rewrite(disk, directory, target, &state, mend)?;
        put_in.push(PutIn { name: names::store(mend.id), length, checksum: None });
    }
    if let Some(copy) = &plan.copy {
        let Copied { store, index } = copy_records(disk, directory, target, &state, copy)?;
        let length = store.published();
        put_in.push(PutIn { name: names::store(copy.id), length: store.reserved(), checksum: None });
        let count = index.len();
        put_in.push(write_index(disk, target, &state.uuid, copy.id, length, &index, count)?);
        copy_is_named(&mut state, copy, length);
        state.closed = Some(Close { length, next_offset: plan.offsets.end });
    }
    for id in &plan.indexes {
        let mended = plan.mends.iter().any(|mend| mend.id == *id);
        put_in.extend(index(disk, if mended { target } else { directory }, target, &state, *id)?);
    }
    for copy in &plan.snapshots {
        put_in.push(write_snapshot(reach, target, &state.uuid, copy)?);
    }
    if mutant::on(Mutant::RepairWithoutClose) {
        state.closed = None;
    }
    put_in.push(write_manifest(disk, directory, target, plan, &state, room)?);
    sync_dir(disk, target)?;
    Ok(Journal { out: plan.take_out.clone(), put_in, ballast: None, lock: None })
}

#[track_caller]
pub(crate) fn sync_dir(disk: &dyn Disk, path: &Path) -> Result<()> {
    disk::sync_dir(disk, path).map_err(|error| Error::failed_sync(path, error))
}

/// Syncs the stores that stay in the log as they are. An earlier repair may have corrected one of them in
/// place, and been killed before its sync. Such a store looks intact until a power cut.
pub(super) fn sync_kept_stores(disk: &dyn Disk, directory: &Path, plan: &Plan) -> Result<()> {
    let replaced = sort::into_set(plan.take_out.iter().map(String::as_str));
    let stores = plan.state.segments.keys().map(|id| names::store(*id));
    for name in stores.filter(|name| !replaced.contains(name.as_str())) {
        let path = directory.join(name);
        let file = match disk::retry_interrupted(|| disk.open(&path, OpenMode::ReadWrite)) {
            Ok(file) => file,
            // No repair can have written to such a store.
            Err(error) if matches!(error.kind(), NotFound | PermissionDenied) => continue,
            Err(error) => return Err(Error::io("opening", &path, None, error)),
        };
        disk::sync_file(disk, file.as_ref()).map_err(|error| Error::failed_sync(&path, error))?;
    }
    Ok(())
}

/// Creates the file `path`, and reserves `length` bytes for it.
fn create(disk: &dyn Disk, path: &Path, length: u64) -> Result<Arc<dyn DiskFile>> {
    let file = disk::retry_interrupted(|| disk.open(path, OpenMode::CreateNew))
        .map_err(|error| Error::io_or_no_space("creating", path, length, error))?;
    disk::retry_interrupted(|| file.reserve(length))
        .map_err(|error| Error::io_or_no_space("reserving space in", path, length, error))?;
    Ok(file)
}

fn write(file: &dyn DiskFile, path: &Path, bytes: &[u8], position: u64) -> Result<()> {
    disk::write_all_at(file, bytes, position)
        .map_err(|error| Error::io_or_no_space("writing", path, bytes.len() as u64, error))
}

#[track_caller]
fn sync_file(disk: &dyn Disk, file: &dyn DiskFile, path: &Path) -> Result<()> {
    disk::sync_file(disk, file).map_err(|error| Error::failed_sync(path, error))
}

pub(crate) fn write_file(disk: &dyn Disk, path: &Path, bytes: &[u8], length: u64) -> Result<()> {
    let file = create(disk, path, length)?;
    write(file.as_ref(), path, bytes, 0)?;
    sync_file(disk, file.as_ref(), path)
}

/// Rewrites a store. The new file has a correct head, a correct base sector, and the old frames.
/// Unreadable bytes become zeros, unless the plan counts on them.
fn rewrite(disk: &dyn Disk, directory: &Path, target: &Path, state: &State, mend: &Mend) -> Result<u64> {
    let name = names::store(mend.id);
    let (from, to) = (directory.join(&name), target.join(&name));
    let source = disk::retry_interrupted(|| disk.open(&from, OpenMode::Read))
        .map_err(|error| Error::io("opening", &from, None, error))?;
    let length = disk::retry_interrupted(|| source.length())
        .map_err(|error| Error::io("measuring", &from, None, error))?;
    // Do not preallocate, so that a sparse file stays sparse.
    let file = create(disk, &to, 0)?;
    disk::retry_interrupted(|| file.set_length(length))
        .map_err(|error| Error::io_or_no_space("extending", &to, length, error))?;
    let mut piece = vec![0; PIECE_BYTES];
    let mut position = FIRST_FRAME;
    loop {
        position = source.next_data(position).unwrap_or(position).max(position);
        if position >= length {
            break;
        }
        let take = usize::try_from(length - position).unwrap_or(PIECE_BYTES).min(PIECE_BYTES);
        let bytes = piece.get_mut(..take).unwrap_or_default();
        read_what_can_be_read(source.as_ref(), bytes, position, mend)
            .map_err(|error| Error::failed_read(&from, Some(position), error))?;
        write(file.as_ref(), &to, bytes, position)?;
        position += take as u64;
    }
    write(file.as_ref(), &to, &first_sectors(state, mend), 0)?;
    sync_file(disk, file.as_ref(), &to)?;
    Ok(length)
}

/// The correct head and base sector of a store.
pub(crate) fn first_sectors(state: &State, mend: &Mend) -> Vec<u8> {
    let seed = Seed::of_segment(&state.uuid, mend.id);
    let epoch = mend.epoch.unwrap_or(state.history.current().id);
    [mend.head.encode(), encode_base(Base { offset: mend.base, epoch }, seed)].concat()
}

/// Copies a snapshot. Reads the result, because the source may have changed since the survey.
fn write_snapshot(reach: Reach<'_>, target: &Path, uuid: &[u8; 16], copy: &SnapshotCopy) -> Result<PutIn> {
    let (name, length) = (names::file(copy.entry.id), snapshot_file::file_length(&copy.entry));
    let failed = |error| Error::failed_read(copy.file.path(), None, error);
    let (source, path) = (reach.open(&copy.file).map_err(failed)?, target.join(&name));
    let (file, mut piece) = (create(reach.disk, &path, length)?, vec![0; PIECE_BYTES]);
    for position in (0..length).step_by(PIECE_BYTES) {
        piece.truncate(usize::try_from(length - position).unwrap_or(PIECE_BYTES));
        disk::read_exact_at(source.as_ref(), &mut piece, position).map_err(failed)?;
        write(file.as_ref(), &path, &piece, position)?;
    }
    sync_file(reach.disk, file.as_ref(), &path)?;
    if snapshot_file::check(reach.disk, target, uuid, &copy.entry)?.is_some() {
        let from = names::shell(copy.file.path());
        let why =
            format!("{from} is no longer an intact copy of {name}. Nothing was changed. Make a new plan");
        return Err(Error::RepairRefused { why });
    }
    Ok(PutIn { name, length, checksum: None })
}

/// Reads `file` into the buffer `bytes`, starting at `position`. Uses zeros for sectors that the
/// disk cannot read. Fails if the survey could still read a frame in such a sector, because the
/// plan does not list its record as lost.
pub(crate) fn read_what_can_be_read(
    file: &dyn DiskFile,
    bytes: &mut [u8],
    position: u64,
    mend: &Mend,
) -> io::Result<()> {
    if disk::read_exact_at(file, bytes, position).is_ok() || read_sectors(file, bytes, position) {
        return Ok(());
    }
    let length = bytes.len();
    let index = |at: u64| usize::try_from(at.saturating_sub(position)).unwrap_or(length).min(length);
    for frames in mend.intact.iter() {
        let part = bytes.get_mut(index(frames.start)..index(frames.end)).unwrap_or_default();
        disk::read_exact_at(file, part, frames.start.max(position))?;
    }
    Ok(())
}

/// Writes the index of a sealed segment. `from` is the directory that contains the segment's store.
fn index(disk: &dyn Disk, from: &Path, target: &Path, state: &State, id: u64) -> Result<Option<PutIn>> {
    let Some((segment, seal)) = state.segments.get(&id).and_then(|s| Some((s, s.seal?))) else {
        return Ok(None);
    };
    let store = Store::open(disk, from, &state.uuid, id, OpenMode::Read, seal.length, 0)?;
    // If the MANIFEST has no first offset for this segment, use the end of its predecessor.
    let before = state.segments.range(..id).next_back().and_then(|(_, before)| before.seal);
    let base = segment.base.or(before.map(|seal| seal.next_offset)).unwrap_or(state.front);
    let count = record_count(base, seal.next_offset, seal.length);
    let (index, _) = scan_all_frames(&store, base, count, seal.length)?;
    write_index(disk, target, &state.uuid, id, seal.length, &index, count).map(Some)
}

fn write_index(
    disk: &dyn Disk,
    target: &Path,
    uuid: &[u8; 16],
    id: u64,
    store_length: u64,
    index: &MemoryIndex,
    count: u32,
) -> Result<PutIn> {
    let bytes = encode_index(uuid, id, store_length, index, count);
    let (name, length) = (names::index(id), bytes.len() as u64);
    write_file(disk, &target.join(&name), &bytes, length)?;
    Ok(PutIn { name, length, checksum: None })
}

fn write_manifest(
    disk: &dyn Disk,
    directory: &Path,
    target: &Path,
    plan: &Plan,
    state: &State,
    room: Room,
) -> Result<PutIn> {
    let encoded = encode(directory, state, plan.generation)?;
    let length = match room {
        Room::Usual => encoded.reserved,
        Room::Least => encoded.least(),
    };
    let mut bytes = encoded.bytes(&state.uuid, plan.generation, length);
    let path = target.join(manifest::FILE_NAME);
    write_file(disk, &path, &bytes, length)?;
    bytes.resize(usize::try_from(length).unwrap_or(bytes.len()).max(bytes.len()), 0);
    let checksum = Some(crc32fast::hash(&bytes));
    Ok(PutIn { name: manifest::FILE_NAME.to_string(), length, checksum })
}
