//! A disk that remembers the first read that the system refuses, for lack of handles, memory or
//! permission. The scanner and the search take every failed read for damage, and go on.
//!
//! Invariant: whoever reads through this disk asks [`Refusal::check`] before it trusts the result.

use std::fmt;
use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use crate::disk::{self, Background, DirectoryEntry, Disk, DiskFile, LockAttempt, Map, OpenMode};
use crate::error::{Error, Result};
use crate::format::names;
use crate::manifest;
use crate::support::mutant::{self, Mutant};

/// The files for which a missing permission counts. A search also meets others that it may not
/// open, such as `lost+found`. It lists them for the operator, and goes on.
#[derive(Debug)]
pub(crate) enum Needed {
    All,
    /// The MANIFEST, the stores and the snapshots in this directory.
    Log(PathBuf),
    None,
}

impl Needed {
    fn has(&self, path: &Path) -> bool {
        let is_data = |name: &str| {
            name == manifest::FILE_NAME || names::id_of_store(name).or(names::id_of_snapshot(name)).is_some()
        };
        match self {
            Needed::All => true,
            Needed::Log(directory) => {
                path.strip_prefix(directory).ok().and_then(Path::to_str).is_some_and(is_data)
            }
            Needed::None => false,
        }
    }
}

/// The first refused read of one or more disks.
#[derive(Debug, Clone, Default)]
pub(crate) struct Refusal(Arc<OnceLock<Error>>);

impl Refusal {
    pub(crate) fn watch<D>(&self, disk: D, needed: Needed) -> Watched<D> {
        Watched { disk, needed, refusal: self.clone() }
    }

    /// Fails if a read was refused.
    pub(crate) fn check(&self) -> Result<()> {
        let first = self.0.get().filter(|_| !mutant::on(Mutant::RepairRefusalIgnored));
        first.map_or(Ok(()), |error| Err(error.clone()))
    }

    fn note<T>(&self, action: &'static str, path: &Path, outcome: io::Result<T>) -> io::Result<T> {
        outcome.inspect_err(|error| {
            if disk::is_refusal(error) {
                let copy =
                    error.raw_os_error().map_or_else(|| error.kind().into(), io::Error::from_raw_os_error);
                self.0.get_or_init(|| Error::io(action, path, None, copy));
            }
        })
    }
}

/// See the module's documentation.
#[derive(Debug)]
pub(crate) struct Watched<D> {
    disk: D,
    needed: Needed,
    refusal: Refusal,
}

impl<D> Watched<D> {
    fn note<T>(&self, action: &'static str, path: &Path, outcome: io::Result<T>) -> io::Result<T> {
        match outcome {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied && !self.needed.has(path) => {
                Err(error)
            }
            outcome => self.refusal.note(action, path, outcome),
        }
    }
}

impl<'a, D: Deref<Target = dyn Disk + 'a> + fmt::Debug + Send + Sync> Disk for Watched<D> {
    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        self.note("listing", path, self.disk.list(path))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.note("looking for", path, self.disk.exists(path))
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        if mode != OpenMode::Read {
            return self.disk.open(path, mode);
        }
        let file = self.note("opening", path, self.disk.open(path, mode))?;
        Ok(Arc::new(File { file, path: path.to_path_buf(), refusal: self.refusal.clone() }))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }

    fn confirm_sync(&self) -> io::Result<()> {
        self.disk.confirm_sync()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }

    fn lock(&self, path: &Path) -> io::Result<LockAttempt> {
        self.disk.lock(path)
    }

    fn now_millis(&self) -> u64 {
        self.disk.now_millis()
    }

    fn now_nanos(&self) -> u64 {
        self.disk.now_nanos()
    }

    fn random(&self) -> u64 {
        self.disk.random()
    }

    fn process_id(&self) -> u32 {
        self.disk.process_id()
    }

    fn background(&self) -> Background {
        self.disk.background()
    }
}

/// A file that is open for reading.
#[derive(Debug)]
struct File {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    refusal: Refusal,
}

impl DiskFile for File {
    fn length(&self) -> io::Result<u64> {
        self.refusal.note("measuring", &self.path, self.file.length())
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.refusal.note("reading", &self.path, self.file.read_at(buffer, position))
    }

    fn read_past_cache_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.refusal.note("reading", &self.path, self.file.read_past_cache_at(buffer, position))
    }

    fn next_data(&self, position: u64) -> io::Result<u64> {
        self.file.next_data(position)
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<usize> {
        self.file.write_at(bytes, position)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.file.set_length(length)
    }

    fn reserve(&self, length: u64) -> io::Result<()> {
        self.file.reserve(length)
    }

    fn map(&self, length: u64) -> io::Result<Option<Map>> {
        self.file.map(length)
    }

    fn hold(&self) -> io::Result<()> {
        self.refusal.note("opening", &self.path, self.file.hold())
    }

    fn release(&self) {
        self.file.release();
    }
}
