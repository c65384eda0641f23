//! Creates and opens the directory of a log.
//!
//! Invariant: after [`durable_directory`] returns, the directory survives a crash.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};

use crate::disk::{self, DirectoryEntry, Disk, DiskLock, Entered, Identity, LockAttempt};
use crate::error::{Error, Result};
use crate::format::names;
use crate::manifest::{self, foreign, watermark};

/// Opens a log directory. New files get the same owner and permissions as the MANIFEST. If there is
/// no MANIFEST, they get the owner and permissions of a store file. This rule matters when a tool
/// runs as `root`: the log's owner still needs access to the new files.
pub(crate) fn enter(disk: &Arc<dyn Disk>, directory: &Path) -> Result<Entered> {
    let mut entered = disk::enter(disk, directory)
        .map_err(|error| Error::io("opening directory", directory, None, error))?;
    let entries = disk::retry_interrupted(|| entered.disk.list(&entered.directory)).unwrap_or_default();
    let is_manifest = |entry: &&DirectoryEntry| entry.name == manifest::FILE_NAME;
    let is_store = |entry: &&DirectoryEntry| names::id_of_store(&entry.name).is_some();
    if let Some(entry) = entries.iter().find(is_manifest).or_else(|| entries.iter().find(is_store)) {
        // Ignore an error here. The same error will occur again later, and is reported then.
        if let Ok(Some(disk)) = entered.disk.like(&entered.directory.join(&entry.name)) {
            entered.disk = disk;
        }
    }
    Ok(entered)
}

/// Takes the lock of a log's directory, unless the directory belongs to another program.
pub(crate) fn lock(disk: &dyn Disk, directory: &Path) -> Result<Box<dyn DiskLock>> {
    let lock = lock_deferring_id(disk, directory)?;
    lock.write_deferred_id();
    Ok(lock)
}

/// Like [`lock`], for a directory that may be new. Call [`DiskLock::write_deferred_id`] once a MANIFEST
/// or a marker file is durable. Before that, a power cut could leave stale text in place of the id, and
/// nothing would distinguish this `LOCK` from another program's.
pub(crate) fn lock_deferring_id(disk: &dyn Disk, directory: &Path) -> Result<Box<dyn DiskLock>> {
    foreign::refuse_foreign(disk, directory)?;
    let path = directory.join(names::LOCK);
    let attempt = disk::retry_interrupted(|| disk.lock_deferring_id(&path));
    match attempt.map_err(|error| Error::io_or_no_space("locking", &path, 1, error))? {
        LockAttempt::Acquired(lock) => Ok(lock),
        LockAttempt::Held { pid } => Err(Error::Locked { path, pid }),
    }
}

/// Makes sure that `directory` exists, and may get the files of a client.
pub(crate) fn prepare_to_share(disk: &dyn Disk, directory: &Path, creates: bool) -> Result<()> {
    if creates {
        durable_directory(disk, directory)?;
    } else if !exists(disk, &directory.join(manifest::FILE_NAME))? && !had_log(disk, directory) {
        return Err(Error::NoLog { directory: directory.to_path_buf() });
    }
    foreign::refuse_foreign(disk, directory)
}

/// A log that has lost its MANIFEST is damaged, and not absent.
fn had_log(disk: &dyn Disk, directory: &Path) -> bool {
    let entries = disk::retry_interrupted(|| disk.list(directory)).unwrap_or_default();
    let has_store = entries.iter().any(|entry| names::id_of_store(&entry.name).is_some());
    has_store || matches!(watermark::read(disk, directory), Ok(Some(_)))
}

/// Creates the log directory and its missing parents, and makes their names durable.
///
/// Syncs every ancestor directory up to the root. Existing directories are synced too, because
/// another program may have created them without a sync. If `directory` already contains a log,
/// this function syncs nothing.
pub(crate) fn durable_directory(disk: &dyn Disk, directory: &Path) -> Result<()> {
    if exists(disk, &directory.join(manifest::FILE_NAME))? {
        return Ok(());
    }
    create(disk, directory)?;
    let mut above = directory.ancestors().skip(1).map(named);
    // The name of the directory is stored in its parent, so sync the parent.
    let Some(parent) = above.next() else { return Ok(()) };
    disk::sync_dir(disk, parent).map_err(|error| Error::failed_sync(parent, error))?;
    let identity = disk::retry_interrupted(|| disk.identity(parent)).ok().flatten();
    if identity.is_some_and(|identity| REACHED.knows(identity)) {
        return Ok(());
    }
    for ancestor in above {
        match disk::sync_dir(disk, ancestor) {
            // Skip an ancestor that this process cannot read, because a sync needs read permission.
            // For example, the ancestor may belong to another user.
            Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {}
            // On Windows, another program can keep an ancestor to itself. It is hardly new then.
            Err(error) if disk::is_busy(&error) => {}
            // The root directory of macOS is on a read-only volume, which has nothing to sync.
            Err(error) if error.kind() == std::io::ErrorKind::ReadOnlyFilesystem => {}
            // The parent's sync has worked, so this is another filesystem, and nothing is new in it.
            Err(error) if error.kind() == std::io::ErrorKind::Unsupported => {}
            synced => synced.map_err(|error| Error::failed_sync(ancestor, error))?,
        }
    }
    identity.into_iter().for_each(|identity| REACHED.note(identity));
    Ok(())
}

/// Returns `path`, or `.` if `path` is empty.
fn named(path: &Path) -> &Path {
    if path.as_os_str().is_empty() { Path::new(".") } else { path }
}

fn exists(disk: &dyn Disk, path: &Path) -> Result<bool> {
    disk::retry_interrupted(|| disk.exists(path)).map_err(|error| Error::io("looking for", path, None, error))
}

/// Creates a directory and all missing parents.
fn create(disk: &dyn Disk, directory: &Path) -> Result<()> {
    let mut missing = Vec::new();
    for path in directory.ancestors().take_while(|path| !path.as_os_str().is_empty()) {
        if exists(disk, path)? {
            break;
        }
        missing.push(path);
    }
    for path in missing.into_iter().rev() {
        match disk::retry_interrupted(|| disk.create_dir(path)) {
            Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
                return Err(Error::io_or_no_space("creating", path, 4096, error));
            }
            _ => {}
        }
    }
    Ok(())
}

/// A cache of the directories whose ancestors are already synced. If a program creates many logs in
/// one directory, the ancestors are synced only once.
static REACHED: Reached = Reached(Mutex::new(BTreeSet::new()));

struct Reached(Mutex<BTreeSet<Identity>>);

impl Reached {
    /// The maximum number of directories in the cache. A full cache is cleared. Clearing is safe:
    /// it only causes some syncs to be repeated.
    const MOST: usize = 1024;

    /// Uses `try_lock`, because waiting could deadlock in a child process after a fork.
    fn knows(&self, directory: Identity) -> bool {
        self.0.try_lock().is_ok_and(|reached| reached.contains(&directory))
    }

    fn note(&self, directory: Identity) {
        if let Ok(mut reached) = self.0.try_lock() {
            if reached.len() >= Self::MOST {
                reached.clear();
            }
            reached.insert(directory);
        }
    }
}
