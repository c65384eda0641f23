//! The guarantees of the simulated device and its filesystem.
//!
//! Invariant: the defaults model the worst behavior of real disks, except for `unwritten_bytes`. By
//! default, a power failure leaves zeros in place of lost appends, as on most filesystems. Do not
//! change that default: tests with saved seeds depend on it.

use crate::disk::SECTOR_BYTES;

/// The optional guarantees of the simulated device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Capabilities {
    /// The size of a sector in bytes. The device writes a whole sector or nothing. 0 counts as 1.
    /// Default: 512.
    pub sector_bytes: u64,
    /// Whether directory changes become durable in order, like on a journaling filesystem. Default:
    /// no.
    pub directory_operations_in_order: bool,
    /// Whether syncing a file also makes its name durable. Default: no.
    pub file_sync_persists_entry: bool,
    /// Whether the filesystem has `fallocate`. Without it, `reserve` extends the file and then
    /// writes zeros in separate calls, as `OsDisk` does. Default: yes.
    pub fallocate: bool,
    /// Whether the filesystem supports hard links. Default: yes.
    pub hard_links: bool,
    /// What a file contains after an append is lost in a power failure. Default: zeros.
    pub unwritten_bytes: UnwrittenBytes,
}

impl Default for Capabilities {
    fn default() -> Self {
        Self {
            sector_bytes: SECTOR_BYTES,
            directory_operations_in_order: false,
            file_sync_persists_entry: false,
            fallocate: true,
            hard_links: true,
            unwritten_bytes: UnwrittenBytes::Zeros,
        }
    }
}

/// What a file contains after an append is lost in a power failure.
///
/// This setting does not affect synced space from `reserve` or `set_length`. That space contains
/// zeros until you write to it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum UnwrittenBytes {
    /// The new length survives only if the bytes survive. This setting models ext4 with
    /// `data=ordered`.
    Never,
    /// The new length may survive even if the bytes are lost. The lost bytes read as zeros.
    #[default]
    Zeros,
    /// The new length may survive even if the bytes are lost, as on ext4 with `data=writeback`. The
    /// lost bytes are replaced by zeros, random bytes, or data from deleted files.
    /// [`Loss::Everything`](super::Loss::Everything) ignores this setting.
    Stale,
}
