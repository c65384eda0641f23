//! Creates, lists and removes whole directories.
//!
//! Invariant: a missing directory counts as an empty one.

use std::io;
use std::path::{Path, PathBuf};

use stonelog::disk::{Disk, retry_interrupted, sync_dir};

/// Durably creates the directory `inner` below `top`, with its missing parents.
pub(crate) fn create_all(disk: &dyn Disk, top: &Path, inner: &Path) -> io::Result<()> {
    let mut parent = top.to_path_buf();
    for part in inner {
        match retry_interrupted(|| disk.create_dir(&parent.join(part))) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => sync_dir(disk, &parent)?,
        }
        parent.push(part);
    }
    Ok(())
}

/// The files in a directory and below it.
pub(crate) fn files_in(disk: &dyn Disk, directory: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(walk(disk, directory)?.0)
}

pub(crate) fn remove_tree(disk: &dyn Disk, top: &Path) -> io::Result<()> {
    let (files, directories) = walk(disk, top)?;
    files.iter().try_for_each(|file| retry_interrupted(|| disk.remove(file)))?;
    // An empty directory does no harm, and not every disk can remove one.
    directories.iter().rev().for_each(|directory| drop(disk.remove_dir(directory)));
    Ok(())
}

/// The files, and the directories. Each directory comes after its parent.
fn walk(disk: &dyn Disk, top: &Path) -> io::Result<(Vec<PathBuf>, Vec<PathBuf>)> {
    let (mut files, mut done, mut left) = (Vec::new(), Vec::new(), vec![top.to_path_buf()]);
    while let Some(directory) = left.pop() {
        let entries = match retry_interrupted(|| disk.list(&directory)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries?,
        };
        for entry in entries {
            if entry.is_directory { &mut left } else { &mut files }.push(directory.join(entry.name));
        }
        done.push(directory);
    }
    Ok((files, done))
}
