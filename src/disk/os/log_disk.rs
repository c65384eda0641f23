//! The [`Disk`] of an open log. It holds a handle to the log's directory.
//!
//! Every path is resolved relative to that handle. So the log still finds its files after the
//! directory is renamed, or after a `chdir`.
//!
//! Invariants: inside the directory, this disk never follows a symbolic link, and opens only
//! regular files. These rules prevent privilege escalation. Without them, the log's owner could
//! replace a store with a link to a system file. If root later repaired the log, the repair would
//! change the system file.
#![expect(clippy::disallowed_types, reason = "this module wraps the OS file API")]

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, OnceLock};

use rustix::fs::{AtFlags, CWD, Dir, FileType, Gid, Mode, OFlags, Uid};
use rustix::io::Errno;

use super::confirm::Confirmation;
use super::file::OsFile;
use super::lock::{self, LogDirectory};
use super::permissions::{Permissions, create_directory, let_owner_in, mode_of};
use super::{OsDisk, deletion, flush, limits};
use crate::disk::fork::Unshared;
use crate::disk::handles::Closing;
use crate::disk::host::Fate;
use crate::disk::{Background, DirectoryEntry, Disk, DiskFile, Entered, LockAttempt, OpenMode};
use crate::support::sort;

/// The flags for opening a directory. Read access is needed to sync or list the directory.
const DIRECTORY: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);
/// The relative path of the directory itself, for use in system calls.
const ITSELF: &str = ".";

#[derive(Debug)]
pub(super) struct Directory {
    handle: Arc<LogDirectory>,
    /// The absolute path that the directory had when it was opened. All paths passed to this disk
    /// must begin with this prefix. Messages show this path, but system calls use `handle` instead.
    path: PathBuf,
    /// See [`deletion::real_path`]. Only a queue needs it.
    real_path: OnceLock<PathBuf>,
    /// The user id of the directory's owner, or `None` if the current user owns the directory.
    stranger: Option<u32>,
    creation: Creation,
    serves_clients: bool,
    confirmation: Confirmation,
}

/// The permissions and the owner of new files.
#[derive(Debug, Clone, Copy)]
pub(super) struct Creation {
    pub(super) permissions: Permissions,
    /// The owner of new files. `None` means the current user. A different owner is needed, for
    /// example, when root repairs another user's log.
    pub(super) owner: Option<(Uid, Gid)>,
}

impl Creation {
    /// Changes the owner of a new file. This change requires root privileges. Without them, a
    /// member of the group still gives the file to that group, so that the others can go on.
    fn give_away(self, created: impl AsFd, mode: u32) -> io::Result<()> {
        let Some((user, group)) = self.owner else { return Ok(()) };
        let status = rustix::fs::fstat(&created)?;
        // A sandbox may kill a process that calls `chown`, even if that would change nothing.
        let is_theirs = status.st_uid == user.as_raw() && status.st_gid == group.as_raw();
        let changed = match (!is_theirs).then(|| rustix::fs::fchown(&created, Some(user), Some(group))) {
            Some(Err(Errno::PERM)) => rustix::fs::fchown(&created, None, Some(group)),
            changed => changed.unwrap_or(Ok(())),
        };
        match changed {
            Err(Errno::PERM) => Ok(()),
            Ok(()) if is_theirs && Mode::from_raw_mode(status.st_mode) == mode_of(mode) => Ok(()),
            // Set the mode again, because root's umask may have removed some permissions.
            changed => Ok(changed.and_then(|()| rustix::fs::fchmod(&created, mode_of(mode)))?),
        }
    }
}

/// The open directory that contains a file.
enum Parent<'a> {
    Log(BorrowedFd<'a>),
    Below(OwnedFd),
}

impl AsFd for Parent<'_> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Parent::Log(handle) => *handle,
            Parent::Below(handle) => handle.as_fd(),
        }
    }
}

impl Directory {
    /// Opens the directory. `path` may contain symbolic links.
    pub(super) fn enter(path: &Path, outer: &OsDisk) -> io::Result<Entered> {
        let directory = std::path::absolute(path)?;
        let open_files = limits::open_files();
        let open = || Ok(File::from(rustix::fs::openat(CWD, path, DIRECTORY, Mode::empty())?));
        let handle = LogDirectory::new(open_files.with_room(|| Unshared::open(open))?);
        let owner = rustix::fs::fstat(&*handle.file)?.st_uid;
        let disk = Directory {
            handle,
            path: directory.clone(),
            real_path: OnceLock::new(),
            stranger: Some(owner).filter(|owner| *owner != rustix::process::geteuid().as_raw()),
            creation: Creation { permissions: outer.permissions, owner: None },
            serves_clients: outer.serves_clients,
            confirmation: Confirmation::default(),
        };
        Ok(Entered { disk: Arc::new(Closing::new(Arc::new(disk), open_files)), directory })
    }

    /// Opens the parent directory of `path`, one path component at a time. Returns the parent's
    /// handle and the last component of `path`.
    fn parent<'a>(&self, path: &'a Path) -> io::Result<(Parent<'_>, &'a OsStr)> {
        let below = path.strip_prefix(&self.path).map_err(|_| outside(path))?;
        let mut parent = Parent::Log(self.handle.file.as_fd());
        let mut last = None;
        for component in below.components() {
            let Component::Normal(name) = component else { return Err(outside(path)) };
            if let Some(directory) = last.replace(name) {
                parent = Parent::Below(open_directory(parent.as_fd(), directory)?);
            }
        }
        Ok((parent, last.unwrap_or(OsStr::new(ITSELF))))
    }

    /// Opens the directory `path`.
    fn directory(&self, path: &Path) -> io::Result<Parent<'_>> {
        match self.parent(path)? {
            (parent, name) if name == ITSELF => Ok(parent),
            (parent, name) => open_directory(parent.as_fd(), name).map(Parent::Below),
        }
    }

    /// Opens an existing file.
    fn open_existing(&self, parent: impl AsFd, name: &OsStr, flags: OFlags) -> io::Result<File> {
        let file = open_file(parent, name, flags, 0)?;
        let status = rustix::fs::fstat(&file)?;
        // Reject a hard link to another user's file. The directory's owner could have created the
        // link to trick this process into opening that file.
        if status.st_nlink > 1 && self.stranger.is_some_and(|owner| owner != status.st_uid) {
            return Err(refused("it has several hard links, and its owner is not the directory's owner"));
        }
        Ok(file)
    }
}

fn outside(path: &Path) -> io::Error {
    refused(format!("{} is outside the log directory that was opened", path.display()))
}

fn refused(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, why)
}

fn open_directory(parent: BorrowedFd<'_>, name: &OsStr) -> io::Result<OwnedFd> {
    Ok(rustix::fs::openat(parent, name, DIRECTORY | OFlags::NOFOLLOW, Mode::empty())?)
}

/// Opens a regular file. If `name` is a named pipe, `NONBLOCK` prevents the call from hanging. The
/// flag has no effect on regular files.
fn open_file(parent: impl AsFd, name: &OsStr, flags: OFlags, mode: u32) -> io::Result<File> {
    let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = match rustix::fs::openat(parent, name, flags, mode_of(mode)) {
        // FreeBSD reports a symbolic link as `EMLINK`.
        Err(Errno::LOOP | Errno::MLINK) => {
            return Err(refused("it is a symbolic link, which a log does not follow"));
        }
        file => file?,
    };
    let status = rustix::fs::fstat(&file)?;
    if FileType::from_raw_mode(status.st_mode) != FileType::RegularFile {
        return Err(refused("it is not a regular file"));
    }
    Ok(File::from(file))
}

/// Creates a file. Returns an error if the name already exists.
fn create_file(parent: impl AsFd, name: &OsStr, creation: Creation, mode: u32) -> io::Result<File> {
    let file = open_file(parent, name, OFlags::RDWR | OFlags::CREATE | OFlags::EXCL, mode)?;
    let_owner_in(&file, mode);
    creation.give_away(&file, mode)?;
    Ok(file)
}

/// Opens or creates a lock file. Does not truncate the file, because it may contain the lock
/// holder's process id.
pub(super) fn open_lock(parent: impl AsFd, name: &OsStr, creation: Creation) -> io::Result<File> {
    loop {
        match open_file(&parent, name, OFlags::RDWR, 0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            opened => return opened,
        }
        match create_file(&parent, name, creation, creation.permissions.lock()) {
            // Another process created the file first.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            created => return created,
        }
    }
}

impl Disk for Directory {
    fn like(&self, path: &Path) -> io::Result<Option<Arc<dyn Disk>>> {
        let (parent, name) = self.parent(path)?;
        let status = open_file(parent, name, OFlags::RDONLY, 0)?.metadata()?;
        let owner = Some((Uid::from_raw(status.uid()), Gid::from_raw(status.gid())));
        let wanted = Some(self.creation.permissions).filter(|permissions| permissions.is_wanted);
        let permissions = wanted.unwrap_or_else(|| Permissions::of_files(status.mode()));
        Ok(Some(Arc::new(Directory {
            handle: self.handle.clone(),
            path: self.path.clone(),
            real_path: self.real_path.clone(),
            stranger: self.stranger,
            creation: Creation { permissions, owner },
            serves_clients: self.serves_clients,
            confirmation: Confirmation::default(),
        })))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let (parent, name) = self.parent(path)?;
        let mode = self.creation.permissions.directory();
        create_directory(parent.as_fd(), Path::new(name), mode)?;
        if self.creation.owner.is_some() {
            let created = open_directory(parent.as_fd(), name)?;
            // Another process may have replaced the new directory with an unrelated one. To protect
            // unrelated directories, change the owner only if the directory is empty. An empty
            // directory has two entries: `.` and `..`.
            if Dir::read_from(&created)?.filter_map(Result::ok).count() <= 2 {
                self.creation.give_away(&created, mode)?;
            }
        }
        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        let directory = self.directory(path)?;
        let mut entries = Vec::new();
        for entry in Dir::read_from(&directory)? {
            let entry = entry?;
            let name = entry.file_name();
            if matches!(name.to_bytes(), b"." | b"..") {
                continue;
            }
            let status = match rustix::fs::statat(&directory, name, AtFlags::SYMLINK_NOFOLLOW) {
                // The file was deleted after the directory was read.
                Err(Errno::NOENT) => continue,
                status => status?,
            };
            let kind = FileType::from_raw_mode(status.st_mode);
            let length = if kind == FileType::RegularFile { status.st_size } else { 0 };
            entries.push(DirectoryEntry {
                name: OsStr::from_bytes(name.to_bytes()).to_string_lossy().into_owned(),
                is_directory: kind == FileType::Directory,
                length: u64::try_from(length).unwrap_or(0),
            });
        }
        sort::by(&mut entries, |left, right| left.name.cmp(&right.name));
        Ok(entries)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        flush::directory(self.directory(path)?)
    }

    fn confirm_sync(&self) -> io::Result<()> {
        self.confirmation.confirm()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        // The owner of a deleted log closes it. Its index would make the next log here look damaged.
        let is_index = to.extension().is_some_and(|extension| extension == "index");
        if self.serves_clients && is_index && deletion::is_deleted(self.handle.file.as_fd()) {
            return Err(Errno::NOENT.into());
        }
        let (old_parent, old) = self.parent(from)?;
        let (new_parent, new) = self.parent(to)?;
        Ok(rustix::fs::renameat(old_parent, old, new_parent, new)?)
    }

    /// `from` may be outside of this directory, because a backup and its log are in different
    /// directories. If `from` is a symbolic link, this function does not follow it.
    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (parent, name) = self.parent(to)?;
        Ok(rustix::fs::linkat(CWD, from, parent, name, AtFlags::empty())?)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let (parent, name) = self.parent(path)?;
        Ok(rustix::fs::unlinkat(parent, name, AtFlags::empty())?)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let (parent, name) = self.parent(path)?;
        Ok(rustix::fs::unlinkat(parent, name, AtFlags::REMOVEDIR)?)
    }

    /// Returns `true` even for a broken symbolic link, because the link itself exists.
    fn exists(&self, path: &Path) -> io::Result<bool> {
        let found = self.parent(path).and_then(|(parent, name)| {
            rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW).map_err(io::Error::from)
        });
        match found {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn is_replaced(&self) -> bool {
        deletion::is_named_by(self.handle.file.as_fd(), &self.path) == Some(false)
    }

    fn log_fate(&self) -> Option<Fate> {
        let log = self.handle.file.as_fd();
        Some(deletion::fate(log, self.real_path.get_or_init(|| deletion::real_path(log, &self.path))))
    }

    fn free_space(&self, _directory: &Path) -> io::Result<Option<u64>> {
        let status = rustix::fs::fstatvfs(&*self.handle.file)?;
        // Some FUSE filesystems report no size at all.
        Ok((status.f_blocks > 0).then(|| status.f_bavail.saturating_mul(status.f_frsize)))
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let (parent, name) = self.parent(path)?;
        let file = match mode {
            OpenMode::Read => self.open_existing(parent, name, OFlags::RDONLY),
            OpenMode::ReadWrite => self.open_existing(parent, name, OFlags::RDWR),
            OpenMode::CreateNew => create_file(parent, name, self.creation, self.creation.permissions.file()),
        };
        Ok(Arc::new(OsFile::new(file?)))
    }

    fn lock(&self, path: &Path) -> io::Result<LockAttempt> {
        self.lock_deferring_id(path).map(LockAttempt::with_process_id)
    }

    fn lock_deferring_id(&self, path: &Path) -> io::Result<LockAttempt> {
        let (parent, name) = self.parent(path)?;
        let open = || open_lock(&parent, name, self.creation);
        // Between two owners of a shared log, its lock is free for a moment.
        #[cfg(any(target_os = "linux", target_os = "macos"))]
        if !self.serves_clients && super::sharing::has_clients(parent.as_fd()) {
            let pid = open().ok().and_then(|file| super::process_id::read(&OsFile::new(file)));
            return Ok(LockAttempt::Held { pid });
        }
        lock::try_lock(Some(&self.handle), open, |lock| self.confirmation.begin(lock))
    }

    fn now_millis(&self) -> u64 {
        OsDisk.now_millis()
    }

    fn now_nanos(&self) -> u64 {
        OsDisk.now_nanos()
    }

    fn boot_millis(&self) -> u64 {
        OsDisk.boot_millis()
    }

    fn random(&self) -> u64 {
        OsDisk.random()
    }

    fn process_id(&self) -> u32 {
        OsDisk.process_id()
    }

    fn background(&self) -> Background {
        OsDisk.background()
    }
}
