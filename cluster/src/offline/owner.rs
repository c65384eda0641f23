//! Gives the files that root creates in the directory of a node to the node's user. Otherwise, the node
//! could not open them.
//!
//! Invariant: that user can change the directory meanwhile. So this follows no symbolic link, leaves a file
//! with several names alone, and changes only what it has opened.
//!
//! `Disk` has no call for the owner of a whole tree, and a simulated disk has no owners.

use std::io;
use std::path::{Path, PathBuf};

use crate::support::error::{Error, Result};
use crate::support::seed::is_simulated;

/// Who had a directory before a command began.
#[derive(Debug)]
pub(crate) struct Owner {
    directory: PathBuf,
    /// The user and the group. `None` unless root works in the directory of another user.
    ids: Option<(u32, u32)>,
}

impl Owner {
    /// Call this before the first change.
    pub(crate) fn of(directory: &Path) -> Owner {
        let ids = if is_simulated() { None } else { system::other_owner(directory) };
        Owner { directory: directory.to_path_buf(), ids }
    }

    /// Runs `work`. Even if that fails, its files get their owner.
    pub(crate) fn keep<T>(self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let outcome = work();
        let given = self.give_back().map_err(Error::io("keeping the owner of the files"));
        // The error of the work says more.
        let value = outcome?;
        given?;
        Ok(value)
    }

    pub(crate) fn give_back(self) -> io::Result<()> {
        let Some(ids) = self.ids else { return Ok(()) };
        system::give_all(&self.directory, ids).map_err(|error| {
            let directory = self.directory.display();
            let why = format!("{directory}: {error}. Give its files to the user {}, with `chown -R`", ids.0);
            io::Error::new(error.kind(), why)
        })
    }
}

#[cfg(not(unix))]
mod system {
    use std::io;
    use std::path::Path;

    pub(super) fn other_owner(_directory: &Path) -> Option<(u32, u32)> {
        None
    }

    pub(super) fn give_all(_directory: &Path, _ids: (u32, u32)) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(unix)]
mod system {
    use std::ffi::CStr;
    use std::io;
    use std::os::fd::OwnedFd;
    use std::path::Path;

    use rustix::fs::{Dir, FileType, Gid, Mode, OFlags, Uid, fchown, fstat, open, openat, stat};
    use rustix::io::Errno;

    /// The names of a node. An operator may keep other files there, such as keys.
    const NAMES: [&str; 8] =
        ["LOCK", "node", "ledger", "recovered", "start-alone", "logs", "state", "damaged"];
    /// No directory of a node is deeper.
    const MOST_LEVELS: usize = 8;
    const READ: OFlags = OFlags::RDONLY.union(OFlags::NONBLOCK).union(OFlags::CLOEXEC);

    pub(super) fn other_owner(directory: &Path) -> Option<(u32, u32)> {
        if !rustix::process::geteuid().is_root() {
            return None;
        }
        // A mounted volume often belongs to another user than the node's files in it.
        let status = stat(directory.join("logs")).or_else(|_| stat(directory)).ok()?;
        (status.st_uid != 0).then_some((status.st_uid, status.st_gid))
    }

    pub(super) fn give_all(directory: &Path, ids: (u32, u32)) -> io::Result<()> {
        let top = open(directory, READ | OFlags::DIRECTORY, Mode::empty())?;
        for entry in Dir::read_from(&top)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy();
            if NAMES.contains(&name.trim_end_matches(".new").trim_end_matches(".copy")) {
                give(&top, entry.file_name(), ids, MOST_LEVELS)?;
            }
        }
        Ok(())
    }

    fn give(parent: &OwnedFd, name: &CStr, (user, group): (u32, u32), levels: usize) -> io::Result<()> {
        let file = match openat(parent, name, READ | OFlags::NOFOLLOW, Mode::empty()) {
            Ok(file) => file,
            // It is gone, or a symbolic link.
            Err(Errno::NOENT | Errno::LOOP | Errno::MLINK) => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        let status = fstat(&file)?;
        let kind = FileType::from_raw_mode(status.st_mode);
        let is_directory = kind == FileType::Directory;
        let is_plain_file = kind == FileType::RegularFile && status.st_nlink == 1;
        if status.st_uid == 0 && (is_directory || is_plain_file) {
            fchown(&file, Some(Uid::from_raw(user)), Some(Gid::from_raw(group)))?;
        }
        if is_directory && levels > 0 {
            for entry in Dir::read_from(&file)? {
                let entry = entry?;
                if ![c".", c".."].contains(&entry.file_name()) {
                    give(&file, entry.file_name(), (user, group), levels - 1)?;
                }
            }
        }
        Ok(())
    }
}
