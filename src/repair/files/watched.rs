//! A disk that remembers the first read that the system refuses: for lack of handles, memory or
//! permission, or because another program has the file. The scanner and the search take every failed
//! read for damage, and go on.
//!
//! Invariant: whoever reads through this disk asks [`Refusal::check`] before it trusts the result.

use std::ffi::OsStr;
use std::fmt;
use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use crate::disk::wrap::{self, AsDisk};
use crate::disk::{self, DirectoryEntry, Disk, DiskFile, OpenMode};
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
        match self {
            Needed::All => true,
            Needed::Log(directory) => {
                path.strip_prefix(directory).ok().and_then(Path::to_str).is_some_and(is_data)
            }
            Needed::None => false,
        }
    }
}

/// Whether this is the name of a MANIFEST, a store or a snapshot.
fn is_data(name: &str) -> bool {
    name == manifest::FILE_NAME || names::id_of_store(name).or(names::id_of_snapshot(name)).is_some()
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
            Err(error) if self.may_skip(path, &error) => Err(error),
            outcome => self.refusal.note(action, path, outcome),
        }
    }

    /// Whether a search may go on without this file, and list it for the operator.
    fn may_skip(&self, path: &Path, error: &io::Error) -> bool {
        // Another program may keep a file of its own for ever. A file of a log is worth the wait.
        let is_of_a_log = path.file_name().and_then(OsStr::to_str).is_some_and(is_data);
        let may_last =
            error.kind() == io::ErrorKind::PermissionDenied || (disk::is_busy(error) && !is_of_a_log);
        may_last && !self.needed.has(path)
    }
}

impl<D: Deref<Target: AsDisk> + fmt::Debug + Send + Sync> wrap::DiskHooks for Watched<D> {
    fn inner(&self) -> &dyn Disk {
        self.disk.as_disk()
    }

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
}

/// A file that is open for reading.
#[derive(Debug)]
struct File {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    refusal: Refusal,
}

impl wrap::FileHooks for File {
    fn inner(&self) -> &dyn DiskFile {
        &*self.file
    }

    fn length(&self) -> io::Result<u64> {
        self.refusal.note("measuring", &self.path, self.file.length())
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.refusal.note("reading", &self.path, self.file.read_at(buffer, position))
    }

    fn read_past_cache_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.refusal.note("reading", &self.path, self.file.read_past_cache_at(buffer, position))
    }

    fn hold(&self) -> io::Result<()> {
        self.refusal.note("opening", &self.path, self.file.hold())
    }
}
