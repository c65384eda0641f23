//! Writes a state into a real directory, and compares a state with one.
//!
//! Invariant: a directory that the check has used is never written to. Each state gets a new one, and takes
//! over only those large files that the check has left alone.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use stonelog::internals::recorded::{Bytes, TreeEntry};

use super::failed;
use crate::crash_test::names::to_path;
use crate::crash_test::recording::Exclusions;

/// A smaller file is written faster than it is taken over.
const LARGE_BYTES: u64 = 256 << 10;
const BUFFER_BYTES: usize = 256 << 10;

/// A new process has copies of all descriptors until it calls `exec`, and Linux refuses to run a file that is
/// open for writing. So no process may start while another thread writes a program.
pub(super) fn lock_programs() -> MutexGuard<'static, ()> {
    static PROGRAMS: Mutex<()> = Mutex::new(());
    PROGRAMS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The large files of a directory that was written, such as the program itself.
#[derive(Default)]
pub(super) struct LargeFiles(BTreeMap<u64, (PathBuf, Stamp)>);

/// Any change to a file changes this, because we set its time into the past.
#[derive(PartialEq, Eq)]
struct Stamp {
    inode: u64,
    links: u64,
    modified: SystemTime,
}

impl Stamp {
    fn of(path: &Path) -> io::Result<Stamp> {
        let metadata = fs::symlink_metadata(path)?;
        Ok(Stamp { inode: metadata.ino(), links: metadata.nlink(), modified: metadata.modified()? })
    }
}

impl LargeFiles {
    /// Moves a file with these bytes to `path`, if there is one.
    fn take(&mut self, bytes: &Bytes, path: &Path) -> bool {
        let Some((old, stamp)) = self.0.remove(&bytes.hash) else { return false };
        // The check could have moved a directory away, and left a link to it.
        let is_in_place = old.canonicalize().is_ok_and(|real| real == old);
        is_in_place && Stamp::of(&old).is_ok_and(|now| now == stamp) && fs::rename(&old, path).is_ok()
    }

    fn add(&mut self, bytes: &Bytes, path: &Path) -> io::Result<()> {
        if bytes.length() >= LARGE_BYTES {
            File::open(path)?.set_modified(SystemTime::now() - Duration::from_secs(5))?;
            self.0.insert(bytes.hash, (path.to_path_buf(), Stamp::of(path)?));
        }
        Ok(())
    }
}

pub(super) fn write_tree(tree: &[TreeEntry], directory: &Path) -> Result<(), String> {
    write_tree_reusing(tree, directory, LargeFiles::default()).map(drop)
}

/// Creates `directory`. `earlier` are the large files of another one, which is no longer needed.
pub(super) fn write_tree_reusing(
    tree: &[TreeEntry],
    directory: &Path,
    mut earlier: LargeFiles,
) -> Result<LargeFiles, String> {
    let mut write = || -> io::Result<LargeFiles> {
        let mut large_files = LargeFiles::default();
        let mut first_names = BTreeMap::new();
        fs::create_dir(directory)?;
        for entry in tree {
            let path = directory.join(to_path(&entry.path));
            if let Some(target) = entry.link_target() {
                symlink(OsStr::from_bytes(&target), &path)?;
                continue;
            }
            match (&entry.bytes, first_names.get(&entry.node)) {
                (None, _) => fs::create_dir(&path)?,
                (Some(_), Some(first)) => fs::hard_link(first, &path)?,
                (Some(bytes), None) => {
                    if !earlier.take(bytes, &path) {
                        write_file(bytes, entry.mode, &path)?;
                    }
                    // A file that cannot be reused is only slower.
                    let _ = large_files.add(bytes, &path);
                    first_names.insert(entry.node, path);
                }
            }
        }
        // A mode can forbid all further changes in a directory. On a link, it would change the target.
        for entry in tree.iter().rev().filter(|entry| entry.link_target().is_none()) {
            fs::set_permissions(directory.join(to_path(&entry.path)), Permissions::from_mode(entry.mode))?;
        }
        Ok(large_files)
    };
    write().map_err(|error| failed("write", directory, &error))
}

fn write_file(bytes: &Bytes, mode: u32, path: &Path) -> io::Result<()> {
    let _no_process_starts = (mode & 0o111 != 0).then(lock_programs);
    let file = File::create_new(path)?;
    let mut writer = BufWriter::with_capacity(BUFFER_BYTES, &file);
    let mut end = 0;
    for (position, page) in bytes.written_pages() {
        if position != end {
            writer.seek(SeekFrom::Start(position))?;
        }
        writer.write_all(page)?;
        end = position + page.len() as u64;
    }
    writer.flush()?;
    if end == bytes.length() { Ok(()) } else { file.set_len(bytes.length()) }
}

pub(super) fn write_promises<'a>(
    promises: impl Iterator<Item = &'a Vec<u8>>,
    path: &Path,
) -> Result<(), String> {
    let lines: Vec<&[u8]> = promises.flat_map(|promise| [promise.as_slice(), b"\n"]).collect();
    let written = File::create_new(path).and_then(|mut file| file.write_all(&lines.concat()));
    written.map_err(|error| failed("write", path, &error))
}

/// Follows no link, and also removes directories without the permission to write.
pub(super) fn remove_tree(directory: &Path) -> io::Result<()> {
    if fs::remove_dir_all(directory).is_ok() {
        return Ok(());
    }
    let mut left = vec![directory.to_path_buf()];
    while let Some(path) = left.pop() {
        if fs::symlink_metadata(&path)?.is_dir() {
            fs::set_permissions(&path, Permissions::from_mode(0o700))?;
            for entry in fs::read_dir(&path)? {
                left.push(entry?.path());
            }
        }
    }
    fs::remove_dir_all(directory)
}

/// Fails unless `directory` has exactly the names and bytes of `tree`.
pub(super) fn compare(tree: &[TreeEntry], directory: &Path, exclusions: &Exclusions) -> Result<(), String> {
    let unreadable = |error| format!("cannot read what the program has left in its directory: {error}");
    let mut real = names(directory, exclusions).map_err(unreadable)?;
    let mut different = None;
    for entry in tree {
        let path = to_path(&entry.path);
        if !real.remove(&path) || !is_equal(entry, &directory.join(&path)).map_err(unreadable)? {
            different = Some(path);
            break;
        }
    }
    let Some(path) = different.or(real.pop_first()) else { return Ok(()) };
    Err(format!(
        "the recording does not explain {}, so it cannot be tested. Something has changed that file without a \
         recorded call, or two threads have overwritten it at once. If it need not survive a crash, leave it out \
         with --exclude",
        path.display()
    ))
}

/// Whether the file at `path` has `bytes` at `position`.
pub(super) fn has_bytes(path: &Path, position: u64, bytes: &[u8]) -> bool {
    let mut found = vec![0; bytes.len()];
    File::open(path).and_then(|file| file.read_exact_at(&mut found, position)).is_ok() && found == bytes
}

/// The relative path of all below `directory`, except sockets, FIFOs and devices.
fn names(directory: &Path, exclusions: &Exclusions) -> io::Result<BTreeSet<PathBuf>> {
    let mut names = BTreeSet::new();
    let mut left = vec![PathBuf::new()];
    while let Some(parent) = left.pop() {
        for entry in fs::read_dir(directory.join(&parent))? {
            let entry = entry?;
            let kind = entry.file_type()?;
            let path = parent.join(entry.file_name());
            if exclusions.contains(&path) || !(kind.is_dir() || kind.is_file() || kind.is_symlink()) {
                continue;
            }
            if kind.is_dir() {
                left.push(path.clone());
            }
            names.insert(path);
        }
    }
    Ok(names)
}

fn is_equal(entry: &TreeEntry, path: &Path) -> io::Result<bool> {
    let metadata = fs::symlink_metadata(path)?;
    let Some(bytes) = &entry.bytes else { return Ok(metadata.is_dir()) };
    if let Some(target) = entry.link_target() {
        return Ok(metadata.is_symlink() && fs::read_link(path)?.as_os_str().as_bytes() == target);
    }
    if !metadata.is_file() || metadata.len() != bytes.length() {
        return Ok(false);
    }
    let mut file = File::open(path)?;
    let mut real = vec![0; BUFFER_BYTES];
    let mut recorded = vec![0; BUFFER_BYTES];
    for position in (0..bytes.length()).step_by(BUFFER_BYTES) {
        let count = bytes.read_at(&mut recorded, position);
        real.truncate(count);
        recorded.truncate(count);
        file.read_exact(&mut real)?;
        if real != recorded {
            return Ok(false);
        }
    }
    Ok(true)
}
