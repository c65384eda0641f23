//! Makes files and directories durable. Each operating system needs a different call.
//!
//! Invariant: one call replaces another only if the filesystem does not know the first
//! call. It never follows an I/O error, because a second sync can hide lost data.
#![expect(clippy::disallowed_types, reason = "this module wraps the OS file API")]

use std::fs::File;
use std::io;
#[cfg(unix)]
use std::os::fd::AsFd;

#[cfg(unix)]
use rustix::io::Errno;

/// Syncs the bytes and the length of a file.
pub(super) fn file(file: &File) -> io::Result<()> {
    // Only Linux promises that `fdatasync` also writes the length and the location of the data.
    #[cfg(target_os = "linux")]
    return file.sync_data();
    #[cfg(all(unix, not(target_os = "linux")))]
    return Ok(full(file)?);
    #[cfg(not(unix))]
    return file.sync_all();
}

/// Syncs a directory. Some filesystems, such as the shared folders of VirtualBox, lack that call.
#[cfg(unix)]
pub(super) fn directory(directory: impl AsFd) -> io::Result<()> {
    match full(&directory) {
        Err(error) if is_unknown_call(error) => filesystem(directory),
        // `EBADF` can mean either an invalid handle or an unsupported directory sync. If `fstat`
        // succeeds, the handle is valid.
        Err(Errno::BADF) if rustix::fs::fstat(&directory).is_ok() => filesystem(directory),
        synced => Ok(synced?),
    }
}

/// Syncs everything on the filesystem of `directory`, which is slow, but includes that directory.
#[cfg(target_os = "linux")]
fn filesystem(directory: impl AsFd) -> io::Result<()> {
    Ok(rustix::fs::syncfs(directory)?)
}

#[cfg(all(unix, not(target_os = "linux")))]
fn filesystem(_directory: impl AsFd) -> io::Result<()> {
    Err(Errno::NOSYS.into())
}

/// Syncs data and metadata, and flushes the cache of the drive.
#[cfg(unix)]
fn full(handle: impl AsFd) -> Result<(), Errno> {
    // On Apple's systems, `fsync` leaves the data in the drive's cache. Some filesystems, such as
    // SMB, have nothing stronger.
    #[cfg(target_vendor = "apple")]
    match rustix::fs::fcntl_fullfsync(&handle) {
        Err(error) if is_unknown_call(error) || error == Errno::NOTTY => {}
        outcome => return outcome,
    }
    rustix::fs::fsync(handle)
}

#[cfg(unix)]
fn is_unknown_call(error: Errno) -> bool {
    // `ENOTSUP` and `EOPNOTSUPP` are the same number on Linux, but not on macOS.
    [Errno::INVAL, Errno::NOTSUP, Errno::OPNOTSUPP, Errno::NOSYS].contains(&error)
}
