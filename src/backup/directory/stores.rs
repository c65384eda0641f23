//! Adds, extends and rewrites the stores of a backup directory.
//!
//! Invariant: bytes that a catalog names are never overwritten. A store grows in place only past
//! its piece, and only if no other directory shares the file.

use std::path::Path;
use std::sync::Arc;

use super::{Directory, retired_name};
use crate::backup::bytes::{self, Bytes, joined};
use crate::backup::folder::write_at;
use crate::backup::part::Part;
use crate::backup::report::Backup;
use crate::backup::vault::{Addition, Trouble};
use crate::disk::{self, Background, DiskFile, OpenMode};
use crate::error::{Error, Result};
use crate::format::names;
use crate::format::scan::Source;
use crate::manifest::catalog::Piece;
use crate::support::sync::scoped;

/// Links are replaced by copies only while this much space stays free, plus a tenth of the backup.
const AMPLE_BYTES: u64 = 1 << 30;

/// A store of this size is synced on a thread of its own, while the run copies the next one.
const OVERLAPPED_BYTES: u64 = 4 << 20;

/// The store that is being synced and renamed.
#[derive(Default)]
pub(super) struct Placing(Option<scoped::JoinHandle<Result<()>>>);

impl Placing {
    fn start(&mut self, work: impl Fn() -> Result<()> + Send + Sync + 'static) -> Result<()> {
        let work = Arc::new(work);
        let (theirs, named) = (work.clone(), scoped::Builder::new().name("stonelog-backup".to_string()));
        self.0 = disk::without_signals(|| named.spawn(move || theirs())).ok();
        if self.0.is_none() { work() } else { Ok(()) }
    }

    pub(super) fn wait(&mut self) -> Result<()> {
        self.0
            .take()
            .map_or(Ok(()), |thread| thread.join().unwrap_or_else(|it| std::panic::resume_unwind(it)))
    }
}

impl Drop for Placing {
    fn drop(&mut self) {
        // The run has failed already, so a second error does not matter.
        drop(self.0.take().map(scoped::JoinHandle::join));
    }
}

impl Directory {
    /// Adds a whole store.
    pub(super) fn add(
        &mut self,
        addition: &Addition<'_>,
        report: &mut Backup,
        on_bytes: &mut dyn FnMut(u64),
    ) -> Result<Piece, Trouble> {
        let Addition { part, bytes, checksum, .. } = *addition;
        let piece = Piece { number: self.round.number, length: part.length, checksum: Some(checksum) };
        let (temporary, store) = (self.folder.temporary(part.id), self.folder.store(part.id));
        let is_taken = self.current.contains_key(&part.id);
        if !is_taken && self.is_left_over(&piece, part.id)? {
            report.kept_files += 1;
            return Ok(piece);
        }
        let mut unsynced = None;
        if self.round.links && self.link(addition, &temporary)? {
            (report.linked_files, report.linked_bytes) =
                (report.linked_files + 1, report.linked_bytes + part.length);
        } else {
            unsynced = Some(self.copy(&temporary, bytes, checksum, on_bytes)?);
            report.copied(part.length);
        }
        self.placing.wait()?;
        if is_taken {
            unsynced.map_or(Ok(()), |file| self.folder.sync_file(file.as_ref(), &temporary))?;
            self.replacing.push(part.id);
            self.touched.insert(part.id, addition.is_growing);
            return Ok(piece);
        }
        if let Some(index) = addition.index {
            report.copied(self.folder.write_index(&part, index)?);
            self.indexed.insert(part.id);
        }
        let folder = self.folder.unlocked();
        let place = move || {
            unsynced.as_ref().map_or(Ok(()), |file| folder.sync_file(file.as_ref(), &temporary))?;
            folder.rename(&temporary, &store)
        };
        if part.length < OVERLAPPED_BYTES || self.folder.disk.background() == Background::Inline {
            place()?;
        } else {
            self.placing.start(place)?;
        }
        Ok(piece)
    }

    /// Whether an interrupted run has already copied the store.
    fn is_left_over(&self, piece: &Piece, id: u64) -> Result<bool> {
        if self.listing.stores.get(&id) != Some(&piece.length) {
            return Ok(false);
        }
        Ok(Bytes::at(self.folder.disk.as_ref(), self.folder.store(id), u64::MAX)?.checksum()?
            == piece.checksum)
    }

    /// Writes a copy of `bytes`, which must have this checksum. Does not sync it.
    fn copy(
        &self,
        path: &Path,
        bytes: &Bytes,
        checksum: u32,
        on_bytes: &mut dyn FnMut(u64),
    ) -> Result<Arc<dyn DiskFile>, Trouble> {
        let (file, written) = self.folder.write_new(path, bytes, on_bytes)?;
        if written != Some(checksum) {
            self.folder.remove(path)?;
            return Err(Trouble::Changed);
        }
        Ok(file)
    }

    /// Creates a hard link to the source's file. Returns `false` if that is impossible.
    fn link(&self, addition: &Addition<'_>, to: &Path) -> Result<bool> {
        let (disk, Some(original)) = (self.folder.disk.as_ref(), addition.original) else { return Ok(false) };
        self.folder.remove(to)?;
        if let Err(error) = disk::retry_interrupted(|| disk.link(&addition.bytes.path, to)) {
            return Some(Error::io_or_no_space("linking", to, 1, error))
                .filter(Error::is_no_space)
                .map_or(Ok(false), Err);
        }
        // A rename may have put another file at the source's path.
        Ok(bytes::open(disk, to)?.is_some_and(|linked| is_same_file(linked.as_ref(), original.as_ref())))
    }

    /// Appends the new bytes to the store at the top level.
    pub(super) fn extend(
        &mut self,
        addition: &Addition<'_>,
        kept: Piece,
        report: &mut Backup,
        on_bytes: &mut dyn FnMut(u64),
    ) -> Result<Piece, Trouble> {
        let (id, length) = (addition.part.id, addition.part.length);
        let (path, temporary) = (self.folder.store(id), self.folder.temporary(id));
        let new = addition.bytes.slice(kept.length..length);
        let open = |mode| {
            disk::retry_interrupted(|| self.folder.disk.open(&path, mode))
                .map_err(|error| Error::io("opening", &path, None, error))
        };
        let old = open(OpenMode::Read)?;
        let is_shared = self.is_linked(old.as_ref(), &path)?;
        let file = match is_shared {
            false => open(OpenMode::ReadWrite)?,
            true => match self.folder.write_new(
                &temporary,
                &Bytes::of_file(path.clone(), Some(old), kept.length)?,
                on_bytes,
            )? {
                (file, Some(_)) => file,
                (_, None) => return Err(Trouble::Changed),
            },
        };
        if write_at(file.as_ref(), &path, &new, kept.length, on_bytes)? != Some(addition.checksum) {
            return Err(Trouble::Changed);
        }
        // An interrupted run may have written more bytes.
        disk::retry_interrupted(|| file.set_length(length))
            .map_err(|error| Error::io("writing", &path, None, error))?;
        self.folder.sync_file(file.as_ref(), &path)?;
        if is_shared {
            self.folder.rename(&temporary, &path)?;
        }
        report.copied(new.length());
        self.touched.insert(id, addition.is_growing);
        let checksum = kept.checksum.map(|before| joined(before, addition.checksum, new.length()));
        Ok(Piece { length, checksum, ..kept })
    }

    fn is_linked(&self, file: &dyn DiskFile, path: &Path) -> Result<bool> {
        disk::retry_interrupted(|| file.is_linked())
            .map_err(|error| Error::io("measuring", path, None, error))
    }

    /// Replaces a hard link to the log's file by a copy. Returns the number of copied bytes.
    pub(super) fn unlink(
        &self,
        part: &Part,
        original: &dyn Fn() -> Result<Option<Arc<dyn DiskFile>>>,
    ) -> Result<Option<u64>> {
        let (disk, path) = (self.folder.disk.as_ref(), self.folder.store(part.id));
        let (Some(piece), Some(file)) = (self.current.get(&part.id), bytes::open(disk, &path)?) else {
            return Ok(None);
        };
        let is_shared = self.is_linked(file.as_ref(), &path)?
            && original()?.is_some_and(|original| is_same_file(file.as_ref(), original.as_ref()));
        let wanted =
            || piece.length.saturating_add(AMPLE_BYTES + self.listing.stores.values().sum::<u64>() / 10);
        if !is_shared
            || disk.free_space(&self.folder.directory).ok().flatten().is_some_and(|free| free < wanted())
        {
            return Ok(None);
        }
        let (bytes, temporary) =
            (Bytes::of_file(path.clone(), Some(file), piece.length)?, self.folder.temporary(part.id));
        let (copy, Some(_)) = self.folder.write_new(&temporary, &bytes, &mut |_| {})? else {
            return Ok(None);
        };
        self.folder.sync_file(copy.as_ref(), &temporary)?;
        self.folder.rename(&temporary, &path)?;
        Ok(Some(bytes.length()))
    }

    /// Replaces a damaged store by `bytes`.
    pub(super) fn rewrite(
        &mut self,
        id: u64,
        piece: Piece,
        bytes: &Bytes,
        checksum: u32,
    ) -> Result<(), Trouble> {
        let is_current = self.current.get(&id).is_some_and(|current| current.number == piece.number);
        let is_at_top =
            is_current && !self.is_live() && !self.history.contains_key(&retired_name(id, piece.number));
        let path = if is_at_top { self.folder.store(id) } else { self.retired(id, piece.number) };
        // A later backup may have extended the file. Its bytes must stay.
        let old = Bytes::at(self.folder.disk.as_ref(), path.clone(), u64::MAX)?;
        let (mut whole, rest) = (bytes.slice(0..bytes.length()), old.slice(bytes.length()..old.length()));
        whole.push_from(&rest, 0..rest.length());
        let checksum = joined(checksum, rest.checksum()?.ok_or(Trouble::Changed)?, rest.length());
        let temporary = self.folder.temporary(id);
        let file = self.copy(&temporary, &whole, checksum, &mut |_| {})?;
        self.folder.sync_file(file.as_ref(), &temporary)?;
        self.folder.rename(&temporary, &path)?;
        self.folder.sync_dir(&self.history_path())?;
        self.folder.sync_dir(&self.folder.directory)?;
        if is_at_top {
            self.listing.stores.insert(id, whole.length());
            self.folder.remove(&self.folder.path(&names::index(id)))?;
        }
        Ok(())
    }
}

fn is_same_file(one: &dyn DiskFile, other: &dyn DiskFile) -> bool {
    matches!((one.identity(), other.identity()), (Ok(one), Ok(other)) if one == other)
}
