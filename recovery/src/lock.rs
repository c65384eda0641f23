//! Detects whether a program has the log open for writing. This module never takes the lock.
//!
//! Taking the lock even briefly could prevent another program from opening the log. So this module
//! reads `/proc/locks` instead. That file exists only on Linux, and does not show programs in other
//! containers. As a fallback, `check` detects a writer by reading the log twice and comparing the
//! results.

use std::path::Path;

use stonelog::disk::{self, Disk, OpenMode};
use stonelog::internals::names;

use crate::read_only::ReadOnlyDisk;
use crate::system;

/// The maximum number of bytes to read from `/proc/locks`. That file is normally much smaller than
/// this limit.
const MOST_BYTES: usize = 4 << 20;

/// A program that has the log open for writing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Holder {
    /// The process id, if the system shows it.
    pub(crate) pid: Option<u32>,
}

/// Finds the program that has locked the log in `directory`. Returns `None` if `/proc/locks` shows
/// no lock on the log. Even with `None`, the log may be locked, for example by a program in another
/// container.
pub(crate) fn holder(directory: &Path) -> Option<Holder> {
    if let Some(simulation) = system::simulation() {
        return (simulation.lock_holder)().map(|pid| Holder { pid: Some(pid) });
    }
    // Use a separate `ReadOnlyDisk`, so that these reads are not counted in the caller's
    // `bytes_read`.
    let disk = &ReadOnlyDisk::of(directory);
    let path = directory.join(names::LOCK);
    let said = read(disk, &path, 16)?;
    let said = said.split(|byte| *byte == b'\n').next().and_then(|line| std::str::from_utf8(line).ok());
    let said = said.and_then(|line| line.trim().parse::<u32>().ok());
    let locks = read(disk, Path::new("/proc/locks"), MOST_BYTES)?;
    find(&String::from_utf8_lossy(&locks), inode(&path), said)
}

/// The id of the [`holder`], if a signal has stopped it, as Ctrl-Z does.
pub(crate) fn stopped_holder(directory: &Path) -> Option<u32> {
    let pid = holder(directory)?.pid?;
    let status = read(&ReadOnlyDisk::of(directory), Path::new(&format!("/proc/{pid}/status")), MOST_BYTES)?;
    String::from_utf8_lossy(&status).contains("\nState:\tT").then_some(pid)
}

/// Finds the lock holder in `/proc/locks`. The argument `said` is the process id in the LOCK file.
/// The holder's line must match that process id and `inode`.
///
/// The inode is not enough, because another device can use the same number. The process id is not
/// enough, because one process may lock several logs. This function ignores the device number,
/// because it is unreliable on btrfs and overlayfs (`/proc/locks` and `stat` differ).
fn find(locks: &str, inode: Option<u64>, said: Option<u32>) -> Option<Holder> {
    // 1: FLOCK  ADVISORY  WRITE 16225 fe:00:10010655 0 EOF
    locks.lines().find_map(|line| {
        let mut fields = line.split_whitespace().skip(1);
        let (class, _, access) = (fields.next()?, fields.next()?, fields.next()?);
        let (pid, file) = (fields.next()?.parse::<u32>().ok(), fields.next()?);
        let locked = file.rsplit(':').next().and_then(|text| text.parse::<u64>().ok());
        // Accept `POSIX` too. On NFS, the kernel reports locks from `flock` as `POSIX` locks.
        let exclusive = matches!(class, "FLOCK" | "POSIX" | "OFDLCK") && access == "WRITE";
        let same_file = locked.is_some() && locked == inode;
        let pid = pid.filter(|pid| *pid != 0);
        let same_process = said.is_none() || pid.is_none() || said == pid;
        (exclusive && same_file && same_process).then(|| Holder { pid: pid.or(said) })
    })
}

fn read(disk: &dyn Disk, path: &Path, most: usize) -> Option<Vec<u8>> {
    let file = disk::retry_interrupted(|| disk.open(path, OpenMode::Read)).ok()?;
    let mut bytes = vec![0; most];
    let got = disk::read_up_to(file.as_ref(), &mut bytes, 0).ok()?;
    bytes.truncate(got);
    Some(bytes)
}

#[cfg(unix)]
fn inode(path: &Path) -> Option<u64> {
    use std::os::unix::fs::MetadataExt;
    // Use `std` directly, because the Stonelog library has no function that returns the inode.
    // `symlink_metadata` gets the inode without opening the file.
    path.symlink_metadata().ok().map(|metadata| metadata.ino())
}

#[cfg(not(unix))]
fn inode(_path: &Path) -> Option<u64> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_holder_matches_by_inode_and_process() {
        let locks = "1: FLOCK  ADVISORY  WRITE 16225 fe:00:10010655 0 EOF\n\
                     2: POSIX  ADVISORY  READ 7 fe:00:11 0 EOF\n\
                     3: -> FLOCK ADVISORY WRITE 9 fe:00:12 0 EOF\n";
        assert_eq!(find(locks, Some(10010655), None), Some(Holder { pid: Some(16225) }));
        assert_eq!(find(locks, Some(10010655), Some(16225)), Some(Holder { pid: Some(16225) }));
        assert_eq!(find(locks, Some(10010655), Some(3)), None, "the same inode number on another filesystem");
        assert_eq!(find(locks, Some(99), Some(16225)), None, "a process may hold other locks");
        assert_eq!(find(locks, Some(11), Some(7)), None, "a shared lock does not write");
        assert_eq!(find(locks, Some(12), None), None, "a waiting process does not hold the lock");
        assert_eq!(find("nonsense\n\n", Some(1), Some(1)), None);
    }
}
