//! The guarantees of the simulated device and its filesystem.
//!
//! Invariant: by default, the simulated disk gives only the weakest guarantees of real disks. There
//! is one exception. Appended bytes that are lost in a power failure read as zeros. Most
//! filesystems behave this way. This default must not change, because tests with saved seeds depend
//! on it.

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
    /// Whether the filesystem has `fallocate`. Without `fallocate`, reserving space takes several
    /// calls, like on `OsDisk`. The first call sets the new length of the file. The next calls
    /// write zeros into the new part of the file. Default: yes.
    pub fallocate: bool,
    /// Whether the filesystem supports hard links. Default: yes.
    pub hard_links: bool,
    /// What a read returns for appended bytes that were lost in a power failure. Default: zeros.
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

/// What a read returns for appended bytes that were lost in a power failure.
///
/// After a sync, unwritten space from `reserve` or `set_length` always reads as zeros.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum UnwrittenBytes {
    /// The new length survives only if the bytes survive. This setting models ext4 with
    /// `data=ordered`.
    Never,
    /// The new length may survive even if the bytes are lost. The lost bytes read as zeros.
    #[default]
    Zeros,
    /// The new length may survive even if the bytes are lost. This setting models ext4 with
    /// `data=writeback`. The file then contains old bytes of deleted files, random bytes, or zeros.
    /// [`Loss::Everything`](super::Loss::Everything) ignores this setting.
    Stale,
}
