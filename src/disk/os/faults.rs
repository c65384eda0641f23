//! Decides whether a write to a map of a file can fail on a full disk.
//!
//! Such a page fault would kill the process with SIGBUS. Invariant: a file counts as safe only if it
//! has all its blocks, on a filesystem that is known to overwrite them in place.
#![expect(clippy::disallowed_types, reason = "this module wraps the OS file API")]

use std::fs::File;
use std::io;

use rustix::fs::{FallocateFlags, fallocate, fstatfs};

use crate::disk::{raw, retry_interrupted};

/// ext2 and ext3 have the same number, but no `fallocate`.
const EXT4: u32 = 0xEF53;
const TMPFS: u32 = 0x0102_1994;
const XFS: u32 = 0x5846_5342;
/// `XFS_FSOP_GEOM_FLAGS_REFLINK`. With it, a plain `cp` shares the blocks, and a write needs new ones.
const XFS_REFLINKS: u32 = 1 << 20;

/// The answer holds while the file grows only through `reserve`.
pub(super) fn need_no_space(file: &File) -> bool {
    // `log-repair crash-test` records system calls, so it would not see a copy into a map.
    if std::env::var_os("STONELOG_RECORDED").is_some() {
        return false;
    }
    check(file).unwrap_or_else(|error| {
        tracing::debug!(%error, "a file is not known to have its blocks, so the log does not copy into it");
        false
    })
}

fn check(file: &File) -> io::Result<bool> {
    #[allow(clippy::useless_conversion, reason = "the type differs between systems")]
    let is_in_place = match u32::try_from(fstatfs(file)?.f_type) {
        Ok(EXT4 | TMPFS) => true,
        Ok(XFS) => raw::xfs_flags(file)? & XFS_REFLINKS == 0,
        _ => false,
    };
    if is_in_place {
        // A tool that has copied the file may have left holes. A fault needs the blocks of a whole
        // folio, so no hole may stay, even before the bytes that change.
        let length = file.metadata()?.len();
        retry_interrupted(|| Ok(fallocate(file, FallocateFlags::KEEP_SIZE, 0, length)?))?;
    }
    Ok(is_in_place)
}
