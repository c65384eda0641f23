//! Checks whether a successful sync really wrote its data.
//!
//! On ext4 and xfs, `fdatasync` can report success although the data is lost. Data in preallocated
//! blocks is durable only after the filesystem's journal marks these blocks as written. If a cache
//! flush fails during another thread's journal commit, the filesystem aborts the journal. The log's
//! blocks are then never marked as written, but the log's `fdatasync` reports no error. The abort
//! is still detectable, because it makes all further metadata changes fail.
//!
//! To detect an aborted journal, the log attempts a metadata change after each sync. The log tries
//! to remove a nonexistent extended attribute from the `LOCK` file, which is always open. On a
//! healthy filesystem, this attempt has no effect. If the journal was aborted, the attempt fails
//! with a disk error.
//!
//! Invariant: only `EIO` and `EROFS` count as a disk failure, because other errors can occur on a
//! healthy disk. If both ways fail otherwise, the log emits a warning and stops checking its syncs.

use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use rustix::fs::{Timespec, Timestamps, UTIME_NOW};
use rustix::io::Errno;

use super::file::OsFile;
use crate::disk::fork::Unshared;

/// Uses the LOCK file to detect syncs that lost data. The check works only while the log holds the
/// lock.
#[derive(Debug, Default)]
pub(super) struct Confirmation {
    lock: OnceLock<Weak<Unshared<OsFile>>>,
    is_off: AtomicBool,
}

impl Confirmation {
    /// Sets the lock file that `confirm` will use.
    pub(super) fn begin(&self, lock: &Arc<Unshared<OsFile>>) {
        if is_needed(lock) {
            let _ = self.lock.set(Arc::downgrade(lock));
        }
    }

    /// See [`Disk::confirm_sync`](crate::disk::Disk::confirm_sync).
    pub(super) fn confirm(&self) -> io::Result<()> {
        let Some(lock) = self.lock.get().and_then(Weak::upgrade) else { return Ok(()) };
        if self.is_off.load(Ordering::Relaxed) {
            return Ok(());
        }
        match change_nothing(&lock.file) {
            Ok(()) => {}
            Err(error @ (Errno::IO | Errno::ROFS | Errno::INTR)) => return Err(error.into()),
            Err(error) => {
                self.is_off.store(true, Ordering::Relaxed);
                tracing::warn!(
                    %error,
                    "the file LOCK cannot be changed, so Stonelog may not notice a sync that lost data"
                );
            }
        }
        Ok(())
    }
}

/// Checks whether the filesystem has aborted its journal. The check changes no data.
fn change_nothing(lock: &File) -> Result<(), Errno> {
    #[cfg(target_os = "linux")]
    match rustix::fs::fremovexattr(lock, c"user.stonelog.none") {
        Ok(()) | Err(Errno::NODATA) => return Ok(()),
        Err(error @ (Errno::IO | Errno::ROFS | Errno::INTR)) => return Err(error),
        Err(_) => {}
    }
    // The filesystem or a sandbox allows no extended attributes, so update the file's timestamps
    // instead. Update them twice, because ext4 reports an aborted journal only on the second update.
    touch(lock)?;
    touch(lock)
}

fn touch(lock: &File) -> Result<(), Errno> {
    let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
    rustix::fs::futimens(lock, &Timestamps { last_access: now, last_modification: now })
}

/// Whether syncs on this filesystem may need `confirm_sync`. Returns `true` if the filesystem is
/// unknown.
#[cfg(target_os = "linux")]
fn is_needed(lock: &OsFile) -> bool {
    // The `statfs` magic numbers of btrfs and tmpfs. Neither filesystem needs the check: btrfs
    // reports every lost write, and tmpfs has no disk.
    const UNAFFECTED: [u32; 2] = [0x9123_683e, 0x0102_1994];
    // The `statfs` magic numbers of network filesystems and FUSE. The log skips the check on these
    // filesystems too, because their disks are usually remote. The check would cost a network round
    // trip, and would not detect lost data anyway. From top to bottom, the numbers stand for NFS,
    // SMB (three entries), AFS (two entries), Coda, 9p, Ceph, FUSE, Lustre, GFS2, OCFS2.
    const REMOTE: [u32; 13] = [
        0x6969,
        0x517b,
        0xff53_4d42,
        0xfe53_4d42,
        0x5346_414f,
        0x6b41_4653,
        0x7375_7245,
        0x0102_1997,
        0x00c3_6400,
        0x6573_5546,
        0x0bd0_0bd0,
        0x0116_1970,
        0x7461_636f,
    ];
    let kind = rustix::fs::fstatfs(&lock.file).ok().and_then(|found| u32::try_from(found.f_type).ok());
    !kind.is_some_and(|kind| UNAFFECTED.contains(&kind) || REMOTE.contains(&kind))
}

/// As far as we know, only Linux can report success for a failed sync. Other systems need no check.
#[cfg(not(target_os = "linux"))]
fn is_needed(_lock: &OsFile) -> bool {
    false
}
