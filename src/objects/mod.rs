//! Backups of a log in object storage, such as S3.
//!
//! [`catalog`] defines the *catalog*: the object that describes a backup. [`save`] uploads a
//! backup, and [`restore`] downloads it. Invariant: objects are immutable, so an interrupted upload
//! cannot harm an existing backup. The catalog is written last, so it exists only if its backup is
//! complete. If two processes make a backup at the same time, one of them gets an error.

mod catalog;
mod restore;
mod save;

use std::collections::BTreeMap;
use std::path::{Path as FilePath, PathBuf};
use std::sync::Arc;

use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};

use crate::backup::Backup;
use crate::error::{Damage, Error, Result};
use crate::log::Log;
use crate::options::Options;
use crate::sync::scoped;
use catalog::{Catalog, MOST_BYTES};

/// The default part size for multipart uploads and downloads.
const PART_BYTES: u64 = 16 << 20;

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
    /// this size. The default is 16 MiB. S3 needs parts of at least 5 MiB.
    #[must_use]
    pub fn part_bytes(mut self, bytes: u64) -> ObjectBackups {
        self.part_bytes = bytes.clamp(1, 1 << 30);
        self
    }

    /// Sets the options for restored logs. Only two options are used: the disk and the file mode.
    #[must_use]
    pub fn options(mut self, options: Options) -> ObjectBackups {
        self.options = options;
        self
    }

    /// Adds a backup of the log. The program can append records during the backup. The backup is a
    /// snapshot of the log's records and named values. The call uploads only new data. It verifies
    /// each record before the upload.
    ///
    /// A failed call does not change the existing backups. To resume a failed backup, call this
    /// method again. It skips the objects that are already uploaded.
    ///
    /// # Errors
    /// Returns [`Error::BackupRefused`] if the prefix belongs to another log. Returns the same
    /// error if another process saves a backup under this prefix at the same time. [`Error::Io`]
    /// contains the path of the object that caused the error. [`Error::Damaged`] contains the path
    /// of the damaged file. Other errors are [`Error::Poisoned`] and [`Error::Closed`].
    pub fn save(&self, log: &Log) -> Result<Backup> {
        self.save_with(log, |_, _| {})
    }

    /// Like [`ObjectBackups::save`]. Reports progress by calling `on_progress(finished_bytes,
    /// total_bytes)`.
    ///
    /// # Errors
    /// The same errors as [`ObjectBackups::save`].
    pub fn save_with(&self, log: &Log, mut on_progress: impl FnMut(u64, u64) + Send) -> Result<Backup> {
        wait(save::save(self, log, &mut on_progress))
    }

    /// Restores a backup into a new directory. If `end` is `None`, the call restores the newest
    /// backup. If `end` is `Some(100)`, it restores only the records below offset 100. The call
    /// then uses the newest backup that contains those records.
    ///
    /// This method checks every object and every record. After an error, call the method again to
    /// continue.
    ///
    /// # Errors
    /// Returns [`Error::NoLog`] if there is no backup. Returns [`Error::OutOfRange`] if no backup
    /// contains the records up to `end`. Returns [`Error::BackupRefused`] if the directory is not
    /// empty. If an object is damaged, returns [`Error::Damaged`] with the object's path. Other
    /// errors are [`Error::NoSpace`] and [`Error::Io`].
    pub fn restore(&self, directory: impl AsRef<FilePath>, end: Option<u64>) -> Result<Backup> {
        self.restore_with(directory, end, |_, _| {})
    }

    /// Like [`ObjectBackups::restore`]. Reports progress by calling `on_progress(finished_bytes,
    /// total_bytes)`.
    ///
    /// # Errors
    /// The same errors as [`ObjectBackups::restore`].
    pub fn restore_with(
        &self,
        directory: impl AsRef<FilePath>,
        end: Option<u64>,
        mut on_progress: impl FnMut(u64, u64) + Send,
    ) -> Result<Backup> {
        wait(restore::restore(self, directory.as_ref(), end, &mut on_progress))
    }

    /// Returns the path of the catalog for backup `number`.
    fn catalog_path(&self, number: u64) -> Path {
        self.prefix.clone().join("backups").join(catalog::name(number))
    }

    /// Returns the object path for the store `name`.
    fn store_path(&self, name: &str) -> Path {
        self.prefix.clone().join("stores").join(name)
    }

    /// Returns the names and the lengths of the objects in a folder.
    async fn list(&self, folder: &str) -> Result<BTreeMap<String, u64>> {
        let folder = self.prefix.clone().join(folder);
        let listed = self.store.list_with_delimiter(Some(&folder)).await;
        let listed = listed.map_err(|error| failed("listing", &folder, error))?;
        let named =
            |object: object_store::ObjectMeta| Some((object.location.filename()?.to_string(), object.size));
        Ok(listed.objects.into_iter().filter_map(named).collect())
    }

    /// Returns the ids of all backups, in ascending order.
    async fn numbers(&self) -> Result<Vec<u64>> {
        Ok(self.list("backups").await?.keys().filter_map(|name| catalog::number_in(name)).collect())
    }

    async fn catalog(&self, number: u64) -> Result<Catalog> {
        let path = self.catalog_path(number);
        let bytes = self.small_object(&path).await?;
        Catalog::decode(&file_path(&path), &bytes)
    }

    /// Reads a whole object. Fails if the object exceeds the maximum catalog size.
    async fn small_object(&self, path: &Path) -> Result<Vec<u8>> {
        let got = self.store.get(path).await.map_err(|error| failed("reading", path, error))?;
        if got.meta.size > MOST_BYTES {
            return Err(damage(path, format!("it has {} bytes, which is too much", got.meta.size)));
        }
        Ok(got.bytes().await.map_err(|error| failed("reading", path, error))?.to_vec())
    }
}

/// Runs `requests` on a separate thread. The caller might already be inside an async runtime, and
/// runtimes cannot be nested.
fn wait<T: Send>(requests: impl Future<Output = Result<T>> + Send) -> Result<T> {
    let failed = |error| Error::io("starting", FilePath::new("a thread for requests"), None, error);
    scoped::scope(|scope| {
        let run = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.map_err(failed)?.block_on(requests)
        };
        let named = scoped::Builder::new().name("stonelog-objects".to_string());
        match named.spawn_scoped(scope, run).map_err(failed)?.join() {
            Ok(outcome) => outcome,
            Err(panic) => std::panic::resume_unwind(panic),
        }
    })
}

fn file_path(path: &Path) -> PathBuf {
    PathBuf::from(path.as_ref())
}

fn failed(action: &'static str, path: &Path, error: object_store::Error) -> Error {
    Error::io(action, &file_path(path), None, std::io::Error::other(error))
}

fn damage(path: &Path, what: String) -> Error {
    let file = file_path(path);
    let directory = file.parent().unwrap_or(&file).to_path_buf();
    Damage { directory, file, position: None, offsets: None, what, proof: None }.into()
}
