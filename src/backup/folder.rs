//! The files of a directory that receives a copy of a log: a backup, or a restored log.
//!
//! Invariants: a file gets its final name only after its bytes are durable. While the directory has
//! stores but no MANIFEST, the marker `BACKUP.unfinished` exists.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::bytes::Bytes;
use super::part::{Copy, Part};
use crate::disk::{self, Disk, DiskFile, DiskLock, Entered, OpenMode};
use crate::error::{Error, Result};
use crate::format::names;
use crate::format::scan::{self, Source};
use crate::manifest::State;
use crate::manifest::file::{ManifestFile, remove_if_present};
use crate::manifest::log_directory::{durable_directory, enter, lock, lock_deferring_id};
use crate::recovery::{self, Listing};
use crate::segment::index::{INDEX_HEADER_BYTES, IndexHeader, MemoryIndex};
use crate::segment::{self, Place, SealedEnd};

/// The marker of a restore has this text after the uuid.
const RESTORE: &[u8] = b"restore";
const MOST_NOTE_BYTES: u64 = 64 << 10;

/// What the marker says about the interrupted work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Marker {
    pub(super) uuid: [u8; 16],
    pub(super) is_restore: bool,
}

/// See the module's documentation.
pub(super) struct Folder {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) directory: PathBuf,
    lock: Option<Box<dyn DiskLock>>,
}

impl Folder {
    /// Returns `None` if the directory does not exist.
    pub(super) fn open(disk: &Arc<dyn Disk>, path: &Path) -> Result<Option<Folder>> {
        match enter(disk, path) {
            Err(Error::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => Ok(None),
            entered => {
                entered.map(|Entered { disk, directory }| Some(Folder { disk, directory, lock: None }))
            }
        }
    }

    /// Creates the directory if necessary, and locks it.
    pub(super) fn create(disk: &Arc<dyn Disk>, path: &Path) -> Result<Folder> {
        durable_directory(disk.as_ref(), path)?;
        let Entered { disk, directory } = enter(disk, path)?;
        let lock = lock_deferring_id(disk.as_ref(), &directory)?;
        Ok(Folder { disk, directory, lock: Some(lock) })
    }

    /// Completes the lock of [`Folder::create`], once the directory has a durable marker or MANIFEST.
    pub(super) fn write_deferred_id(&self) {
        if let Some(lock) = &self.lock {
            lock.write_deferred_id();
        }
    }

    /// Returns another handle for the directory.
    pub(super) fn unlocked(&self) -> Folder {
        Folder { disk: self.disk.clone(), directory: self.directory.clone(), lock: None }
    }

    pub(super) fn lock(&mut self) -> Result<()> {
        self.lock = Some(lock(self.disk.as_ref(), &self.directory)?);
        Ok(())
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    pub(super) fn store(&self, id: u64) -> PathBuf {
        self.path(&names::file(id))
    }

    pub(super) fn temporary(&self, id: u64) -> PathBuf {
        self.path(&names::temporary(id))
    }

    pub(super) fn exists(&self, path: &Path) -> Result<bool> {
        disk::retry_interrupted(|| self.disk.exists(path))
            .map_err(|error| Error::io("looking for", path, None, error))
    }

    /// Lists snapshots among the stores, because a backup keeps and retires them alike.
    pub(super) fn list(&self) -> Result<Listing> {
        let mut listing = recovery::list(self.disk.as_ref(), &self.directory)?;
        listing.stores.append(&mut listing.snapshots);
        Ok(listing)
    }

    /// Returns `None` if there is no marker, or if a crash left it incomplete. Such a crash came
    /// before the first store was copied.
    pub(super) fn marker(&self) -> Result<Option<Marker>> {
        let file = Bytes::at(self.disk.as_ref(), self.path(names::UNFINISHED_BACKUP), 64)?;
        let mut bytes = Vec::new();
        let is_read = file.load(0, 64, &mut bytes)?;
        let content = bytes.split_first_chunk().filter(|(uuid, _)| is_read && **uuid != [0; 16]);
        Ok(content.map(|(uuid, rest)| Marker { uuid: *uuid, is_restore: rest == RESTORE }))
    }

    pub(super) fn mark(&self, marker: Marker) -> Result<()> {
        let path = self.path(names::UNFINISHED_BACKUP);
        let content = [&marker.uuid[..], if marker.is_restore { RESTORE } else { &[] }].concat();
        // Do not remove a marker that protects stores. It may only be overwritten.
        let mode = if self.exists(&path)? { OpenMode::ReadWrite } else { OpenMode::CreateNew };
        let failed = |error| Error::io_or_no_space("writing", &path, 1, error);
        let file = disk::retry_interrupted(|| self.disk.open(&path, mode)).map_err(failed)?;
        disk::write_all_at(file.as_ref(), &content, 0).map_err(failed)?;
        disk::retry_interrupted(|| file.set_length(content.len() as u64)).map_err(failed)?;
        self.sync_file(file.as_ref(), &path)?;
        self.sync_dir(&self.directory)?;
        self.write_deferred_id();
        Ok(())
    }

    /// Creates the file `path` with `bytes`, but does not sync it. Returns the file, and the
    /// checksum of the bytes. The checksum is `None` if the source could not be read.
    pub(super) fn write_new(
        &self,
        path: &Path,
        bytes: &Bytes,
        on_bytes: &mut dyn FnMut(u64),
    ) -> Result<(Arc<dyn DiskFile>, Option<u32>)> {
        let failed = |error| Error::io_or_no_space("writing", path, bytes.length(), error);
        self.remove(path)?;
        let mut write = || {
            let file =
                disk::retry_interrupted(|| self.disk.open(path, OpenMode::CreateNew)).map_err(failed)?;
            // Preallocate the file, so that a full disk is noticed at once.
            if bytes.length() > 0 {
                disk::retry_interrupted(|| file.reserve(bytes.length())).map_err(failed)?;
            }
            let checksum = write_at(file.as_ref(), path, bytes, 0, on_bytes)?;
            Ok((file, checksum))
        };
        write().inspect_err(|_| drop(self.remove(path)))
    }

    /// Reads a small text file. Returns `None` if it is missing, or is no text.
    pub(super) fn read_note(&self, path: &Path) -> Result<Option<String>> {
        let file = Bytes::at(self.disk.as_ref(), path.to_path_buf(), MOST_NOTE_BYTES)?;
        let mut bytes = Vec::new();
        let is_read = file.load(0, MOST_NOTE_BYTES, &mut bytes)?;
        Ok(String::from_utf8(bytes).ok().filter(|text| is_read && !text.is_empty()))
    }

    /// Replaces a small text file. It is not synced, because no backup depends on it.
    pub(super) fn write_note(&self, path: &Path, text: &str) -> Result<()> {
        let mut bytes = Bytes::default();
        bytes.push_literal(text.as_bytes().to_vec());
        self.write_new(path, &bytes, &mut |_| {}).map(drop)
    }

    #[track_caller]
    pub(super) fn sync_file(&self, file: &dyn DiskFile, path: &Path) -> Result<()> {
        disk::sync_file(self.disk.as_ref(), file).map_err(|error| Error::failed_sync(path, error))
    }

    #[track_caller]
    pub(super) fn sync_dir(&self, directory: &Path) -> Result<()> {
        disk::sync_dir(self.disk.as_ref(), directory).map_err(|error| Error::failed_sync(directory, error))
    }

    pub(super) fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        disk::retry_interrupted(|| self.disk.rename(from, to))
            .map_err(|error| Error::io_or_no_space("renaming to", to, 1, error))
    }

    pub(super) fn remove(&self, path: &Path) -> Result<()> {
        remove_if_present(self.disk.as_ref(), path)
    }

    fn place(&self, part: &Part) -> Place {
        let (disk, directory) = (self.disk.clone(), self.directory.clone());
        Place { disk, directory, uuid: part.uuid, writable: true, use_maps: false }
    }

    pub(super) fn has_index(&self, part: &Part) -> bool {
        let sealed = SealedEnd { next_offset: part.end, length: part.length };
        segment::has_index(&self.place(part), part.id, part.base, sealed)
    }

    /// Returns the index of exactly `part`, if the directory has an intact one without gaps.
    pub(super) fn read_index(&self, part: &Part) -> Option<MemoryIndex> {
        let count = segment::record_count(part.base, part.end, part.length);
        let file = Bytes::at(self.disk.as_ref(), self.path(&names::index(part.id)), u64::MAX).ok()?;
        let mut head = [0; INDEX_HEADER_BYTES];
        file.read(0, &mut head).ok()?;
        let header = IndexHeader::parse(&head).ok()?;
        header.matches(part.id, part.seed().value(), count, part.length).ok()?;
        let mut body = Vec::new();
        file.load(INDEX_HEADER_BYTES as u64, header.body_bytes(), &mut body)
            .ok()
            .filter(|is_read| *is_read)?;
        let mut check = header.check_body();
        check.update(&body);
        check.finish().ok()?;
        let index = MemoryIndex::new();
        for ordinal in 0..count {
            index.push(header.lookup_in(&body, ordinal)?)?;
        }
        Some(index)
    }

    /// Returns the index of `part`, whose store has grown from `before`. Reads only the new records.
    pub(super) fn extended_index(&self, before: &Part, part: &Part) -> Result<Option<MemoryIndex>> {
        let Some(index) = self.read_index(before) else { return Ok(None) };
        let bytes = Bytes::at(self.disk.as_ref(), self.store(part.id), part.length)?;
        scan::follow(&bytes, &part.extent(before.length), index.len(), |frame| {
            if frame.header.kind.is_record() {
                // A position that does not fit leaves the index too short.
                let _ = index.push(frame.position);
            }
        });
        bytes.failure()?;
        let is_complete = part.base.checked_add(index.len().into()) == Some(part.end);
        Ok(is_complete.then_some(index))
    }

    /// Returns the length of the new file.
    pub(super) fn write_index(&self, part: &Part, index: &MemoryIndex) -> Result<u64> {
        let count = segment::record_count(part.base, part.end, part.length).min(index.len());
        segment::write_index(&self.place(part), part.id, part.length, index, count, true)?;
        let index = Bytes::at(self.disk.as_ref(), self.path(&names::index(part.id)), u64::MAX);
        Ok(index.map_or(0, |index| index.length()))
    }

    /// Checks the records of the store at `path`.
    pub(super) fn read(&self, part: &Part, path: PathBuf) -> Result<Copy> {
        part.read(Bytes::at(self.disk.as_ref(), path, part.length)?)
    }

    pub(super) fn write_manifest(&self, state: &State, generation: u64) -> Result<()> {
        let written = ManifestFile::create(self.disk.clone(), &self.directory, state.clone(), generation);
        written.map(drop).map_err(|failure| failure.into_error())
    }

    /// Removes `stores`, all temporary files, and the indexes that `state` does not need.
    pub(super) fn tidy(&self, listing: &Listing, state: &State, stores: &[u64]) -> Result<()> {
        let indexes =
            listing.indexes.keys().filter(|id| !state.segments.contains_key(id)).map(|id| names::index(*id));
        let temporary = listing.temporary.iter().filter(|name| *name != crate::manifest::NEXT_NAME).cloned();
        let names: Vec<String> =
            stores.iter().map(|id| names::file(*id)).chain(indexes).chain(temporary).collect();
        names.iter().try_for_each(|name| self.remove(&self.path(name)))?;
        // Without this sync, the removed files could reappear after a power cut.
        if names.is_empty() { Ok(()) } else { self.sync_dir(&self.directory) }
    }
}

/// Writes `bytes` at `start`. See [`Bytes::stream`] for the result.
pub(super) fn write_at(
    file: &dyn DiskFile,
    path: &Path,
    bytes: &Bytes,
    start: u64,
    on_bytes: &mut dyn FnMut(u64),
) -> Result<Option<u32>> {
    bytes.stream(|chunk, position| {
        disk::write_all_at(file, chunk, start + position)
            .map_err(|error| Error::io_or_no_space("writing", path, bytes.length() - position, error))?;
        on_bytes(start + position + chunk.len() as u64);
        Ok(())
    })
}

/// Returns the name of a file that shows that a directory is in use. Ignores stores and indexes.
pub(super) fn foreign_file(listing: &Listing) -> Option<&str> {
    let strange = listing.strange.iter().map(String::as_str).find(|name| *name != "lost+found");
    let quarantine = (!listing.quarantined.is_empty()).then_some(names::QUARANTINE);
    strange.or(quarantine).or((!listing.repairs.is_empty()).then_some(names::REPAIR))
}

/// Returns the name of any store or index.
pub(super) fn segment_file(listing: &Listing) -> Option<String> {
    let store = listing.stores.keys().next().map(|id| names::file(*id));
    store.or_else(|| listing.indexes.keys().next().map(|id| names::index(*id)))
}
