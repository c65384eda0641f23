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
    old_text: Option<(PathBuf, Vec<u8>)>,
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
                Ok(Stopped { disk: disk.clone(), old_text: None, _lock: Some(lock) })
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
        check_is_node(disk, directory)?;
        let unlocked = Stopped { disk: disk.clone(), old_text: None, _lock: None };
        if !will_write && !has(disk, directory, "LOCK")? {
            return Ok(unlocked);
        }
        let path = directory.join("LOCK");
        // Taking the lock replaces the text, so this comes first. A missing file has nothing to keep.
        let old_text = read_text(&**disk, &path).ok();
        let mut stopped = match Stopped::lock(disk, directory) {
            Ok(stopped) => stopped,
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return Err(error),
            Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem && !will_write => {
                return Ok(unlocked);
            }
            Err(error) => {
                return Err(io::Error::other(format!("{} cannot be locked: {error}", shell(&path))));
            }
        };
        stopped.old_text = old_text.map(|text| (path, text));
        Ok(stopped)
    }
}

fn has(disk: &Arc<dyn Disk>, directory: &Path, name: &str) -> io::Result<bool> {
    match retry_interrupted(|| disk.exists(&directory.join(name))) {
        Ok(exists) => Ok(exists),
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => Ok(false),
        Err(error) => Err(io::Error::other(format!("{}: {error}", shell(directory)))),
    }
}

fn check_is_node(disk: &Arc<dyn Disk>, directory: &Path) -> io::Result<()> {
    let has = |name| has(disk, directory, name);
    // An interrupted repair may have moved all other files away.
    let has_repair = repairs(&**disk, directory).is_ok_and(|numbers| !numbers.is_empty());
    let has_traces = has("node")? || has("node.copy")? || has("logs/_catalogue")? || has_repair;
    let is_single_log = has("MANIFEST")?;
    if !has_traces || is_single_log {
        return Err(refused(format!("{} does not contain the data of a node", shell(directory))));
    }
    if has("history")? && !has("LOCK")? {
        return Err(refused(format!(
            "{} is a backup. Restore it to a new directory, or name it with --search",
            shell(directory)
        )));
    }
    Ok(())
}

fn read_text(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    let file = disk.open(path, OpenMode::Read)?;
    let mut text = vec![0; 64];
    let length = read_up_to(&*file, &mut text, 0)?;
    text.truncate(length);
    Ok(text)
}

impl Drop for Stopped {
    fn drop(&mut self) {
        // The text is only a process id for messages, so a failure does no harm.
        if let Some((path, text)) = &self.old_text
            && let Ok(file) = self.disk.open(path, OpenMode::ReadWrite)
        {
            let _ = write_all_at(&*file, text, 0).and_then(|()| file.set_length(text.len() as u64));
        }
    }
}
