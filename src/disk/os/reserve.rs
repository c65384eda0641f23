//! Reserves space in a file, so that later writes cannot run out of space.
//!
//! Invariant: reserving space never writes to the existing part of the file, because other threads
//! may be writing there. In glibc, `posix_fallocate` breaks this rule if the filesystem lacks
//! `fallocate` (ext2, ext3, NFS, some FUSE filesystems). In that case, glibc reads one byte of
//! every block and writes it back. If another thread writes a record between these two steps, glibc
//! overwrites one byte of that record.
//!
//! This module calls `fallocate` directly, to avoid glibc's emulation. If the filesystem does not
//! support `fallocate`, or a sandbox forbids it, the module appends zeros to the file.
#![expect(clippy::disallowed_types, reason = "this module wraps the OS file API")]

use std::fs::File;
use std::io;

use crate::disk::{DiskFile, write_all_at};

/// Zeros are written in chunks of this many bytes.
const ZERO_BYTES: usize = 64 * 1024;

/// Makes the file at least `length` bytes long, and reserves space for all these bytes.
///
/// During the call, other threads may write to the existing part of the file. They must not change
/// the file's length. If the call fails, it restores the original length. But newly allocated
/// blocks in the existing part of the file are not freed.
pub(super) fn reserve(handle: &File, file: &dyn DiskFile, length: u64) -> io::Result<()> {
    if length == 0 {
        return Ok(());
    }
    if i64::try_from(length).is_err() {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let old = file.length()?;
    let reserved = match allocate(handle, old, length) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => extend_with_zeros(file, old, length),
        reserved => reserved,
    };
    reserved.inspect_err(|_| {
        // Free the space that was reserved before the error.
        let _ = file.set_length(old);
    })
}

/// Reserves space for all bytes below `length`, including holes. The file never gets shorter.
#[cfg(target_os = "linux")]
fn allocate(handle: &File, old: u64, length: u64) -> io::Result<()> {
    use std::os::unix::fs::MetadataExt;

    use rustix::fs::{FallocateFlags, fallocate};
    use rustix::io::Errno;
    let allocate_from = |start| fallocate(handle, FallocateFlags::empty(), start, length - start);
    let mut allocated = allocate_from(0);
    // xfs wants free space for the whole range, also for the blocks that the file has.
    if matches!(allocated, Err(Errno::NOSPC | Errno::DQUOT)) && (1..length).contains(&old) {
        // Blocks after the end would hide a hole.
        handle.set_len(old)?;
        if handle.metadata()?.blocks().saturating_mul(512) >= old {
            allocated = allocate_from(old);
        }
    }
    allocated.map_err(|error| match error {
        // If it is the file that may not change, the zeros fail too.
        Errno::OPNOTSUPP | Errno::NOSYS | Errno::PERM | Errno::ACCESS => io::ErrorKind::Unsupported.into(),
        error => error.into(),
    })
}

/// Other systems get zeros. `F_PREALLOCATE` on macOS counts from the last allocated block instead
/// of the file's start, and ZFS on FreeBSD rejects `posix_fallocate`.
#[cfg(not(target_os = "linux"))]
fn allocate(_handle: &File, _old: u64, _length: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Fills the byte range `old..length` with zeros. Does not fill holes before `old`, because another
/// thread may be writing records there. These holes stay unallocated, so writing to them can fail
/// on a full disk. The log handles that error.
fn extend_with_zeros(file: &dyn DiskFile, old: u64, length: u64) -> io::Result<()> {
    if length <= old {
        return Ok(());
    }
    // Set the length before writing the zeros, to fail early if `length` exceeds the maximum file
    // size. Otherwise, the zeros could fill the disk before the error occurs.
    file.set_length(length)?;
    let zeros = vec![0; ZERO_BYTES];
    let mut position = old;
    while position < length {
        let count = usize::try_from(length - position).unwrap_or(ZERO_BYTES).min(ZERO_BYTES);
        write_all_at(file, zeros.get(..count).unwrap_or(&zeros), position)?;
        position = position.saturating_add(count as u64);
    }
    Ok(())
}
