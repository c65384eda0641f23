//! Makes sure that a directory is that of a stopped node, and keeps the node from starting.
//!
//! Invariant: a file `LOCK` marks a directory as no backup. So a wrong directory never gets one.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stonelog::disk::{Disk, DiskLock, LockAttempt, OpenMode, read_up_to, retry_interrupted, write_all_at};

use crate::files::unfinished::repairs;
use crate::support::io::shell;

/// The lock on the directory of a stopped node.
#[derive(Debug)]
pub(super) struct Stopped {
    disk: Arc<dyn Disk>,
    /// The file `LOCK` and its old text, if the directory must stay as it was.
    restore: Option<(PathBuf, Vec<u8>)>,
    _lock: Option<Box<dyn DiskLock>>,
}

fn refused(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, why)
}

impl Stopped {
    /// An error of the kind `InvalidInput` means that the node is running.
    pub(super) fn lock(disk: &Arc<dyn Disk>, directory: &Path) -> io::Result<Stopped> {
        match retry_interrupted(|| disk.lock(&directory.join("LOCK")))? {
            LockAttempt::Acquired(lock) => {
                Ok(Stopped { disk: disk.clone(), restore: None, _lock: Some(lock) })
            }
            LockAttempt::Held { .. } => {
                Err(refused(format!("a node is running in {}. Stop the node first", directory.display())))
            }
        }
    }

    /// Checks a directory in which any file can be missing. Unless `will_write`, it can be read-only.
    pub(super) fn for_repair(
        disk: &Arc<dyn Disk>,
        directory: &Path,
        will_write: bool,
    ) -> io::Result<Stopped> {
        let has = |name: &str| match retry_interrupted(|| disk.exists(&directory.join(name))) {
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => Ok(false),
            found => found.map_err(|error| io::Error::other(format!("{}: {error}", shell(directory)))),
        };
        if !(has("node")? || has("node.copy")? || has("logs/_catalogue")?)
            && repairs(&**disk, directory).unwrap_or_default().is_empty()
            || has("MANIFEST")?
        {
            return Err(refused(format!("{} does not contain the data of a node", shell(directory))));
        }
        if has("history")? && !has("LOCK")? {
            return Err(refused(format!(
                "{} is a backup. Restore it to a new directory, or name it with --search",
                shell(directory)
            )));
        }
        let path = directory.join("LOCK");
        let (mut text, unlocked) = (vec![0; 64], Stopped { disk: disk.clone(), restore: None, _lock: None });
        let read = disk.open(&path, OpenMode::Read).and_then(|file| read_up_to(&*file, &mut text, 0));
        if !will_write && !has("LOCK")? {
            return Ok(unlocked);
        }
        let mut stopped = match Stopped::lock(disk, directory) {
            Err(error) if !will_write && error.kind() == io::ErrorKind::ReadOnlyFilesystem => {
                return Ok(unlocked);
            }
            Err(error) if error.kind() != io::ErrorKind::InvalidInput => {
                return Err(io::Error::other(format!("{} cannot be locked: {error}", shell(&path))));
            }
            stopped => stopped?,
        };
        stopped.restore = read.ok().map(|length| (path, text.into_iter().take(length).collect()));
        Ok(stopped)
    }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        // The text is only a process id for messages, so a failure does no harm.
        if let Some((path, text)) = &self.restore
            && let Ok(file) = self.disk.open(path, OpenMode::ReadWrite)
        {
            let _ = write_all_at(&*file, text, 0).and_then(|()| file.set_length(text.len() as u64));
        }
    }
}
