//! Tells a call that the system has refused from one that has failed.
//!
//! Invariant: a refused call changed nothing, and says nothing about the file. So no caller may take
//! it for damage, for a missing file, or for a reason to poison the log.

use std::io::{self, ErrorKind};

/// Whether a call failed for lack of permission, or for a [passing](is_passing) reason.
pub(crate) fn is_refusal(error: &io::Error) -> bool {
    error.kind() == ErrorKind::PermissionDenied || is_passing(error)
}

/// Whether a call failed for a reason that ends by itself: a lack of file handles or memory, or a
/// busy file.
pub(crate) fn is_passing(error: &io::Error) -> bool {
    error.kind() == ErrorKind::OutOfMemory || is_out_of_handles(error) || is_busy(error)
}

/// Whether another program, such as a virus scanner, has the file open and does not share it.
pub fn is_busy(error: &io::Error) -> bool {
    const ERROR_SHARING_VIOLATION: i32 = 32;
    const ERROR_LOCK_VIOLATION: i32 = 33;
    const ERROR_USER_MAPPED_FILE: i32 = 1224;
    let is_unshared = matches!(
        error.raw_os_error(),
        Some(ERROR_SHARING_VIOLATION | ERROR_LOCK_VIOLATION | ERROR_USER_MAPPED_FILE)
    );
    // On Linux, a file with a lease gives `WouldBlock`. Samba and the NFS server take leases.
    matches!(error.kind(), ErrorKind::ResourceBusy | ErrorKind::WouldBlock) || (cfg!(windows) && is_unshared)
}

/// Whether the process (`EMFILE`) or the system (`ENFILE`) has run out of file handles.
pub(crate) fn is_out_of_handles(error: &io::Error) -> bool {
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    cfg!(unix) && matches!(error.raw_os_error(), Some(ENFILE | EMFILE))
}

/// Whether the disk or the quota is full.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}
