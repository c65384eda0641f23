//! A view of a log's directory. In this view, every store is complete and has the right name.
//!
//! The survey uses this view to read the log as if it were already repaired. The real files must
//! not change until the caller accepts the plan. When the repair writes the new stores, it copies
//! their content from this view.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::places::{FileAt, Places, Reach};
use super::virtual_file::{Content, ReadOnly};
use crate::disk::{DirectoryEntry, Disk, DiskFile, OpenMode, wrap};
use crate::format::names;
use crate::support::sort;

/// Maps segment ids to the paths of misnamed or misplaced stores. The paths are relative to the
/// log's directory.
pub(crate) type Misnamed = BTreeMap<u64, String>;

/// Where the bytes of a `Patch` come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum From {
    /// Read the bytes from the store's own file, at the same position.
    Own,
    /// Read the bytes from the given file and position. The bytes may also come from another
    /// position in the store's own file.
    File(FileAt, u64),
    /// Use zeros, because no file contains these bytes.
    Zeros,
    /// Use this reassembled frame.
    Memory(Arc<[u8]>),
}

/// Replaces or corrects one byte range of a store. The change exists only in the `View`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Patch {
    pub(crate) at: Range<u64>,
    pub(crate) from: From,
    /// An XOR mask that corrects a flipped bit. The mask applies to every byte in `at`.
    pub(crate) flip: u8,
}

/// Describes how to assemble a store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Patched {
    /// Whether the patches are applied on top of the store's existing file. If `false`, all bytes
    /// outside the patches are zeros.
    pub(crate) has_own: bool,
    /// The length of the complete store.
    pub(crate) length: u64,
    /// The patches, sorted by position. Patches never overlap.
    pub(crate) patches: Vec<Patch>,
}

/// Describes which files contain the stores of a log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Arrangement {
    pub(crate) misnamed: Misnamed,
    pub(crate) patched: BTreeMap<u64, Patched>,
}

/// A view of a log's directory. In this view, the stores have the names and the content that an
/// [`Arrangement`] describes.
#[derive(Debug)]
pub(crate) struct View<'a> {
    inner: &'a dyn Disk,
    directory: PathBuf,
    places: &'a Places,
    arranged: &'a Arrangement,
    /// A store's file name can contain the wrong segment id. This set holds those wrong ids.
    taken: BTreeSet<u64>,
}

impl<'a> View<'a> {
    pub(crate) fn new(
        inner: &'a dyn Disk,
        directory: &Path,
        places: &'a Places,
        arranged: &'a Arrangement,
    ) -> View<'a> {
        let taken = arranged.misnamed.values().filter_map(|path| names::id_of_store(path)).collect();
        View { inner, directory: directory.to_path_buf(), places, arranged, taken }
    }

    /// Returns two ids for each misnamed store: its real id, and the id in its file name.
    pub(crate) fn moved(&self) -> BTreeSet<u64> {
        self.taken.iter().chain(self.arranged.misnamed.keys()).copied().collect()
    }

    /// If `path` is the path of a store, returns the segment id.
    fn store(&self, path: &Path) -> Option<u64> {
        let inside = path.parent() == Some(self.directory.as_path());
        path.file_name().and_then(|name| name.to_str()).filter(|_| inside).and_then(names::id_of_store)
    }

    /// Returns the current path of store `id` on disk, even if the file was renamed.
    fn real(&self, id: u64) -> Option<PathBuf> {
        match self.arranged.misnamed.get(&id) {
            Some(path) => Some(self.directory.join(path)),
            // Despite its name, the file `<id>.store` belongs to another segment. So segment `id`
            // has no file.
            None if self.taken.contains(&id) => None,
            None => Some(self.directory.join(names::store(id))),
        }
    }

    fn patched(&self, id: u64, patched: &Patched) -> io::Result<Arc<dyn DiskFile>> {
        let reach = Reach { disk: self.inner, directory: &self.directory, places: self.places };
        let own = self.real(id).filter(|_| patched.has_own);
        let own = own.map(|path| self.inner.open(&path, OpenMode::Read)).transpose()?;
        let mut files = BTreeMap::new();
        for patch in &patched.patches {
            if let From::File(file, _) = &patch.from
                && !files.contains_key(file)
            {
                files.insert(file.clone(), reach.open(file)?);
            }
        }
        let own_length = own.as_ref().map_or(Ok(0), |own| own.length())?;
        Ok(Arc::new(ReadOnly(PatchedFile { own, own_length, files, patched: patched.clone() })))
    }
}

impl wrap::DiskHooks for View<'_> {
    fn inner(&self) -> &dyn Disk {
        self.inner
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        let mut entries = self.inner.list(path)?;
        if path == self.directory {
            let (misnamed, patched) = (&self.arranged.misnamed, &self.arranged.patched);
            let is_elsewhere =
                |id: u64| self.taken.contains(&id) || misnamed.contains_key(&id) || patched.contains_key(&id);
            entries.retain(|entry| names::id_of_store(&entry.name).is_none_or(|id| !is_elsewhere(id)));
            for (id, path) in misnamed.iter().filter(|(id, _)| !patched.contains_key(id)) {
                let length = self.inner.open(&self.directory.join(path), OpenMode::Read)?.length()?;
                entries.push(DirectoryEntry { name: names::store(*id), is_directory: false, length });
            }
            entries.extend(patched.iter().map(|(id, patched)| DirectoryEntry {
                name: names::store(*id),
                is_directory: false,
                length: patched.length,
            }));
            sort::by(&mut entries, |one, other| one.name.cmp(&other.name));
        }
        Ok(entries)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        match self.store(path) {
            Some(id) if self.arranged.patched.contains_key(&id) => Ok(true),
            Some(id) => self.real(id).map_or(Ok(false), |path| self.inner.exists(&path)),
            None => self.inner.exists(path),
        }
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let Some(id) = self.store(path) else { return self.inner.open(path, mode) };
        if let Some(patched) = self.arranged.patched.get(&id) {
            return self.patched(id, patched);
        }
        match self.real(id) {
            Some(path) => self.inner.open(&path, mode),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }
}

/// A read-only store that is assembled from several files.
struct PatchedFile {
    own: Option<Arc<dyn DiskFile>>,
    own_length: u64,
    files: BTreeMap<FileAt, Arc<dyn DiskFile>>,
    patched: Patched,
}

impl fmt::Debug for PatchedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PatchedFile").field("patched", &self.patched).finish_non_exhaustive()
    }
}

impl PatchedFile {
    /// Returns the patch at `position`, or `Err` if no patch covers it. `Err` contains the start of
    /// the next patch, or the file's length if no patch follows.
    fn patch(&self, position: u64) -> Result<&Patch, u64> {
        let patches = &self.patched.patches;
        match patches.get(patches.partition_point(|patch| patch.at.end <= position)) {
            Some(patch) if patch.at.start <= position => Ok(patch),
            Some(next) => Err(next.at.start),
            None => Err(self.patched.length),
        }
    }

    fn read_own(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        match &self.own {
            Some(own) if position < self.own_length => own.read_at(buffer, position),
            _ => {
                buffer.fill(0);
                Ok(buffer.len())
            }
        }
    }
}

/// Shortens `buffer`, so that a read at `position` stops at `end`.
fn until(buffer: &mut [u8], position: u64, end: u64) -> &mut [u8] {
    let take = usize::try_from(end.saturating_sub(position)).unwrap_or(usize::MAX).min(buffer.len());
    buffer.get_mut(..take).unwrap_or_default()
}

impl Content for PatchedFile {
    fn length(&self) -> u64 {
        self.patched.length
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        if position >= self.patched.length {
            return Ok(0);
        }
        let patch = match self.patch(position) {
            Ok(patch) => patch,
            Err(next) => {
                let end = if position < self.own_length { next.min(self.own_length) } else { next };
                return self.read_own(until(buffer, position, end), position);
            }
        };
        let buffer = until(buffer, position, patch.at.end);
        let read = match &patch.from {
            From::Own => self.read_own(buffer, position)?,
            From::File(file, start) => {
                let from = start.saturating_add(position - patch.at.start);
                self.files.get(file).map_or(Ok(0), |file| file.read_at(buffer, from))?
            }
            From::Memory(bytes) => {
                let skipped = usize::try_from(position - patch.at.start).unwrap_or(usize::MAX);
                io::Read::read(&mut bytes.get(skipped..).unwrap_or_default(), buffer)?
            }
            From::Zeros => {
                buffer.fill(0);
                buffer.len()
            }
        };
        buffer.iter_mut().take(read).for_each(|byte| *byte ^= patch.flip);
        Ok(read)
    }

    fn next_data(&self, position: u64) -> io::Result<u64> {
        let mut position = position;
        loop {
            match (self.patch(position), &self.own) {
                (Ok(patch), _) if patch.from == From::Zeros => position = patch.at.end,
                (Ok(_), _) => return Ok(position),
                (Err(next), Some(own)) if position < self.own_length => {
                    return Ok(own.next_data(position)?.min(next));
                }
                (Err(next), _) if next < self.patched.length => position = next,
                (Err(_), _) => return Ok(self.patched.length),
            }
        }
    }
}
