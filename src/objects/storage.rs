//! The few requests that backups send to object storage.
//!
//! Invariant: an object appears with all its bytes, or not at all. It is durable when the request
//! returns.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;

use crate::backup::bytes::Bytes;
use crate::backup::vault::Trouble;
use crate::error::Result;

/// A larger object is uploaded and downloaded in parts of this size, which is the smallest that S3 accepts.
pub(super) const PART_BYTES: u64 = 5 << 20;

/// The folder of the catalogs.
pub(super) const BACKUPS: &str = "backups";
/// The folder of the pieces.
pub(super) const STORES: &str = "stores";

/// The objects under one prefix.
pub(super) trait Storage: Send + Sync {
    /// The prefix, for messages.
    fn path(&self) -> PathBuf;

    /// Returns the names and the lengths of the objects in a folder. May leave out the names up to
    /// `after`.
    fn list(&self, folder: &str, after: Option<&str>) -> Result<BTreeMap<String, u64>>;

    /// Returns the bytes that an object has in `range`, or `None` if the object does not exist.
    /// `is_whole` says that the range should cover the whole object.
    fn get(&self, folder: &str, name: &str, range: Range<u64>, is_whole: bool) -> Result<Option<Vec<u8>>>;

    /// Writes a piece. Returns [`Trouble::Changed`] if `bytes` do not have this checksum.
    fn put(
        &self,
        name: &str,
        bytes: &Bytes,
        checksum: u32,
        on_bytes: &mut dyn FnMut(u64),
    ) -> Result<(), Trouble>;

    /// Writes a catalog. Returns `false` if the name is taken.
    fn create(&self, name: &str, bytes: Vec<u8>) -> Result<bool>;

    /// Deletes objects. Ignores those that do not exist.
    fn delete(&self, folder: &str, names: &[String]) -> Result<()>;
}
