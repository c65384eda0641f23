//! The real disk: implements [`Disk`] and [`DiskFile`](super::DiskFile) with operating system
//! calls.
//!
//! This file implements the clock, the process id, random numbers, and path-based file access. A
//! log needs path-based access only to create and open its directory. For the files in the
//! directory, the log uses [`log_disk`].
//!
//! Invariants: this disk never retries a failed sync, and adds no context to errors. Unlocking
//! never deletes the lock file. Otherwise, two processes could hold the lock: one on the deleted
//! file, and one on a new file.
//!
//! On Windows, a log uses paths for all files. docs/library/PLATFORMS.md lists what differs on each system.
#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "this module implements `Disk` with operating system calls"
)]

#[cfg(unix)]
mod confirm;
#[cfg(unix)]
mod deletion;
#[cfg(target_os = "linux")]
mod direct;
#[cfg(target_os = "linux")]
mod faults;
mod file;
mod flush;
#[cfg(unix)]
pub(super) mod inodes;
mod limits;
#[cfg(unix)]
mod lock;
#[cfg(unix)]
mod log_disk;
#[cfg(unix)]
pub(super) mod ownership;
#[cfg_attr(windows, allow(dead_code, reason = "Windows has no file modes"))]
mod permissions;
mod process_id;
mod reserve;
#[cfg(any(target_os = "linux", target_os = "macos"))]
mod sharing;
mod size_limit;
#[cfg(windows)]
mod windows;
#[cfg(windows)]
mod windows_lock;

#[cfg(unix)]
use std::fs::File;
use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use self::file::OsFile;
use self::permissions::Permissions;
#[cfg(unix)]
use super::Identity;
use super::{Background, DirectoryEntry, Disk, DiskFile, Entered, LockAttempt, OpenMode};
use crate::support::sort;

/// Gives access to the real filesystem, clock and process id.
#[derive(Debug, Clone, Copy)]
pub struct OsDisk {
    #[cfg_attr(windows, allow(dead_code, reason = "Windows has no file modes"))]
    permissions: Permissions,
    /// Whether this disk may lock a log that has living clients.
    #[cfg_attr(windows, allow(dead_code, reason = "Windows shares no logs"))]
    serves_clients: bool,
}

/// The operating system's disk. By default, only the user who runs this process can access new
/// files. See [`Options::file_mode`](crate::Options::file_mode).
#[allow(non_upper_case_globals, reason = "used like the value of a unit struct")]
pub const OsDisk: OsDisk = OsDisk { permissions: Permissions::OWNER_ONLY, serves_clients: false };

impl Default for OsDisk {
    fn default() -> OsDisk {
        OsDisk
    }
}

impl OsDisk {
    /// The options for opening a file. The option `truncate` is never set, so that opening LOCK
    /// does not erase the stored process id.
    fn options(self, mode: OpenMode) -> OpenOptions {
        let mut options = OpenOptions::new();
        options.read(true).write(mode != OpenMode::Read).create_new(mode == OpenMode::CreateNew);
        #[cfg(unix)]
        {
            use std::os::unix::fs::OpenOptionsExt;
            options.mode(self.permissions.file());
            // Without `NONBLOCK`, opening a named pipe would block until a writer opens it too.
            if mode == OpenMode::Read {
                options.custom_flags(rustix::fs::OFlags::NONBLOCK.bits().cast_signed());
            }
        }
        options
    }
}

impl Disk for OsDisk {
    #[cfg(unix)]
    fn enter(&self, directory: &Path) -> io::Result<Option<Entered>> {
        log_disk::Directory::enter(directory, self).map(Some)
    }

    /// Makes the path absolute, so that the log still finds its files after a `chdir`.
    #[cfg(windows)]
    fn enter(&self, directory: &Path) -> io::Result<Option<Entered>> {
        if !fs::metadata(directory)?.is_dir() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        // A file that the log writes stays open. Otherwise, another program could take it for itself.
        let disk = super::handles::Closing::for_reading(Arc::new(*self), limits::open_files());
        Ok(Some(Entered { disk: Arc::new(disk), directory: std::path::absolute(directory)? }))
    }

    fn with_file_mode(&self, mode: u32) -> Option<Arc<dyn Disk>> {
        Some(Arc::new(OsDisk { permissions: Permissions::of_files(mode), ..*self }))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        #[cfg(unix)]
        return permissions::create_directory(rustix::fs::CWD, path, self.permissions.directory());
        #[cfg(windows)]
        return fs::create_dir(path);
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            // Follow symbolic links, as `open` does. If a link is broken, use the link's own
            // metadata, so that the link still appears in the list.
            let metadata = match fs::metadata(entry.path()).or_else(|_| entry.metadata()) {
                Ok(metadata) => metadata,
                // The file was deleted after the directory was read.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            let is_directory = metadata.is_dir();
            entries.push(DirectoryEntry {
                name: entry.file_name().to_string_lossy().into_owned(),
                is_directory,
                length: if is_directory { 0 } else { metadata.len() },
            });
        }
        sort::by(&mut entries, |left, right| left.name.cmp(&right.name));
        Ok(entries)
    }

    fn canonical_path(&self, path: &Path) -> io::Result<PathBuf> {
        fs::canonicalize(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        #[cfg(unix)]
        flush::directory(&File::open(path)?)?;
        #[cfg(windows)]
        if !windows::sync(path)? {
            tracing::debug!(path = %path.display(), "this directory cannot be synced");
        }
        Ok(())
    }

    /// Always returns `Ok`. Confirming a sync requires the LOCK file of an open log, and `OsDisk`
    /// does not have that file.
    fn confirm_sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        #[cfg(unix)]
        return fs::rename(from, to);
        #[cfg(windows)]
        return windows::rename(from, to);
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        path.try_exists()
    }

    #[cfg(unix)]
    fn identity(&self, directory: &Path) -> io::Result<Option<Identity>> {
        use std::os::unix::fs::MetadataExt;
        let metadata = fs::metadata(directory)?;
        let created = metadata.created().ok().and_then(|created| created.duration_since(UNIX_EPOCH).ok());
        Ok(created.map(|created| Identity {
            device: metadata.dev(),
            number: metadata.ino(),
            created: created.as_nanos(),
        }))
    }

    fn free_space(&self, directory: &Path) -> io::Result<Option<u64>> {
        fs2::available_space(directory).map(Some)
    }

    fn used_space(&self, directory: &Path) -> io::Result<Option<u64>> {
        let status = fs2::statvfs(directory)?;
        Ok(Some(status.total_space().saturating_sub(status.free_space())))
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = OsFile::new(self.options(mode).open(path)?);
        #[cfg(unix)]
        if mode == OpenMode::CreateNew {
            permissions::let_owner_in(&file.file, self.permissions.file());
        }
        #[cfg(windows)]
        let file = OsFile { read_only: (mode == OpenMode::Read).then(|| path.to_path_buf()), ..file };
        Ok(Arc::new(file))
    }

    fn lock(&self, path: &Path) -> io::Result<LockAttempt> {
        self.lock_deferring_id(path).map(LockAttempt::with_process_id)
    }

    #[cfg(windows)]
    fn lock_deferring_id(&self, path: &Path) -> io::Result<LockAttempt> {
        windows_lock::try_lock(path)
    }

    #[cfg(unix)]
    fn lock_deferring_id(&self, path: &Path) -> io::Result<LockAttempt> {
        let open = || {
            let creation = log_disk::Creation { permissions: self.permissions, owner: None };
            log_disk::open_lock(rustix::fs::CWD, path.as_os_str(), creation)
        };
        lock::try_lock(None, open, |_| {})
    }

    fn now_millis(&self) -> u64 {
        self.now_nanos() / 1_000_000
    }

    fn now_nanos(&self) -> u64 {
        // If the clock shows a time before 1970, return 0.
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
    }

    fn boot_millis(&self) -> u64 {
        cfg_select! {
            unix => super::raw::boot_millis(),
            // The performance counter of Windows counts a suspend.
            _ => self.steady_millis(),
        }
    }

    fn steady_millis(&self) -> u64 {
        crate::support::sync::deadline::steady_millis()
    }

    #[cfg(all(any(feature = "queue", feature = "streams"), any(target_os = "linux", target_os = "macos")))]
    fn sharing_host(&self, directory: &Path) -> io::Result<Option<Arc<dyn super::host::Host>>> {
        let disk = Arc::new(OsDisk { serves_clients: true, ..*self });
        Ok(Some(Arc::new(sharing::OsHost::new(disk, self.permissions, directory)?)))
    }

    fn random(&self) -> u64 {
        #[allow(
            clippy::expect_used,
            reason = "without this source, the standard library's hash maps panic too"
        )]
        getrandom::u64().expect("the system gives no random numbers. Allow getrandom in the sandbox")
    }

    fn process_id(&self) -> u32 {
        std::process::id()
    }

    fn background(&self) -> Background {
        Background::Threads
    }
}
