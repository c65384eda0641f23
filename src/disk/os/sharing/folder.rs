//! The folder `sharing/` of a log: its rights, the lock of the owner, and a locked file for each client.
//!
//! Invariants: only who may write the log's files can enter the folder, so all in it can be open to everyone.
//! No call follows a symbolic link, because root may run it in another user's directory.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, Dir, FlockOperation, Gid, Mode, OFlags, Stat, Uid};
use rustix::io::Errno;

use crate::disk::fork::Unshared;
use crate::disk::host::Census;
use crate::disk::os::permissions::{Permissions, create_directory, mode_of};
use crate::disk::refusal::is_full;

pub(super) const NAME: &str = "sharing";
const CLIENT_PREFIX: &str = "client-";
/// A full xfs makes no new file, but it still links one. This many names also give the folder a block of its
/// own, with room for the links.
const SPARE_FILES: u32 = 32;
pub(super) const PLAIN: OFlags = OFlags::NOFOLLOW.union(OFlags::NONBLOCK).union(OFlags::CLOEXEC);
pub(super) const FOR_EVERYONE: u32 = 0o666;
/// The mode of a lock file. Without the last bit, an owner of release 0.1.9 would take this client for one
/// of protocol 1, and refuse priorities, keys and long delays.
const MARKED: u32 = 0o667;

#[derive(Debug)]
pub(super) struct Folder(Unshared<OwnedFd>);

impl AsFd for Folder {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl Folder {
    pub(super) fn open(log: BorrowedFd<'_>) -> io::Result<Folder> {
        let open = || Ok(rustix::fs::openat(log, NAME, PLAIN | OFlags::DIRECTORY, Mode::empty())?);
        Unshared::open(open).map(Folder)
    }

    /// `of_new_log` counts only while there is no MANIFEST.
    pub(super) fn open_or_create(log: BorrowedFd<'_>, of_new_log: Permissions) -> io::Result<Folder> {
        let manifest = manifest_if_writable(log)?;
        match Folder::open(log) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            // Root was killed before it could give the folder away. Only an empty one can be removed.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                rustix::fs::unlinkat(log, NAME, AtFlags::REMOVEDIR).map_err(|_| error)?;
            }
            opened => return opened.inspect(|folder| folder.follow(manifest)),
        }
        let permissions = manifest.map_or(of_new_log, |status| permissions_of(&status));
        match create_directory(log, Path::new(NAME), permissions.sharing()) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
            _ => Folder::open(log).inspect(|folder| folder.follow(manifest)),
        }
    }

    /// Gives the folder the MANIFEST's owner and rights. A user who may not do that leaves it as it is.
    fn follow(&self, manifest: Option<Stat>) {
        let (Some(manifest), Ok(status)) = (manifest, rustix::fs::fstat(self)) else { return };
        // Somebody may have moved another user's directory here.
        if status.st_uid != manifest.st_uid && !self.names().is_ok_and(|names| names.is_empty()) {
            return;
        }
        // A sandbox may kill a process that calls `chown`, even if that would change nothing.
        if status.st_gid != manifest.st_gid {
            let _ = rustix::fs::fchown(self, None, Some(Gid::from_raw(manifest.st_gid)));
        }
        let _ = rustix::fs::fchmod(self, mode_of(permissions_of(&manifest).sharing()));
        if status.st_uid != manifest.st_uid {
            let _ = rustix::fs::fchown(self, Some(Uid::from_raw(manifest.st_uid)), None);
        }
    }

    fn names(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in Dir::read_from(self)? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.retain(|name| name != "." && name != "..");
        Ok(names)
    }

    /// Takes the owner's lock, until the folder is dropped. Returns `false` if another client has it.
    pub(super) fn try_lock(&self) -> io::Result<bool> {
        try_lock(self, FlockOperation::NonBlockingLockExclusive)
    }

    pub(super) fn enrol(&self, client: u32) -> io::Result<Enrolment> {
        let name = client_name(client);
        let file = match self.create(&name) {
            Ok(()) => self.lock_file(&name)?,
            Err(error) if is_full(&error) => Some(self.link_spare(&name)?.ok_or(error)?),
            Err(error) => return Err(error),
        };
        // Until it is locked, an owner takes the file for that of a dead client, and removes it.
        let file = file.filter(|file| is_named(file.as_fd(), self.as_fd(), &name));
        file.map(|file| Enrolment { name, file }).ok_or_else(|| io::ErrorKind::AlreadyExists.into())
    }

    fn create(&self, name: &str) -> io::Result<()> {
        let mode = mode_of(MARKED);
        let created = rustix::fs::openat(self, name, PLAIN | OFlags::CREATE | OFlags::EXCL, mode)?;
        Ok(rustix::fs::fchmod(created, mode)?)
    }

    /// Returns `None` if the file is gone, or is that of another client.
    fn lock_file(&self, name: &str) -> io::Result<Option<Unshared<OwnedFd>>> {
        let file = match self.open_file(name) {
            Err(error) if is_gone(&error) || error.kind() == io::ErrorKind::PermissionDenied => {
                return Ok(None);
            }
            opened => opened?,
        };
        Ok(try_lock(&*file, FlockOperation::NonBlockingLockExclusive)?.then_some(file))
    }

    /// Locks a spare file, and gives it `name` too. Returns `None` if none is free.
    fn link_spare(&self, name: &str) -> io::Result<Option<Unshared<OwnedFd>>> {
        // This frees those of dead clients.
        self.census()?;
        for spare in (0..SPARE_FILES).map(spare_name) {
            let Some(file) = self.lock_file(&spare)? else { continue };
            // With another name, the lock would make a dead client count as living.
            if rustix::fs::fstat(&*file)?.st_nlink == 1 {
                rustix::fs::linkat(self, &spare, self, name, AtFlags::empty())?;
                return Ok(Some(file));
            }
        }
        Ok(None)
    }

    pub(super) fn make_spares(&self) -> io::Result<()> {
        let has_last = Inode::at(self.as_fd(), &spare_name(SPARE_FILES - 1)).is_ok();
        // The log needs the last inodes more.
        if has_last || self.free_inodes().is_some_and(|free| free < u64::from(4 * SPARE_FILES)) {
            return Ok(());
        }
        let mut errors = (0..SPARE_FILES).filter_map(|number| self.create(&spare_name(number)).err());
        errors.find(|error| error.kind() != io::ErrorKind::AlreadyExists).map_or(Ok(()), Err)
    }

    /// `None` if the filesystem does not count them.
    fn free_inodes(&self) -> Option<u64> {
        rustix::fs::fstatvfs(self).ok().filter(|status| status.f_files > 0).map(|status| status.f_favail)
    }

    fn open_file(&self, name: &str) -> io::Result<Unshared<OwnedFd>> {
        Unshared::open(|| Ok(rustix::fs::openat(self, name, PLAIN, Mode::empty())?))
    }

    /// Also removes the files of dead clients.
    pub(super) fn census(&self) -> io::Result<Census> {
        let mut census = Census::default();
        for name in self.names()? {
            let Some(client) = client_of(&name) else { continue };
            let file = match self.open_file(&name) {
                // A client opens its file to everyone before it locks it.
                Err(error) if is_gone(&error) || error.kind() == io::ErrorKind::PermissionDenied => continue,
                opened => opened?,
            };
            if !try_lock(&*file, FlockOperation::NonBlockingLockShared)? {
                census.living.insert(client);
            } else if rustix::fs::fstat(&*file)?.st_size == 0 && is_named(file.as_fd(), self.as_fd(), &name) {
                census.dead.insert(client);
                self.remove(&name);
            }
        }
        Ok(census)
    }

    /// A file that stays does no harm, and the next owner tries again.
    pub(super) fn remove(&self, name: &str) {
        let _ = rustix::fs::unlinkat(self, name, AtFlags::empty());
    }
}

/// The locked file of a living client.
#[derive(Debug)]
pub(super) struct Enrolment {
    name: String,
    file: Unshared<OwnedFd>,
}

impl Enrolment {
    pub(super) fn is_in_place(&self, log: BorrowedFd<'_>) -> bool {
        is_named(self.file.as_fd(), log, &format!("{NAME}/{}", self.name))
    }

    pub(super) fn withdraw(self, log: BorrowedFd<'_>) {
        // A file that stays is unlocked, so the next census removes it.
        if let Ok(folder) = Folder::open(log)
            && self.is_in_place(log)
        {
            folder.remove(&self.name);
        }
    }
}

/// Whether `name` in `directory` still leads to `file`.
pub(super) fn is_named(file: BorrowedFd<'_>, directory: BorrowedFd<'_>, name: &str) -> bool {
    rustix::fs::fstat(file)
        .is_ok_and(|status| Inode::at(directory, name).is_ok_and(|it| it == Inode::of(&status)))
}

/// Tells a file from another one of the same name. The types of its numbers differ by system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Inode {
    device: i128,
    number: i128,
}

impl Inode {
    pub(super) fn of(status: &Stat) -> Inode {
        Inode { device: status.st_dev.into(), number: status.st_ino.into() }
    }

    pub(super) fn at(directory: BorrowedFd<'_>, name: &str) -> io::Result<Inode> {
        Ok(Inode::of(&rustix::fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW)?))
    }
}

fn client_name(client: u32) -> String {
    format!("{CLIENT_PREFIX}{client:08x}")
}

fn spare_name(number: u32) -> String {
    format!("spare-{number:02}")
}

fn client_of(name: &str) -> Option<u32> {
    let digits = name.strip_prefix(CLIENT_PREFIX).filter(|digits| digits.len() == 8)?;
    u32::from_str_radix(digits, 16).ok()
}

fn is_gone(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::NOENT | Errno::LOOP))
}

fn try_lock(file: impl AsFd, operation: FlockOperation) -> io::Result<bool> {
    match rustix::io::retry_on_intr(|| rustix::fs::flock(&file, operation)) {
        Ok(()) => Ok(true),
        Err(Errno::WOULDBLOCK) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn manifest_if_writable(log: BorrowedFd<'_>) -> io::Result<Option<Stat>> {
    match rustix::fs::openat(log, "MANIFEST", PLAIN | OFlags::RDWR, Mode::empty()) {
        Err(Errno::NOENT) => Ok(None),
        opened => Ok(Some(rustix::fs::fstat(opened?)?)),
    }
}

#[allow(clippy::useless_conversion, reason = "the type differs by system")]
fn permissions_of(status: &Stat) -> Permissions {
    Permissions::of_files(status.st_mode.into())
}
