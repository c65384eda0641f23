//! Backups of a log in object storage, such as S3.
//!
//! [`bucket`] keeps the backups as objects. It sends its requests to a [`storage`], which is
//! [`remote`] or [`local`]. The module `backup` does everything else. Invariant: the catalog is
//! written last, so it exists only if its backup is complete.

mod bucket;
mod local;
mod remote;
mod storage;

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use object_store::ObjectStore;
use object_store::path::Path;

use crate::backup::Backups;
use crate::backup::vault::{Access, Location, Vault};
use crate::disk::{Disk, OsDisk};
use crate::error::Result;
use crate::options::Options;
use storage::Storage;

impl Backups {
    /// The backups under `prefix` in object storage, such as S3, Google Cloud, Azure, or local files.
    /// Each log needs its own prefix. The crate [`object_store`](crate::object_store) connects to the
    /// storage.
    ///
    /// Objects travel in parts of 5 MiB, and each part must arrive within the timeout of the storage's
    /// client. The files of a `LocalFileSystem` get the mode in [`Backups::options`], or else the log's.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir().unwrap();
    /// # let directory = directory.path();
    /// use std::sync::Arc;
    /// use stonelog::object_store::memory::InMemory;
    /// use stonelog::{Backups, Log, RestorePoint};
    ///
    /// let log = Log::open(directory.join("orders"))?;
    /// log.append(b"paid 42")?;
    /// let backups = Backups::in_object_store(Arc::new(InMemory::new()), "backups/orders"); // or a bucket
    /// backups.save(&log)?;
    ///
    /// backups.restore(directory.join("restored"), RestorePoint::newest())?;
    /// let restored = Log::open(directory.join("restored"))?;
    /// assert_eq!(&*restored.read(0)?, b"paid 42");
    /// # restored.close()?;
    /// # log.close()?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn in_object_store(store: Arc<dyn ObjectStore>, prefix: impl Into<Path>) -> Backups {
        in_object_store_on(Arc::new(OsDisk), store, prefix.into())
    }
}

/// Like [`Backups::in_object_store`], but a `LocalFileSystem` has its files on `local_disk`.
pub fn in_object_store_on(local_disk: Arc<dyn Disk>, store: Arc<dyn ObjectStore>, prefix: Path) -> Backups {
    Backups::at(Arc::new(Prefix { store, prefix, local_disk, remote: OnceLock::new() }))
}

/// The location of backups in object storage.
struct Prefix {
    store: Arc<dyn ObjectStore>,
    prefix: Path,
    local_disk: Arc<dyn Disk>,
    /// The thread for requests. It stays, so that shipping keeps its connections.
    remote: OnceLock<Arc<dyn Storage>>,
}

impl Prefix {
    fn storage(&self, options: &Options) -> Result<Arc<dyn Storage>> {
        let Prefix { store, prefix, .. } = self;
        if let Some(directory) = local::directory_of(store.as_ref(), prefix) {
            let disk = options.clone().disk(self.local_disk.clone()).disk_to_use();
            return Ok(Arc::new(local::Local { disk, directory }));
        }
        if let Some(remote) = self.remote.get() {
            return Ok(remote.clone());
        }
        let remote = remote::Remote::start(store.clone(), prefix.clone())?;
        Ok(self.remote.get_or_init(|| Arc::new(remote)).clone())
    }
}

impl Location for Prefix {
    fn path(&self) -> PathBuf {
        let Prefix { store, prefix, .. } = self;
        local::directory_of(store.as_ref(), prefix).unwrap_or_else(|| prefix.as_ref().into())
    }

    fn address(&self) -> String {
        format!("{}/{}", self.store, self.prefix)
    }

    fn open(&self, options: &Options, access: Access) -> Result<Box<dyn Vault>> {
        Ok(Box::new(bucket::Bucket::open(self.storage(options)?, access)?))
    }
}
