//! Object storage in a local directory.
//!
//! `LocalFileSystem` neither syncs by default nor knows a file mode, so its files are accessed
//! through `Disk` instead. Invariant: the files are those that `LocalFileSystem` would write.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::path::Path;

use super::storage::{BACKUPS, STORES, Storage};
use crate::backup::bytes::{self, Bytes};
use crate::backup::vault::Trouble;
use crate::disk::{self, Disk, OpenMode};
use crate::error::{Error, Result};
use crate::format::scan::Source;
use crate::manifest::file::remove_if_present;
use crate::manifest::log_directory::durable_directory;

/// See the module's documentation.
pub(super) struct Local {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) directory: PathBuf,
}

/// Returns the directory of `prefix` if `store` is a `LocalFileSystem`. Its name is the only thing
/// that the trait `ObjectStore` reveals about it.
pub(super) fn directory_of(store: &dyn ObjectStore, prefix: &Path) -> Option<PathBuf> {
    let name = store.to_string();
    let root = Path::from_url_path(name.strip_prefix("LocalFileSystem(file://")?.strip_suffix(')')?).ok()?;
    let backups: Path = root.parts().chain(prefix.parts()).collect::<Path>().join(BACKUPS);
    Some(LocalFileSystem::new().path_to_filesystem(&backups).ok()?.parent()?.to_path_buf())
}

impl Local {
    /// Writes a durable file under a temporary name. `LocalFileSystem` hides names of this form.
    fn stage(
        &self,
        path: &std::path::Path,
        bytes: &Bytes,
        on_bytes: &mut dyn FnMut(u64),
    ) -> Result<(PathBuf, Option<u32>)> {
        let disk = self.disk.as_ref();
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(format!("#{}", disk.random()));
        let temporary = PathBuf::from(temporary);
        let failed = |error| Error::io_or_no_space("writing", &temporary, bytes.length(), error);
        let create = || disk::retry_interrupted(|| disk.open(&temporary, OpenMode::CreateNew));
        let file = match create() {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                durable_directory(disk, path.parent().unwrap_or(path))?;
                create()
            }
            file => file,
        };
        let file = file.map_err(failed)?;
        let written = bytes.stream(|chunk, position| {
            on_bytes(position);
            disk::write_all_at(file.as_ref(), chunk, position).map_err(failed)
        });
        let sync =
            || disk::sync_file(disk, file.as_ref()).map_err(|error| Error::failed_sync(&temporary, error));
        let checksum = written.and_then(|checksum| sync().map(|()| checksum));
        Ok((temporary.clone(), checksum.inspect_err(|_| drop(remove_if_present(disk, &temporary)))?))
    }

    #[track_caller]
    fn sync_dir(&self, folder: &str) -> Result<()> {
        let folder = self.directory.join(folder);
        disk::sync_dir(self.disk.as_ref(), &folder).map_err(|error| Error::failed_sync(&folder, error))
    }
}

impl Storage for Local {
    fn path(&self) -> PathBuf {
        self.directory.clone()
    }

    fn list(&self, folder: &str, _: Option<&str>) -> Result<BTreeMap<String, u64>> {
        let folder = self.directory.join(folder);
        match disk::retry_interrupted(|| self.disk.list(&folder)) {
            Ok(entries) => Ok(entries.into_iter().map(|entry| (entry.name, entry.length)).collect()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeMap::new()),
            Err(error) => Err(Error::io("listing", &folder, None, error)),
        }
    }

    fn get(&self, folder: &str, name: &str, range: Range<u64>, _: bool) -> Result<Option<Vec<u8>>> {
        let path = self.directory.join(folder).join(name);
        let Some(file) = bytes::open(self.disk.as_ref(), &path)? else { return Ok(None) };
        let mut bytes = Vec::new();
        // Bytes that the disk has lost make the object look short, which is damage.
        let is_read = Bytes::of_file(path, Some(file), range.end)?.load(range.start, u64::MAX, &mut bytes)?;
        Ok(Some(if is_read { bytes } else { Vec::new() }))
    }

    fn put(
        &self,
        name: &str,
        bytes: &Bytes,
        checksum: u32,
        on_bytes: &mut dyn FnMut(u64),
    ) -> Result<(), Trouble> {
        let path = self.directory.join(STORES).join(name);
        let (temporary, written) = self.stage(&path, bytes, on_bytes)?;
        if written != Some(checksum) {
            remove_if_present(self.disk.as_ref(), &temporary)?;
            return Err(Trouble::Changed);
        }
        disk::retry_interrupted(|| self.disk.rename(&temporary, &path))
            .map_err(|error| Error::io("renaming to", &path, None, error))?;
        Ok(self.sync_dir(STORES)?)
    }

    fn create(&self, name: &str, content: Vec<u8>) -> Result<bool> {
        let (path, mut bytes) = (self.directory.join(BACKUPS).join(name), Bytes::default());
        bytes.push_literal(content);
        let (temporary, _) = self.stage(&path, &bytes, &mut |_| {})?;
        // Unlike a rename, a link fails if the name is taken.
        let linked = disk::retry_interrupted(|| self.disk.link(&temporary, &path));
        remove_if_present(self.disk.as_ref(), &temporary)?;
        match linked {
            Ok(()) => self.sync_dir(BACKUPS).map(|()| true),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
            Err(error) => Err(Error::io_or_no_space("linking", &path, 1, error)),
        }
    }

    fn delete(&self, folder: &str, names: &[String]) -> Result<()> {
        let remove = |name| remove_if_present(self.disk.as_ref(), &self.directory.join(folder).join(name));
        names.iter().try_for_each(remove)?;
        if names.is_empty() { Ok(()) } else { self.sync_dir(folder) }
    }
}
