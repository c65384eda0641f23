//! Shows a vault as a read-only backup directory, so that a repair can search object storage.
//!
//! Invariant: a failed request is recorded in `failure`. The search would take it for a damaged
//! file, and the plan would give up records that exist.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use super::bytes::Bytes;
use super::vault::{self, Access, Found, Vault};
use super::{Backups, records};
use crate::disk::{Background, DirectoryEntry, Disk, DiskFile, LockAttempt, Map, OpenMode};
use crate::error::{Error, Result};
use crate::format::names;
use crate::format::scan::Source;
use crate::manifest::catalog::{self, Piece, length_of};
use crate::manifest::{self, OffsetRanges, Reading};
use crate::repair::Places;

enum Content {
    Store(u64, Vec<Piece>),
    Catalog(Vec<u8>),
}

/// More methods of [`Backups`].
pub trait BackupsInternals {
    /// Lets a repair search these backups for records, named values and consumers.
    ///
    /// # Errors
    /// [`Error::NoLog`] if there is no backup, and [`Error::Io`].
    fn add_to(&self, places: &mut Places) -> Result<()>;

    /// Calls `found` with each record in `offsets` that the log in `directory` once had, and that a backup
    /// has intact. The records come in any order.
    ///
    /// # Errors
    /// [`Error::NoLog`] if there is no backup or no log, [`Error::InvalidOption`] for the backups of another
    /// log, [`Error::Damaged`] and [`Error::Io`].
    fn read_records(
        &self,
        directory: &Path,
        offsets: &OffsetRanges,
        found: &mut dyn FnMut(&[u8]),
    ) -> Result<()>;
}

impl BackupsInternals for Backups {
    fn add_to(&self, places: &mut Places) -> Result<()> {
        let (vault, _) = vault::open(self.location.as_ref(), &self.own_options(), Access::Read)?;
        let view = View::of(vault)?;
        let (path, failure) = (view.path(), view.failure.clone());
        places.add_watched(Arc::new(view), path, failure);
        Ok(())
    }

    fn read_records(
        &self,
        directory: &Path,
        offsets: &OffsetRanges,
        found: &mut dyn FnMut(&[u8]),
    ) -> Result<()> {
        let options = self.own_options();
        let state = match manifest::read_beside_writer(options.disk.as_ref(), directory)? {
            Reading::Whole { state, .. } => state,
            Reading::Damaged(damage) => return Err(damage.into()),
            Reading::Absent => return Err(Error::NoLog { directory: directory.into() }),
        };
        let (vault, newest) = vault::open(self.location.as_ref(), &options, Access::Read)?;
        if newest.backup.is_none() {
            return Err(Error::NoLog { directory: vault.path().into() });
        }
        records::read(vault.as_ref(), &state, offsets.clone(), found)
    }
}

/// See the module's documentation.
struct View {
    vault: Box<dyn Vault>,
    files: BTreeMap<PathBuf, Content>,
    failure: Arc<OnceLock<Error>>,
}

impl View {
    /// Shows each store and snapshot once, in its longest form, and the newest catalog of each epoch.
    fn of(vault: Box<dyn Vault>) -> Result<View> {
        let (mut files, mut epochs) = (BTreeMap::new(), BTreeSet::new());
        let mut shown: BTreeMap<u64, Vec<Vec<Piece>>> = BTreeMap::new();
        let history = vault.path().join(names::HISTORY);
        for number in vault.numbers().iter().rev() {
            let Found::Backup(catalog) = vault.catalog(*number)? else { continue };
            for (id, pieces) in &catalog.stores {
                let shown = shown.entry(*id).or_default();
                if !shown.iter().any(|longer| longer.starts_with(pieces)) {
                    // A snapshot never changes, so its id names one file.
                    let path = match epochs.is_empty() || names::is_snapshot(*id) {
                        true => vault.path().join(names::file(*id)),
                        false => history.join(format!("{id:016x}-{number:016x}.store")),
                    };
                    files.insert(path, Content::Store(*id, pieces.clone()));
                    shown.push(pieces.clone());
                }
            }
            if epochs.insert(catalog.state.history.current().id) {
                let path = history.join(catalog::name(*number));
                let bytes = catalog.encode(&path)?;
                files.insert(path, Content::Catalog(bytes));
            }
        }
        if files.is_empty() {
            return Err(Error::NoLog { directory: vault.path().into() });
        }
        Ok(View { vault, files, failure: Arc::default() })
    }

    fn path(&self) -> PathBuf {
        self.vault.path().to_path_buf()
    }
}

impl std::fmt::Debug for View {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("View").field(&self.vault.path()).finish()
    }
}

fn read_only<T>() -> io::Result<T> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

impl Disk for View {
    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        let entry = |(file, content): (&PathBuf, &Content)| {
            let length = match content {
                Content::Store(_, pieces) => length_of(pieces),
                Content::Catalog(bytes) => bytes.len() as u64,
            };
            let name =
                file.file_name().filter(|_| file.parent() == Some(path))?.to_string_lossy().into_owned();
            Some(DirectoryEntry { name, is_directory: false, length })
        };
        let mut entries: Vec<DirectoryEntry> = self.files.iter().filter_map(entry).collect();
        if path == self.vault.path() {
            entries.push(DirectoryEntry { name: names::HISTORY.to_string(), is_directory: true, length: 0 });
        }
        if entries.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(entries) }
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        Ok(self.files.keys().any(|file| file.starts_with(path)))
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut bytes = Bytes::default();
        match self.files.get(path).ok_or(io::ErrorKind::NotFound)? {
            _ if mode != OpenMode::Read => return read_only(),
            Content::Store(id, pieces) => bytes = self.vault.open(*id, pieces)?,
            Content::Catalog(catalog) => bytes.push_literal(catalog.clone()),
        }
        Ok(Arc::new(File { bytes, failure: self.failure.clone() }))
    }

    fn create_dir(&self, _: &Path) -> io::Result<()> {
        read_only()
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        read_only()
    }

    fn confirm_sync(&self) -> io::Result<()> {
        read_only()
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        read_only()
    }

    fn remove(&self, _: &Path) -> io::Result<()> {
        read_only()
    }

    fn lock(&self, _: &Path) -> io::Result<LockAttempt> {
        read_only()
    }

    // A repair takes its time, its random numbers and its threads from the log's disk.
    fn now_millis(&self) -> u64 {
        0
    }

    fn random(&self) -> u64 {
        0
    }

    fn process_id(&self) -> u32 {
        0
    }

    fn background(&self) -> Background {
        Background::Inline
    }
}

struct File {
    bytes: Bytes,
    failure: Arc<OnceLock<Error>>,
}

impl std::fmt::Debug for File {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("File").field(&self.bytes.path).finish()
    }
}

impl DiskFile for File {
    fn length(&self) -> io::Result<u64> {
        Ok(self.bytes.length())
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.failure.get().map_or(Ok(()), |error| Err(error.clone()))?;
        let left = usize::try_from(self.bytes.length().saturating_sub(position)).unwrap_or(usize::MAX);
        let (buffer, _) = buffer.split_at_mut(left.min(buffer.len()));
        let read = self.bytes.read(position, buffer);
        self.bytes.failure().inspect_err(|error| _ = self.failure.set(error.clone()))?;
        read.map(|()| buffer.len())
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<usize> {
        read_only()
    }

    fn sync(&self) -> io::Result<()> {
        read_only()
    }

    fn set_length(&self, _: u64) -> io::Result<()> {
        read_only()
    }

    fn reserve(&self, _: u64) -> io::Result<()> {
        read_only()
    }

    fn map(&self, _: u64) -> io::Result<Option<Map>> {
        Ok(None)
    }
}
