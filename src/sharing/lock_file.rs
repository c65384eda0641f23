//! The file that shows every owner that a client lives.
//!
//! Invariant: a client that was ever without it may have been taken for dead, and may have lost its receipts.

use std::io;

use crate::disk::host::Host;

pub(super) struct LockFile {
    pub(super) client: u32,
    /// Since the last `Welcome`.
    pub(super) was_missing: bool,
    pub(super) is_missing: bool,
}

impl LockFile {
    pub(super) fn of(client: u32) -> LockFile {
        LockFile { client, was_missing: false, is_missing: false }
    }

    /// Makes the file, if it is missing.
    pub(super) fn renew(&mut self, host: &dyn Host) -> io::Result<()> {
        let is_new = host.enrol(self.client);
        self.is_missing = is_new.is_err();
        self.was_missing |= !matches!(is_new, Ok(false));
        is_new.map(drop)
    }
}
