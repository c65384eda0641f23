//! Files that the search for missing records must skip.
//!
//! Skipped files may contain the missing records. Invariant: a plan lists the skipped files before
//! an operator accepts a loss.

use super::places::FileAt;
use crate::disk::{self, DiskFile};

/// A file or a directory that was not searched.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Skipped {
    /// The file or the directory.
    pub file: FileAt,
    /// The reason why the search skipped `file`.
    pub obstacle: Obstacle,
}

/// The reason why a file was not searched.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// The file is compressed or encoded. The value is the name of the format.
    Packed(&'static str),
    /// The file cannot be read. The value is the error.
    Unreadable(String),
}

/// Recognises a compressed or encoded file by its first bytes. Returns the name of the format.
fn format_of(first: &[u8]) -> Option<&'static str> {
    const FORMATS: [(&[u8], &str); 7] = [
        (b"\x1f\x8b\x08", "gzip"),
        (b"\x28\xb5\x2f\xfd", "zstd"),
        (b"\xfd7zXZ\0", "xz"),
        (b"BZh", "bzip2"),
        (b"\x04\x22\x4d\x18", "lz4"),
        (b"PK\x03\x04", "zip"),
        // The first bytes of a store, in Base64.
        (b"U1RPTkVMT0", "base64"),
    ];
    FORMATS.iter().find(|(magic, _)| first.starts_with(magic)).map(|(_, name)| *name)
}

/// Returns the format of a file that must be unpacked before a search. The search can read a tar
/// archive directly, unless a file inside the archive is compressed.
pub(super) fn packing(file: &dyn DiskFile) -> Option<&'static str> {
    const BLOCK: u64 = 512;
    let block = |position| {
        let mut bytes = [0; 512];
        disk::read_up_to(file, &mut bytes, position).ok().map(|_| bytes)
    };
    let mut position = 0;
    while let Some(length) = tar_member_length(&block(position)?) {
        if length > 0 && format_of(&block(position + BLOCK)?).is_some() {
            return Some("tar");
        }
        position += BLOCK + length.next_multiple_of(BLOCK);
    }
    format_of(&block(0)?)
}

fn tar_member_length(header: &[u8]) -> Option<u64> {
    header.get(257..262).filter(|magic| magic == b"ustar")?;
    u64::from_str_radix(std::str::from_utf8(header.get(124..135)?).ok()?.trim(), 8).ok()
}
