//! The guarantees of the simulated device and its filesystem.
//!
//! Invariant: the defaults model the worst behavior of real disks. The exception is the setting
//! `unwritten_bytes`. By default, an append that is lost in a power failure leaves zeros, as on
//! most filesystems. Do not change that default, because tests with saved seeds depend on it.

use crate::disk::SECTOR_BYTES;

/// The optional guarantees of the simulated device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Capabilities {
    /// The size of a sector in bytes. The device writes each sector atomically. A size of 0 is
    /// treated as 1. Default: 512.
    pub sector_bytes: u64,
    /// Whether directory changes become durable in order, like on a journaling filesystem. Default:
    /// no.
    pub directory_operations_in_order: bool,
    /// Whether syncing a file also makes its name durable. Default: no.
    pub file_sync_persists_entry: bool,
    /// Whether the filesystem has `fallocate`. If not, `reserve` extends the file and fills the new
    /// part with zeros. `OsDisk` has the same fallback. Default: yes.
    pub fallocate: bool,
    /// Whether the filesystem supports hard links. Default: yes.
    pub hard_links: bool,
    /// A power failure can lose appended bytes. This setting decides what the file contains
    /// instead. Default: zeros.
    pub unwritten_bytes: UnwrittenBytes,
    /// Whether a power failure keeps or undoes a truncation as a whole. If not, it can also leave the old
    /// length with zeros, as on ext4 and xfs: see [`Loss::TearOne`](super::Loss::TearOne). Default: no.
    pub atomic_truncation: bool,
    /// Whether a new file's bytes reach the disk before a rename by which it replaces another file. That is
    /// the option `auto_da_alloc` of ext4.
    pub(super) replacement_persists_data: bool,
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
            atomic_truncation: false,
            replacement_persists_data: false,
        }
    }
}

/// A power failure can lose appended bytes. This setting decides what the file contains instead.
///
/// This setting does not apply to synced space from `reserve` or `set_length`. That space contains
/// zeros until you write to it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum UnwrittenBytes {
    /// If a power failure undoes an append, it also undoes the increase in file length. This
    /// variant simulates ext4 with `data=ordered`.
    Never,
    /// After a power failure, a file may keep its increased length but lose the appended bytes.
    /// Reading that part of the file returns zeros.
    #[default]
    Zeros,
    /// After a power failure, a file may keep its increased length but lose the appended bytes.
    /// Reading that part of the file returns zeros, random bytes, or data from deleted files. This
    /// variant simulates ext4 with `data=writeback`. It has no effect with
    /// [`Loss::KeepAll`](super::Loss::KeepAll), which keeps all changes.
    Stale,
}
