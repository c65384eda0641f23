//! Adds one segment to a backup. The backup hard-links the store if possible, and copies it
//! otherwise.
//!
//! Invariants: a store gets its final name in the backup only after its bytes are durable. The
//! backup verifies each copied file before renaming it. The backup replaces an old file only if its
//! content is a prefix of the new file.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::{self, DiskFile, OpenMode};
use crate::error::{Error, Result};
use crate::format::names;
use crate::manifest::file::remove_if_present;
use crate::mutant::{self, Mutant};
use crate::segment::store::FIRST_FRAME;
use crate::segment::{self, Place, SealedEnd};

/// Files are copied in chunks of this size.
const PIECE_BYTES: usize = 1 << 20;
/// The size of a sample. To compare two stores, `has_store` reads the header and one sample from
/// each store. Both samples cover the same byte range: the last bytes of the shorter store.
const SAMPLE_BYTES: u64 = 4 << 10;

/// The reason why a backup stopped.
#[derive(Debug)]
pub(crate) enum Trouble {
    /// A store file does not match the backup's `Snapshot` of the log. A retry with a new snapshot
    /// may succeed.
    Changed { id: u64, what: &'static str },
    /// Any other error.
    Failed(Error),
}

impl From<Error> for Trouble {
    fn from(error: Error) -> Trouble {
        Trouble::Failed(error)
    }
}

/// How the backup got a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Had {
    /// The file was already in the earlier backup.
    Kept,
    /// The file is a hard link. The value is the file's length in bytes.
    Linked(u64),
    /// The file is a copy. The value is the file's length in bytes.
    Copied(u64),
}

/// One segment of a backup.
pub(crate) struct Part<'a> {
    pub(crate) place: &'a Place,
    pub(crate) id: u64,
    pub(crate) base: u64,
    pub(crate) sealed: SealedEnd,
    /// The number of records that are known to be damaged or lost.
    pub(crate) missing: u64,
}

impl Part<'_> {
    pub(crate) fn store(&self) -> PathBuf {
        self.place.path(&names::store(self.id))
    }

    /// Returns the temporary path of the store. The store is renamed when it is complete, durable,
    /// and checked.
    pub(crate) fn temporary(&self) -> PathBuf {
        self.place.path(&names::store_temporary(self.id))
    }

    /// Checks the copied store, writes its index, and renames the copy to its final name.
    pub(crate) fn accept(&self) -> Result<Had, Trouble> {
        let temporary = self.temporary();
        let index = self.build_index(temporary.clone()).inspect_err(|_| {
            let _ = remove_if_present(self.place.disk.as_ref(), &temporary);
        })?;
        rename(self.place, &temporary, &self.store())?;
        Ok(index)
    }

    #[cfg(feature = "object-store")]
    pub(crate) fn open(&self) -> Result<Arc<dyn DiskFile>, Trouble> {
        let path = self.store();
        match disk::retry_interrupted(|| self.place.disk.open(&path, OpenMode::Read)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Err(self.missing_store()),
            opened => {
                let file = opened.map_err(|error| Error::io("opening", &path, None, error))?;
                if length_of(file.as_ref(), &path)? < self.sealed.length {
                    Err(self.short_store())
                } else {
                    Ok(file)
                }
            }
        }
    }

    fn missing_store(&self) -> Trouble {
        Trouble::Changed { id: self.id, what: "the MANIFEST lists this store, but the file is missing" }
    }

    fn short_store(&self) -> Trouble {
        Trouble::Changed { id: self.id, what: "the store is shorter than the MANIFEST says" }
    }

    /// Reads every record of the store.
    #[cfg(feature = "object-store")]
    pub(crate) fn check(&self) -> Result<(), Trouble> {
        let absent = segment::count_absent(self.place, self.store(), self.id, self.base, self.sealed)?;
        if absent > self.missing { Err(self.unreadable()) } else { Ok(()) }
    }

    fn unreadable(&self) -> Trouble {
        Trouble::Changed { id: self.id, what: "some of its records cannot be read" }
    }

    /// Reads every record of a store, and writes the index.
    fn build_index(&self, store: PathBuf) -> Result<Had, Trouble> {
        let absent = segment::build_index(self.place, store, self.id, self.base, self.sealed, self.missing)?;
        if absent > self.missing {
            return Err(self.unreadable());
        }
        let path = self.place.path(&names::index(self.id));
        let length = self.place.disk.open(&path, OpenMode::Read).and_then(|index| index.length());
        Ok(Had::Copied(length.unwrap_or(0)))
    }

    fn has_index(&self, place: &Place) -> bool {
        segment::has_index(place, self.id, self.base, self.sealed)
    }

    /// Builds the index if it is missing. The store must already be in the backup.
    pub(crate) fn complete_index(&self) -> Result<Had, Trouble> {
        if self.has_index(self.place) { Ok(Had::Kept) } else { self.build_index(self.store()) }
    }
}

/// Copies or links one segment from the log's directory.
pub(super) struct Transfer<'a> {
    pub(super) source: &'a Place,
    pub(super) part: Part<'a>,
    /// Whether the log still appends to this segment. A growing segment must be copied. With a hard
    /// link, each new record would change the backup's file too.
    pub(super) is_growing: bool,
}

/// A file to copy or link.
struct File<'a> {
    from: PathBuf,
    original: &'a dyn DiskFile,
    /// The file has this temporary name until it is complete.
    temporary: PathBuf,
    length: u64,
}

impl Transfer<'_> {
    /// Transfers the store as a copy or a hard link. The index is either hard-linked or rebuilt.
    /// `on_bytes` is called with the number of copied bytes.
    pub(super) fn run(&self, on_bytes: impl FnMut(u64)) -> Result<[Had; 2], Trouble> {
        let part = &self.part;
        let (from, to) = (self.source.path(&names::store(part.id)), part.store());
        let original = match disk::retry_interrupted(|| self.source.disk.open(&from, OpenMode::Read)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Err(part.missing_store());
            }
            opened => opened.map_err(|error| Error::io("opening", &from, None, error))?,
        };
        let original = original.as_ref();
        if length_of(original, &from)? < part.sealed.length {
            return Err(part.short_store());
        }
        if self.has_store(original, &from, &to)? {
            return Ok([Had::Kept, self.index()?]);
        }
        let file = File { from, original, temporary: part.temporary(), length: part.sealed.length };
        remove_if_present(part.place.disk.as_ref(), &file.temporary)?;
        let may_link = !self.is_growing || mutant::on(Mutant::BackupTailLinked);
        if may_link && self.link(&file)? {
            rename(part.place, &file.temporary, &to)?;
            return Ok([Had::Linked(file.length), self.index()?]);
        }
        self.copy(&file, on_bytes)?;
        Ok([Had::Copied(file.length), part.accept()?])
    }

    /// Whether the backup already contains the complete store. The previous backup run may have
    /// copied only the first part of the store.
    fn has_store(&self, original: &dyn DiskFile, from: &Path, to: &Path) -> Result<bool> {
        let target = self.part.place;
        let earlier = match disk::retry_interrupted(|| target.disk.open(to, OpenMode::Read)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(false),
            opened => opened.map_err(|error| Error::io("opening", to, None, error))?,
        };
        let length = length_of(earlier.as_ref(), to)?;
        let common = length.min(self.part.sealed.length);
        for range in [0..common.min(FIRST_FRAME), common.saturating_sub(SAMPLE_BYTES)..common] {
            let mut samples = [Vec::new(), Vec::new()];
            for (sample, (file, path)) in samples.iter_mut().zip([(original, from), (earlier.as_ref(), to)]) {
                sample.resize(usize::try_from(range.end - range.start).unwrap_or(0), 0);
                disk::read_exact_at(file, sample, range.start)
                    .map_err(|error| Error::io("reading", path, Some(range.start), error))?;
            }
            let [one, other] = samples;
            if one != other {
                let why = format!(
                    "{} differs between the backup and the log. One copy is damaged, or was repaired. Check both, \
                     or choose a new directory",
                    names::store(self.part.id)
                );
                return Err(Error::BackupRefused { directory: target.directory.clone(), why });
            }
        }
        Ok(length >= self.part.sealed.length)
    }

    /// Adds the index for a store that is already in the backup. If possible, creates a hard link
    /// to the log's index. Otherwise, builds a new index.
    fn index(&self) -> Result<Had, Trouble> {
        let part = &self.part;
        if part.has_index(part.place) {
            return Ok(Had::Kept);
        }
        let from = self.source.path(&names::index(part.id));
        if !self.is_growing
            && part.has_index(self.source)
            && let Ok(original) = self.source.disk.open(&from, OpenMode::Read)
        {
            let length = length_of(original.as_ref(), &from)?;
            let temporary = part.place.path(&names::index_temporary(part.id));
            let file = File { from, original: original.as_ref(), temporary, length };
            remove_if_present(part.place.disk.as_ref(), &file.temporary)?;
            if self.link(&file)? {
                rename(part.place, &file.temporary, &part.place.path(&names::index(part.id)))?;
                return Ok(Had::Linked(length));
            }
        }
        part.complete_index()
    }

    /// Creates a hard link. If linking is impossible, returns `false`, and the caller must copy the
    /// file.
    fn link(&self, file: &File<'_>) -> Result<bool> {
        let disk = self.part.place.disk.as_ref();
        match disk::retry_interrupted(|| disk.link(&file.from, &file.temporary)) {
            Ok(()) => {}
            Err(error) => {
                return match Error::io_or_no_space("linking", &file.temporary, 1, error) {
                    full if full.is_no_space() => Err(full),
                    _ => Ok(false),
                };
            }
        }
        // Check that the new link points to `file.original`. A concurrent rename may have replaced
        // the file at the path `file.from`.
        let identity = |linked: Arc<dyn DiskFile>| linked.identity();
        let linked =
            disk::retry_interrupted(|| disk.open(&file.temporary, OpenMode::Read).and_then(identity));
        let is_same = match (linked, file.original.identity()) {
            (Ok(linked), Ok(original)) => linked == original,
            _ => false,
        };
        if !is_same {
            remove_if_present(disk, &file.temporary)?;
        }
        Ok(is_same)
    }

    fn copy(&self, file: &File<'_>, on_bytes: impl FnMut(u64)) -> Result<()> {
        let disk = self.part.place.disk.as_ref();
        copy_bytes(disk, file, on_bytes).inspect_err(|_| {
            let _ = remove_if_present(disk, &file.temporary);
        })
    }
}

fn copy_bytes(disk: &dyn disk::Disk, file: &File<'_>, mut on_bytes: impl FnMut(u64)) -> Result<()> {
    let failed = |error| Error::io_or_no_space("writing", &file.temporary, file.length, error);
    let copy = disk::retry_interrupted(|| disk.open(&file.temporary, OpenMode::CreateNew)).map_err(failed)?;
    // Preallocate the file, so that the backup notices a full disk at once.
    disk::retry_interrupted(|| copy.reserve(file.length)).map_err(failed)?;
    let mut buffer = vec![0; PIECE_BYTES];
    let mut position = 0;
    while position < file.length {
        let wanted = usize::try_from(file.length - position).unwrap_or(PIECE_BYTES).min(PIECE_BYTES);
        let piece = buffer.get_mut(..wanted).unwrap_or_default();
        disk::read_exact_at(file.original, piece, position)
            .map_err(|error| Error::io("reading", &file.from, Some(position), error))?;
        disk::write_all_at(copy.as_ref(), piece, position).map_err(failed)?;
        position += wanted as u64;
        on_bytes(position);
    }
    if mutant::on(Mutant::BackupUnsynced) {
        return Ok(());
    }
    disk::sync_file(disk, copy.as_ref()).map_err(|error| Error::failed_sync(&file.temporary, error))
}

fn rename(place: &Place, from: &Path, to: &Path) -> Result<()> {
    disk::retry_interrupted(|| place.disk.rename(from, to))
        .map_err(|error| Error::io("renaming to", to, None, error))
}

fn length_of(file: &dyn DiskFile, path: &Path) -> Result<u64> {
    disk::retry_interrupted(|| file.length()).map_err(|error| Error::io("measuring", path, None, error))
}
