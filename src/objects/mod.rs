//! Backups of a log in object storage, such as S3.
//!
//! [`bucket`] keeps the backups as objects. It sends its requests to a [`storage`], which is
//! [`remote`] or [`local`]. The module `backup` does everything else. Invariant: the catalog is
//! written last, so it exists only if its backup is complete.

mod bucket;
mod local;
mod remote;
mod storage;

use std::path::{Path as FilePath, PathBuf};
use std::sync::{Arc, OnceLock};

use object_store::ObjectStore;
use object_store::path::Path;

use crate::backup::vault::{Access, Location, Vault};
use crate::backup::{Backup, Backups, RestorePoint};
use crate::disk::OsDisk;
use crate::error::Result;
use crate::log::Log;
use crate::options::Options;
use storage::Storage;

/// The default size of a part, and the smallest size that S3 accepts.
const PART_BYTES: u64 = 5 << 20;

/// Backups of one log in object storage, such as S3, Google Cloud, Azure, or local files. The crate
/// [`object_store`](crate::object_store) connects to the storage.
///
/// ```
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let directory = tempfile::tempdir().unwrap();
/// # let directory = directory.path();
/// use std::sync::Arc;
/// use stonelog::object_store::memory::InMemory;
/// use stonelog::{Log, ObjectBackups};
///
/// let log = Log::open(directory.join("orders"))?;
/// log.append(b"paid 42")?;
/// let backups = ObjectBackups::new(Arc::new(InMemory::new()), "backups/orders"); // or a bucket
/// backups.save(&log)?;
///
/// backups.restore(directory.join("restored"), None)?;
/// let restored = Log::open(directory.join("restored"))?;
/// assert_eq!(&*restored.read(0)?, b"paid 42");
/// # restored.close()?;
/// # log.close()?;
/// # Ok(())
/// # }
/// ```
///
/// To list, verify, prune or ship backups, convert this value into [`Backups`].
///
/// Each method blocks the calling thread until the work is complete. In async code, call these
/// methods with `spawn_blocking`.
#[derive(Debug, Clone)]
pub struct ObjectBackups {
    store: Arc<dyn ObjectStore>,
    prefix: Path,
    part_bytes: u64,
    options: Options,
}

impl ObjectBackups {
    /// Creates a handle for the backups under `prefix`. Each log needs its own prefix.
    pub fn new(store: Arc<dyn ObjectStore>, prefix: impl Into<Path>) -> ObjectBackups {
        ObjectBackups { store, prefix: prefix.into(), part_bytes: PART_BYTES, options: Options::new() }
    }

    /// Sets the part size. An object larger than `bytes` is uploaded and downloaded in parts of
    /// this size. The default is 5 MiB, and smaller values are raised to it, because S3 refuses
    /// smaller parts. Each part must arrive within the timeout of the storage's client.
    #[must_use]
    pub fn part_bytes(mut self, bytes: u64) -> ObjectBackups {
        self.part_bytes = bytes.clamp(PART_BYTES, 1 << 30);
        self
    }

    /// Sets the options for restored logs. Only two options are used: the disk and the file mode.
    /// The files of a `LocalFileSystem` get this mode too, or else the log's mode.
    #[must_use]
    pub fn options(mut self, options: Options) -> ObjectBackups {
        self.options = options;
        self
    }

    /// Adds a backup of the log. See [`Backups::save`].
    ///
    /// # Errors
    /// The same errors as [`Backups::save`].
    pub fn save(&self, log: &Log) -> Result<Backup> {
        self.save_with(log, |_, _| {})
    }

    /// Like [`ObjectBackups::save`]. Reports progress by calling `on_progress(finished_bytes,
    /// total_bytes)`.
    ///
    /// # Errors
    /// The same errors as [`Backups::save`].
    pub fn save_with(&self, log: &Log, mut on_progress: impl FnMut(u64, u64) + Send) -> Result<Backup> {
        Backups::from(self.clone()).save_until(log, None, &mut on_progress)
    }

    /// Restores a backup into a new directory. If `end` is `None`, the call restores the newest
    /// backup. If `end` is `Some(100)`, it restores only the records below offset 100. The call
    /// then uses the newest backup that contains record 99. See [`Backups::restore`].
    ///
    /// # Errors
    /// The same errors as [`Backups::restore`].
    pub fn restore(&self, directory: impl AsRef<FilePath>, end: Option<u64>) -> Result<Backup> {
        self.restore_with(directory, end, |_, _| {})
    }

    /// Like [`ObjectBackups::restore`]. Reports progress by calling `on_progress(finished_bytes,
    /// total_bytes)`.
    ///
    /// # Errors
    /// The same errors as [`Backups::restore`].
    pub fn restore_with(
        &self,
        directory: impl AsRef<FilePath>,
        end: Option<u64>,
        mut on_progress: impl FnMut(u64, u64) + Send,
    ) -> Result<Backup> {
        let point = end.map_or(RestorePoint::newest(), |end| RestorePoint::newest().offset(end));
        Backups::from(self.clone()).restore_with(directory.as_ref(), point, &mut on_progress)
    }
}

impl From<ObjectBackups> for Backups {
    fn from(objects: ObjectBackups) -> Backups {
        let options = objects.options.clone();
        Backups::at(Arc::new(Prefix { objects, remote: OnceLock::new() }), Some(options))
    }
}

/// The location of backups in object storage.
struct Prefix {
    objects: ObjectBackups,
    /// The thread for requests. It stays, so that shipping keeps its connections.
    remote: OnceLock<Arc<dyn Storage>>,
}

impl Prefix {
    fn storage(&self, options: &Options) -> Result<Arc<dyn Storage>> {
        let ObjectBackups { store, prefix, part_bytes, .. } = &self.objects;
        if let Some(directory) = local::directory_of(store.as_ref(), prefix) {
            let disk = options.clone().disk(Arc::new(OsDisk)).disk_to_use();
            return Ok(Arc::new(local::Local { disk, directory }));
        }
        if let Some(remote) = self.remote.get() {
            return Ok(remote.clone());
        }
        let remote = remote::Remote::start(store.clone(), prefix.clone(), *part_bytes)?;
        Ok(self.remote.get_or_init(|| Arc::new(remote)).clone())
    }
}

impl Location for Prefix {
    fn path(&self) -> PathBuf {
        let ObjectBackups { store, prefix, .. } = &self.objects;
        local::directory_of(store.as_ref(), prefix).unwrap_or_else(|| prefix.as_ref().into())
    }

    fn address(&self) -> String {
        format!("{}/{}", self.objects.store, self.objects.prefix)
    }

    fn open(&self, options: &Options, access: Access) -> Result<Box<dyn Vault>> {
        Ok(Box::new(bucket::Bucket::open(self.storage(options)?, self.objects.part_bytes, access)?))
    }
}
