//! A disk that shows a log as a replay of its journal would leave it: the stores have the journal's
//! writes, and the MANIFEST has no link.
//!
//! Invariant: only files that are opened for reading differ from the real ones.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::part::Writes;
use crate::disk::wrap::{self, AsDisk};
use crate::disk::{self, DirectoryEntry, Disk, DiskFile, FileIdentity, Map, OpenMode};
use crate::format::names;
use crate::manifest::{self, link};

/// The links that a view hides. A link that appears later has a running writer, or had one since the
/// machine has started. So the stores show all its writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hidden {
    All,
    /// Nothing proves the end of this member.
    AllBut(u64),
    /// It is unknown which link the log had, or a copy must keep it.
    None,
}

/// The writes that one store may lack.
#[derive(Debug, Clone)]
pub(super) struct Patch {
    /// A repair can put another file in its place, in which the positions differ.
    pub(super) identity: Option<FileIdentity>,
    pub(super) writes: Arc<Writes>,
}

impl Patch {
    fn end(&self) -> u64 {
        self.writes.last_key_value().map_or(0, |(position, bytes)| position + bytes.len() as u64)
    }
}

/// See the module's documentation.
#[derive(Debug)]
pub(crate) struct View<D> {
    disk: D,
    directory: PathBuf,
    hidden: Hidden,
    patches: BTreeMap<u64, Patch>,
}

impl<D> View<D> {
    pub(super) fn new(disk: D, directory: &Path, hidden: Hidden, patches: BTreeMap<u64, Patch>) -> View<D> {
        View { disk, directory: directory.to_path_buf(), hidden, patches }
    }
}

impl<D: Deref<Target: AsDisk> + fmt::Debug + Send + Sync> wrap::DiskHooks for View<D> {
    fn inner(&self) -> &dyn Disk {
        self.disk.as_disk()
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        let mut entries = self.disk.list(path)?;
        for entry in entries.iter_mut().filter(|_| path == self.directory) {
            let patch = names::id_of_store(&entry.name).and_then(|id| self.patches.get(&id));
            entry.length = entry.length.max(patch.map_or(0, Patch::end));
        }
        Ok(entries)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.disk.open(path, mode)?;
        let name = path.strip_prefix(&self.directory).ok().and_then(Path::to_str);
        let Some(name) = name.filter(|_| mode == OpenMode::Read) else { return Ok(file) };
        if name == manifest::FILE_NAME && self.hidden != Hidden::None {
            return Ok(Arc::new(Unlinked { file, hidden: self.hidden }));
        }
        match names::id_of_store(name).and_then(|id| self.patches.get(&id)) {
            Some(patch) if patch.identity.is_none() || file.identity()? == patch.identity => {
                Ok(Arc::new(Patched { file, patch: patch.clone() }))
            }
            _ => Ok(file),
        }
    }
}

/// Copies the part of `bytes` that lies within `buffer`. Each has the position of its first byte.
fn overlay(buffer: &mut [u8], buffer_position: u64, bytes: &[u8], position: u64) {
    let distance = |from: u64, to: u64| usize::try_from(to.saturating_sub(from)).unwrap_or(usize::MAX);
    let target = buffer.get_mut(distance(buffer_position, position)..).unwrap_or_default();
    let source = bytes.get(distance(position, buffer_position)..).unwrap_or_default();
    for (to, from) in target.iter_mut().zip(source) {
        *to = *from;
    }
}

/// A MANIFEST.
#[derive(Debug)]
struct Unlinked {
    file: Arc<dyn DiskFile>,
    hidden: Hidden,
}

impl wrap::FileHooks for Unlinked {
    fn inner(&self) -> &dyn DiskFile {
        &*self.file
    }

    /// The link stays in a read that does not begin with the head, because no parser sees it there.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        if position > 0 {
            return self.file.read_at(buffer, position);
        }
        let count = disk::read_up_to(&*self.file, buffer, 0)?;
        let read = buffer.get_mut(..count).unwrap_or_default();
        if !link::may_be_linked(read) {
            return Ok(count);
        }
        let mut sector = [0; 512];
        disk::read_up_to(&*self.file, &mut sector, 0)?;
        if let Some((link, unlinked)) = link::split_off(&sector)
            && self.hidden != Hidden::AllBut(link.member)
        {
            overlay(read, 0, &unlinked, 0);
        }
        Ok(count)
    }
}

/// A store.
#[derive(Debug)]
struct Patched {
    file: Arc<dyn DiskFile>,
    patch: Patch,
}

impl Patched {
    /// The writes that end after `position`, in order.
    fn writes_from(&self, position: u64) -> impl Iterator<Item = (&u64, &Vec<u8>)> {
        let writes = &self.patch.writes;
        let first = writes.range(..=position).next_back().map_or(position, |(start, _)| *start);
        writes.range(first..).filter(move |(start, bytes)| **start + bytes.len() as u64 > position)
    }
}

impl wrap::FileHooks for Patched {
    fn inner(&self) -> &dyn DiskFile {
        &*self.file
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.file.length()?.max(self.patch.end()))
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let real = disk::read_up_to(&*self.file, buffer, position)?;
        // A power cut can undo the growth of the file.
        let patched = usize::try_from(self.patch.end().saturating_sub(position)).unwrap_or(usize::MAX);
        let count = real.max(patched.min(buffer.len()));
        let read = buffer.get_mut(..count).unwrap_or_default();
        read.get_mut(real..).unwrap_or_default().fill(0);
        let end = position.saturating_add(count as u64);
        for (start, bytes) in self.writes_from(position).take_while(|(start, _)| **start < end) {
            overlay(read, position, bytes, *start);
        }
        Ok(count)
    }

    fn next_data(&self, position: u64) -> io::Result<u64> {
        let real = self.file.next_data(position)?;
        let Some((patched, _)) = self.writes_from(position).next() else { return Ok(real) };
        let has_real_data = real < self.file.length()?;
        Ok(if has_real_data { real.min(*patched) } else { *patched }.max(position))
    }

    fn map(&self, _length: u64) -> io::Result<Option<Map>> {
        Ok(None)
    }
}
